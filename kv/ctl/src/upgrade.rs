//! `upgrade finish`: raises the level of the cluster.

use super::args::UpgradeCommand;
use super::{Failure, Io, exit};
use kv_admin::upgrade::{Finished, UpgradeError, finish};
use kv_client::Client;
use serde_json::json;
use std::time::Duration;

pub(super) async fn run(
    client: &Client,
    deadline: Duration,
    command: &UpgradeCommand,
    io: &mut Io<'_>,
) -> Result<(), Failure> {
    let UpgradeCommand::Finish(with) = command;
    let Finished { from, to, .. } = finish(client.ctrlers(), deadline).await?;
    match (with.own.json, from < to) {
        (true, _) => io.done(json!({ "level": to, "previous_level": from })),
        (false, true) => io.done(format_args!(
            "the cluster has risen from feature level {from} to {to}"
        )),
        (false, false) => io.done(format_args!("the cluster is at feature level {to} already")),
    }
    Ok(())
}

impl From<UpgradeError> for Failure {
    fn from(error: UpgradeError) -> Failure {
        let code = match error {
            UpgradeError::Controllers(error) => return error.into(),
            // Not `UNAVAILABLE`, which says that it never will be done.
            UpgradeError::Behind { .. } => exit::UNKNOWN,
            _ => exit::NO,
        };
        Failure {
            message: error.to_string(),
            code,
        }
    }
}
