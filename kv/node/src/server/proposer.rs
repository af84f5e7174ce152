//! Prepares commands on keys for the log: keeps out those above the group's level, and gives the
//! others the wall-clock time.

use super::clocks;
use ctrler_client::config::ShardId;
use ctrler_client::level::LOWEST_SERVED;
use kv_machine::KvMachine;
use kv_machine::command::Command;
use kv_machine::member_shared::MemberShared;
use kv_redis::level::LOGGED_CLOCKS;
use raft::Replica;
use raft::replica::{Class, Proposal};
use std::sync::Arc;
use std::time::Duration;
use world::clock::timeout;
use world::fair_gate::FairGate;

/// Why a command is not proposed.
pub(super) enum Unfit {
    /// This member does not lead, or does not know the group's level or wall-clock time yet. Or the
    /// group is still below the lowest level at which it serves.
    NotLeader,
    /// The command needs a higher level than the group has.
    TooNew { needs: u32, level: u32 },
}

/// Encodes the commands of one member.
pub(super) struct Proposer {
    replica: Replica<KvMachine>,
    shared: Arc<MemberShared>,
    /// Commands that wait for the beginning of a term keep their order.
    gate: FairGate,
}

impl Proposer {
    pub(super) fn new(replica: Replica<KvMachine>, shared: Arc<MemberShared>) -> Proposer {
        Proposer {
            replica,
            shared,
            gate: FairGate::default(),
        }
    }

    /// The bytes of a command. Waits at most `deadline` if this member was elected a moment ago.
    pub(super) async fn encode(
        &self,
        command: &Command,
        deadline: Duration,
    ) -> Result<Proposal, Unfit> {
        let level = self.level(deadline).await?;
        if command.level() > level {
            let is_sure = self.replica.is_leader();
            return Err(if is_sure {
                let needs = command.level();
                Unfit::TooNew { needs, level }
            } else {
                Unfit::NotLeader
            });
        }
        match self.replica.time_of_day() {
            None if command.names_unix_time() => Err(Unfit::NotLeader),
            None => Ok(Proposal::encode(command)),
            Some(unix_ms) => Ok(Proposal::encode(&command.dated(unix_ms))),
        }
    }

    /// The level of the group. Waits at most `deadline` if this member was elected a moment ago.
    async fn level(&self, deadline: Duration) -> Result<u32, Unfit> {
        if self.is_beginning() || !self.gate.is_clear() {
            // Boxed, because this future is large and few commands need it.
            let waiting = Box::pin(timeout(deadline, self.gate.pass(self.until_begun())));
            waiting.await.map_err(|_| Unfit::NotLeader)?;
        }
        match self.shared.level() {
            ..LOWEST_SERVED => Err(Unfit::NotLeader),
            level => Ok(level),
        }
    }

    /// Commits a command that advances the group's time and deletes expired keys of a shard. After
    /// an error the caller checks again, here or on the new leader.
    pub(super) async fn expire(&self, shard: ShardId, deadline: Duration) {
        if let Ok(command) = self.encode(&Command::Expire { shard }, deadline).await {
            let (replica, watch) = (&self.replica, self.replica.measures().stopwatch());
            let proposed = replica.propose_typed_timed(command, Class::Own, deadline, &watch);
            let _ = proposed.await;
        }
    }

    /// Whether this member was elected, and has yet to log the clocks. Below their level it has to
    /// apply the earlier entries, which may raise the level.
    fn is_beginning(&self) -> bool {
        let is_ready = match self.shared.level() >= LOGGED_CLOCKS {
            true => !clocks::are_awaited(&self.replica, &self.shared),
            false => self.replica.is_leader(),
        };
        !is_ready && self.replica.is_elected()
    }

    async fn until_begun(&self) {
        // A clone, because each handle remembers the last change that it has seen.
        let replica = self.replica.clone();
        while self.is_beginning() {
            replica.changed().await;
        }
    }
}
