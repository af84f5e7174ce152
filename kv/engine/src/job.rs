//! What a batch needs to know of a script, a transaction or a write.

use crate::room::Room;
use crate::route::Kind;
use bytes::Bytes;
use kv_wire::api::{Op, Outcome};
use kv_wire::capacity::Size;
use kv_wire::txn::scratch::Scratch;
use kv_wire::txn::{Claim, Claims, claims};
use std::sync::Arc;
use world::clock::Instant;

/// The outcomes of a job, and the keys that it has used if it may use any.
pub type Done = (Vec<Outcome>, Vec<Bytes>);

/// A function of keys that is atomic. It may run several times, and only the last run counts.
pub trait Job: Send + Sync {
    /// What it is.
    fn kind(&self) -> Kind;

    /// The keys that it names, in a cluster with this number of shards. Where it cannot tell what
    /// it does with them, it asks for `unknown`.
    fn claims(&self, shards: u32, unknown: &Claim) -> Claims;

    /// Whether it may store data that its claims do not show.
    fn may_store(&self) -> bool;

    /// About the bytes of its arguments.
    fn bytes(&self) -> usize;

    /// Whether it takes [`Route::Staged`](crate::route::Route::Staged).
    fn is_large(&self) -> bool;

    /// Runs it at a time of day, in microseconds. If an outcome fails, it has changed nothing.
    fn run_on(&self, keys: &mut Scratch<'_>, unix_us: i64, deadline: Instant) -> Done;

    /// The same for the jobs that tend to need the same keys besides those that they name.
    fn habit(&self) -> Option<u64> {
        None
    }

    /// Of a [`Kind::Script`]: what a leader needs to run it.
    fn ship(&self, _with_source: bool) -> Bytes {
        Bytes::new()
    }
}

/// The operations of one write.
pub struct Plain {
    ops: Vec<Op>,
    /// If its replies do not fit there, it has no outcomes, and no effect.
    room: Option<Arc<Room>>,
}

impl Plain {
    /// Its replies have the limits of a transaction.
    pub fn new(ops: Vec<Op>) -> Arc<Plain> {
        Arc::new(Plain { ops, room: None })
    }

    /// Its replies must fit into `room`.
    pub(crate) fn within(ops: Vec<Op>, room: Arc<Room>) -> Arc<Plain> {
        let room = Some(room);
        Arc::new(Plain { ops, room })
    }
}

impl Job for Plain {
    fn kind(&self) -> Kind {
        Kind::Write
    }

    fn claims(&self, shards: u32, _: &Claim) -> Claims {
        claims(&self.ops, shards)
    }

    fn may_store(&self) -> bool {
        false
    }

    fn bytes(&self) -> usize {
        self.ops.iter().map(Op::bytes).sum()
    }

    fn is_large(&self) -> bool {
        Size::of(&self.ops) > Size::Small
    }

    fn run_on(&self, keys: &mut Scratch<'_>, _: i64, _: Instant) -> Done {
        let outcomes = match &self.room {
            Some(room) => keys.run_write_within(&self.ops, |bytes| room.fits(bytes)),
            // A large one has the copy to itself, so its keys need no second one to be undone.
            None if self.is_large() => keys.run(&self.ops),
            None => keys.run_write(&self.ops),
        };
        (outcomes, Vec::new())
    }
}
