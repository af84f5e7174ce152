//! What commands leave behind in their connection.

use super::user::Login;
use crate::redis::tracking::Footprint;
use bytes::Bytes;
use kv_redis::channels::Filter;
use kv_redis::table::{self, Command};
use std::sync::Arc;

/// What a command does to its connection when it is done.
pub(super) enum Change {
    /// These keys are watched if the reply has their versions.
    Watch(Vec<Bytes>),
    /// If the transaction was carried out, so are its commands about the connection. Each has its
    /// place in the reply. With what it has read, if they change what is tracked.
    Commands(Vec<(usize, Local)>, Option<Arc<Footprint>>),
    /// The connection is this user's. With the other arguments of HELLO, if that has logged in.
    Login(Login, Option<Vec<Bytes>>),
    /// A command about channels has ended. The connection lacks these now.
    Channels(Vec<Filter>),
    /// `CLIENT TRACKING ON` has ended.
    Tracking,
}

/// A command that needs neither keys nor other servers, with its row and its request.
pub(super) type Local = (table::Local, &'static Command, Vec<Bytes>);
