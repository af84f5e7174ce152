//! Configurations of shards, and a client of the controllers that keep them.
//!
//! A [configuration](config::Config) assigns each shard to a replica group. [`Client`] reads and
//! changes configurations; servers of groups, the store's client and `kvctl` use it.
//! `kv/docs/shards.md` explains the model.

pub mod api;
mod bounded;
#[doc(hidden)]
pub mod cancel;
mod client;
pub mod config;
mod connection;
#[doc(hidden)]
pub mod directory;
mod error;
#[doc(hidden)]
pub mod finder;
#[doc(hidden)]
pub mod group;
#[doc(hidden)]
pub mod leader;
#[doc(hidden)]
pub mod leases;
pub mod level;
#[doc(hidden)]
pub mod report;
mod session;
pub mod users;

pub use client::{Client, MAX_WAITING};
pub use error::ClientError;
