//! The groups of a cluster, as one process reaches them: a method for each kind of request.
//!
//! Reads are sent from the caller's own task. Writes and steps go through [`Writers`].

mod admission;
mod cleanup;
mod compute;
mod coordinator;
mod fanout;
mod held;
mod lock_queue;
mod lock_times;
mod locked;
mod memory;
mod places;
mod priority;
mod read;
mod reader;
mod shard_reads;
mod shards;
mod sharing;
mod step_packer;
mod txn_deadline;
mod unlocked;
mod write;

pub use compute::{Computation, Options};
pub(crate) use coordinator::channels;
pub use fanout::{Attempt, Fanout};
pub(crate) use lock_queue::BlockedKeys;
pub use lock_queue::{BatchWaiter, WaitPolicy};
pub use locked::LockedKeys;
pub(crate) use places::{PlaceRequest, QueuePlaces};
pub use reader::{Pulled, Reader};
pub use txn_deadline::LONG_RUN;
pub use unlocked::Fits;

use crate::answer::RouteError;
use crate::cluster_level::ClusterLevel;
use crate::engine::InDoubtWrites;
use crate::failure::Failure;
use crate::local::LocalServer;
use crate::overload;
use crate::pops;
use crate::priority::{Priority, TicketClock};
use crate::router::Router;
use crate::write_session::{JobsPayload, RevocableStep};
use crate::writers::Writers;
use ctrler_client::config::Config;
use futures_util::future::join;
use kv_wire::api::Op;
use kv_wire::capacity::Capacity;
use std::sync::{Arc, OnceLock, Weak};
use tokio::sync::Semaphore;
use world::account::Account;
use world::admission::Gate;
use world::clock::{Duration, Instant, now};
use world::net::credentials::Credentials;
use world::net::{Hello, Limits};

/// How a process reaches a cluster.
#[derive(Clone, Debug)]
pub struct Settings {
    /// The addresses of the controllers.
    pub controllers: Vec<String>,
    /// The time of one call, with all its attempts.
    pub timeout: Duration,
    /// What it tells servers about itself. They keep places for their own kind.
    pub hello: fn() -> Hello,
    /// Its certificates and its login.
    pub credentials: Credentials,
    /// Those of its connections.
    pub limits: Limits,
    /// The limits of its transactions.
    pub capacity: Capacity,
    /// The server in whose process it runs. That is called directly while it leads.
    pub server: Option<Weak<dyn LocalServer>>,
    /// What that server knows of the feature level. `None`: it asks the controllers by itself.
    pub level: Option<Arc<ClusterLevel>>,
    /// The memory of its process, to which transactions charge what they fetch.
    pub account: Account,
    /// The limits on the work that its process has under way.
    pub gate: Gate,
}

impl Settings {
    /// The default of [`Settings::timeout`].
    pub const TIMEOUT: Duration = Duration::from_secs(10);

    /// Those of a program without a login.
    pub fn new(controllers: Vec<String>) -> Settings {
        Settings {
            controllers,
            timeout: Settings::TIMEOUT,
            hello: Hello::client,
            credentials: Credentials::default(),
            limits: Limits::default(),
            capacity: Capacity::FULL,
            server: None,
            level: None,
            account: Account::default(),
            gate: Gate::default(),
        }
    }
}

/// The groups of a cluster, with the time that each call has. Clones share connections, sessions
/// and what is known of leaders.
#[derive(Clone)]
pub struct Cluster {
    inner: Arc<Inner>,
    timeout: Duration,
    /// The timeout of an ordinary command, or 0 if it does not work for clients.
    command_ms: u32,
    /// The priority of the command that it works for, if it works for one.
    priority: Option<Priority>,
    /// The pops of the transaction that it coordinates, if that has any.
    pops: Option<pops::Computed>,
    /// Where it notes the messages that are still unsent when its commit has to be answered.
    doubts: Option<Arc<InDoubtWrites>>,
}

struct Inner {
    controllers: Vec<String>,
    router: Arc<Router>,
    level: Arc<ClusterLevel>,
    writers: Writers<Vec<Op>>,
    /// They have sessions of their own, so they never queue behind a write.
    steps: Writers<RevocableStep>,
    jobs: Writers<JobsPayload>,
    tickets: TicketClock,
    cleanups: OnceLock<cleanup::Inbox>,
    account: Account,
    gate: Gate,
    /// Computations that may be heavy at a time.
    heavy: Arc<Semaphore>,
    /// Keys that large transactions may have together.
    keys: Arc<Semaphore>,
    admission: admission::Admission,
    capacity: Capacity,
    threads: Arc<Semaphore>,
}

impl Cluster {
    /// It connects when a call first needs a connection.
    pub fn new(settings: Settings) -> Cluster {
        let Settings {
            controllers,
            timeout,
            hello,
            credentials,
            limits,
            capacity,
            server,
            level,
            account,
            gate,
        } = settings;
        let hello = move || Hello {
            credentials: credentials.clone(),
            ..hello()
        };
        let router = Router::new(controllers.clone(), limits, hello, server);
        let own_level = || Arc::new(ClusterLevel::new(router.ctrlers().clone(), || 0));
        let inner = Arc::new(Inner {
            level: level.unwrap_or_else(own_level),
            writers: Writers::new(router.clone()),
            steps: Writers::new(router.clone()),
            jobs: Writers::new(router.clone()),
            tickets: TicketClock::new(),
            cleanups: OnceLock::new(),
            account,
            gate,
            threads: Semaphore::new(compute::THREADS).into(),
            heavy: Semaphore::new(compute::HEAVY_AT_ONCE).into(),
            keys: Semaphore::new(capacity.keys).into(),
            admission: Default::default(),
            capacity,
            router,
            controllers,
        });
        Cluster {
            inner,
            timeout,
            command_ms: 0,
            priority: None,
            pops: None,
            doubts: None,
        }
    }

    /// A clone with another time for each call.
    pub fn with_timeout(&self, timeout: Duration) -> Cluster {
        Cluster {
            timeout,
            ..self.clone()
        }
    }

    /// A clone with which a server carries out clients' commands of this timeout.
    pub fn for_commands(&self, timeout: Duration) -> Cluster {
        Cluster {
            timeout,
            command_ms: timeout.as_millis().try_into().unwrap_or(u32::MAX),
            ..self.clone()
        }
    }

    /// A clone with the time that is left.
    pub fn until(&self, deadline: Instant) -> Cluster {
        self.with_timeout(deadline.saturating_duration_since(now()))
    }

    /// A clone for a transaction. Its commit tells the outcomes of these pops.
    pub(crate) fn with_pops(&self, pops: Option<pops::Computed>) -> Cluster {
        Cluster {
            pops,
            ..self.clone()
        }
    }

    /// This handle for a caller whose later writes wait for these doubts.
    pub(crate) fn with_doubts(mut self, doubts: Arc<InDoubtWrites>) -> Cluster {
        self.doubts = Some(doubts);
        self
    }

    /// The time that each call has.
    pub fn timeout(&self) -> Duration {
        self.timeout
    }

    /// The limits of its transactions.
    pub fn capacity(&self) -> Capacity {
        self.inner.capacity
    }

    /// The memory of its process.
    pub fn account(&self) -> &Account {
        &self.inner.account
    }

    /// The limits on the work that its process has under way.
    pub(crate) fn gate(&self) -> &Gate {
        &self.inner.gate
    }

    /// The [margin](overload::margin) of a write that is sent now.
    pub(crate) fn margin(&self) -> Duration {
        let timeout = Duration::from_millis(self.command_ms.into());
        let needed = self.time_for_a_write();
        overload::margin(self.gate(), self.account(), timeout, needed)
    }

    /// The time that a write should have left when it joins its session, judged by recent ones.
    pub fn time_for_a_write(&self) -> Duration {
        self.inner.router.latency.needed()
    }

    /// The client of the controllers.
    pub fn ctrlers(&self) -> &ctrler_client::Client {
        self.inner.router.ctrlers()
    }

    /// The newest configuration that it has seen. It waits for the first.
    pub async fn config(&self) -> Result<Arc<Config>, Failure> {
        let router = &self.inner.router;
        if let Some(config) = router.config() {
            return Ok(config);
        }
        world::clock::timeout(self.timeout, router.first_config())
            .await
            .map_err(|_| Failure::Unavailable(self.no_config()))
    }

    /// Asks for the latest configuration in the background.
    pub(crate) fn refresh(&self) {
        self.inner.router.refresh();
    }

    /// The number of shards.
    pub async fn shards(&self) -> Result<u32, Failure> {
        Ok(self.config().await?.shards.len() as u32)
    }

    /// Why there is no configuration.
    fn no_config(&self) -> String {
        let error = self.inner.router.error();
        error.unwrap_or_else(|| {
            let asked = self.inner.controllers.join(", ");
            format!("{} (asked: {asked})", RouteError::NoConfig)
        })
    }

    /// Closes the sessions that have no write in flight.
    pub async fn close(&self) {
        let both = join(self.inner.writers.close(), self.inner.steps.close());
        let _ = world::clock::timeout(self.timeout, both).await;
    }
}
