//! [Admission control](crate::overload) for a write that goes in a request of its own. Shared
//! entries, shared queries and job sequences ask for their permits elsewhere.

use super::{Context, Port};
use crate::failure::Failure;
use crate::overload;
use crate::shared::Recipient;
use crate::timeouts::WaitTarget;
use ctrler_client::config::ShardId;
use kv_wire::api::{Op, Outcome};
use kv_wire::limits;
use world::admission::{Permit, Refusal, Request, Work};
use world::clock::now;

impl Context<'_> {
    /// Gets a permit, and then calls [`Context::write_alone`]. `is_contended`: the write has found
    /// its keys locked.
    pub(super) async fn write_admitted(
        self,
        named: &[ShardId],
        ops: Vec<Op>,
        is_contended: bool,
    ) -> Result<Vec<Outcome>, Failure> {
        // The Rust client's writes arrive at the leader's native port, and are admitted there.
        if self.caller.port == Port::Library {
            return self.write_alone(named, ops).await;
        }
        // An in-doubt write may be for a group that is down. Waiting for it must not hold a permit
        // of this write's group.
        self.settle().await?;
        // Few writes that copy stored values are admitted at once. If some of them waited for a
        // lock they would take all those permits, so contended ones count as ordinary writes.
        let (work, weight) = match overload::copies(&ops) && !is_contended {
            true => (Work::Copies, 1),
            false => (Work::Writes, overload::write_weight(1, limits::size(&ops))),
        };
        let permit = self.admit_write(named[0], work, weight).await?;
        let result = self.write_alone(named, ops).await;
        // The permit counts as finished work only if the group has answered.
        if matches!(&result, Ok(_) | Err(Failure::TooHeavy | Failure::Retry(_))) {
            permit.finish(weight);
        }
        result
    }

    /// Waits for the permit of one write to a shard. Fails if admission control refuses, or if so
    /// little time is left afterwards that the write would end with an unknown outcome.
    async fn admit_write(
        self,
        shard: ShardId,
        work: Work,
        weight: usize,
    ) -> Result<Permit, Failure> {
        let (cluster, to) = (&self.engine.cluster, self.destination(shard));
        let step_deadline = self.step_deadline(match to {
            Some(Recipient::Here) => WaitTarget::Shard(shard),
            Some(Recipient::Group(group)) => WaitTarget::Group(Some(group)),
            None => WaitTarget::Group(None),
        })?;
        let class = to.unwrap_or(Recipient::Here).class(work);
        let request = Request {
            weight,
            ..overload::request(class, 1, cluster.timeout(), step_deadline.until())
        };
        let failure = match cluster.gate().enter(request).await {
            Ok(permit) if now() + cluster.margin() <= step_deadline.until() => return Ok(permit),
            Ok(_) if cluster.gate().is_refusing() => {
                cluster.gate().note_refusal(work, 1);
                Refusal::Overloaded.into()
            }
            // A lock or a failover may have taken the write's time, and that is not overload.
            Ok(_) => Failure::unavailable("too little time is left to send it"),
            Err(refusal) => refusal.into(),
        };
        step_deadline.ran_out();
        Err(failure)
    }
}
