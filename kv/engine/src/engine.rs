//! The entry point for all commands on keys: [`Engine`], and the [`Caller`] for whom it works.
//!
//! A Redis connection first offers a command to a [`Burst`], which is all that most commands need.
//! Any other command, and any that a burst has not executed, goes to [`Engine::execute`] as
//! [`Work`]. Each kind of work describes itself to [`route`](crate::route), and makes the attempts
//! that the [retry loop](crate::retry_loop) asks for. The modules below add the methods of
//! [`Context`].

mod admission;
mod burst;
mod calls;
mod in_doubt;
mod parts;
mod port;
mod read;
mod reads;
mod scans;
mod sent;
mod shape;
mod together;
mod writes;

pub use burst::{Burst, JoinResult, RunSize};
pub(crate) use in_doubt::InDoubtWrite;
pub use in_doubt::InDoubtWrites;
pub use port::{Port, are_spread, one_slot};
pub use read::Read;
pub use reads::Reads;
pub use sent::{BurstResult, BurstResults, SentBurst};
pub use writes::{TentativeWrite, Write, Writes};

use crate::cluster::Cluster;
use crate::failure::Failure;
use crate::job::Job;
use crate::jobs::Jobs;
use crate::local::OwnGroup;
use crate::route::RetryReason;
use crate::shared::{Entries, Queries};
use crate::timeouts::CommandTime;
use kv_wire::Outcome;
use std::sync::{Arc, OnceLock};

/// Executes commands on keys. All connections of a server share one engine, which lets their
/// commands share log entries, queries and transaction batches.
pub struct Engine {
    cluster: Cluster,
    /// The replica of the server in which the engine runs. `None` in the Rust client.
    own_group: Option<Arc<dyn OwnGroup>>,
    entries: Entries,
    queries: Queries,
    jobs: Jobs,
    /// A counter of the pipelines that alternate between groups: each holds a clone.
    spread_pipelines: Arc<()>,
    /// The number of shards, once the controllers have reported it. It never changes.
    shards: OnceLock<u32>,
}

/// The sender of a command: a Redis connection, or a call of the Rust client.
pub struct Caller {
    /// The port on which the command has arrived.
    pub port: Port,
    /// The time that the command has.
    pub time: CommandTime,
    /// Earlier writes of this connection whose outcome is unknown. Later writes wait for them.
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

/// Consecutive jobs whose keys are not all known in advance, such as scripts. The result covers the
/// first jobs, and at least one. The caller submits the others again.
pub struct Programs<I>(pub I);

impl<I: Iterator<Item = Arc<dyn Job>> + Send> Work for Programs<I> {
    type Done = Vec<Result<Vec<Outcome>, Failure>>;

    async fn execute(self, context: Context<'_>) -> Self::Done {
        match context.settle().await {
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
        Arc::new(Engine {
            jobs: Jobs::new(cluster.clone(), entries.clone(), queries.clone()),
            cluster,
            own_group,
            entries,
            queries,
            spread_pipelines: Arc::default(),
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
