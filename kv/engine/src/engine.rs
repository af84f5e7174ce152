//! The entry for all commands on keys, and what their callers share.
//!
//! Most commands need only a [`Burst`]. Each kind of [`Work`] describes itself to
//! [`route`](crate::route), and makes the attempts that [`drive`](crate::drive) asks for.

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

pub use burst::{Burst, Joined, RunSize};
pub(crate) use in_doubt::InDoubtWrite;
pub use in_doubt::InDoubtWrites;
pub use port::{Port, are_spread, one_slot};
pub use read::Read;
pub use reads::Reads;
pub use sent::{BurstResult, BurstResults, SentBurst};
pub use writes::{Tentative, Write, Writes};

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

/// What all callers in one process share on their way to the groups.
pub struct Engine {
    cluster: Cluster,
    own: Option<Arc<dyn OwnGroup>>,
    entries: Entries,
    queries: Queries,
    jobs: Jobs,
    /// Each pipeline that goes to several groups holds a clone.
    spread: Arc<()>,
    /// The number of shards, once the controllers have told it. It never changes.
    shards: OnceLock<u32>,
}

/// Who sends a command.
pub struct Caller {
    /// Where it has come in.
    pub port: Port,
    /// The time that the command has.
    pub time: CommandTime,
    /// Those of its connection.
    pub doubts: Arc<InDoubtWrites>,
    /// A number for its client's address. Under overload, clients take turns.
    pub client: u64,
    /// What has stopped the command in its [`Burst`].
    pub stopped: Option<RetryReason>,
}

/// An engine at work for one command of a caller.
#[derive(Clone, Copy)]
pub struct Context<'a> {
    engine: &'a Engine,
    caller: &'a Caller,
}

/// What an engine executes.
pub trait Work {
    /// What comes of it.
    type Done;

    /// See [`Engine::execute`].
    fn execute(self, context: Context<'_>) -> impl Future<Output = Self::Done> + Send;
}

/// Consecutive jobs whose keys are not all known before, such as scripts. The first ones are
/// carried out, at least one.
pub struct Programs<I>(pub I);

impl<I: Iterator<Item = Arc<dyn Job>> + Send> Work for Programs<I> {
    type Done = Vec<Result<Vec<Outcome>, Failure>>;

    async fn execute(self, context: Context<'_>) -> Self::Done {
        match context.settle().await {
            Ok(()) => context.as_jobs(self.0, &[], false).await,
            Err(failure) => vec![Err(failure)],
        }
    }
}

impl Engine {
    /// The timeout of `cluster` is that of a command. `own` is the group of its server, if any.
    pub fn new(cluster: Cluster, own: Option<Arc<dyn OwnGroup>>) -> Arc<Engine> {
        let entries = Entries::new(own.clone(), cluster.clone());
        let queries = Queries::new(own.clone(), &cluster);
        Arc::new(Engine {
            jobs: Jobs::new(cluster.clone(), entries.clone(), queries.clone()),
            cluster,
            own,
            entries,
            queries,
            spread: Arc::default(),
            shards: OnceLock::new(),
        })
    }

    /// Its groups, with the timeout of a command.
    pub fn cluster(&self) -> &Cluster {
        &self.cluster
    }

    /// Carries work out, in the time that its caller has. A write follows that caller's earlier
    /// ones.
    pub fn execute<'a, W: Work + 'a>(
        &'a self,
        work: W,
        caller: &'a Caller,
    ) -> impl Future<Output = W::Done> + Send + 'a {
        work.execute(self.context(caller))
    }

    /// For requests about whole shards, which have no route.
    pub fn context<'a>(&'a self, caller: &'a Caller) -> Context<'a> {
        Context {
            engine: self,
            caller,
        }
    }
}
