//! What the connections of a port share.

use super::clients::Clients;
use super::store::{Kind, Store};
use super::topology::Topology;
use crate::server::service::KvService;
use kv_client::Client;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::Semaphore;
use world::clock::{Instant, now};

/// Most commands under way, on all connections of a port, that change keys and may return a long
/// value (up to 8 MiB).
const VALUES: usize = 16;
/// What the connections of a port share.
pub(super) struct Door {
    pub(super) kind: Kind,
    pub(super) store: Store,
    pub(super) topology: Arc<Topology>,
    pub(super) clients: Clients,
    /// Commands under way that change keys and may return a long value.
    pub(super) values: Arc<Semaphore>,
    pub(super) started: Instant,
    pub(super) commands: AtomicU64,
}

impl Door {
    /// A port of the server that `service` belongs to. `client` reaches all groups.
    pub(super) fn new(
        kind: Kind,
        service: KvService,
        client: Client,
        topology: Arc<Topology>,
        timeout: Duration,
    ) -> Arc<Door> {
        Arc::new(Door {
            kind,
            store: Store::new(kind, service, client, topology.clone(), timeout),
            topology,
            clients: Clients::default(),
            values: Arc::new(Semaphore::new(VALUES)),
            started: now(),
            commands: AtomicU64::new(0),
        })
    }

    pub(super) fn count_command(&self) {
        self.commands.fetch_add(1, Ordering::Relaxed);
    }
}
