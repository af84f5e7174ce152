//! What `up` does about a cluster of an earlier build: it checks the directories before the servers
//! start, and finishes the upgrade when they run.

use super::output::say;
use ctrler_client::Client;
use kv_admin::upgrade::{self, UpgradeError};
use kv_ctl::Failure;
use kv_ctl::plan::Plan;
use std::path::Path;
use std::time::Duration;
use world::clock::{now, sleep};

/// Time limit of one attempt to finish.
const ATTEMPT: Duration = Duration::from_secs(5);
/// How long servers are waited for that do not answer. A conversion is waited for without a limit.
const PATIENCE: Duration = Duration::from_secs(15);
/// Pause between two attempts.
const PAUSE: Duration = Duration::from_millis(200);

/// Fails if a server would refuse its directory.
pub async fn check(plan: &Plan, data: &Path) -> Result<(), Failure> {
    kv_ctl::directories::check_directories(plan, data)
        .await
        .map_err(|lines| {
            Failure::no(format!(
                "{} cannot be continued, and nothing in it was changed:\n  {}",
                data.display(),
                lines.join("\n  ")
            ))
        })
}

/// Raises the cluster to the level of this build. If a server stays away, says so and returns: the
/// cluster serves at its old level.
pub async fn finish(ctrlers: &Client) {
    let mut until = now() + PATIENCE;
    let mut has_said = false;
    loop {
        match upgrade::finish(ctrlers, ATTEMPT).await {
            Ok(done) if done.from < done.to => {
                return say(format_args!(
                    "upgraded from feature level {} to {}",
                    done.from, done.to
                ));
            }
            Ok(_) => return,
            Err(UpgradeError::Refused { converts: true, .. }) => {
                until = now() + PATIENCE;
                if !std::mem::replace(&mut has_said, true) {
                    say("waiting until the groups have converted their data; see their logs");
                }
            }
            Err(error) if now() >= until => {
                return say(format_args!(
                    "note: {error}\nrun `kvctl upgrade finish` when that is mended"
                ));
            }
            Err(_) => {}
        }
        sleep(PAUSE).await;
    }
}
