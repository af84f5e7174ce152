//! The migration tasks: each repeats its calls and commands until it is done.

use super::Mover;
use super::peers::bounded;
use super::window::Windows;
use ctrler_client::ClientError;
use ctrler_client::config::{ConfigNum, GroupId, ShardId};
use futures_util::future::join_all;
use kv_machine::command::{Ack, Command};
use kv_machine::plan::{self, MigrationTask};
use kv_machine::wire::moves::{GroupRef, MoveReply, MoveRequest};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tracing::{debug, info, warn};
use world::clock::sleep;

/// Time limit for one request to the controllers.
const CONTROL: Duration = Duration::from_secs(5);
/// Interval at which the controllers are asked for the next configuration.
const NEXT: Duration = Duration::from_millis(100);
/// First pause between two attempts of a migration task.
const FIRST_PAUSE: Duration = Duration::from_millis(10);
/// Longest pause between two attempts of a migration task.
const LONGEST_PAUSE: Duration = Duration::from_millis(500);
/// Pause after an error that only an operator can correct.
const OPERATOR_PAUSE: Duration = Duration::from_secs(5);

/// A pause that doubles each time, from [`FIRST_PAUSE`] to [`LONGEST_PAUSE`].
pub(super) struct Pause(Duration);

impl Pause {
    pub(super) fn new() -> Pause {
        Pause(FIRST_PAUSE)
    }

    pub(super) async fn wait(&mut self) {
        sleep(self.0).await;
        self.0 = (self.0 * 2).min(LONGEST_PAUSE);
    }
}

/// What a migration task works with.
pub(super) struct Work {
    pub(super) mover: Arc<Mover>,
    /// The bootstrap id of this group, if it has one.
    pub(super) uid: Option<u128>,
    pub(super) windows: Windows,
}

impl Work {
    pub(super) async fn run(self, task: MigrationTask) {
        debug!(group = self.mover.group, ?task, "migration task");
        match task {
            MigrationTask::Bootstrap => self.bootstrap().await,
            MigrationTask::Next { after } => self.next(after).await,
            MigrationTask::Report { through, holds } => self.report(through, holds).await,
            MigrationTask::Pull { shard, num, from } => self.pull(shard, num, from).await,
            MigrationTask::Confirm { to, num } => self.confirm(to, num).await,
            MigrationTask::Sweep { shard, incarnation } => self.sweep(shard, incarnation).await,
        }
    }

    pub(super) fn me(&self) -> GroupRef {
        GroupRef {
            group: self.mover.group,
            uid: self.uid.unwrap_or_default(),
        }
    }

    /// Commits a random bootstrap id. If several leaders propose one, the first in the log counts.
    async fn bootstrap(&self) {
        let mut pause = Pause::new();
        let id = world::random::random_u128();
        while self.mover.propose(Command::Bootstrap { id }).await.is_err() {
            pause.wait().await;
        }
    }

    /// Whether the controllers have recorded this group with its bootstrap id. No other group may
    /// enter configurations: a reused number on empty disks would start at the first one, and serve
    /// empty shards as their first owner.
    async fn recorded(&self) -> bool {
        if self.mover.recorded.load(Ordering::Relaxed) {
            return true;
        }
        let group = self.mover.group;
        match self.mover.ctrlers.record(group, CONTROL).await {
            Ok(Some(record)) if Some(record.group.uid) == self.uid => {
                self.mover.recorded.store(true, Ordering::Relaxed);
                true
            }
            Ok(Some(record)) => {
                warn!(
                    group,
                    recorded = format_args!("{:032x}", record.group.uid),
                    here = format_args!("{:032x}", self.uid.unwrap_or_default()),
                    "the controllers know this group number with another bootstrap id: this group stays \
                     out of the cluster; start it with a number that was never used"
                );
                sleep(OPERATOR_PAUSE).await;
                false
            }
            Ok(None) | Err(_) => false,
        }
    }

    /// Waits for the next configuration, and enters it; the first one at the level of the cluster.
    async fn next(&self, after: ConfigNum) {
        self.mover.until_kept_are_reported().await;
        // The controllers do not know what a cancelled move has left here, and may skip too much.
        let mut skips = true;
        loop {
            if self.recorded().await {
                let group = self.mover.group;
                // The usual error is that there is no next configuration yet.
                let next = match skips {
                    true => self.mover.ctrlers.next(group, after, CONTROL).await,
                    false => self.mover.ctrlers.query(Some(after + 1), CONTROL).await,
                };
                if let Ok(config) = next
                    && let Some(command) = plan::entering(after, &config)
                    && let readable = self.mover.replica.readable_level()
                    && (after > 0 || self.mover.take_cluster_level(readable).await)
                {
                    match self.mover.propose(command).await {
                        Ok(Ack::Done) => {
                            info!(group, after, config = config.num, "entered");
                            return;
                        }
                        Ok(Ack::Refused(_)) if config.num > after + 1 => {
                            skips = false;
                            continue;
                        }
                        // An earlier attempt has entered it. The pending work then replaces this
                        // task.
                        Ok(Ack::Refused(reason)) => {
                            warn!(group, config = config.num, reason, "not entered");
                            sleep(LONGEST_PAUSE).await;
                        }
                        Err(_) => {}
                    }
                }
            }
            tokio::select! {
                biased;
                () = self.mover.shared.until_newer() => {}
                () = sleep(NEXT) => {}
            }
        }
    }

    /// Reports to the controllers that all migrations through a configuration are complete.
    async fn report(&self, through: ConfigNum, holds: bool) {
        self.mover.until_kept_are_reported().await;
        let mut pause = Pause::new();
        let group = self.mover.group;
        loop {
            let info = self.mover.info(self.uid.unwrap_or_default());
            let ctrlers = &self.mover.ctrlers;
            match ctrlers.settled(group, info, through, holds, CONTROL).await {
                Ok(()) => return,
                Err(ClientError::Invalid(reason)) => {
                    warn!(group, through, reason, "report refused");
                    sleep(OPERATOR_PAUSE).await;
                }
                Err(error) => {
                    debug!(group, through, %error, "report failed");
                    pause.wait().await;
                }
            }
        }
    }

    /// Asks the new owner which shards have arrived, and releases those. If it does not answer, the
    /// controllers' record of it counts: it may have completed the configuration, left the cluster
    /// and been shut down before this group learned of it.
    async fn confirm(&self, to: GroupId, num: ConfigNum) {
        let mut pause = Pause::new();
        loop {
            let arrival = self.mover.shared.next_arrival();
            let Some(pending_work) = self.mover.pending_work().await else {
                return;
            };
            let Some(frozen) = plan::given(&pending_work, to, num) else {
                return;
            };
            let mut releases = Vec::new();
            if !frozen.is_empty() {
                let asked = MoveRequest::Installed {
                    shards: bounded(frozen.clone()),
                };
                let request = asked.clone();
                releases = match self.mover.peers.ask(self.me(), to, num, request).await {
                    Ok(answer @ MoveReply::Installed(_)) => plan::answered(&asked, num, answer),
                    Ok(_) | Err(_) => match self.mover.peers.record(to, true).await {
                        Ok(record) if plan::recorded(&record, num) => {
                            world::mark!(
                                "mover: the controllers' record says that a shard has arrived"
                            );
                            plan::releases(frozen, num)
                        }
                        Ok(_) | Err(_) => Vec::new(),
                    },
                };
            }
            if !releases.is_empty() {
                pause = Pause::new();
            }
            join_all(
                releases
                    .into_iter()
                    .map(|release| self.mover.propose(release)),
            )
            .await;
            // At least this pause, however many notifications arrive.
            sleep(FIRST_PAUSE).await;
            tokio::select! {
                biased;
                () = arrival => pause = Pause::new(),
                () = pause.wait() => {}
            }
        }
    }

    /// Deletes the rows of a copy that was handed off, step by step.
    async fn sweep(&self, shard: ShardId, incarnation: ConfigNum) {
        let mut pause = Pause::new();
        loop {
            match self
                .mover
                .propose(Command::Sweep { shard, incarnation })
                .await
            {
                Ok(Ack::Done) => {}
                Ok(Ack::Refused(_)) => return,
                Err(_) => pause.wait().await,
            }
        }
    }
}
