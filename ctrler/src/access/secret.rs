//! How a server gets and keeps the cluster's [secret](world::net::trust).
//!
//! From level 6 on, the controllers' log has the secret. Every server copies it into the file
//! `SECRET`. When all members have it, the log says so, and only then do servers demand a proof of
//! each other: one that was down could not fetch the secret any more.

use ctrler_client::Client;
use serde::{Deserialize, Serialize};
use std::io::ErrorKind;
use std::time::Duration;
use tracing::warn;
use world::clock::sleep;
use world::disk::Disk;
use world::net::trust::{self, Secret, Trust};

/// The channel on which the controllers' leader answers with an `Option<ClusterSecret>`.
pub const CHANNEL: u8 = 11;
/// The feature level from which a cluster has a secret.
pub const LEVEL: u32 = 6;
/// Name of the file, at the root of the data directory. It is empty until the server has heard the
/// secret, and a directory of 0.5.0 lacks it.
pub const FILE: &str = "SECRET";
/// The second line of the file, once all members have the secret.
const EVERYWHERE: &str = "all members have it\n";
const MAX_FILE: usize = 4096;

/// Time between two questions, until all members have the secret.
pub(crate) const POLL: Duration = Duration::from_millis(200);
/// Time limit of one question to the controllers.
const ASK: Duration = Duration::from_secs(2);

/// The secret as the controllers have it. Their log and their row `k` contain this.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterSecret {
    /// The cluster's secret, which never changes.
    pub secret: Secret,
    /// The leader has seen that all members have the secret.
    pub is_everywhere: bool,
}

impl ClusterSecret {
    /// Reads the file. `None`: it is absent, empty or damaged.
    ///
    /// # Errors
    /// The disk fails.
    pub fn load(disk: &Disk) -> std::io::Result<Option<ClusterSecret>> {
        let file = match disk.read(FILE, MAX_FILE) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            file => file?,
        };
        Ok(Secret::parse(&file).ok().map(|secret| ClusterSecret {
            secret,
            is_everywhere: file.ends_with(EVERYWHERE.as_bytes()),
        }))
    }

    /// Writes the file, unless it has these contents.
    ///
    /// # Errors
    /// The disk fails.
    pub fn save(&self, disk: &Disk) -> std::io::Result<()> {
        if ClusterSecret::load(disk)?.as_ref() == Some(self) {
            return Ok(());
        }
        let second = if self.is_everywhere { EVERYWHERE } else { "" };
        disk.write_atomic(FILE, (self.secret.line() + second).as_bytes())
    }
}

/// The trust of this process, while there is something to learn about the secret.
pub(crate) fn unsettled() -> Option<&'static Trust> {
    trust::installed().filter(|trust| !trust.is_everywhere())
}

/// Stores what the controllers have, and then uses it: a server that proves the secret has it after
/// a restart too. After a failure of the disk, the next call tries again.
pub(crate) async fn adopt(trust: &Trust, disk: &Disk, found: ClusterSecret) {
    let (own, saved) = (disk.clone(), found.clone());
    if let Err(error) = disk.job(move || saved.save(&own)).await {
        return warn!(%error, "the cluster's secret cannot be saved");
    }
    if trust.secret().is_some_and(|given| given != found.secret) {
        warn!("the cluster has another secret than --secret-file: it is in the file {FILE}");
    }
    trust.set_secret(found.secret, found.is_everywhere);
}

/// Forgets the secret of a cluster that this server has left. Like a new server, it then takes that
/// of `--secret-file` at its next start, and that of the controllers once it hears it.
pub async fn forget(disk: &Disk) {
    let own = disk.clone();
    if let Err(error) = disk.job(move || own.write_atomic(FILE, b"")).await {
        warn!(%error, "the secret of the former cluster cannot be removed");
    }
    if let Some(trust) = trust::installed() {
        trust.leave_cluster();
    }
}

/// Asks the controllers once, unless there is nothing more to learn.
pub(crate) async fn fetch(ctrlers: &Client, disk: &Disk) {
    if let Some(trust) = unsettled()
        && let Ok(Some(found)) = ctrlers.call_leader(CHANNEL, &(), false, ASK).await
    {
        adopt(trust, disk, found).await;
    }
}

/// Asks the controllers until all members have the secret.
pub async fn follow(ctrlers: &Client, disk: &Disk) {
    while unsettled().is_some() {
        fetch(ctrlers, disk).await;
        sleep(POLL).await;
    }
}
