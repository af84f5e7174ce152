//! Decides who gets a server's connections.
//!
//! Clients can have `max_connections`. Another `reserve` connections are for those whom clients
//! must not lock out. Other servers have 3/8 of them and operators 1/8; beyond that they count as
//! clients. The rest is for members of the server's own group: a group whose members cannot reach
//! each other has no leader.
//!
//! The hello tells a member from a client. Before its hello a connection has a slot for at most
//! `hello_timeout`. When all slots are taken, a newcomer evicts the connection that has owed its
//! hello longest. So connections that say nothing cannot block a server, not even by reconnecting:
//! a newcomer keeps its slot at least until `reserve` others have connected after it.

use super::hello::{OPERATOR, SERVER};
use super::{Hello, Limits};
use crate::sync::lock;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};
use tokio::task::AbortHandle;

/// The slots of a server's connections. Cheap to clone.
#[derive(Clone, Default)]
pub(super) struct Slots(Arc<Mutex<TakenSlots>>);

/// The slots that are in use.
#[derive(Default)]
struct TakenSlots {
    /// By connection number, which is the order of arrival.
    slots: BTreeMap<u64, Occupant>,
    /// The number of slots in use, by [`PeerKind`].
    used: [usize; PeerKind::Member as usize + 1],
}

/// The connection in a slot.
struct Occupant {
    /// `None` until the connection's task is started.
    task: Option<AbortHandle>,
    peer_kind: PeerKind,
}

/// Who is at the other end, as far as the hello has said.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum PeerKind {
    /// It has not sent its hello, or is being closed.
    Unknown,
    /// A client.
    Client,
    /// An operator's tool, or a health check.
    Operator,
    /// A server of another group, or one that acts as a client.
    Server,
    /// A member of the server's own group.
    Member,
}

impl PeerKind {
    pub(super) fn of(peer: &Hello, own: &Hello) -> PeerKind {
        match (peer.group, peer.nonce) {
            (Some(_), _) if peer.group == own.group && peer.node != 0 => PeerKind::Member,
            (Some(_), _) | (None, SERVER) => PeerKind::Server,
            (None, OPERATOR) => PeerKind::Operator,
            (None, _) => PeerKind::Client,
        }
    }

    /// The most slots that peers of this kind have.
    fn places(self, limits: &Limits) -> usize {
        match self {
            PeerKind::Client => limits.max_connections,
            PeerKind::Operator => limits.reserve / 8,
            PeerKind::Server => limits.reserve / 8 * 3,
            PeerKind::Member | PeerKind::Unknown => usize::MAX,
        }
    }
}

/// What became of a new connection.
pub(super) enum Admission {
    /// It has a free slot.
    Free,
    /// It has the slot of a connection that had not sent its hello; that one is closed.
    Evicted,
    /// There is no slot for it.
    Full,
}

impl TakenSlots {
    fn leave(&mut self, number: u64) -> Option<AbortHandle> {
        let Occupant { task, peer_kind } = self.slots.remove(&number)?;
        self.used[peer_kind as usize] -= 1;
        task
    }

    /// Counts a slot for another kind of peer. `None`: a newcomer has evicted its connection.
    fn change(&mut self, number: u64, peer_kind: PeerKind) -> Option<PeerKind> {
        let occupant = self.slots.get_mut(&number)?;
        self.used[occupant.peer_kind as usize] -= 1;
        self.used[peer_kind as usize] += 1;
        occupant.peer_kind = peer_kind;
        Some(peer_kind)
    }

    /// Frees the slot of the connection that has owed its hello longest. Returns its task.
    fn evict(&mut self) -> Option<AbortHandle> {
        let unknown = |(_, occupant): &(&u64, &Occupant)| occupant.peer_kind == PeerKind::Unknown;
        let (number, _) = self.slots.iter().find(unknown)?;
        self.leave(*number)
    }
}

impl Slots {
    fn lock(&self) -> MutexGuard<'_, TakenSlots> {
        lock(&self.0)
    }

    /// The slots that peers of this kind have.
    pub(super) fn used(&self, peer_kind: PeerKind) -> usize {
        self.lock().used[peer_kind as usize]
    }

    /// Finds a slot for a new connection and then starts its task. `number` must exceed all earlier
    /// ones.
    pub(super) fn take(
        &self,
        number: u64,
        limits: &Limits,
        start: impl FnOnce(Slot) -> AbortHandle,
    ) -> Admission {
        let mut taken = self.lock();
        let full = taken.slots.len() >= limits.max_connections.saturating_add(limits.reserve);
        let evicted = match full {
            true => taken.evict(),
            false => None,
        };
        if full && evicted.is_none() {
            return Admission::Full;
        }
        let (task, peer_kind) = (None, PeerKind::Unknown);
        taken.slots.insert(number, Occupant { task, peer_kind });
        taken.used[peer_kind as usize] += 1;
        drop(taken);
        // Not under the lock: a runtime that shuts down drops the new task at once, and its slot
        // with it.
        let slots = self.clone();
        let task = start(Slot { number, slots });
        match self.lock().slots.get_mut(&number) {
            Some(occupant) => occupant.task = Some(task),
            // The connection has ended already, or the server has closed all of them.
            None => task.abort(),
        }
        match evicted {
            None => Admission::Free,
            Some(task) => {
                task.abort();
                Admission::Evicted
            }
        }
    }
}

/// All connections of a server. Closes them when dropped.
#[derive(Default)]
pub(super) struct OpenConnections(pub(super) Slots);

impl Drop for OpenConnections {
    fn drop(&mut self) {
        let taken = std::mem::take(&mut *self.0.lock());
        let occupants = taken.slots.into_values();
        for task in occupants.filter_map(|occupant| occupant.task) {
            task.abort();
        }
    }
}

/// The slot of one connection. Free again when dropped, however the connection ended.
pub(super) struct Slot {
    number: u64,
    slots: Slots,
}

impl Slot {
    /// Keeps the slot after the hello. Returns as what the peer counts; `None` when there is no
    /// place for it.
    pub(super) fn keep(&self, peer_kind: PeerKind, limits: &Limits) -> Option<PeerKind> {
        let mut taken = self.slots.lock();
        let has_place = |kind: &PeerKind| taken.used[*kind as usize] < kind.places(limits);
        let counted = [peer_kind, PeerKind::Client].into_iter().find(has_place)?;
        taken.change(self.number, counted)
    }

    /// The connection is being closed: another client may have its place.
    pub(super) fn vacate(&self) {
        self.slots.lock().change(self.number, PeerKind::Unknown);
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        self.slots.lock().leave(self.number);
    }
}
