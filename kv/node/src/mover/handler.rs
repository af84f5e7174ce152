//! Answers the requests of other groups about migrations.

use crate::server::clocks;
use ctrler_client::config::{GroupId, ShardId};
use ctrler_client::level::LOWEST_SERVED;
use kv_machine::KvMachine;
use kv_machine::chunk::CHUNK_BYTES;
use kv_machine::command::Command;
use kv_machine::copy_passes::{Delta, Next};
use kv_machine::inspect::inspect;
use kv_machine::member_shared::MemberShared;
use kv_machine::plan::{self, Step};
use kv_machine::query::{Answer, PendingWork, PullReply, Query};
use kv_machine::wire::moves::{GroupRef, MoveCall, MoveReply, MoveRequest};
use kv_redis::level::COPY_PASSES;
use kv_thresholds::Threshold;
use raft::Replica;
use raft::protocol::NodeId;
use raft::replica::ProposeError;
use std::time::Duration;

/// Time limit for the command that a request may require.
const PROPOSE: Duration = Duration::from_secs(2);

/// What a member needs to answer requests of other groups.
pub struct MoveHandler<'a> {
    /// This group.
    pub group: GroupId,
    /// The replica.
    pub replica: &'a Replica<KvMachine>,
    /// Notified when another group is in a newer configuration, or reports an arrival.
    pub shared: &'a MemberShared,
}

impl MoveHandler<'_> {
    /// Answers an encoded [`MoveCall`].
    pub async fn answer(&self, body: &[u8]) -> MoveReply {
        let Some(ask) = MoveCall::from_bytes(body) else {
            return MoveReply::Malformed;
        };
        let answer = self.serve(&ask).await.unwrap_or_else(|answer| answer);
        // A follower may lag. What it does know is true: rows of a frozen copy, sizes, and
        // arrivals. Every other answer must come from the leader. That includes the rows of a copy
        // pass, because the leader has the move throttle.
        let known = match (&answer, &ask.request) {
            (MoveReply::Rows(_) | MoveReply::Size(_), _) => true,
            (MoveReply::Installed(found), MoveRequest::Installed { shards }) => {
                found.len() == shards.len()
            }
            _ => false,
        };
        let leads = self.replica.is_leader();
        if known && !leads {
            world::mark!("mover: a member that does not lead answers");
        }
        if let (
            MoveReply::Delta(delta),
            MoveRequest::Copy { shard, .. } | MoveRequest::CopyAt { shard, .. },
        ) = (&answer, &ask.request)
        {
            self.shared.move_throttle().sent(*shard, delta);
        }
        match (answer, &ask.request) {
            (MoveReply::Delta(first), &MoveRequest::CopyAt { shard, level, .. }) if leads => {
                let next = first.next.clone();
                MoveReply::Deltas(self.read_on(&ask, shard, level, vec![first], next).await)
            }
            (answer, _) if known || leads => answer,
            _ => self.leader(self.replica.leader().0),
        }
    }

    /// Adds the rows of a copy pass from `next` on to `deltas`. Short chunks share an answer, so
    /// that they do not take a request each.
    async fn read_on(
        &self,
        ask: &MoveCall,
        shard: ShardId,
        level: u32,
        mut deltas: Vec<Delta>,
        mut next: Next,
    ) -> Vec<Delta> {
        let (num, by) = (ask.num, (ask.from.group, ask.from.uid));
        let mut bytes: usize = deltas.iter().map(Delta::bytes).sum();
        while let Next::At(from) = next
            && plan::may_ask_early(&from)
            && deltas.len() < Threshold::AnswerChunks.get()
            && bytes < CHUNK_BYTES / 2
        {
            let query = Query::Copy {
                shard,
                num,
                from: from.clone(),
                by,
                level,
            };
            match self.query(&query).await {
                Ok(PullReply::Delta(delta)) if delta.from == from => {
                    if !deltas.is_empty() {
                        world::mark!("round: an answer has several chunks");
                    }
                    self.shared.move_throttle().sent(shard, &delta);
                    (bytes, next) = (bytes + delta.bytes(), delta.next.clone());
                    deltas.push(delta);
                }
                _ => break,
            }
        }
        deltas
    }

    fn leader(&self, leader: Option<NodeId>) -> MoveReply {
        MoveReply::NotLeader(self.replica.referral(leader).map(|(_, address)| address))
    }

    async fn query<T: TryFrom<Answer>>(&self, query: &Query) -> Result<T, MoveReply> {
        // TTLs run on while a frozen shard waits for its new owner, also in an idle group.
        let query = match (query, self.replica.log_time()) {
            // The new owner continues the time of the rows, which must include the last outage.
            (Query::Copy { .. }, Some(_)) if clocks::are_awaited(self.replica, self.shared) => {
                return Err(MoveReply::Busy);
            }
            (Query::Copy { .. }, Some(log_ms)) => Query::At(log_ms, query.clone().into()),
            _ => query.clone(),
        };
        inspect(self.replica, query).await.ok_or(MoveReply::Busy)
    }

    /// `Err` is an answer, too: it ends the processing early.
    async fn serve(&self, ask: &MoveCall) -> Result<MoveReply, MoveReply> {
        let pending_work: PendingWork = self.query(&Query::PendingWork).await?;
        let me = pending_work.uid.map(|uid| GroupRef {
            group: self.group,
            uid,
        });
        if ask.num > pending_work.config {
            world::mark!("mover: asked by a group that is ahead");
            self.shared.newer();
        }
        let query = match plan::judge(ask, me) {
            Step::MoveReply(answer) => return Ok(answer),
            Step::Query(query) => query,
        };
        match &ask.request {
            MoveRequest::Installed { .. } => Ok(MoveReply::Installed(self.query(&query).await?)),
            MoveRequest::Size { .. } => Ok(MoveReply::Size(self.query(&query).await?)),
            MoveRequest::CopyOn { .. } if !self.replica.is_leader() => Ok(MoveReply::Busy),
            MoveRequest::CopyOn {
                shard,
                from,
                level,
                stream,
            } => {
                let stream = self.shared.move_streams().get(*stream);
                let mut sent = stream.lock().await;
                let next = sent.clone().unwrap_or_else(|| Next::At(from.clone()));
                let deltas = self.read_on(ask, *shard, *level, Vec::new(), next).await;
                if let Some(last) = deltas.last() {
                    *sent = Some(last.next.clone());
                }
                Ok(MoveReply::Deltas(deltas))
            }
            MoveRequest::Pull { shard, .. }
            | MoveRequest::PullAt { shard, .. }
            | MoveRequest::Copy { shard, .. }
            | MoveRequest::CopyAt { shard, .. } => {
                let reply: PullReply = self.query(&query).await?;
                let command = match plan::pulled(reply, *shard, ask.num) {
                    Ok(answer) => return Ok(answer),
                    // The journal may lack changes that the new owner has from lost members. The
                    // group is about to freeze the shard, which drops the journal.
                    Err(Command::Turn(_)) if self.replica.is_catching_up() => {
                        return Ok(MoveReply::Busy);
                    }
                    Err(command) => command,
                };
                let (shard, num) = (*shard, ask.num);
                let command = match ask.request.is_copy() {
                    _ if self.shared.level() < LOWEST_SERVED => return Ok(MoveReply::Busy),
                    true => self.guarded(command, &ask.request),
                    // The new owner does not support copy passes. The entry freezes the shard,
                    // unless the shard has got data since the query that only copy passes can
                    // transfer.
                    false => Command::FreezePlain { shard, num },
                };
                self.propose(command).await?;
                let reply: PullReply = self.query(&query).await?;
                plan::pulled(reply, shard, num).map_err(|_| MoveReply::Busy)
            }
            MoveRequest::Arrived { .. } => {
                // Nothing is deleted because of this message: without TLS anybody can send it. It
                // only makes the mover ask the new owner, at the address that the controllers have.
                let leaving: Vec<ShardId> = self.query(&query).await?;
                if !leaving.is_empty() {
                    self.shared.arrived();
                }
                Ok(MoveReply::Noted)
            }
        }
    }

    /// The command that freezes a shard only if the group that asks can read all its rows.
    fn guarded(&self, command: Command, asked: &MoveRequest) -> Command {
        let level = match asked {
            MoveRequest::CopyAt { level, .. } => (*level).max(COPY_PASSES),
            _ => COPY_PASSES,
        };
        let (shard, num, turn) = match command {
            _ if level >= self.shared.level() => return command,
            Command::Freeze { shard, num } => (shard, num, None),
            Command::Turn(turn) if turn.last => (turn.shard, turn.num, Some(turn)),
            _ => return command,
        };
        match level {
            COPY_PASSES => Command::FreezeOlder { shard, num, turn },
            _ => Command::FreezeFor {
                shard,
                num,
                turn,
                level,
            },
        }
    }

    /// Commits a command. It may be refused because an earlier one has done the same: the caller
    /// checks the state again.
    async fn propose(&self, command: Command) -> Result<(), MoveReply> {
        match self.replica.propose_own(command.to_bytes(), PROPOSE).await {
            Ok(_) => Ok(()),
            Err(ProposeError::NotLeader { leader }) => Err(self.leader(leader)),
            Err(_) => Err(MoveReply::Busy),
        }
    }
}
