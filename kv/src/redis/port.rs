//! What the connections of a port share.

use super::clients::Clients;
use super::options::RedisOptions;
use super::store::{Kind, Store};
use super::timeouts::TIMEOUT;
use super::topology::Topology;
use crate::server::service::KvService;
use kv_client::Client;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use tokio::sync::Semaphore;
use world::clock::{Duration, Instant, now};
use world::net::socket::KEEPALIVE_AFTER;
use world::net::{Limited, Limits, Pressure, StreamPort};

/// Most commands under way, on all connections of a port, that change keys and may return a long
/// value (up to 8 MiB).
const VALUES: usize = 16;
/// What the connections of a port share.
pub(super) struct Port {
    pub(super) kind: Kind,
    pub(super) store: Store,
    pub(super) topology: Arc<Topology>,
    pub(super) clients: Clients,
    /// Commands under way that change keys and may return a long value.
    pub(super) values: Arc<Semaphore>,
    pub(super) limits: Limits,
    /// Time after which an idle connection is closed.
    pub(super) idle_timeout: Option<Duration>,
    /// How often the server's limits were met.
    pub(super) pressure: Pressure,
    pub(super) started: Instant,
    pub(super) commands: AtomicU64,
}

impl Port {
    /// A port of the server that `service` belongs to. `client` reaches all groups.
    pub(super) fn new(
        kind: Kind,
        service: KvService,
        client: Client,
        topology: Arc<Topology>,
        listener: &StreamPort,
        options: &RedisOptions,
    ) -> Arc<Port> {
        Arc::new(Port {
            kind,
            store: Store::new(
                kind,
                service,
                client,
                topology.clone(),
                options.timeout.unwrap_or(TIMEOUT),
            ),
            topology,
            clients: Clients::default(),
            values: Arc::new(Semaphore::new(VALUES)),
            limits: listener.limits().clone(),
            idle_timeout: options.idle_timeout.filter(|time| !time.is_zero()),
            pressure: listener.pressure(),
            started: now(),
            commands: AtomicU64::new(0),
        })
    }

    /// The limits of connections, as CONFIG GET names them.
    pub(super) fn settings(&self) -> [(&'static str, String); 4] {
        let idle = self
            .idle_timeout
            .unwrap_or_default()
            .as_millis()
            .div_ceil(1000);
        [
            (
                "client-query-buffer-limit",
                self.limits.longest_backlog().to_string(),
            ),
            ("maxclients", self.limits.max_connections.to_string()),
            ("tcp-keepalive", KEEPALIVE_AFTER.as_secs().to_string()),
            ("timeout", idle.to_string()),
        ]
    }

    /// The lines of INFO that say how often the server's limits were met, on all its ports.
    pub(super) fn limited(&self) -> [String; 7] {
        let names = [
            ("rejected_connections", Limited::Rejected),
            ("memory_waits", Limited::Memory),
            ("pipeline_waits", Limited::Pipeline),
            ("value_waits", Limited::Value),
            ("refused_pipelines", Limited::LongPipeline),
            ("slow_disconnections", Limited::Slow),
            ("idle_disconnections", Limited::Idle),
        ];
        names.map(|(name, limited)| format!("{name}:{}", self.pressure.count(limited)))
    }

    pub(super) fn count_command(&self) {
        self.commands.fetch_add(1, Ordering::Relaxed);
    }
}
