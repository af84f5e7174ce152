//! An asynchronous client for Holdfast, a sharded and replicated key/value store.
//!
//! ```no_run
//! use kv_client::{Client, CompareAndSet};
//!
//! # async fn example() -> Result<(), Box<dyn std::error::Error>> {
//! let client = Client::builder(["127.0.0.1:7000", "127.0.0.1:7001", "127.0.0.1:7002"]).build()?;
//!
//! client.put(b"greeting", b"hello").await?;
//! client.append(b"greeting", b", world").await?;
//! assert_eq!(client.get(b"greeting").await?.as_deref(), Some(&b"hello, world"[..]));
//!
//! if client.compare_and_set(b"lock", None, Some(b"me")).await? == CompareAndSet::Swapped {
//!     client.delete(b"lock").await?;
//! }
//! # Ok(())
//! # }
//! ```
//!
//! The addresses are those of the shard controllers. The client asks them which replica group owns
//! which shard, caches the answer, and then talks to the groups directly. It follows shards that
//! move and leaders that change. Use a client within one Tokio runtime: its background tasks end
//! with the runtime.
//!
//! # Guarantees
//!
//! - **Linearizable.** Every operation, reads included, takes effect at one moment between its call
//!   and its answer. All clients see the same order.
//! - **Durable.** A write returns after a majority of its group has synced it to disk.
//! - **Exactly once.** The client numbers its writes within a session, and repeats an attempt under
//!   the same number. The servers execute each number once, on whichever group the shard is.
//! - **Atomic.** All operations of a [batch](Client::batch) take effect, or none does.
//!
//! | Operation | Returns |
//! |---|---|
//! | [`get`](Client::get) | the value, or `None` when the key does not exist |
//! | [`put`](Client::put) | nothing |
//! | [`append`](Client::append) | the new length of the value; an absent key counts as empty |
//! | [`delete`](Client::delete) | whether the key existed |
//! | [`compare_and_set`](Client::compare_and_set) | whether it replaced the value |
//! | [`increment`](Client::increment) | the sum |
//! | [`put_with`](Client::put_with) a time to live or a condition | the new version, or `None` |
//! | [`expire`](Client::expire), [`persist`](Client::persist) | whether the key exists |
//! | [`ttl`](Client::ttl) | the [`TimeToLive`] |
//! | [`get_with_version`](Client::get_with_version) | the value and the version of the key |
//! | [`delete_if_version`](Client::delete_if_version) | whether it deleted the key |
//! | [`keys`](Client::keys) | the keys with a prefix, page by page |
//! | [`batch`](Client::batch) | one [`Outcome`] per [`Op`] |
//! | [`transaction`](Client::transaction) | what its closure returns |
//! | [`watch`](Client::watch) | the changes of a key or a prefix, [`Event`] by event |
//!
//! All operations but `keys` and `watch` are atomic. The versions are fencing tokens; see
//! [`put_with`](Client::put_with). Redis clients see the same keys.
//!
//! # Errors, and what each says about the effect
//!
//! | Error | Effect of the write | What to do |
//! |---|---|---|
//! | [`WriteError::Invalid`] | none | correct the request: it exceeds a limit |
//! | [`WriteError::Full`] | none | delete data or add disk space; reads and deletes still work |
//! | [`WriteError::Unavailable`] | none, now or later | call again |
//! | [`WriteError::Unknown`] | at most once, perhaps later | repeat only what may happen twice |
//!
//! A read has no effect, so it can be repeated after any [`ReadError`].
//!
//! # Timeouts and retries
//!
//! The client retries until the operation succeeds or its timeout passes. The timeout covers the
//! whole call: finding the shard, waiting for earlier writes, and all attempts. It is
//! [`DEFAULT_TIMEOUT`] unless [`ClientBuilder::timeout`] or [`Client::with_timeout`] sets another.
//! When a leader fails, its group serves writes again after about a second. A shorter timeout turns
//! that into errors.
//!
//! Dropping the future of a call is safe at any moment. A write that was not sent by then never
//! will be. One that was sent is completed in the background.
//!
//! # Cloning and concurrency
//!
//! A [`Client`] is cheap to clone, and clones may be used from any number of tasks. They share
//! connections, sessions and the routing cache. A client's writes to one shard form one ordered
//! session with up to 256 writes in flight, so concurrent calls are pipelined, and a write may wait
//! for those before it. If those leave it too little time, it is not sent, and is
//! [`WriteError::Unavailable`]. Likewise up to 2048 reads of one group are in flight, and further
//! ones wait in their order. [`Client::separate`] makes a client with its own connections and
//! sessions, for work that must not wait for other work. Servers drop an idle session after an
//! hour; [`Client::close`] releases it at once.
//!
//! # Limits
//!
//! | | |
//! |---|---|
//! | length of a key | [64 KiB](api::MAX_KEY) |
//! | length of a value, after appends too | [128 MiB](api::MAX_STRING) |
//! | keys of a batch or a [transaction](Client::transaction) | [1 048 576](api::MAX_LARGE_KEYS) |
//! | their keys and values together | [320 MiB](api::MAX_LARGE_BYTES) |
//!
//! One log entry takes a value of [8 MiB](api::MAX_VALUE), [1024](api::MAX_BATCH) operations and
//! [8 MiB + 64 KiB](api::MAX_BATCH_BYTES) in all. A larger write locks its keys and takes many
//! entries. Its timeout applies to each of them.
//!
//! Keys with a common `{tag}` are on the same shard, as in Redis Cluster: a batch of
//! `{user7}:name` and `{user7}:mail` costs one log entry, and takes no locks. See [`slot`].
//!
//! ```no_run
//! # async fn example(client: kv_client::Client) -> Result<(), kv_client::WriteError> {
//! use kv_client::{Op, Outcome};
//!
//! let outcomes = client
//!     .batch(vec![
//!         Op::Put { key: "{user7}:name".into(), value: "Ada".into() },
//!         Op::Delete { key: "{user7}:draft".into() },
//!     ])
//!     .await?;
//! assert_eq!(outcomes[0], Outcome::Written { len: 3 });
//! # Ok(())
//! # }
//! ```
//!
//! # Examples
//!
//! Complete programs are in `kv/client/examples`. They expect the cluster that `kvctl up`
//! starts.
//!
//! - `cargo run -p kv-client --example hello` writes and reads a key.
//! - `cargo run -p kv-client --example increments` increments a counter from several tasks.
//! - `cargo run -p kv-client --example transfers` moves money between accounts.
//! - `cargo run -p kv-client --example lock` shares a lock with a fencing token.
//! - `cargo run -p kv-client --example cache` keeps a copy of the keys with a prefix.

mod client;
mod error;

pub use client::{
    Client, ClientBuilder, CompareAndSet, Current, Cursor, DEFAULT_TIMEOUT, Keys, PutOptions,
    TimeToLive, Transaction, Watch, Watched,
};
pub use error::{BuildError, ReadError, WatchError, WriteError};
#[doc(inline)]
pub use kv_wire::feed::{Event, TransactionId};
#[doc(inline)]
pub use kv_wire::{Op, Outcome, ShardSize, api, slot};

/// Certificates for [`ClientBuilder::tls`].
pub mod tls {
    pub use world::net::tls::{Files, Mode, Tls};
}
