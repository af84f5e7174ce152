//! [`Cluster`] is a process's handle on the replica groups of a cluster. It is the lower half of
//! the engine: once [`Engine`](crate::Engine) has chosen a route for a command, it calls a method
//! of `Cluster`, which finds the leaders, sends the requests and retries them. The Rust client also
//! calls some of these methods directly.
//!
//! Reads are sent from the caller's own task. Writes go through [`Writers`], which numbers them in
//! sessions, so that a retry is idempotent. A *plain write* has operations on one shard, and waits
//! if a key is locked. A *step* is any other request that is numbered and becomes one log entry,
//! such as the shared writes of many connections, a lock or a commit.
//!
//! This file has the handle and its settings. The methods are in the submodules:
//!
//! - `read`, `write` and `shards` send requests to single shards or groups.
//! - `compute` and `locked` run transactions. Both use `coordinator` for two-phase locking.
//! - `unlocked` reads keys of several groups optimistically, without locks. `key_search` does so
//!   for scripts, whose keys are not known in advance.
//! - `lock_queue` and `places` wait for keys that other transactions have locked.
//! - `reader` and `fanout` follow *feeds*, the shards' queues of events, for Pub/Sub, client-side
//!   caching and the Rust client's watches. These are unrelated to `WATCH`.

mod admission;
mod cleanup;
mod compute;
mod coordinator;
mod fanout;
mod held;
mod key_search;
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
pub(crate) use key_search::MAX_SCOUTED_KEYS;
pub(crate) use lock_queue::BlockedKeys;
pub use lock_queue::{BatchWaiter, WaitPolicy};
pub use locked::LockedKeys;
pub(crate) use places::{PlaceRequest, QueuePlaces};
pub use reader::{PulledEntry, Reader};
pub use txn_deadline::LONG_RUN;
pub use unlocked::ReplyFits;

use crate::answer::RouteError;
use crate::cluster_level::ClusterLevel;
use crate::failure::Failure;
use crate::in_doubt::InDoubtWrites;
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
    /// The time limit of one call, including all its retries.
    pub timeout: Duration,
    /// Makes the greeting with which the process introduces itself to servers. Servers reserve
    /// connections for other servers.
    pub hello: fn() -> Hello,
    /// The certificates and the login of the process.
    pub credentials: Credentials,
    /// The limits of the process's connections.
    pub limits: Limits,
    /// The size limits of the transactions that this process coordinates.
    pub capacity: Capacity,
    /// The server in the same process, which is called without the network while it leads its
    /// group. `None` in a client.
    pub server: Option<Weak<dyn LocalServer>>,
    /// That server's view of the feature level. With `None`, the [`Cluster`] asks the controllers
    /// by itself.
    pub level: Option<Arc<ClusterLevel>>,
    /// The memory account of the process, to which transactions charge what they fetch.
    pub account: Account,
    /// The admission control of the process, which limits the work that is under way.
    pub gate: Gate,
}

impl Settings {
    /// The default of [`Settings::timeout`].
    pub const TIMEOUT: Duration = Duration::from_secs(10);

    /// Returns the default settings of a client program without a login.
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

/// A handle on the groups of a cluster, with a timeout for each call.
///
/// Clones share connections, sessions and the cache of leaders. Callers make a clone to give a call
/// its own timeout or priority, as with [`Cluster::until`].
#[derive(Clone)]
pub struct Cluster {
    inner: Arc<Inner>,
    timeout: Duration,
    /// The timeout of an ordinary client command in milliseconds, or 0 unless this handle comes
    /// from [`Cluster::for_commands`].
    command_ms: u32,
    /// The lock queue priority of the command that this handle serves, if it serves one.
    priority: Option<Priority>,
    /// The [pops](crate::pops), such as `LPOP`, in the transaction that this handle coordinates, if
    /// there are any.
    pops: Option<pops::ComputedPops>,
    /// The caller's in-doubt writes, which may still take effect, and for which its later writes
    /// wait. Published messages are added to them if they are still unsent when their commit has to
    /// be acknowledged.
    in_doubt: Option<Arc<InDoubtWrites>>,
    /// A computation fails with [`Failure::TooHeavy`] instead of becoming a heavy one.
    has_light_limits: bool,
}

/// The state that all clones of a [`Cluster`] share.
struct Inner {
    controllers: Vec<String>,
    router: Arc<Router>,
    level: Arc<ClusterLevel>,
    /// The sessions for plain writes, each to one shard.
    writers: Writers<Vec<Op>>,
    /// The sessions for steps. They are separate, so that a step never queues after a plain write,
    /// which may be waiting at a lock.
    steps: Writers<RevocableStep>,
    /// The sessions in which jobs are forwarded to batch leaders.
    jobs: Writers<JobsPayload>,
    /// Turns the priority of a command into its rank in the lock queues of all leaders.
    tickets: TicketClock,
    /// The inbox of the cleanup task, which is started on first use.
    cleanups: OnceLock<cleanup::Inbox>,
    account: Account,
    gate: Gate,
    /// Has one permit for each *heavy* computation that may be under way: one that has outgrown the
    /// small limits on work and fetched bytes with which it began.
    heavy_permits: Arc<Semaphore>,
    /// Has one permit for each key that large transactions may have together, to bound their
    /// memory.
    key_permits: Arc<Semaphore>,
    admission: admission::Admission,
    capacity: Capacity,
    /// Has one permit for each thread on which computations may run.
    thread_permits: Arc<Semaphore>,
}

impl Cluster {
    /// Creates a handle. Connections are opened when a call first needs them.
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
        // `|| 0`: without a server there is no group of its own whose level would count.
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
            thread_permits: Semaphore::new(compute::THREADS).into(),
            heavy_permits: Semaphore::new(compute::HEAVY_AT_ONCE).into(),
            key_permits: Semaphore::new(capacity.keys).into(),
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
            in_doubt: None,
            has_light_limits: false,
        }
    }

    /// Returns a clone with another timeout for each call.
    pub fn with_timeout(&self, timeout: Duration) -> Cluster {
        Cluster {
            timeout,
            ..self.clone()
        }
    }

    /// Returns a clone with which a server executes client commands that have this timeout.
    pub fn for_commands(&self, timeout: Duration) -> Cluster {
        Cluster {
            timeout,
            command_ms: timeout.as_millis().try_into().unwrap_or(u32::MAX),
            ..self.clone()
        }
    }

    /// Returns a clone whose timeout is the time from now until `deadline`.
    pub fn until(&self, deadline: Instant) -> Cluster {
        self.with_timeout(deadline.saturating_duration_since(now()))
    }

    /// Returns a clone for a transaction whose commit decides the outcomes of these pops.
    pub(crate) fn with_pops(&self, pops: Option<pops::ComputedPops>) -> Cluster {
        Cluster {
            pops,
            ..self.clone()
        }
    }

    /// Returns a clone whose transactions fail with [`Failure::TooHeavy`] if they need more work or
    /// more fetched bytes than a light computation has.
    pub(crate) fn with_light_limits(&self) -> Cluster {
        Cluster {
            has_light_limits: true,
            ..self.clone()
        }
    }

    /// Returns this handle for a caller whose later writes wait for these in-doubt writes.
    pub(crate) fn with_in_doubt(mut self, in_doubt: Arc<InDoubtWrites>) -> Cluster {
        self.in_doubt = Some(in_doubt);
        self
    }

    /// The time limit of each call.
    pub fn timeout(&self) -> Duration {
        self.timeout
    }

    /// The size limits of the transactions that this process coordinates.
    pub fn capacity(&self) -> Capacity {
        self.inner.capacity
    }

    /// The memory account of the process.
    pub fn account(&self) -> &Account {
        &self.inner.account
    }

    /// Whether this process is a server that was given a zone, so that its requests may cross
    /// zones.
    pub(crate) fn has_zone(&self) -> bool {
        self.inner.router.has_zone()
    }

    /// The admission control of the process.
    pub(crate) fn gate(&self) -> &Gate {
        &self.inner.gate
    }

    /// The time that a write must have left to be sent now. It
    /// [grows under overload](overload::margin).
    pub(crate) fn margin(&self) -> Duration {
        let timeout = Duration::from_millis(self.command_ms.into());
        let needed = self.time_for_a_write();
        overload::margin(self.gate(), self.account(), timeout, needed)
    }

    /// The time that a write should have left when it joins its session, estimated from the latency
    /// of recent writes.
    pub fn time_for_a_write(&self) -> Duration {
        self.inner.router.latency.needed()
    }

    /// The time of the quickest recent commit in any group. `None` before the first.
    pub(crate) fn least_commit_time(&self) -> Option<Duration> {
        self.inner.router.least_latency.get()
    }

    /// The client of the controllers.
    pub fn ctrlers(&self) -> &ctrler_client::Client {
        self.inner.router.ctrlers()
    }

    /// Returns the newest known configuration. If none is known yet, waits for the first.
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
    pub fn refresh(&self) {
        self.inner.router.refresh();
    }

    /// Returns the cluster's number of shards.
    pub async fn shards(&self) -> Result<u32, Failure> {
        Ok(self.config().await?.shards.len() as u32)
    }

    /// Explains why no configuration is known, for an error message.
    fn no_config(&self) -> String {
        let error = self.inner.router.error();
        error.unwrap_or_else(|| {
            let controllers = self.inner.controllers.join(", ");
            format!("{} (asked: {controllers})", RouteError::NoConfig)
        })
    }

    /// Closes the sessions for writes and steps that have no request in flight.
    pub async fn close(&self) {
        let both = join(self.inner.writers.close(), self.inner.steps.close());
        let _ = world::clock::timeout(self.timeout, both).await;
    }
}
