//! [Admission control](crate::overload) for a write that goes in a request of its own.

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
    /// [`Context::write_alone`] under a permit. `has_met`: it has found its keys locked.
    pub(super) async fn write_admitted(
        self,
        named: &[ShardId],
        ops: Vec<Op>,
        has_met: bool,
    ) -> Result<Vec<Outcome>, Failure> {
        // The leader admits the writes of the native port.
        if self.caller.port == Port::Library {
            return self.write_alone(named, ops).await;
        }
        // The earlier write may be for a group that is down, and must keep no place of this one.
        self.settle().await?;
        // A few that wait for a lock would take all places of the copies.
        let (work, weight) = match overload::copies(&ops) && !has_met {
            true => (Work::Copies, 1),
            false => (Work::Writes, overload::write_weight(1, limits::size(&ops))),
        };
        let permit = self.admit_write(named[0], work, weight).await?;
        let result = self.write_alone(named, ops).await;
        if matches!(
            &result,
            Ok(_) | Err(Failure::TooHeavy | Failure::Stopped(_))
        ) {
            permit.finish(weight);
        }
        result
    }

    /// Waits until one write to a shard may be sent.
    async fn admit_write(
        self,
        home: ShardId,
        work: Work,
        weight: usize,
    ) -> Result<Permit, Failure> {
        let (cluster, to) = (&self.engine.cluster, self.destination(home));
        let allowed = self.allow(match to {
            Some(Recipient::Here) => WaitTarget::Shard(home),
            Some(Recipient::Group(group)) => WaitTarget::Group(Some(group)),
            None => WaitTarget::Group(None),
        })?;
        let class = to.unwrap_or(Recipient::Here).class(work);
        let request = Request {
            weight,
            ..overload::request(class, 1, cluster.timeout(), allowed.until())
        };
        let failure = match cluster.gate().enter(request).await {
            Ok(permit) if now() + cluster.margin() <= allowed.until() => return Ok(permit),
            Ok(_) if cluster.gate().is_refusing() => {
                cluster.gate().note_refusal(work, 1);
                Refusal::Overloaded.into()
            }
            // A lock or a failover may have taken its time, and that is no overload.
            Ok(_) => Failure::unavailable("too little time is left to send it"),
            Err(refusal) => refusal.into(),
        };
        allowed.ran_out();
        Err(failure)
    }
}
