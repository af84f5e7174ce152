//! What a round needs to know of a script, a transaction or a write.

use crate::reply_budget::ReplyBudget;
use crate::route::Kind;
use bytes::Bytes;
use kv_redis::Words;
use kv_thresholds::Threshold;
use kv_wire::api::{Op, Outcome};
use kv_wire::capacity::Size;
use kv_wire::program::{EncodedProgram, ShippedStep};
use kv_wire::txn::workspace::Workspace;
use kv_wire::txn::{Claim, Claims, claims};
use std::borrow::Cow;
use std::sync::Arc;
use world::clock::Instant;
use world::codec::encode;

/// The outcomes of a job, and the keys that it has used if it may use any.
pub type Done = (Vec<Outcome>, Vec<Bytes>);

/// What one run of a job is given.
#[derive(Clone, Copy)]
pub struct Allowance {
    /// Its time of day, in microseconds.
    pub unix_us: i64,
    /// When nobody waits for it any more.
    pub deadline: Instant,
    /// Strangers wait for it, so it has only a few milliseconds.
    pub is_light: bool,
    /// With longer replies than this it has no outcomes, and no effect.
    pub room: usize,
}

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

    /// Runs it. If an outcome fails, it has changed nothing.
    fn run_on(&self, keys: &mut Workspace<'_>, allowed: &Allowance) -> Done;

    /// The same for the jobs that tend to need the same keys besides those that they name.
    fn habit(&self) -> Option<u64> {
        None
    }

    /// The job's command, if that is a [pop](crate::pops) of a client of this server.
    fn pop(&self) -> Option<&Words> {
        None
    }

    /// Whether another server can run it.
    fn can_ship(&self) -> bool;

    /// What that needs: an encoded [`EncodedProgram`].
    fn ship(&self, with_source: bool) -> Bytes;
}

/// The operations of one write.
pub struct Plain {
    ops: Vec<Op>,
    /// If its replies do not fit there, it has no outcomes, and no effect.
    room: Option<Arc<ReplyBudget>>,
}

impl Plain {
    /// Its replies have the limits of a transaction.
    pub fn new(ops: Vec<Op>) -> Arc<Plain> {
        Arc::new(Plain { ops, room: None })
    }

    /// Its replies must fit into `room`.
    pub(crate) fn within(ops: Vec<Op>, room: Arc<ReplyBudget>) -> Arc<Plain> {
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

    fn run_on(&self, keys: &mut Workspace<'_>, allowed: &Allowance) -> Done {
        let fits =
            |bytes| bytes <= allowed.room && self.room.as_ref().is_none_or(|room| room.fits(bytes));
        // A large one has the copy to itself, so its keys need no second one to be undone.
        let outcomes = match self.room.is_none() && self.is_large() {
            true => keys.run(&self.ops),
            false => keys.run_write_within(&self.ops, &fits),
        };
        (outcomes, Vec::new())
    }

    fn pop(&self) -> Option<&Words> {
        crate::pops::followed(&self.ops)
    }

    fn can_ship(&self) -> bool {
        self.bytes() <= Threshold::HeavyBytes.get()
    }

    fn ship(&self, _: bool) -> Bytes {
        let steps = self.ops.iter().map(|op| ShippedStep::Op(Cow::Borrowed(op)));
        encode(&EncodedProgram {
            grants: None,
            level: kv_redis::level::NEWEST,
            steps: steps.collect(),
        })
    }
}
