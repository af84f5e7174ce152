//! The mover: does the work of a group that needs other groups or the controllers, while this
//! member leads the group.
//!
//! ```text
//!   machine ──pending work──▶ plan ──migration tasks──▶ one Tokio task each ──▶ controllers,
//!      ▲                                                         │              other groups
//!      └────────────────────────── commands ─────────────────────┘
//! ```
//!
//! Each migration task is repeated until the pending work no longer implies it. A member that loses
//! the leadership aborts its tasks. Commands that they have already sent name their configuration,
//! so a late one changes nothing.
//!
//! A move takes as much of the links and the log as leaves their queues short: see `window`.

mod addresses;
mod cancels;
mod catch_up;
mod fetcher;
pub mod handler;
mod level;
mod peers;
mod pull;
mod quota;
mod window;
mod work;

pub use peers::Peers;

use ctrler_client::Client;
use ctrler_client::config::{Group, GroupId};
use ctrler_client::level::LOWEST_SERVED;
use kv_machine::KvMachine;
use kv_machine::command::{Ack, Command};
use kv_machine::inspect::inspect;
use kv_machine::member_shared::MemberShared;
use kv_machine::plan::{self, MigrationTask};
use kv_machine::query::{PendingWork, Query};
use raft::Replica;
use raft::replica::Class;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;
use tokio::task::JoinHandle;
use window::Windows;
use work::Work;

/// Leadership and pending work are checked at least this often.
const POLL: Duration = Duration::from_millis(50);
/// Time limit for one command.
const PROPOSE: Duration = Duration::from_secs(5);

/// The mover of one server.
pub struct Mover {
    /// This group.
    pub group: GroupId,
    /// The replica.
    pub replica: Replica<KvMachine>,
    /// Notifies when the pending work may have changed.
    pub shared: Arc<MemberShared>,
    /// The controllers.
    pub ctrlers: Client,
    /// The other groups.
    pub peers: Peers,
    /// The controllers are known to have a record of this group with its bootstrap id.
    pub recorded: AtomicBool,
}

/// The running tasks. Dropping this aborts them.
#[derive(Default)]
struct Running(BTreeMap<MigrationTask, JoinHandle<()>>);

impl Running {
    /// Aborts the tasks that are not wanted any more.
    fn retain(&mut self, wanted: &BTreeSet<MigrationTask>) {
        self.0.retain(|task, handle| {
            let keep = wanted.contains(task);
            if !keep {
                handle.abort();
            }
            keep
        });
    }

    /// Whether a wanted task need not be started. A report is made once. Any other task that has
    /// finished and is still wanted starts again.
    fn has(&self, task: &MigrationTask) -> bool {
        self.0.get(task).is_some_and(|handle| {
            let report = matches!(task, MigrationTask::Report { .. });
            !handle.is_finished() || report
        })
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        for handle in self.0.values() {
            handle.abort();
        }
    }
}

impl Mover {
    /// What the controllers record about this group.
    fn info(&self, uid: u128) -> Group {
        Group {
            servers: self.replica.addresses().into_values().collect(),
            uid,
        }
    }

    /// The pending work in the present state of this member.
    async fn pending_work(&self) -> Option<PendingWork> {
        inspect(&self.replica, Query::PendingWork).await
    }

    /// Replicates a command of this server. An error says why its outcome is unknown.
    async fn propose(&self, command: Command) -> Result<Ack, String> {
        let entered = self.shared.backup_pause().enter(PROPOSE).await;
        let (_pause_guard, left) = entered.ok_or("the group holds for a backup")?;
        let bytes = command.to_bytes();
        let length = bytes.len() as u64;
        let proposed = self.replica.propose_typed(bytes, Class::Own, left).await;
        let ack = proposed.map_err(|error| error.to_string())?.into_ack();
        if let (Command::Install { .. } | Command::Update { .. }, Ack::Done) = (&command, &ack) {
            let measures = self.replica.measures();
            measures.shard_bytes_received.add(length);
            let is_last = plan::next_position(&command).is_none();
            measures.shards_received.add(is_last.into());
        }
        Ok(ack)
    }

    /// Runs migration tasks until the future is dropped.
    pub async fn run(self: Arc<Mover>) {
        let (mut running, windows) = (Running::default(), Windows::default());
        loop {
            // After its bootstrap a group rises to the lowest level before it does anything else.
            let is_rising = (1..LOWEST_SERVED).contains(&self.shared.level());
            let pending_work = match self.replica.is_leader() && !is_rising {
                true => self.pending_work().await,
                false => None,
            };
            match pending_work {
                None => running = Running::default(),
                Some(pending_work) => {
                    let wanted: BTreeSet<MigrationTask> =
                        plan::plan(&pending_work).into_iter().collect();
                    running.retain(&wanted);
                    for task in wanted {
                        if !running.has(&task) {
                            let work = Work {
                                mover: self.clone(),
                                uid: pending_work.uid,
                                windows: windows.clone(),
                            };
                            let handle = world::sync::spawn(work.run(task.clone()));
                            running.0.insert(task, handle);
                        }
                    }
                }
            }
            tokio::select! {
                biased;
                () = self.shared.until_changed() => {}
                () = world::clock::sleep(POLL) => {}
            }
        }
    }
}
