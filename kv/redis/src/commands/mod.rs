//! The commands, in one module for each family. A family has the rows of its commands, their
//! parsers, and their operations with what each does and what the store must know of it.
//!
//! `kv/docs/adding-a-command.md` shows how to add one.

pub(crate) mod base;

pub mod acl;
pub mod all_keys;
pub mod bitfields;
pub mod bits;
pub mod cluster;
pub mod connection;
pub mod counters;
pub mod expiry;
pub mod hyperloglog;
pub mod keys;
pub mod objects;
pub mod pubsub;
pub mod server;
pub mod strings;
pub mod substrings;
pub mod transactions;

mod geo;
mod hashes;
mod lists;
mod members;
mod scripts;
mod set_algebra;
mod sets;
mod sort;
mod sorted_ranges;
mod sorted_sets;
mod stream_claims;
mod stream_groups;
pub(crate) mod stream_reads;
mod streams;

// The place of a family in this list is its number in logs and on the wire: a new one goes last.
base::operation::families! {
    Strings: strings,
    Substrings: substrings,
    Counters: counters,
    Keys: keys,
    Objects: objects,
    Expiry: expiry,
    Bits: bits,
    Bitfields: bitfields,
    Hyperloglog: hyperloglog,
    AllKeys: all_keys,
    Transactions: transactions,
    Connection: connection,
    Server: server,
    Cluster: cluster,
    Acl: acl,
    Pubsub: pubsub;
    // These have rows only.
    geo,
    hashes,
    lists,
    scripts,
    set_algebra,
    sets,
    sort,
    sorted_ranges,
    sorted_sets,
    stream_claims,
    stream_groups,
    stream_reads,
    streams,
}
