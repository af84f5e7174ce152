//! The entry point for all commands on keys: [`Engine`], and the [`Caller`] for whom it works.
//!
//! A Redis connection first offers a command to a [`Burst`]: consecutive commands that go to one
//! group together. That is all that most commands need. Any other command, and any that a burst has
//! not executed, goes to [`Engine::execute`] as [`Work`]. Its
//! [`WorkShape`](crate::route::WorkShape) decides which route it takes, and the
//! [retry loop](crate::retry_loop) tries further routes if that one fails.
//!
//! The submodules have the kinds of work, and the methods of [`Context`]:
//!
//! - `burst` collects a burst and sends it, and `sent` awaits its results.
//! - `read` executes one read, and `reads` a pipeline of them. `together` reads a burst's keys in
//!   several groups as one snapshot.
//! - `writes` executes writes. `shape` classifies them for routing, `admission` delays them under
//!   overload, and `in_doubt` has the earlier ones whose outcome is unknown.
//! - `mixed` executes a pipeline's reads and writes together: in one entry, or if they keep
//!   changing their group, in a transaction or in rounds that `spread` shares among pipelines.
//! - `parts` splits a command on many keys by shard. `scans` scans and flushes whole shards.
//! - `calls` makes any call to the [`Cluster`] within the command's time.
//! - `port` hides the differences between the two Redis ports and the Rust client.

mod admission;
mod burst;
mod calls;
mod mixed;
mod parts;
mod port;
mod read;
mod reads;
mod scans;
mod sent;
mod shape;
mod spread;
mod together;
mod writes;

pub use burst::{Burst, JoinResult, RunSize};
pub use mixed::{Mixed, Progress};
// `are_spread` and `one_slot` check whether keys are in one hash slot.
pub use port::{Port, are_spread, one_slot};
pub use read::Read;
pub use reads::{Reads, Setbacks};
pub use sent::{BurstResult, BurstResults, SentBurst};
// A `TentativeWrite` takes effect only if there is memory for its reply.
pub use spread::load::LoadShare;
pub use writes::{TentativeWrite, Write, Writes};

use crate::cluster::Cluster;
use crate::failure::Failure;
use crate::in_doubt::InDoubtWrites;
use crate::job::Job;
use crate::jobs::Jobs;
use crate::local::OwnGroup;
use crate::route::RetryReason;
use crate::shared::{Entries, Queries};
use crate::timeouts::CommandTime;
use kv_wire::Outcome;
use spread::SpreadPipelines;
use spread::lockstep::Lockstep;
use spread::single::SingleWrites;
use std::sync::{Arc, OnceLock};

/// Executes commands on keys. All connections of a server share one engine, which lets their
/// commands share log entries, queries and transaction batches.
pub struct Engine {
    cluster: Cluster,
    /// The replica of the server in which the engine runs. It executes the commands of the cluster
    /// port, which are redirected and not forwarded. `None` in the Rust client.
    own_group: Option<Arc<dyn OwnGroup>>,
    /// The writes that wait for their group's next shared log entry.
    entries: Entries,
    /// The reads and scripts that wait for their group's next shared query.
    queries: Queries,
    /// Executes the scripts, transactions and other commands that may need locks.
    jobs: Jobs,
    /// The pipelines over several groups that wait for their next shared transaction.
    spread: Arc<SpreadPipelines>,
    /// The pipelines over several groups whose runs wait for their next round.
    lockstep: Lockstep,
    /// The single writes across groups that wait for their next shared transaction.
    singles: SingleWrites,
    /// The number of shards, once the controllers have reported it. It never changes.
    shards: OnceLock<u32>,
}

/// The sender of a command: a Redis connection, or a call of the Rust client.
pub struct Caller {
    /// The Redis port on which the command has arrived, or [`Port::Library`] for the Rust client.
    pub port: Port,
    /// The time that the command has.
    pub time: CommandTime,
    /// Earlier writes of this connection whose outcome is unknown. Later writes wait until these
    /// have taken effect or never will, and so cannot overtake them.
    pub in_doubt: Arc<InDoubtWrites>,
    /// Identifies the client's address. Under overload, admission control lets clients take turns.
    pub client: u64,
    /// Why a [`Burst`] has not executed the command, if one has tried. The retry then skips the
    /// route that has failed.
    pub retry_reason: Option<RetryReason>,
}

/// An engine together with the caller of the command that it is executing.
#[derive(Clone, Copy)]
pub struct Context<'a> {
    engine: &'a Engine,
    caller: &'a Caller,
}

/// A read, write or script that [`Engine::execute`] can execute.
pub trait Work {
    /// The result of the work.
    type Done;

    /// Executes the work. Callers use [`Engine::execute`].
    fn execute(self, context: Context<'_>) -> impl Future<Output = Self::Done> + Send;
}

/// Consecutive *programs*: jobs whose keys are not all known in advance, such as a script, or a
/// `MULTI` with scripts. The result covers the first jobs, and at least one. The caller submits the
/// others again.
pub struct Programs<I>(pub I);

impl<I: Iterator<Item = Arc<dyn Job>> + Send> Work for Programs<I> {
    type Done = Vec<Result<Vec<Outcome>, Failure>>;

    async fn execute(self, context: Context<'_>) -> Self::Done {
        // `settle` waits for the caller's in-doubt writes, which the jobs must not overtake.
        match context.settle().await {
            // `&[]`: the jobs may need any shard. `false`: they have not run into a lock yet.
            Ok(()) => context.execute_jobs(self.0, &[], false).await,
            Err(failure) => vec![Err(failure)],
        }
    }
}

impl Engine {
    /// Creates an engine. The timeout of `cluster` is the timeout of a command. `own_group` is the
    /// replica of the server in which the engine runs, if there is one.
    pub fn new(cluster: Cluster, own_group: Option<Arc<dyn OwnGroup>>) -> Arc<Engine> {
        let entries = Entries::new(own_group.clone(), cluster.clone());
        let queries = Queries::new(own_group.clone(), &cluster);
        let spread = SpreadPipelines::new(cluster.clone());
        Arc::new(Engine {
            jobs: Jobs::new(cluster.clone(), entries.clone(), queries.clone()),
            lockstep: Lockstep::new(entries.clone(), cluster.timeout()),
            singles: SingleWrites::new(spread.clone()),
            spread,
            cluster,
            own_group,
            entries,
            queries,
            shards: OnceLock::new(),
        })
    }

    /// The handle to the cluster's groups, with the timeout of a command.
    pub fn cluster(&self) -> &Cluster {
        &self.cluster
    }

    /// Executes work within the caller's time. A write takes effect after that caller's earlier
    /// writes.
    pub fn execute<'a, W: Work + 'a>(
        &'a self,
        work: W,
        caller: &'a Caller,
    ) -> impl Future<Output = W::Done> + Send + 'a {
        work.execute(self.context(caller))
    }

    /// The context for what does not go through [`Engine::execute`]: bursts, and requests about
    /// whole shards.
    pub fn context<'a>(&'a self, caller: &'a Caller) -> Context<'a> {
        Context {
            engine: self,
            caller,
        }
    }
}
