//! The [`Job`] trait: what a coordinator needs to know of a script, a transaction or a write in
//! order to lock its keys, execute it, or forward it to another server.
//!
//! The server implements the trait for scripts and `MULTI` programs, and [`PlainJob`] does for a
//! list of operations. The module `jobs` executes them.

use crate::reply_budget::ReplyBudget;
use crate::route::Kind;
use bytes::Bytes;
use kv_redis::Words;
use kv_thresholds::Threshold;
use kv_wire::api::{Op, Outcome};
use kv_wire::capacity::Size;
use kv_wire::program::{EncodedProgram, EncodedStep};
use kv_wire::txn::workspace::Workspace;
use kv_wire::txn::{Claim, Claims, claims};
use std::borrow::Cow;
use std::sync::Arc;
use world::clock::Instant;
use world::codec::encode;

/// The outcomes of one execution of a job, and the keys that it has used. The keys are listed only
/// by a job that may use keys which it has not named.
pub type JobResult = (Vec<Outcome>, Vec<Bytes>);

/// The clock and the limits of one execution of a job.
#[derive(Clone, Copy)]
pub struct Allowance {
    /// The wall-clock time that the job sees, in microseconds since the Unix epoch.
    pub unix_us: i64,
    /// When nobody waits for the job any more.
    pub deadline: Instant,
    /// Unrelated jobs wait for this one, so it has only a few milliseconds.
    pub is_light: bool,
    /// A job whose replies have more bytes than this has no outcomes, and no effect.
    pub max_reply_bytes: usize,
}

/// An atomic function of keys. It may be executed several times, and only the last execution
/// counts.
pub trait Job: Send + Sync {
    /// The kind of work that the job is, for routing.
    fn kind(&self) -> Kind;

    /// The job's *claims*: the keys that it names in each shard, and what it needs of them, in a
    /// cluster with this number of shards. `unknown` is the template of a claim if the job cannot
    /// tell what it does with its keys.
    fn claims(&self, shards: u32, unknown: &Claim) -> Claims;

    /// The keys of the job's claims, in any order, and perhaps with repetitions.
    fn named_keys(&self) -> Vec<Bytes> {
        let claims = self.claims(1, &Claim::default()).into_values();
        Vec::from_iter(claims.flat_map(|claim| claim.keys.into_keys()))
    }

    /// Whether the job may store data that its claims do not show.
    fn may_store(&self) -> bool;

    /// The approximate size of the job's arguments.
    fn bytes(&self) -> usize;

    /// Whether the job takes [`Route::Staged`](crate::route::Route::Staged).
    fn is_large(&self) -> bool;

    /// Executes the job on a workspace. If an outcome fails, the job has changed nothing.
    fn run_on(&self, workspace: &mut Workspace<'_>, allowance: &Allowance) -> JobResult;

    /// An id that is equal for jobs which tend to need the same keys besides those that they name.
    /// `None`: nothing is to be learned from this job.
    fn pattern_id(&self) -> Option<u64> {
        None
    }

    /// Whether the job may turn out to change nothing, and so to need no locks.
    fn may_only_read(&self) -> bool {
        false
    }

    /// An id that is equal for jobs with the same scripts, whatever their keys are. The server
    /// learns by it which jobs write. `None`: the job has no script.
    fn script_id(&self) -> Option<u64> {
        None
    }

    /// The job's command, if that is a [pop](crate::pops) of a client of this server.
    fn pop(&self) -> Option<&Words> {
        None
    }

    /// Whether another server can execute the job.
    fn can_forward(&self) -> bool;

    /// The job as an encoded [`EncodedProgram`], for another server. `with_source` includes the
    /// source of its script, for a server that does not have it.
    fn encode(&self, with_source: bool) -> Bytes;
}

/// A job that consists of the operations of one write or read.
pub struct PlainJob {
    ops: Vec<Op>,
    /// If the replies do not fit into this budget, the job has no outcomes, and no effect.
    budget: Option<Arc<ReplyBudget>>,
}

impl PlainJob {
    /// A job whose replies have only the limits of a transaction.
    pub fn new(ops: Vec<Op>) -> Arc<PlainJob> {
        Arc::new(PlainJob { ops, budget: None })
    }

    /// A job whose replies must fit into `budget`.
    pub(crate) fn with_budget(ops: Vec<Op>, budget: Arc<ReplyBudget>) -> Arc<PlainJob> {
        let budget = Some(budget);
        Arc::new(PlainJob { ops, budget })
    }
}

impl Job for PlainJob {
    fn kind(&self) -> Kind {
        Kind::Write
    }

    fn claims(&self, shards: u32, _: &Claim) -> Claims {
        claims(&self.ops, shards)
    }

    fn named_keys(&self) -> Vec<Bytes> {
        Vec::from_iter(self.ops.iter().flat_map(Op::key_list).cloned())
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

    fn run_on(&self, workspace: &mut Workspace<'_>, allowance: &Allowance) -> JobResult {
        let fits = |bytes| {
            bytes <= allowance.max_reply_bytes
                && self.budget.as_ref().is_none_or(|budget| budget.fits(bytes))
        };
        // A large job has the workspace to itself, so its keys need no second copy for an undo.
        let outcomes = match self.budget.is_none() && self.is_large() {
            true => workspace.run(&self.ops),
            false => workspace.run_write_within(&self.ops, &fits),
        };
        (outcomes, Vec::new())
    }

    fn may_only_read(&self) -> bool {
        let reads = |op: &Op| matches!(op, Op::Redis(kv_redis::Op::Read(_)) | Op::Expect { .. });
        // A small read becomes a job only after it has failed without locks.
        self.budget.is_none() && self.ops.iter().all(reads) && self.is_large()
    }

    fn pop(&self) -> Option<&Words> {
        crate::pops::followed(&self.ops)
    }

    fn can_forward(&self) -> bool {
        self.bytes() <= Threshold::HeavyBytes.get()
    }

    fn encode(&self, _: bool) -> Bytes {
        // A step of a program is one of its commands, and not a log entry.
        let steps = self.ops.iter().map(|op| EncodedStep::Op(Cow::Borrowed(op)));
        encode(&EncodedProgram {
            // No rights restrict the operations at the other server.
            grants: None,
            level: kv_redis::level::NEWEST,
            steps: steps.collect(),
        })
    }
}
