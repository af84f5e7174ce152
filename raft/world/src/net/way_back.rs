//! Mail from a server to a link. An answer that takes the connection of its question carries TCP's
//! acknowledgement along, and so halves the packets.

use super::completions::{Completions, Finished, Reply};
use super::frame::{Head, Kind};
use bytes::Bytes;
use std::sync::{Arc, Weak};

/// An accepted connection, for mail to its [`Link`](super::Link). The default is none.
#[derive(Clone, Debug, Default)]
pub struct WayBack(Weak<Completions>);

impl WayBack {
    pub(super) fn of_connection(completions: &Arc<Completions>) -> WayBack {
        WayBack(Arc::downgrade(completions))
    }

    /// Queues mail, which may still be lost. False when the connection has ended.
    pub fn mail(&self, channel: u8, body: Bytes) -> bool {
        let reply = Some(Reply::new(Head::plain(Kind::Mail, channel), body));
        let connection = self.0.upgrade();
        connection.is_some_and(|completions| {
            completions.add(Finished { serial: 0, reply });
            true
        })
    }
}

impl PartialEq for WayBack {
    fn eq(&self, other: &WayBack) -> bool {
        self.0.ptr_eq(&other.0)
    }
}

impl Eq for WayBack {}
