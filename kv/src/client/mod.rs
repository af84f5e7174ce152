//! The client as release df87bec offered it: [`kv_client::Client`] behind the types of that
//! release. It has the same guarantees, and gets no new operations.

pub mod config;
pub mod ctrlers;

use crate::api::{Op, Outcome};
use bytes::Bytes;
use config::Config;
use kv_client::{CompareAndSet, Current, ReadError, WriteError};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use world::net::address::check_address;
use world::sync::lock;

/// Why an operation failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ClientError {
    /// Refused; the reason says what was expected. Nothing happened.
    #[error("{0}")]
    Invalid(String),
    /// The deadline passed, a disk of the group is nearly full, or no controller has a valid
    /// address. The operation has certainly had no effect.
    #[error("not done in time: {0}")]
    Unavailable(String),
    /// The operation was sent, and whether it took effect could not be learnt. It may still take
    /// effect later, at most once.
    #[error("the outcome is unknown: {0}")]
    Unknown(String),
}

impl From<WriteError> for ClientError {
    fn from(error: WriteError) -> ClientError {
        match error {
            WriteError::Invalid(reason) => ClientError::Invalid(reason),
            // Not `Invalid`: the same request succeeds once there is room.
            WriteError::Full(reason) | WriteError::Unavailable(reason) => {
                ClientError::Unavailable(reason)
            }
            WriteError::Unknown(reason) => ClientError::Unknown(reason),
        }
    }
}

impl From<ReadError> for ClientError {
    fn from(error: ReadError) -> ClientError {
        WriteError::from(error).into()
    }
}

/// What a client is made with.
#[derive(Clone, Debug)]
pub struct ClientOptions {
    /// Controllers, "host:port".
    pub ctrlers: Vec<String>,
    /// Time for one operation, retries included.
    pub deadline: Duration,
}

/// A client. Cheap to clone; clones share sessions, connections and the routing cache.
#[derive(Clone)]
pub struct Client {
    inner: Arc<Inner>,
}

struct Inner {
    options: ClientOptions,
    /// Or why there is none: `new` cannot fail, so every call reports that.
    current: Result<kv_client::Client, String>,
    ctrlers: ctrlers::Client,
    /// The configuration that was converted last. A program may ask for it once per key.
    config: Mutex<Option<Arc<Config>>>,
}

impl Client {
    /// A client. Connects on demand. An address that is not "host:port" counts as a controller
    /// that does not answer.
    pub fn new(options: ClientOptions) -> Client {
        let mut addresses = options.ctrlers.clone();
        // If none is valid, the builder says what is wrong with the first.
        if addresses.iter().any(|one| check_address(one).is_ok()) {
            addresses.retain(|one| check_address(one).is_ok());
        }
        let builder = kv_client::Client::builder(addresses).timeout(options.deadline);
        let current = builder.build().map_err(|error| error.to_string());
        let ctrlers = current.clone().map(|client| client.ctrlers().clone());
        Client {
            inner: Arc::new(Inner {
                options,
                current,
                ctrlers: ctrlers::Client::over(ctrlers),
                config: Mutex::default(),
            }),
        }
    }

    fn current(&self) -> Result<&kv_client::Client, ClientError> {
        let current = self.inner.current.as_ref();
        current.map_err(|reason| ClientError::Unavailable(reason.clone()))
    }

    /// What it was made with.
    pub fn options(&self) -> ClientOptions {
        self.inner.options.clone()
    }

    /// The controllers' client.
    pub fn ctrlers(&self) -> &ctrlers::Client {
        &self.inner.ctrlers
    }

    /// The newest configuration this client has seen; asks for one if it has none.
    pub async fn config(&self) -> Result<Arc<Config>, ClientError> {
        let newest = self.current()?.config().await?;
        let mut kept = lock(&self.inner.config);
        kept.take_if(|kept| kept.num < newest.num);
        let convert = || Arc::new(Arc::unwrap_or_clone(newest).into());
        Ok(kept.get_or_insert_with(convert).clone())
    }

    /// The value of a key, linearizably.
    pub async fn get(&self, key: &[u8]) -> Result<Option<Bytes>, ClientError> {
        Ok(self.current()?.get(key).await?)
    }

    /// Sets a key.
    pub async fn put(&self, key: &[u8], value: &[u8]) -> Result<(), ClientError> {
        Ok(self.current()?.put(key, value).await?)
    }

    /// Appends; returns the new length.
    pub async fn append(&self, key: &[u8], value: &[u8]) -> Result<u64, ClientError> {
        Ok(self.current()?.append(key, value).await?)
    }

    /// Removes a key; true when it was there.
    pub async fn delete(&self, key: &[u8]) -> Result<bool, ClientError> {
        Ok(self.current()?.delete(key).await?)
    }

    /// Sets a key if its value is `expected` (`None`: absent). `value` `None` removes it.
    pub async fn compare_and_set(
        &self,
        key: &[u8],
        expected: Option<&[u8]>,
        value: Option<&[u8]>,
    ) -> Result<Outcome, ClientError> {
        let result = self.current()?.compare_and_set(key, expected, value).await;
        let (exists, actual) = match result? {
            CompareAndSet::Swapped => return Ok(Outcome::Swapped),
            CompareAndSet::Mismatch(Current::Absent) => (false, None),
            CompareAndSet::Mismatch(Current::Value(value)) => (true, Some(value)),
            CompareAndSet::Mismatch(Current::Long) => (true, None),
        };
        Ok(Outcome::Mismatch { exists, actual })
    }

    /// Operations on one shard, atomically: all or none take effect. One outcome per operation.
    /// An empty batch does nothing.
    pub async fn batch(&self, ops: Vec<Op>) -> Result<Vec<Outcome>, ClientError> {
        let ops: Vec<_> = ops.into_iter().map(Op::into_current).collect();
        if ops.len() > 1 {
            let shards = self.current()?.config().await?.shards.len() as u32;
            let mut all = ops
                .iter()
                .flat_map(|op| op.key_list())
                .map(|key| kv_client::slot::shard(key, shards));
            if all
                .next()
                .is_some_and(|first| all.any(|shard| shard != first))
            {
                let why = "the keys of a batch must be on one shard (use a common {tag} in them)";
                return Err(ClientError::Invalid(why.into()));
            }
        }
        let outcomes = self.current()?.batch(ops).await?.into_iter();
        let outcomes: Result<_, _> = outcomes.map(Outcome::from_current).collect();
        outcomes.map_err(|other| ClientError::Unknown(format!("unexpected outcome {other:?}")))
    }

    /// Closes this client's sessions, so that the servers need not keep them for an hour. Waits at
    /// most `patience`; sessions with a write under way are left alone. Optional.
    pub async fn close(&self, patience: Duration) {
        if let Ok(client) = self.current() {
            client.close(patience).await;
        }
    }
}
