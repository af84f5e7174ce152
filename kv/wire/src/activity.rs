//! Trace events that clients and servers emit for the simulation, which uses them to check
//! invariants and to explain a failure. They are not evaluated outside the simulation.
//!
//! A *place* is a waiter's entry in a leader's lock queue, and a [`Ticket`] is its priority and
//! name.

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
    /// A request that its caller has given up, and that an injected fault still delivers late.
    LateCall(String, Request),
    /// The life of a coordinator or another owner of a ticket, with the keys that it wants.
    Coordinator(Ticket, Vec<Bytes>),
}

/// A change in the lock queue of a member, [shown](world::show) to the simulation. Each place in
/// the queue is identified by its arrival number.
#[derive(Debug)]
pub enum QueueEvent {
    /// A waiter takes a place.
    Joined {
        place: u64,
        /// The waiter's priority, and the secret of its transaction, or 0 if it has none.
        ticket: Ticket,
        /// What the waiter will do with the keys.
        intent: String,
        keys: Vec<Bytes>,
    },
    /// The place with this ticket name is polled without a sequence number, as release 0.5.0 does.
    Unnumbered(u64),
    /// A place no longer waits for this key, because its transaction has locked it.
    KeyLocked(u64, Bytes),
    /// A place begins (`true`) or ceases (`false`) to wait at a lock that has been held for a
    /// second. Meanwhile it holds up no other waiter.
    Stuck(u64, bool),
    /// The leader lets a place's request for these locks into the log, since nobody is ahead of it.
    Passed(u64, Vec<Bytes>),
    /// The owner of a place has not polled again in time.
    Lapsed(u64),
    /// A place is removed from the queue.
    Left(u64),
}

/// A notice about a transaction that a shard applies. It is [shown](world::show) within its entry.
#[derive(Debug)]
pub struct AppliedNotice(pub ShardId, pub TxnId, pub Notice);
