//! Mail from a server to a link. An answer that takes the connection of its question carries TCP's
//! acknowledgement along, and so halves the packets.

use super::completions::{Completions, Finished, Reply};
use super::frame::{Head, Kind};
use bytes::Bytes;
use std::sync::{Arc, Weak};

/// The first protocol version in which a link takes mail.
const SINCE: u16 = 4;

/// An accepted connection, for mail to its [`Link`](super::Link). The default is none.
#[derive(Clone, Debug, Default)]
pub struct WayBack(Weak<Completions>);

impl WayBack {
    /// `protocol`: the version that both ends speak.
    pub(super) fn of_connection(completions: &Arc<Completions>, protocol: Option<u16>) -> WayBack {
        match protocol {
            Some(SINCE..) => WayBack(Arc::downgrade(completions)),
            _ => WayBack::default(),
        }
    }

    /// Queues mail, which may still be lost. False when the connection has ended, or its link is
    /// too old to take any.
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
