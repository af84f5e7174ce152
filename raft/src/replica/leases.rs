//! The switch for leader leases. `docs/safety.md` states what they assume about clocks.

use super::handle::Replica;
use crate::machine::Machine;

impl<M: Machine> Replica<M> {
    /// Sets whether this member, whenever it leads, asks for a lease and answers reads by it,
    /// without a round trip. It is off at every start. The other members need no setting.
    ///
    /// Reads are then linearizable only while the members' monotonic clocks keep within
    /// [`MAX_CLOCK_DRIFT_PPM`](super::MAX_CLOCK_DRIFT_PPM). Every member must keep running a
    /// program that knows leases: an older one would forget a lease that it has granted.
    pub fn set_leases(&self, on: bool) {
        self.shared.raft.set_leases(on);
    }

    /// The last value of [`Replica::set_leases`]. Once it is false, no new read uses a lease.
    pub fn uses_leases(&self) -> bool {
        self.shared.raft.uses_leases()
    }
}
