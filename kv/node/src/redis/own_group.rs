//! Commands of the cluster port: this server's replica executes them, or the client is told where
//! to go. A write has no session, so it is proposed again only if it was refused.

use super::topology::Topology;
use crate::server::service::KvService;
use ctrler_client::config::{GroupId, NO_GROUP, ShardId};
use kv_engine::Failure;
use kv_engine::local::{OwnGroup, Target};
use kv_engine::timeouts::StepDeadline;
use kv_machine::command::Command;
use kv_wire::api::{Op, Outcome, Request, Response};
use kv_wire::question::Questions;
use kv_wire::step::{Step, StepReply};
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;
use world::Boxed;
use world::clock::{Instant, now, sleep, timeout};

/// How long a command on the cluster port waits for a shard that is on its way here, or for a
/// leader.
const ARRIVAL: Duration = Duration::from_secs(2);
/// Pause between two attempts while a command waits for a shard or a leader.
const PAUSE: Duration = Duration::from_millis(10);

/// This server's replica, as the engine sees it.
pub(super) struct Replica {
    service: KvService,
    topology: Arc<Topology>,
}

impl Replica {
    pub(super) fn new(service: KvService, topology: Arc<Topology>) -> Replica {
        Replica { service, topology }
    }

    fn at(
        &self,
        Target {
            slot,
            shard,
            step_deadline,
        }: Target,
    ) -> Attempts<'_> {
        Attempts {
            service: &self.service,
            topology: &self.topology,
            slot,
            shard,
            step_deadline,
        }
    }
}

impl OwnGroup for Replica {
    fn group(&self) -> GroupId {
        self.service.group
    }

    fn shards(&self) -> u32 {
        self.service.shared.shards()
    }

    fn leads(&self) -> bool {
        self.service.replica.is_leader()
    }

    fn serves(&self, shard: ShardId) -> Boxed<'_, bool> {
        Box::pin(self.service.serves(shard))
    }

    fn until_served(&self, at: Target) -> Boxed<'_, Result<(), Failure>> {
        Box::pin(self.at(at).until_served())
    }

    fn propose(
        &self,
        shard: ShardId,
        step: Arc<Step>,
        time: Duration,
    ) -> Boxed<'_, Result<StepReply, Failure>> {
        Box::pin(async move {
            let (seq, grows) = (None, step.stores());
            let command = Command::Step { shard, seq, step };
            match self.service.execute(&command, grows, false, time).await {
                Response::StepReply(step_reply) => Ok(step_reply),
                Response::Unknown => Err(Response::Unknown.into()),
                _ => Ok(StepReply::Nothing),
            }
        })
    }

    fn answer(&self, questions: Questions, time: Duration) -> Boxed<'_, Response> {
        Box::pin(self.service.answer_here(questions, time))
    }

    fn write(&self, at: Target, ops: Vec<Op>) -> Boxed<'_, Result<Vec<Outcome>, Failure>> {
        Box::pin(self.at(at).write(ops))
    }

    fn read(
        &self,
        at: Target,
        request: Request,
        read_only: bool,
    ) -> Boxed<'_, Result<Response, Failure>> {
        Box::pin(self.at(at).read(request, read_only))
    }
}

/// The attempts to execute one request in this server's group. See [`Target`].
struct Attempts<'a> {
    service: &'a KvService,
    topology: &'a Arc<Topology>,
    slot: u32,
    shard: ShardId,
    step_deadline: StepDeadline,
}

/// What follows an answer without a result.
enum Next {
    /// The client is told this.
    Refuse(Failure),
    /// It may work in a moment. The client is told this if it does not.
    Wait(Failure),
}

impl Attempts<'_> {
    async fn write(self, ops: Vec<Op>) -> Result<Vec<Outcome>, Failure> {
        let (shard, step_deadline) = (self.shard, &self.step_deadline);
        let grows = ops.iter().any(Op::stores);
        let command = Command::Execute { shard, ops };
        let started = now();
        loop {
            let next = match self
                .service
                .execute(&command, grows, true, step_deadline.left())
                .await
            {
                Response::Written(outcomes) => return Failure::unless_heavy(outcomes),
                other => self.next(other, started).await,
            };
            match next {
                Next::Refuse(failure) => return Err(failure),
                Next::Wait(_) if !gives_up(started, step_deadline) => sleep(PAUSE).await,
                Next::Wait(failure) => return Err(failure),
            }
        }
    }

    async fn until_served(self) -> Result<(), Failure> {
        let started = now();
        loop {
            let refusal = match self.service.replica.is_leader() {
                true if self.service.serves(self.shard).await => return Ok(()),
                true => Response::WrongGroup {
                    config: 0,
                    owner: None,
                },
                false => self.service.not_the_leader(),
            };
            match self.next(refusal, started).await {
                Next::Wait(_) if !gives_up(started, &self.step_deadline) => sleep(PAUSE).await,
                Next::Refuse(failure) | Next::Wait(failure) => return Err(failure),
            }
        }
    }

    async fn read(self, request: Request, read_only: bool) -> Result<Response, Failure> {
        let step_deadline = &self.step_deadline;
        let started = now();
        loop {
            let response = if read_only || self.service.replica.is_leader() {
                // A read waits for locks for half of its time, and leaves the rest to a caller that
                // repeats it. Nobody repeats this one.
                let answer = self
                    .service
                    .answer(request.clone(), 2 * step_deadline.left());
                let answer = timeout(step_deadline.left(), answer).await;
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
                Next::Wait(_) if !gives_up(started, step_deadline) => sleep(PAUSE).await,
                Next::Refuse(failure) | Next::Wait(failure) => return Err(failure),
            }
        }
    }

    /// What follows an answer without a result, decided in the time that the command has left.
    /// Boxed, or the future of every command would be as large as this one.
    fn next(&self, response: Response, started: Instant) -> Pin<Box<impl Future<Output = Next>>> {
        Box::pin(self.decide(response, started))
    }

    async fn decide(&self, response: Response, started: Instant) -> Next {
        let left = self.step_deadline.left();
        let next = match response {
            Response::WrongGroup { .. } => timeout(left, self.find_group(started)).await,
            Response::NotLeader(leader) => {
                timeout(left, self.find_leader(leader.map(|(node, _)| node))).await
            }
            other => Ok(Next::Refuse(other.into())),
        };
        self.step_deadline.failed();
        let late = "the slot's leader was not found in time";
        next.unwrap_or_else(|_| Next::Refuse(Failure::unavailable(late)))
    }

    /// This group does not serve the shard.
    async fn find_group(&self, started: Instant) -> Next {
        let view = self.topology.view().await;
        match view.destination(self.shard, self.topology.group(), started) {
            Some(group) if group != self.topology.group() => {
                let address = view.leader(group).and_then(|member| member.redis.clone());
                self.redirect(address, "the slot's group has no leader")
            }
            Some(_) => Next::Wait(Failure::Arriving),
            None if view.is_before_first_join() => Next::Refuse(Failure::unavailable(format!(
                "Hash slot not served: {NO_GROUP}"
            ))),
            None => Next::Refuse(Failure::unavailable("Hash slot not served")),
        }
    }

    /// This member does not lead. `leader`: the one that it takes for the leader.
    async fn find_leader(&self, leader: Option<u64>) -> Next {
        let view = self.topology.view().await;
        let own_group = self.topology.group();
        let member = leader.and_then(|node| view.member(own_group, node));
        let member = member.filter(|member| member.answers);
        // The view has no members of a group that has left and serves nothing, and no removed one.
        let is_member = view.member(own_group, self.topology.node()).is_some();
        let owner = view.owner(self.shard);
        let owner = owner.filter(|owner| *owner != own_group || !is_member);
        let member = member.or_else(|| view.leader(owner?));
        let address = member.and_then(|member| member.redis.clone());
        self.redirect(address, "the group has no leader")
    }

    /// Sends the client to an address. `missing`: why there is none.
    fn redirect(&self, address: Option<String>, missing: &str) -> Next {
        let slot = self.slot;
        match address {
            Some(address) => Next::Refuse(Failure::Moved { slot, address }),
            None => Next::Wait(Failure::unavailable(missing)),
        }
    }
}

/// Whether a command that has waited since `started` for a shard or a leader waits no longer.
fn gives_up(started: Instant, step_deadline: &StepDeadline) -> bool {
    // A write that is proposed in its last moment would have an unknown outcome.
    let over = started.elapsed() > ARRIVAL || step_deadline.left() < 10 * PAUSE;
    if over {
        step_deadline.ran_out();
    }
    over
}
