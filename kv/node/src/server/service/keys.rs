//! Reads keys, and proposes the commands that write them.

use super::KvService;
use super::questions::{has_only_programs, may_lease, needs_quorum};
use crate::server::proposer::Unfit;
use crate::server::served::Served;
use crate::server::{clocks, measuring};
use ctrler_client::config::ShardId;
use ctrler_client::level::LOWEST_SERVED;
use kv_machine::command::Command;
use kv_machine::lock_queue::Intent;
use kv_machine::query::{Answer, Query};
use kv_redis::Deadline;
use kv_redis::level::LOGGED_CLOCKS;
use kv_wire::api::Response;
use kv_wire::step::Share;
use raft::measure::{Kind, Limit, Operation, Stopwatch};
use raft::replica::{Charge, Class, Confirmation, FullDisk, ProposeError, ReadError};
use std::borrow::Cow;
use std::time::Duration;
use world::clock::{now, sleep, timeout, unix_ms};

/// How long a follower waits for its leader to expire a key whose wall-clock deadline has passed by
/// the follower's own clock. Then it answers: its clock may be ahead.
const EXPIRY_WAIT: Duration = Duration::from_millis(200);
/// How often a follower reads the key again during [`EXPIRY_WAIT`].
const EXPIRY_POLL: Duration = Duration::from_millis(20);

impl KvService {
    /// Reads keys. If one of them has expired by the leader's clocks, but not yet by those of the
    /// state, this first advances them with a command and reads again. Otherwise the key could be
    /// absent here and come back under the next leader.
    pub(super) async fn read_keys(
        &self,
        shard: ShardId,
        query: Query,
        deadline: Duration,
        watch: &Stopwatch,
    ) -> Served {
        let (start, mut place) = (now(), None);
        loop {
            let left = (start + deadline).saturating_duration_since(now());
            let (expires, served) = match self.read(query.clone(), left, watch).await {
                Ok((Answer::Timed(Some(expires), response), charge)) => {
                    (expires, Served::Read(response, charge))
                }
                // Only the leader's queue makes further locks wait for a read's turn. Here the keys
                // may be locked again each time that the read comes back.
                Ok((Answer::Locked(_), _charge))
                    if place.is_some() && !self.replica.is_elected() =>
                {
                    world::mark!("read: a follower finds its keys locked again");
                    return self.not_the_leader().into();
                }
                Ok((Answer::Locked(keys), _charge)) => {
                    let join = || self.shared.lock_queue().join(shard, keys, Intent::Use);
                    match Box::pin(place.get_or_insert_with(join).turn(start + deadline / 2)).await
                    {
                        true => continue,
                        false => return Response::Busy.into(),
                    }
                }
                other => return Served::of_read(other),
            };
            let Some(log_ms) = self.replica.log_time() else {
                let is_due = expires.unix_ms.is_some_and(|date| date as i64 <= unix_ms());
                if !is_due || start.elapsed() >= EXPIRY_WAIT.min(deadline / 2) {
                    return served;
                }
                // Boxed, as below: every read would carry this future, and few need it.
                Box::pin(sleep(EXPIRY_POLL)).await;
                continue;
            };
            if !self.has_come(expires, log_ms) {
                return served;
            }
            world::mark!("read: a key has expired since the last command");
            Box::pin(self.proposer.expire(shard, left)).await;
        }
    }

    /// Whether a deadline has passed for a leader whose log time is `log_ms`.
    pub(in crate::server) fn has_come(&self, deadline: Deadline, log_ms: u64) -> bool {
        let has_come = |date| self.replica.time_of_day().is_some_and(|now| date <= now);
        deadline.log_ms <= log_ms || deadline.unix_ms.is_some_and(has_come)
    }

    pub(in crate::server) async fn read(
        &self,
        query: Query,
        deadline: Duration,
        watch: &Stopwatch,
    ) -> Result<(Answer, Charge), Response> {
        if self.replica.is_catching_up() {
            return Err(Response::Busy);
        }
        let mut deadline = deadline;
        if clocks::are_awaited(&self.replica, &self.shared) {
            deadline = Box::pin(self.until_clocks(deadline, watch)).await?;
        }
        let clocks_term = self.shared.clocks_term();
        let replica = &self.replica;
        let by = match replica.uses_leases() && may_lease(&query) {
            true => Confirmation::Lease,
            false => Confirmation::Quorum,
        };
        let read = match has_only_programs(&query) {
            // Boxed, or the future of every read would be as large as this one.
            true => {
                Box::pin(replica.read_optimistically(query, needs_quorum, by, deadline, watch))
                    .await
            }
            false => replica.read_typed_by(query, by, deadline, watch).await,
        };
        let reply = read.map_err(|error| self.unread(error))?;
        let level = self.shared.level();
        // A term has begun meanwhile, and the state that was read may lack the outage before it.
        let lacks_outage = level >= LOGGED_CLOCKS && clocks_term < self.replica.leader().1;
        match lacks_outage || level < LOWEST_SERVED {
            true => Err(Response::Busy),
            false => Ok(reply),
        }
    }

    /// Waits until the state has the outage before the present term. Returns the time that is left.
    async fn until_clocks(
        &self,
        deadline: Duration,
        watch: &Stopwatch,
    ) -> Result<Duration, Response> {
        let (replica, end) = (self.replica.clone(), now() + deadline);
        let left = || end.saturating_duration_since(now());
        // This read fails as quickly as any other if there is no leader.
        let probe = replica.read_typed_timed(Query::Archive, deadline, watch);
        probe.await.map_err(|error| self.unread(error))?;
        while clocks::are_awaited(&replica, &self.shared) {
            let changed = timeout(left(), replica.changed()).await;
            changed.map_err(|_| Response::Busy)?;
        }
        Ok(left())
    }

    /// The answer to a read that has failed.
    fn unread(&self, error: ReadError) -> Response {
        match error {
            ReadError::NoLeader => {
                let (leader, _) = self.replica.leader();
                let own_node = self.replica.identity().node;
                self.not_leader(leader.filter(|leader| *leader != own_node))
            }
            // A read has no effect, so the client may repeat it in any case.
            ReadError::Busy | ReadError::Deadline | ReadError::Stopped => Response::Busy,
        }
    }

    /// Proposes a client's command. `grows`: it may make the state grow, so a full disk refuses it.
    pub(super) async fn write(
        &self,
        command: Cow<'_, Command>,
        grows: bool,
        deadline: Duration,
        watch: &Stopwatch,
    ) -> Served {
        let (mut deadline, mut _admitted) = (deadline, None);
        if grows && self.shared.limits().evict() {
            let bytes = match &*command {
                Command::Step { step, .. } => step
                    .bytes()
                    .max(step.shares().iter().map(Share::bytes).sum()),
                command => command.sizes().sum(),
            };
            let began = now();
            _admitted = Some(Box::pin(self.headroom.admit(bytes as u64, deadline / 2)).await);
            deadline = deadline.saturating_sub(began.elapsed());
        }
        let (write_throttle, searches) = (&self.searcher.write_throttle, self.shared.searches());
        if write_throttle.concerns(searches, &command) {
            let waited = Box::pin(write_throttle.pass(searches, &command, deadline / 2)).await;
            deadline = deadline.saturating_sub(waited);
        }
        let (move_throttle, shards) = (self.shared.move_throttle(), self.shared.shards());
        let passed = match &*command {
            Command::Step { step, .. } => {
                Box::pin(move_throttle.pass_step(step, shards, deadline)).await
            }
            command => move_throttle.pass(command, deadline).await,
        };
        let Some(deadline) = passed else {
            return Response::Busy.into();
        };
        let Some((pause_guard, deadline)) = self.shared.backup_pause().enter(deadline).await else {
            return Response::Busy.into();
        };
        let bytes = match self.proposer.encode(&command, deadline).await {
            Ok(bytes) => bytes,
            Err(Unfit::NotLeader) if self.replica.is_elected() => return Response::Busy.into(),
            Err(Unfit::NotLeader) => return self.not_the_leader().into(),
            // It serves nothing, and takes the cluster's level with its first configuration.
            Err(Unfit::TooNew { .. }) if shards == 0 => {
                let (config, owner) = (0, None);
                return Response::WrongGroup { config, owner }.into();
            }
            Err(Unfit::TooNew { needs, level }) => {
                // The command is not proposed, so a backup need not wait for the controllers too.
                drop(pause_guard);
                // A sender can learn of the cluster's new level before this group has followed it.
                if needs <= self.replica.readable_level()
                    && !Box::pin(self.level.is_still_below(needs, deadline / 2)).await
                {
                    return Response::Busy.into();
                }
                let group = self.group;
                let reason =
                    format!("it needs feature level {needs}, and group {group} has {level}");
                return Response::Malformed(reason).into();
            }
        };
        // While the command waits, only its bytes are needed.
        drop(command);
        if self.replica.is_catching_up() {
            return Response::Busy.into();
        }
        let class = if grows { Class::Growing } else { Class::Plain };
        let proposed = self
            .replica
            .propose_typed_timed(bytes, class, deadline, watch);
        Served::from(match proposed.await {
            Ok(reply) => {
                measuring::count_limits(self.replica.measures(), &reply);
                return Served::Reply(reply);
            }
            Err(ProposeError::NotLeader { leader }) => self.not_leader(leader),
            Err(ProposeError::Busy) => Response::Busy,
            Err(ProposeError::Full(disk)) => self.full(disk),
            Err(error @ ProposeError::TooLarge { .. }) => Response::Invalid(error.to_string()),
            Err(ProposeError::Unknown(_) | ProposeError::Stopped) => Response::Unknown,
        })
    }

    /// The refusal of a request that exceeds a limit.
    pub(super) fn too_large(&self, reason: String) -> Served {
        self.replica.measures().hit(Limit::RequestSize);
        Response::Invalid(reason).into()
    }

    /// The refusal of a write because a disk is nearly full. Only the leader knows the disks of all
    /// members, so the others refer to it.
    fn full(&self, disk: FullDisk) -> Response {
        let own_node = self.replica.identity().node;
        let (leader, _) = self.replica.leader();
        if leader != Some(own_node) {
            return self.not_leader(leader);
        }
        world::mark!("write: refused, a disk is nearly full");
        let advice = match disk.free {
            0 => "add disk space: without room for a merge, deleted keys may stay on the disk",
            _ => "delete keys or add disk space",
        };
        Response::Full(format!(
            "the disk of node {} of group {} is nearly full: {} bytes are free besides what a merge \
             needs, and the last are kept for deletions; {advice}",
            disk.node, self.group, disk.free
        ))
    }

    /// Executes a command of a client without a session. `grows`: it may make the state grow.
    /// `waits`: at a lock it may let later commands pass.
    pub(crate) async fn execute(
        &self,
        command: &Command,
        grows: bool,
        waits: bool,
        deadline: Duration,
    ) -> Response {
        let (shard, command) = (command.changes(), Cow::Borrowed(command));
        let operation = Operation::begin(self.replica.measures(), None, Kind::Write, shard);
        let served = match waits {
            true => {
                // Nobody repeats it, so it keeps only the time for its commit.
                let max_wait = deadline - deadline / 8;
                self.write_in_turn(command, grows, deadline, max_wait, operation.watch())
                    .await
            }
            false => {
                self.write(command, grows, deadline, operation.watch())
                    .await
            }
        };
        operation.end(served.outcome());
        served.into_response()
    }
}
