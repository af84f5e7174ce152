//! The client that programs use: a method per operation, and the timeout of each call.

mod admission;
mod commands;
mod keys;
mod read;
mod shards;
mod transaction;
mod ttl;
mod watch;

pub use commands::TimeToLive;
pub use keys::Keys;
pub use transaction::Transaction;
pub use ttl::PutOptions;
pub use watch::{Cursor, Watch, Watched};

use crate::error::{BuildError, ReadError, WriteError};
use admission::{Places, Queue};
use bytes::Bytes;
use commands::unexpected;
use ctrler_client::config::Config;
use kv_engine::timeouts::CommandTime;
use kv_engine::{Caller, Cluster, Engine, Port, Settings, Write};
use kv_wire::activity::Activity;
use kv_wire::api::{Op, Outcome};
use kv_wire::capacity::Size;
use kv_wire::limits;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Semaphore;
use world::Boxed;
use world::clock::{Instant, now};
use world::net::Hello;
use world::net::address::check_address;
use world::net::credentials::{Credentials, Login};
use world::net::tls::Tls;

/// Timeout of one operation, retries included, unless [`ClientBuilder::timeout`] sets another.
pub const DEFAULT_TIMEOUT: Duration = Settings::TIMEOUT;

/// Settings of a new [`Client`]. [`Client::builder`] returns one.
#[derive(Clone, Debug)]
pub struct ClientBuilder {
    settings: Settings,
}

impl ClientBuilder {
    /// For Holdfast's own programs, for which servers keep places when clients have taken all.
    #[doc(hidden)]
    pub fn hello(mut self, hello: fn() -> Hello) -> ClientBuilder {
        self.settings.hello = hello;
        self
    }

    /// Sets the timeout of one operation, retries included. The default is [`DEFAULT_TIMEOUT`].
    pub fn timeout(mut self, timeout: Duration) -> ClientBuilder {
        self.settings.timeout = timeout;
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
        self.settings.credentials.tls = Some(tls);
        self
    }

    /// Logs in as this user. With a wrong password, operations are `Unavailable` after their
    /// timeout, and say why. An operation for which the user lacks the right is `Invalid`.
    pub fn login(mut self, user: impl Into<String>, password: impl AsRef<[u8]>) -> ClientBuilder {
        self.settings.credentials.login = Login::User {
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
        if self.settings.controllers.is_empty() {
            return Err(BuildError::NoControllers);
        }
        for address in &self.settings.controllers {
            check_address(address).map_err(BuildError::Address)?;
        }
        Ok(Client::new(self.settings))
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
    cluster: Cluster,
    inner: Arc<Inner>,
}

struct Inner {
    engine: Arc<Engine>,
    credentials: Credentials,
    watches: Arc<Semaphore>,
    places: Places,
}

impl Client {
    fn new(settings: Settings) -> Client {
        let credentials = settings.credentials.clone();
        let cluster = Cluster::new(settings);
        let inner = Arc::new(Inner {
            engine: Engine::new(cluster.clone(), None),
            credentials,
            watches: Arc::new(Semaphore::new(watch::MAX_WATCHES)),
            places: Places::default(),
        });
        Client { cluster, inner }
    }

    /// For Holdfast's own programs: the requests that have no method here.
    #[doc(hidden)]
    pub fn cluster(&self) -> &Cluster {
        &self.cluster
    }

    /// Starts to configure a client. `controllers` are the addresses of the cluster's shard
    /// controllers, `host:port` each. One is enough while that controller is up. Name all of them,
    /// so that the client finds the cluster when some are down.
    pub fn builder<A: Into<String>>(controllers: impl IntoIterator<Item = A>) -> ClientBuilder {
        let settings = Settings::new(controllers.into_iter().map(Into::into).collect());
        ClientBuilder { settings }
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
            cluster: self.cluster.with_timeout(timeout),
            inner: self.inner.clone(),
        }
    }

    /// Returns the timeout of one operation.
    pub fn timeout(&self) -> Duration {
        self.cluster.timeout()
    }

    /// Returns a client of the same cluster with its own connections, sessions and routing cache.
    /// The new client's writes do not wait for those of this client.
    pub fn separate(&self) -> Client {
        Client::new(Settings {
            timeout: self.timeout(),
            credentials: self.inner.credentials.clone(),
            ..Settings::new(self.ctrlers().seeds())
        })
    }

    /// Returns the client of the shard controllers, which reads and changes the cluster's
    /// configuration.
    pub fn ctrlers(&self) -> &ctrler_client::Client {
        self.cluster.ctrlers()
    }

    /// Returns the newest configuration that this client has seen. Asks the controllers only when
    /// it has seen none, so the cluster may have a newer one.
    ///
    /// # Errors
    ///
    /// [`ReadError::Unavailable`] when no controller answers within the timeout.
    pub async fn config(&self) -> Result<Arc<Config>, ReadError> {
        Ok(self.cluster.config().await?)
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
    /// [`MAX_STRING`](crate::api::MAX_STRING).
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
    /// See [`WriteError`].
    pub async fn batch(&self, ops: Vec<Op>) -> Result<Vec<Outcome>, WriteError> {
        limits::large_write(&ops, self.cluster.capacity()).map_err(WriteError::Invalid)?;
        if ops.is_empty() {
            return Ok(Vec::new());
        }
        let count = ops.len();
        let span = world::span!(&Activity::Write(ops.clone()));
        let outcomes = self.write(ops).await;
        span.end(&outcomes);
        let outcomes = outcomes?;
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
        let deadline = now() + self.timeout();
        let shards = self.cluster.shards().await?;
        match limits::lowest_shard(&ops, shards).map_err(WriteError::Invalid)? {
            (shard, true) if Size::of(&ops) < Size::Large => {
                let (_place, cluster) = self.admit(Queue::Writes(shard), deadline).await?;
                Ok(cluster.write_in(shard, ops).await?)
            }
            _ => self.until(deadline).write_across(ops).await,
        }
    }

    /// For Holdfast's own programs: like [`Client::batch`] for operations within its limits, but no
    /// other write of this client has to wait while it waits at a lock.
    #[doc(hidden)]
    pub fn write_across(&self, ops: Vec<Op>) -> Boxed<'_, Result<Vec<Outcome>, WriteError>> {
        let caller = Caller {
            client: 0,
            port: Port::Library,
            time: CommandTime::Until(now() + self.timeout(), self.cluster.priority()),
            in_doubt: Arc::default(),
            retry_reason: None,
        };
        Box::pin(async move { Ok(self.inner.engine.execute(Write(ops), &caller).await?) })
    }

    /// This client with the time that is left.
    fn until(&self, deadline: Instant) -> Client {
        self.with_timeout(deadline.saturating_duration_since(now()))
    }

    /// Closes the sessions of this client and its clones, waiting at most `timeout`. Optional:
    /// servers drop an idle session after an hour.
    ///
    /// A session with a write in flight stays open. The client remains usable, and its next write
    /// opens a new session.
    pub async fn close(&self, timeout: Duration) {
        self.cluster.with_timeout(timeout).close().await;
    }
}

fn copy(bytes: &[u8]) -> Bytes {
    Bytes::copy_from_slice(bytes)
}
