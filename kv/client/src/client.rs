//! The client that programs use: a method per operation, and the timeout of each call.
//!
//! Reads are sent from the caller's own task. Writes go through [`Writers`].

mod across;
mod admission;
mod commands;
mod compute;
mod coordinator;
mod fanout;
mod keys;
mod lifetime;
mod looks;
mod moments;
mod patience;
mod read;
mod reader;
mod shards;
mod sharing;
mod strides;
mod transaction;
mod unlocked;
mod watch;

pub use across::{Tried, keys_in};
pub use commands::TimeToLive;
pub use compute::Job;
pub use fanout::Fanout;
pub use keys::Keys;
pub use lifetime::PutOptions;
pub use patience::LONG_RUN;
pub use reader::Reader;
pub use transaction::Transaction;
pub use unlocked::Fits;
pub use watch::{Cursor, Watch, Watched};

use crate::answer::RouteError;
use crate::error::{BuildError, ReadError, WriteError};
use crate::local::LocalServer;
use crate::router::Router;
use crate::stream::Revocable;
use crate::writers::Writers;
use bytes::Bytes;
use commands::unexpected;
use ctrler_client::config::{Config, ShardId};
use futures_util::future::join;
use kv_wire::api::{Op, Outcome};
use kv_wire::capacity::{Capacity, Size};
use kv_wire::execute::is_heavy;
use kv_wire::step::{Lane, Step, Stepped};
use kv_wire::{api, limits};
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::sync::Semaphore;
use world::clock::now;
use world::net::address::check_address;
use world::net::credentials::{Credentials, Login};
use world::net::tls::Tls;
use world::net::{Hello, Limits};

/// Timeout of one operation, retries included, unless [`ClientBuilder::timeout`] sets another.
pub const DEFAULT_TIMEOUT: Duration = Duration::from_secs(10);

/// Settings of a new [`Client`]. [`Client::builder`] returns one.
#[derive(Clone, Debug)]
pub struct ClientBuilder {
    controllers: Vec<String>,
    timeout: Duration,
    hello: fn() -> Hello,
    credentials: Credentials,
    limits: Limits,
    capacity: Capacity,
}

impl ClientBuilder {
    /// For Holdfast's own servers: the limits of a transaction.
    #[doc(hidden)]
    pub fn capacity(mut self, capacity: Capacity) -> ClientBuilder {
        self.capacity = capacity;
        self
    }

    /// For Holdfast's own programs, for which servers keep places when clients have taken all.
    #[doc(hidden)]
    pub fn hello(mut self, hello: fn() -> Hello) -> ClientBuilder {
        self.hello = hello;
        self
    }

    /// For Holdfast's own servers: the bytes that may wait to be sent to one server.
    #[doc(hidden)]
    pub fn send_queue(mut self, bytes: usize) -> ClientBuilder {
        self.limits.send_queue = bytes;
        self
    }

    /// Sets the timeout of one operation, retries included. The default is [`DEFAULT_TIMEOUT`].
    pub fn timeout(mut self, timeout: Duration) -> ClientBuilder {
        self.timeout = timeout;
        self
    }

    /// Uses TLS on all connections.
    ///
    /// ```no_run
    /// use kv_client::Client;
    /// use kv_client::tls::{Files, Mode, Tls};
    ///
    /// let files = Files { authority: "ca.crt".into(), own: None };
    /// let client = Client::builder(["db1.example.org:7000"])
    ///     .tls(Tls::load(files, Mode::Require)?)
    ///     .login("shop", std::env::var("SHOP_PASSWORD")?)
    ///     .build()?;
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn tls(mut self, tls: Tls) -> ClientBuilder {
        self.credentials.tls = Some(tls);
        self
    }

    /// Logs in as this user. With a wrong password, operations are `Unavailable` after their
    /// timeout, and say why. An operation for which the user lacks the right is `Invalid`.
    pub fn login(mut self, user: impl Into<String>, password: impl AsRef<[u8]>) -> ClientBuilder {
        self.credentials.login = Login::User {
            name: user.into(),
            password: Bytes::copy_from_slice(password.as_ref()),
        };
        self
    }

    /// Builds the client. It connects when an operation first needs a connection, so an address
    /// that nothing listens on is not an error here.
    ///
    /// # Errors
    ///
    /// [`BuildError`] when there is no address, or one is not `host:port`.
    pub fn build(self) -> Result<Client, BuildError> {
        self.finish(None)
    }

    /// For Holdfast's own servers: like [`build`](ClientBuilder::build), for a client that calls
    /// `server` directly while that leads a shard's group.
    #[doc(hidden)]
    pub fn build_inside(self, server: Weak<dyn LocalServer>) -> Result<Client, BuildError> {
        self.finish(Some(server))
    }

    fn finish(self, local: Option<Weak<dyn LocalServer>>) -> Result<Client, BuildError> {
        if self.controllers.is_empty() {
            return Err(BuildError::NoControllers);
        }
        for address in &self.controllers {
            check_address(address).map_err(BuildError::Address)?;
        }
        Ok(Client::new(
            self.controllers,
            self.timeout,
            self.hello,
            self.credentials,
            (self.limits, self.capacity),
            local,
        ))
    }
}

/// Result of [`Client::compare_and_set`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CompareAndSet {
    /// The key had the expected value, and has the new one.
    Swapped,
    /// The key had another value. Nothing changed.
    Mismatch(Current),
}

/// The value that a failed comparison found.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Current {
    /// The key does not exist.
    Absent,
    /// The value of the key, at most 4 KiB.
    Value(Bytes),
    /// The key has a value longer than 4 KiB, which is not returned.
    Long,
}

/// A client of one Holdfast cluster.
///
/// Cheap to clone. Clones share connections, sessions and the routing cache, and may be used from
/// any number of tasks. The [crate documentation](crate) says what every operation guarantees.
#[derive(Clone)]
pub struct Client {
    inner: Arc<Inner>,
    timeout: Duration,
}

struct Inner {
    controllers: Vec<String>,
    credentials: Credentials,
    router: Arc<Router>,
    writers: Writers<Vec<Op>>,
    /// They have sessions of their own, so they never queue behind a write.
    steps: Writers<Revocable>,
    /// Bytes of long values that transactions may have fetched together.
    values: Arc<Semaphore>,
    /// Computations that may be heavy at a time.
    heavy: Arc<Semaphore>,
    /// Keys that large transactions may have together.
    keys: Arc<Semaphore>,
    admission: admission::Admission,
    capacity: Capacity,
    threads: Arc<Semaphore>,
    watches: Arc<Semaphore>,
}

impl Client {
    fn new(
        controllers: Vec<String>,
        timeout: Duration,
        hello: fn() -> Hello,
        credentials: Credentials,
        (limits, capacity): (Limits, Capacity),
        local: Option<Weak<dyn LocalServer>>,
    ) -> Client {
        let shown = credentials.clone();
        let hello = move || Hello {
            credentials: shown.clone(),
            ..hello()
        };
        let router = Router::new(controllers.clone(), limits, hello, local);
        Client {
            timeout,
            inner: Arc::new(Inner {
                writers: Writers::new(router.clone()),
                steps: Writers::new(router.clone()),
                values: Arc::new(Semaphore::new(api::MAX_FOUND_BYTES)),
                threads: Semaphore::new(compute::THREADS).into(),
                heavy: Semaphore::new(compute::HEAVY_AT_ONCE).into(),
                keys: Semaphore::new(capacity.keys).into(),
                admission: Default::default(),
                capacity,
                watches: Arc::new(Semaphore::new(watch::MAX_WATCHES)),
                router,
                controllers,
                credentials,
            }),
        }
    }

    /// Starts to configure a client. `controllers` are the addresses of the cluster's shard
    /// controllers, `host:port` each. One is enough while that controller is up. Name all of them,
    /// so that the client finds the cluster when some are down.
    pub fn builder<A: Into<String>>(controllers: impl IntoIterator<Item = A>) -> ClientBuilder {
        ClientBuilder {
            controllers: controllers.into_iter().map(Into::into).collect(),
            timeout: DEFAULT_TIMEOUT,
            hello: Hello::client,
            credentials: Credentials::default(),
            limits: Limits::default(),
            capacity: Capacity::FULL,
        }
    }

    /// Returns a clone with another timeout. It shares connections, sessions and the routing cache
    /// with this client.
    ///
    /// ```no_run
    /// # use std::time::Duration;
    /// # async fn example(client: kv_client::Client) -> Result<(), kv_client::ReadError> {
    /// let value = client.with_timeout(Duration::from_millis(500)).get(b"key").await?;
    /// # Ok(())
    /// # }
    /// ```
    pub fn with_timeout(&self, timeout: Duration) -> Client {
        Client {
            inner: self.inner.clone(),
            timeout,
        }
    }

    /// Returns the timeout of one operation.
    pub fn timeout(&self) -> Duration {
        self.timeout
    }

    /// Returns a client of the same cluster with its own connections, sessions and routing cache.
    /// Its writes do not queue behind those of this client.
    pub fn separate(&self) -> Client {
        Client::new(
            self.ctrlers().seeds(),
            self.timeout,
            Hello::client,
            self.inner.credentials.clone(),
            (Limits::default(), self.inner.capacity),
            None,
        )
    }

    /// Returns the client of the shard controllers, which reads and changes the cluster's
    /// configuration.
    pub fn ctrlers(&self) -> &ctrler_client::Client {
        self.inner.router.ctrlers()
    }

    /// Returns the newest configuration that this client has seen. Asks the controllers only when
    /// it has seen none, so the cluster may have a newer one.
    ///
    /// # Errors
    ///
    /// [`ReadError::Unavailable`] when no controller answers within the timeout.
    pub async fn config(&self) -> Result<Arc<Config>, ReadError> {
        let router = &self.inner.router;
        if let Some(config) = router.config() {
            return Ok(config);
        }
        world::clock::timeout(self.timeout, router.first_config())
            .await
            .map_err(|_| ReadError::Unavailable(self.no_config()))
    }

    /// Why there is no configuration.
    fn no_config(&self) -> String {
        let error = self.inner.router.error();
        error.unwrap_or_else(|| {
            let asked = self.inner.controllers.join(", ");
            format!("{} (asked: {asked})", RouteError::NoConfig)
        })
    }

    /// Sets the value of a key. The key does not expire, also when it had a time to live before.
    /// [`put_with`](Client::put_with) gives it one.
    ///
    /// # Errors
    ///
    /// See [`WriteError`].
    pub async fn put(&self, key: &[u8], value: &[u8]) -> Result<(), WriteError> {
        limits::value(value).map_err(WriteError::Invalid)?;
        let op = Op::Put {
            key: copy(key),
            value: copy(value),
        };
        match self.one(op).await? {
            Outcome::Written { .. } => Ok(()),
            other => Err(unexpected(other)),
        }
    }

    /// Appends to the value of a key, and returns the new length in bytes. An absent key counts as
    /// empty.
    ///
    /// # Errors
    ///
    /// See [`WriteError`]. [`WriteError::Invalid`] also when the value would become longer than
    /// [`MAX_STRING`](api::MAX_STRING).
    pub async fn append(&self, key: &[u8], value: &[u8]) -> Result<u64, WriteError> {
        limits::value(value).map_err(WriteError::Invalid)?;
        let op = Op::Append {
            key: copy(key),
            value: copy(value),
        };
        match self.one(op).await? {
            Outcome::Written { len } => Ok(len),
            other => Err(unexpected(other)),
        }
    }

    /// Deletes a key. Returns whether it existed.
    ///
    /// # Errors
    ///
    /// See [`WriteError`].
    pub async fn delete(&self, key: &[u8]) -> Result<bool, WriteError> {
        match self.one(Op::Delete { key: copy(key) }).await? {
            Outcome::Deleted { existed } => Ok(existed),
            other => Err(unexpected(other)),
        }
    }

    /// Sets a key to `new` if its value is `expected`, and changes nothing otherwise. `None` stands
    /// for a key that does not exist: as `expected` it makes the call create the key, as `new`
    /// delete it.
    ///
    /// ```no_run
    /// # async fn example(client: kv_client::Client) -> Result<(), kv_client::WriteError> {
    /// use kv_client::CompareAndSet;
    ///
    /// match client.compare_and_set(b"version", Some(b"1"), Some(b"2")).await? {
    ///     CompareAndSet::Swapped => println!("updated"),
    ///     CompareAndSet::Mismatch(current) => println!("somebody else was first: {current:?}"),
    /// }
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    ///
    /// See [`WriteError`]. A mismatch is a result, not an error.
    pub async fn compare_and_set(
        &self,
        key: &[u8],
        expected: Option<&[u8]>,
        new: Option<&[u8]>,
    ) -> Result<CompareAndSet, WriteError> {
        let op = Op::CompareAndSet {
            key: copy(key),
            expected: expected.map(copy),
            value: new.map(copy),
        };
        let current = match self.one(op).await? {
            Outcome::Swapped => return Ok(CompareAndSet::Swapped),
            Outcome::Mismatch { exists: false, .. } => Current::Absent,
            Outcome::Mismatch { actual, .. } => actual.map_or(Current::Long, Current::Value),
            other => return Err(unexpected(other)),
        };
        Ok(CompareAndSet::Mismatch(current))
    }

    /// Executes several operations on any keys atomically: all take effect, or none does. Returns
    /// one [`Outcome`] per operation, in their order. Later operations see the effect of earlier
    /// ones.
    ///
    /// When one operation fails, nothing changes: its outcome is [`Outcome::Mismatch`] or
    /// [`Outcome::TooLarge`], and that of every other is [`Outcome::Aborted`]. An empty batch
    /// returns at once.
    ///
    /// # Errors
    ///
    /// See [`WriteError`]. [`WriteError::Invalid`] also when the keys are on different shards below
    /// feature level 3; keys with a common `{tag}` never are.
    pub async fn batch(&self, ops: Vec<Op>) -> Result<Vec<Outcome>, WriteError> {
        limits::large_write(&ops, self.capacity()).map_err(WriteError::Invalid)?;
        if ops.is_empty() {
            return Ok(Vec::new());
        }
        let count = ops.len();
        let outcomes = self.write(ops).await?;
        if outcomes.len() != count {
            let reason = format!("{} outcomes for {count} operations", outcomes.len());
            return Err(WriteError::Unknown(reason));
        }
        Ok(outcomes)
    }

    /// A batch of one. Its only failure besides a mismatch is a value over the limit.
    async fn one(&self, op: Op) -> Result<Outcome, WriteError> {
        match self.batch(vec![op]).await?.pop() {
            Some(Outcome::TooLarge(reason)) => Err(WriteError::Invalid(reason)),
            Some(outcome) => Ok(outcome),
            None => Err(WriteError::Unknown("an answer without an outcome".into())),
        }
    }

    async fn write(&self, ops: Vec<Op>) -> Result<Vec<Outcome>, WriteError> {
        let deadline = now() + self.timeout;
        let config = self.config().await?;
        let shards = config.shards.len() as u32;
        let (shard, is_alone) = limits::home(&ops, shards).map_err(WriteError::Invalid)?;
        if !is_alone || Size::of(&ops) == Size::Large {
            return Box::pin(self.until(deadline).write_across(ops)).await;
        }
        let (writers, ops) = (&self.inner.writers, Arc::new(ops));
        let outcomes = (writers.write(shard, ops.clone(), deadline, self.timeout)).await?;
        match is_heavy(&outcomes) {
            true => Box::pin(self.until(deadline).write_across(Arc::unwrap_or_clone(ops))).await,
            false => Ok(outcomes),
        }
    }

    /// For Holdfast's own servers: carries out a step whose home is `shard`, exactly once.
    #[doc(hidden)]
    pub async fn step(&self, shard: ShardId, step: Arc<Step>) -> Result<Stepped, WriteError> {
        let wanted = Vec::new();
        self.revocable_step(shard, Revocable { step, wanted }).await
    }

    /// The same for a step whose shares may be withdrawn.
    #[doc(hidden)]
    pub async fn revocable_step(
        &self,
        shard: ShardId,
        step: Revocable,
    ) -> Result<Stepped, WriteError> {
        let (steps, deadline) = (&self.inner.steps, now() + self.timeout);
        steps
            .write(shard, step.into(), deadline, self.timeout)
            .await
    }

    /// For Holdfast's own servers: waits until all that was sent in a session has its outcome.
    #[doc(hidden)]
    pub async fn settle(&self, lane: Lane) -> Result<(), WriteError> {
        match lane {
            Lane::Steps(home) => self.step(home, Arc::default()).await.map(drop),
            Lane::Writes(shard) => {
                let (writers, deadline) = (&self.inner.writers, now() + self.timeout);
                let filler = writers.write(shard, Arc::default(), deadline, self.timeout);
                filler.await.map(drop)
            }
        }
    }

    /// Closes the sessions of this client and its clones, waiting at most `timeout`. Optional:
    /// servers drop an idle session after an hour.
    ///
    /// A session with a write in flight stays open. The client remains usable, and its next write
    /// opens a new session.
    pub async fn close(&self, timeout: Duration) {
        let both = join(self.inner.writers.close(), self.inner.steps.close());
        let _ = world::clock::timeout(timeout, both).await;
    }
}

fn copy(bytes: &[u8]) -> Bytes {
    Bytes::copy_from_slice(bytes)
}
