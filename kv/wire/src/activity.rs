//! What clients and servers show to the trace of a simulation, so that a failure can be explained.

use crate::api::{Op, Request};
use crate::lock_queue::Ticket;
use crate::txn::{Notice, TxnId};
use bytes::Bytes;
use ctrler_client::config::ShardId;

/// The beginning of a [span](world::span).
#[derive(Debug)]
pub enum Activity {
    /// A call of a method of the Rust client, with the keys that it reads.
    Method(&'static str, Vec<Bytes>),
    /// A write of the Rust client.
    Write(Vec<Op>),
    /// A request to the server at an address.
    Call(String, Request),
    /// The copy of a call that its caller has given up, and that a fault site has delayed.
    LateCall(String, Request),
    /// The life of the owner of a ticket, which wants these keys.
    Coordinator(Ticket, Vec<Bytes>),
}

/// What is [shown](world::show) of the lock queues of a member. A place is named by the number of
/// its arrival there.
#[derive(Debug)]
pub enum QueueEvent {
    /// Somebody takes a place.
    Joined {
        /// The place.
        place: u64,
        /// Its priority, and the secret of its transaction, or 0 if it has none.
        ticket: Ticket,
        /// What it will do with the keys.
        intent: String,
        /// The keys.
        keys: Vec<Bytes>,
    },
    /// The places with this name are asked for without a number, as by release 0.5.0.
    Unnumbered(u64),
    /// A place stands for a key no longer, because its transaction has locked that.
    Struck(u64, Bytes),
    /// Whether a place is at a lasting lock, and so holds up nobody.
    Stuck(u64, bool),
    /// The step of a place may lock these keys.
    Passed(u64, Vec<Bytes>),
    /// The owner of a place has not come back in time.
    Lapsed(u64),
    /// A place is gone.
    Left(u64),
}

/// A notice about a transaction that a shard applies. It is [shown](world::show) within its entry.
#[derive(Debug)]
pub struct AppliedNotice(pub ShardId, pub TxnId, pub Notice);
