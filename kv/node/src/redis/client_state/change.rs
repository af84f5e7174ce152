//! The changes to a connection's state that take effect only when a command has ended. The future
//! of a command cannot borrow the client state, so it returns a [`Change`] with its reply, and
//! [`ClientState::finish`](super::ClientState::finish) applies that.

use super::user::Login;
use crate::redis::tracking::Footprint;
use bytes::Bytes;
use kv_redis::channels::Filter;
use kv_redis::table::{self, Command};
use std::sync::Arc;

/// What a command does to its connection when it is done.
pub(super) enum Change {
    /// `WATCH` has ended, and has read the versions of these further keys. `None`: it has failed.
    Watch(Option<Vec<(Bytes, Option<u64>)>>),
    /// The commands about the connection within a transaction, each with its index in the reply.
    /// These commands are executed now if the transaction has committed. If they change what is
    /// tracked, the footprint has the keys that the transaction has read.
    Commands(Vec<(usize, Local)>, Option<Arc<Footprint>>),
    /// The connection logs in as this user. If `HELLO` has logged in, its other arguments follow.
    Login(Login, Option<Vec<Bytes>>),
    /// A command that subscribes or unsubscribes has ended. The connection drops these channels and
    /// patterns.
    Channels(Vec<Filter>),
    /// `CLIENT TRACKING ON` has ended.
    Tracking,
}

/// A command that needs neither keys nor other servers: its action, its entry in the table of
/// commands, and its request.
pub(super) type Local = (table::Local, &'static Command, Vec<Bytes>);
