//! What the connections of a server take, for its metrics.

use super::ports::Ports;
use super::pressure::Pressure;
use super::slots::PeerKind;
use crate::account::Account;
use crate::admission::Gate;
use std::sync::Arc;

/// Tells about the connections on all ports of a [`Server`](super::Server). Cheap to clone.
#[derive(Clone)]
pub struct Usage(pub(super) Arc<Ports>);

impl Usage {
    /// The open connections, by who is at the other end. `unknown` have not said that yet.
    pub fn connections(&self) -> [(&'static str, usize); 5] {
        let kinds = [
            ("client", PeerKind::Client),
            ("operator", PeerKind::Operator),
            ("server", PeerKind::Server),
            ("member", PeerKind::Member),
            ("unknown", PeerKind::Unknown),
        ];
        kinds.map(|(name, kind)| (name, self.0.slots.used(kind)))
    }

    /// The most connections of clients.
    pub fn most_clients(&self) -> usize {
        self.0.limits.max_connections
    }

    /// Connections accepted so far.
    pub fn accepted(&self) -> u64 {
        self.0.accepted.load(std::sync::atomic::Ordering::Relaxed)
    }

    /// The memory that grows with the server's clients.
    pub fn account(&self) -> &Account {
        &self.0.account
    }

    /// The limits on the work that the server has under way.
    pub fn gate(&self) -> &Gate {
        &self.0.gate
    }

    /// How often the limits of connections were met.
    pub fn pressure(&self) -> &Pressure {
        &self.0.pressure
    }
}
