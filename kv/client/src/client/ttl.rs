//! What a key has besides its value: a time to live, and a version.

use super::commands::{self, ReadCommand, TimeToLive, WriteCommand, unexpected};
use crate::client::{Client, copy};
use crate::error::{ReadError, WriteError};
use bytes::Bytes;
use kv_redis::Reply;
use kv_wire::api::Outcome;
use kv_wire::limits;
use std::time::Duration;

/// Conditions and time to live of a [`Client::put_with`]. By default there are none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PutOptions {
    ttl: Option<Duration>,
    /// The version that the key must have; `Some(None)`: it must not exist.
    expected: Option<Option<u64>>,
}

impl PutOptions {
    /// No condition, and no limit to the key's time.
    pub fn new() -> PutOptions {
        PutOptions::default()
    }

    /// The key expires after this time, which is rounded up to milliseconds. Zero is an error.
    pub fn ttl(mut self, ttl: Duration) -> PutOptions {
        self.ttl = Some(ttl);
        self
    }

    /// Sets the key only if it does not exist.
    pub fn if_absent(mut self) -> PutOptions {
        self.expected = Some(None);
        self
    }

    /// Sets the key only if it has not changed since it had this version.
    pub fn if_version(mut self, version: u64) -> PutOptions {
        self.expected = Some(Some(version));
        self
    }
}

impl Client {
    /// Sets the value of a key, with a time to live or on a condition. Returns the key's new
    /// version, or `None` when the condition did not hold and nothing changed.
    ///
    /// The version of a key rises with every change of its value or its time to live. It also rises
    /// when the key is deleted or expires and is then set again, and when its shard moves to
    /// another group. So it never repeats, and serves as a fencing token: a resource that remembers
    /// the highest token it has seen can refuse a former holder of the lock.
    ///
    /// ```no_run
    /// # use std::time::Duration;
    /// # async fn example(client: kv_client::Client) -> Result<(), kv_client::WriteError> {
    /// use kv_client::PutOptions;
    ///
    /// let lock = PutOptions::new().if_absent().ttl(Duration::from_secs(30));
    /// if let Some(token) = client.put_with(b"lock", b"me", lock).await? {
    ///     println!("the lock is mine for 30 s, with the fencing token {token}");
    ///     client.delete_if_version(b"lock", token).await?;
    /// }
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    ///
    /// See [`WriteError`]. [`WriteError::Invalid`] also when the time to live is zero. The key
    /// counts up to three times towards the [limit](kv_wire::api::MAX_BATCH_BYTES) of keys and
    /// values.
    pub async fn put_with(
        &self,
        key: &[u8],
        value: &[u8],
        options: PutOptions,
    ) -> Result<Option<u64>, WriteError> {
        limits::value(value).map_err(WriteError::Invalid)?;
        if options.ttl == Some(Duration::ZERO) {
            return Err(WriteError::Invalid("a time to live of zero".into()));
        }
        let put = commands::put(copy(key), copy(value), options.ttl, options.expected);
        self.write_command(put).await
    }

    /// Deletes a key if it has not changed since it had this version. Returns whether it did.
    ///
    /// # Errors
    ///
    /// See [`WriteError`].
    pub async fn delete_if_version(&self, key: &[u8], version: u64) -> Result<bool, WriteError> {
        let delete = commands::delete_if_version(copy(key), version);
        Ok(self.write_command(delete).await?.unwrap_or(false))
    }

    /// Returns the value of a key and its version, or `None` when the key does not exist.
    /// [`put_with`](Client::put_with) says what a version is. The read is linearizable.
    ///
    /// # Errors
    ///
    /// See [`Client::get`].
    pub async fn get_with_version(&self, key: &[u8]) -> Result<Option<(Bytes, u64)>, ReadError> {
        self.read_command(commands::get_with_version(copy(key)))
            .await
    }

    /// Lets a key expire after `ttl`, which is rounded up to milliseconds. Replaces the time that
    /// it had. Zero deletes the key. Returns false when the key does not exist.
    ///
    /// The time is that of the key's group. A key never expires early, and it expires for all
    /// clients at once. The time stands still while the group has no leader. Writing a key with
    /// [`put`](Client::put) or [`compare_and_set`](Client::compare_and_set) removes the limit;
    /// [`append`](Client::append) and [`increment`](Client::increment) keep it.
    ///
    /// # Errors
    ///
    /// See [`WriteError`].
    pub async fn expire(&self, key: &[u8], ttl: Duration) -> Result<bool, WriteError> {
        let expire = commands::expire(copy(key), ttl);
        Ok(self.write_command(expire).await?.unwrap_or(false))
    }

    /// Removes the time limit of a key, if it has one. Returns false when the key does not exist.
    ///
    /// # Errors
    ///
    /// See [`WriteError`].
    pub async fn persist(&self, key: &[u8]) -> Result<bool, WriteError> {
        let persist = commands::persist(copy(key));
        Ok(self.write_command(persist).await?.unwrap_or(false))
    }

    /// Returns how long a key has left. The read is linearizable.
    ///
    /// # Errors
    ///
    /// See [`Client::get`].
    pub async fn ttl(&self, key: &[u8]) -> Result<TimeToLive, ReadError> {
        self.read_command(commands::ttl(copy(key))).await
    }

    /// Adds to the number that a key holds, and returns the sum. The value is a decimal number, as
    /// text; an absent key counts as 0. `by` may be negative. Repeated attempts add only once.
    ///
    /// ```no_run
    /// # async fn example(client: kv_client::Client) -> Result<(), kv_client::WriteError> {
    /// let visits = client.increment(b"visits", 1).await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    ///
    /// See [`WriteError`]. [`WriteError::Invalid`] also when the value is not a number, or the sum
    /// is beyond 64 bits.
    pub async fn increment(&self, key: &[u8], by: i64) -> Result<i64, WriteError> {
        let sum = self
            .write_command(commands::increment(copy(key), by))
            .await?;
        sum.ok_or_else(|| unexpected(Outcome::Changed))
    }

    /// `None`: a key had another version than expected, and nothing changed.
    async fn write_command<T>(&self, command: WriteCommand<T>) -> Result<Option<T>, WriteError> {
        command.result.of_write(self.batch(command.ops).await?)
    }

    async fn read_command<T>(&self, command: ReadCommand<T>) -> Result<T, ReadError> {
        let mut replies = self.read(vec![command.read]).await?;
        // `read` returns as many replies as there are commands.
        command
            .result
            .of_read(&replies.pop().unwrap_or(Reply::Null))
    }
}
