//! The commands, in one module for each family. A family has the rows of its commands and the
//! functions that parse them and carry them out.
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

mod conditional;
mod geo;
mod hash_lifetimes;
mod hashes;
mod json;
mod lists;
mod members;
mod scripts;
mod search;
mod sentinel;
mod set_algebra;
mod sets;
mod sort;
mod sorted_ranges;
mod sorted_sets;
mod stream_claims;
mod stream_deletes;
mod stream_groups;
mod stream_lags;
pub(crate) mod stream_reads;
mod streams;

use crate::level::{COLLECTIONS, EXTENDED_VALUES, JSON};

/// The rows of each family.
pub(crate) const FAMILIES: &[&[base::row::Command]] = &[
    acl::COMMANDS,
    all_keys::COMMANDS,
    bitfields::COMMANDS,
    bits::COMMANDS,
    cluster::COMMANDS,
    conditional::COMMANDS,
    connection::COMMANDS,
    counters::COMMANDS,
    expiry::COMMANDS,
    geo::COMMANDS,
    hash_lifetimes::COMMANDS,
    hashes::COMMANDS,
    hyperloglog::COMMANDS,
    json::COMMANDS,
    keys::COMMANDS,
    lists::COMMANDS,
    objects::COMMANDS,
    pubsub::COMMANDS,
    scripts::COMMANDS,
    search::COMMANDS,
    sentinel::COMMANDS,
    server::COMMANDS,
    set_algebra::COMMANDS,
    sets::COMMANDS,
    sort::COMMANDS,
    sorted_ranges::COMMANDS,
    sorted_sets::COMMANDS,
    stream_claims::COMMANDS,
    stream_deletes::COMMANDS,
    stream_groups::COMMANDS,
    stream_reads::COMMANDS,
    streams::COMMANDS,
    strings::COMMANDS,
    substrings::COMMANDS,
    transactions::COMMANDS,
];

/// Keeps the number of a variant that has never had a value.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub enum Vacant {}

/// No read has ever travelled in `Read::Family`.
pub type FamilyRead = Vacant;

/// Some typed writes. Logs have the places of these variants, and the list is closed.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[allow(missing_docs, reason = "each is named after its module")]
pub enum FamilyWrite {
    Strings(Vacant),
    Substrings(Vacant),
    Counters(Vacant),
    Keys(keys::Writes),
    Objects(Vacant),
    Expiry(Vacant),
    Bits(Vacant),
    Bitfields(Vacant),
    Hyperloglog(Vacant),
    AllKeys(Vacant),
    Transactions(Vacant),
    Connection(Vacant),
    Server(Vacant),
    Cluster(Vacant),
    Acl(Vacant),
    Pubsub(pubsub::Writes),
}

/// What a [`FamilyWrite`] holds.
pub(crate) enum Held<'a> {
    Move(&'a keys::Move),
    /// With the level whose encodings it takes.
    Restore(&'a keys::RestoreCollection, u32),
    Message(&'a crate::channels::Message),
}

impl FamilyWrite {
    pub(crate) fn held(&self) -> Held<'_> {
        use FamilyWrite as Of;
        match self {
            Of::Keys(keys::Writes::Move(write)) => Held::Move(write),
            Of::Keys(keys::Writes::RestoreCollection(write)) => Held::Restore(write, COLLECTIONS),
            Of::Keys(keys::Writes::RestoreNewer(write)) => Held::Restore(write, EXTENDED_VALUES),
            Of::Keys(keys::Writes::RestoreJson(write)) => Held::Restore(write, JSON),
            Of::Pubsub(pubsub::Writes::Message(message)) => Held::Message(message),
            Of::Strings(vacant)
            | Of::Substrings(vacant)
            | Of::Counters(vacant)
            | Of::Objects(vacant)
            | Of::Expiry(vacant)
            | Of::Bits(vacant)
            | Of::Bitfields(vacant)
            | Of::Hyperloglog(vacant)
            | Of::AllKeys(vacant)
            | Of::Transactions(vacant)
            | Of::Connection(vacant)
            | Of::Server(vacant)
            | Of::Cluster(vacant)
            | Of::Acl(vacant) => match *vacant {},
        }
    }
}
