//! The switch for leader leases, and the reads that may use them. `docs/safety.md` states what
//! they assume about clocks.

use super::apply::events::{Asked, Confirmation, Quorum};
use super::apply::typed::QuerySlot;
use super::error::ReadError;
use super::flow::reply_budget::Charge;
use super::handle::Replica;
use crate::machine::{Machine, TypedMachine};
use crate::measure::Stopwatch;
use bytes::Bytes;
use std::sync::Arc;
use std::time::Duration;

impl<M: Machine> Replica<M> {
    /// Sets whether this member, whenever it leads, asks for a lease. It is off at every start. The
    /// other members need no setting.
    ///
    /// Only its own reads with [`Confirmation::Lease`] use the lease. They then take no round trip,
    /// and are linearizable only while the members' monotonic clocks keep within
    /// [`MAX_CLOCK_DRIFT_PPM`](super::MAX_CLOCK_DRIFT_PPM). Every member must keep running a
    /// program that knows leases: an older one would forget a lease that it has granted.
    pub fn set_leases(&self, on: bool) {
        self.shared.raft.set_leases(on);
    }

    /// The last value of [`Replica::set_leases`]. Once it is false, no new read uses a lease.
    pub fn uses_leases(&self) -> bool {
        self.shared.raft.uses_leases()
    }

    /// Like [`Replica::read`], which always waits for a quorum, but the caller chooses.
    pub async fn read_by(
        &self,
        query: Bytes,
        confirmation: Confirmation,
        deadline: Duration,
    ) -> Result<Bytes, ReadError> {
        let (query, watch) = (Asked::Bytes(query), Stopwatch::default());
        self.read_with(query, Quorum::Before, confirmation, deadline, watch)
            .await
    }
}

impl<M: TypedMachine> Replica<M> {
    /// Like [`Replica::read_by`], with values. It marks the stages on `watch`.
    pub async fn read_typed_by(
        &self,
        query: M::Query,
        confirmation: Confirmation,
        deadline: Duration,
        watch: &Stopwatch,
    ) -> Result<(M::Answer, Charge), ReadError> {
        let slot = Arc::new(QuerySlot::<M>::new(query));
        let typed = Arc::downgrade(&slot);
        let (query, watch) = (Asked::Typed(typed), watch.clone());
        self.read_with(query, Quorum::Before, confirmation, deadline, watch)
            .await?;
        slot.take().ok_or(ReadError::Stopped)
    }
}
