//! Commands of the cluster port: this server's replica carries them out, or the client is told
//! where to go. A write has no session, so it is proposed again only if it was refused.

use super::refusal::Refusal;
use crate::redis::timeouts::Allowed;
use crate::redis::topology::Topology;
use crate::server::service::KvService;
use bytes::Bytes;
use ctrler_client::config::ShardId;
use kv_client::Tried;
use kv_client::api::{Op, Request, Response, Sieve};
use kv_client::execute::is_heavy;
use kv_client::route::Stop;
use kv_machine::command::Command;
use kv_redis::{Read, Reply};
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;
use world::clock::{Instant, now, sleep, timeout};

/// How long a command on the cluster port waits for a shard that is on its way here, or for a
/// leader.
const ARRIVAL: Duration = Duration::from_secs(2);
/// Pause between two looks.
const PAUSE: Duration = Duration::from_millis(10);

/// One step of a command on a shard of this server's group.
pub(super) struct OwnGroup<'a> {
    pub(super) service: &'a KvService,
    pub(super) topology: &'a Arc<Topology>,
    /// The slot that a redirection names.
    pub(super) slot: u32,
    pub(super) shard: ShardId,
    pub(super) allowed: Allowed,
}

/// What follows an answer without a result.
enum Next {
    /// The client is told this.
    Refuse(Refusal),
    /// It may work in a moment. The client is told this if it does not.
    Wait(Refusal),
}

impl OwnGroup<'_> {
    /// `repeats`: after a refusal that may pass, it waits and proposes the write again.
    pub(super) async fn write(self, ops: Vec<Op>, repeats: bool) -> Result<Tried, Refusal> {
        let (shard, allowed) = (self.shard, &self.allowed);
        let grows = ops.iter().any(Op::stores);
        let command = Command::Execute { shard, ops };
        let started = now();
        loop {
            let next = match self
                .service
                .execute(&command, (grows, repeats), allowed.left())
                .await
            {
                Response::Written(outcomes) if is_heavy(&outcomes) => return Ok(Err(Stop::Heavy)),
                Response::Written(outcomes) => return Ok(Ok(outcomes)),
                other => self.next(other, started).await,
            };
            match next {
                Next::Refuse(refusal) => return Err(refusal),
                Next::Wait(_) if repeats && !gives_up(started, allowed) => sleep(PAUSE).await,
                Next::Wait(refusal) => return Err(refusal),
            }
        }
    }

    /// The replies, or their size if that is above `limit`.
    pub(super) async fn read(
        self,
        reads: Vec<Read>,
        read_only: bool,
        limit: u64,
    ) -> Result<Result<Vec<Reply>, u64>, Refusal> {
        let request = Request::Read {
            shard: self.shard,
            reads,
            limit,
        };
        match self.ask(request, read_only).await? {
            Response::Replies(replies) => Ok(Ok(replies)),
            Response::Long(bytes) => Ok(Err(bytes)),
            other => Err(other.into()),
        }
    }

    pub(super) async fn scan(
        self,
        from: u64,
        count: u32,
        sieve: Sieve,
    ) -> Result<(Vec<Bytes>, Option<u64>), Refusal> {
        let shard = self.shard;
        match self
            .ask(
                Request::Sift {
                    shard,
                    from,
                    count,
                    sieve,
                },
                true,
            )
            .await?
        {
            Response::Keys { keys, next } => Ok((keys, next)),
            other => Err(other.into()),
        }
    }

    /// `read_only`: any member of the group may answer, else only its leader.
    async fn ask(&self, request: Request, read_only: bool) -> Result<Response, Refusal> {
        let allowed = &self.allowed;
        let started = now();
        loop {
            let response = if read_only || self.service.replica.is_leader() {
                // A read that meets an expired key takes several steps.
                let answer = self.service.answer(request.clone(), allowed.left());
                let answer = timeout(allowed.left(), answer).await;
                answer.unwrap_or(Response::Busy)
            } else {
                self.service.not_the_leader()
            };
            let next = match response {
                answer @ (Response::Replies(_) | Response::Long(_) | Response::Keys { .. }) => {
                    return Ok(answer);
                }
                other => self.next(other, started).await,
            };
            match next {
                Next::Wait(_) if !gives_up(started, allowed) => sleep(PAUSE).await,
                Next::Refuse(refusal) | Next::Wait(refusal) => return Err(refusal),
            }
        }
    }

    /// What follows an answer without a result, decided in the time that the command has left.
    /// Boxed, or the future of every command would be as large as this one.
    fn next(&self, response: Response, started: Instant) -> Pin<Box<impl Future<Output = Next>>> {
        Box::pin(self.decide(response, started))
    }

    async fn decide(&self, response: Response, started: Instant) -> Next {
        let left = self.allowed.left();
        let next = match response {
            Response::WrongGroup { .. } => timeout(left, self.find_group(started)).await,
            Response::NotLeader(leader) => {
                timeout(left, self.find_leader(leader.map(|(node, _)| node))).await
            }
            other => Ok(Next::Refuse(other.into())),
        };
        self.allowed.failed();
        let late = "the slot's leader was not found in time";
        next.unwrap_or_else(|_| Next::Refuse(Refusal::unavailable(late)))
    }

    /// This group does not serve the shard.
    async fn find_group(&self, started: Instant) -> Next {
        let view = self.topology.view().await;
        match view.destination(self.shard, self.topology.group(), started) {
            Some(group) if group != self.topology.group() => {
                let address = view.leader(group).and_then(|member| member.redis.clone());
                self.redirect(address, "the slot's group has no leader")
            }
            Some(_) => Next::Wait(Refusal::Arriving),
            None => Next::Refuse(Refusal::unavailable("Hash slot not served")),
        }
    }

    /// This member does not lead. `leader`: the one that it takes for the leader.
    async fn find_leader(&self, leader: Option<u64>) -> Next {
        let view = self.topology.view().await;
        let own = self.topology.group();
        let member = leader.and_then(|node| view.member(own, node));
        let member = member.filter(|member| member.answers);
        // The view has no members of a group that has left and serves nothing, and no removed one.
        let is_member = view.member(own, self.topology.node()).is_some();
        let owner = view.owner(self.shard);
        let owner = owner.filter(|owner| *owner != own || !is_member);
        let member = member.or_else(|| view.leader(owner?));
        let address = member.and_then(|member| member.redis.clone());
        self.redirect(address, "the group has no leader")
    }

    /// Sends the client to an address. `missing`: why there is none.
    fn redirect(&self, address: Option<String>, missing: &str) -> Next {
        let slot = self.slot;
        match address {
            Some(address) => Next::Refuse(Refusal::Moved { slot, address }),
            None => Next::Wait(Refusal::unavailable(missing)),
        }
    }
}

/// Whether a command that has waited since `started` for a shard or a leader waits no longer.
fn gives_up(started: Instant, allowed: &Allowed) -> bool {
    // A write that is proposed in its last moment would have an unknown outcome.
    let over = started.elapsed() > ARRIVAL || allowed.left() < 10 * PAUSE;
    if over {
        allowed.ran_out();
    }
    over
}
