//! What the connections of a port share.

use super::acl::Acl;
use super::clients::Clients;
use super::command_context::{CommandContext, Kind};
use super::fullness::Fullness;
use super::instruments::Instruments;
use super::options::RedisOptions;
use super::own_group::Replica;
use super::pubsub::Hub;
use super::quiet_polls::QuietPolls;
use super::readiness::Readiness;
use super::returns::Returns;
use super::scripts::Scripts;
use super::sentinel::Sentinel;
use super::stop::Dismissal;
use super::topology::Topology;
use super::tracking::Tracking;
use super::waits::Waits;
use crate::server::service::KvService;
use bytes::Bytes;
use kv_engine::Cluster;
use kv_engine::Engine;
use kv_engine::timeouts::TIMEOUT;
use kv_redis::table::{self, Command};
use kv_redis::{MAX_VALUE, Reply};
use kv_thresholds::Threshold;
use raft::measure;
use std::sync::{Arc, Mutex, OnceLock};
use tokio::sync::Semaphore;
use world::clock::{Instant, now};
use world::net::socket::KEEPALIVE_AFTER;
use world::net::{Limited, Limits, Pressure, StreamPort};
use world::random::random_u64;
use world::sync::lock;

/// The commands of the Sentinel port.
const OF_SENTINELS: &str = "auth client command hello info ping psubscribe punsubscribe quit reset role sentinel subscribe unsubscribe";

/// The writes of a port that may return a long value at a time. Their replies are charged only once
/// they exist, so the longest ones must fit into an eighth of the `memory`.
fn long_writes(memory: Option<u64>) -> usize {
    let fitting = memory.unwrap_or(u64::MAX) / 8 / MAX_VALUE as u64;
    fitting.clamp(1, Threshold::LongWrites.get() as u64) as usize
}

/// What the ports of a server share.
pub(super) struct Shared {
    pub(super) hub: Arc<Hub>,
    pub(super) sentinel: Arc<Sentinel>,
    pub(super) dismissal: Arc<Dismissal>,
    pub(super) stalls: super::stalls::Stalls,
    pub(super) waits: Arc<Waits>,
    pub(super) quiet_polls: QuietPolls,
    pub(super) returns: Returns,
    pub(super) tracking: Arc<Tracking>,
    pub(super) acl: Acl,
    pub(super) scripts: Scripts,
    pub(super) fullness: Fullness,
    pub(super) readiness: Readiness,
    pub(super) engine: Arc<Engine>,
}

impl Shared {
    pub(super) fn new(
        hub: Arc<Hub>,
        sentinel: Arc<Sentinel>,
        dismissal: Arc<Dismissal>,
        waits: Arc<Waits>,
        returns: Returns,
        tracking: Arc<Tracking>,
        acl: Acl,
        service: &KvService,
        cluster: &Cluster,
        topology: &Arc<Topology>,
        options: &RedisOptions,
    ) -> Arc<Shared> {
        let memory = options.memory.unwrap_or(u64::MAX).min(16 << 30);
        let cluster = cluster.for_commands(options.timeout.unwrap_or(TIMEOUT));
        let own_group = Replica::new(service.clone(), topology.clone());
        Arc::new(Shared {
            hub,
            sentinel,
            dismissal,
            stalls: Default::default(),
            waits,
            quiet_polls: QuietPolls::default(),
            returns,
            tracking,
            acl,
            scripts: Scripts::new(memory, cluster.account()),
            fullness: Fullness::default(),
            readiness: Readiness::new(service.clone()),
            engine: Engine::new(cluster, Some(Arc::new(own_group))),
        })
    }
}

/// What the connections of a port share.
pub(super) struct Port {
    pub(super) kind: Kind,
    /// This is the Sentinel port: a proxy port with `SENTINEL`, and without commands on keys.
    pub(super) is_sentinel: bool,
    /// Its subscribers.
    pub(super) hub: Arc<Hub>,
    pub(super) context: CommandContext,
    /// For what any server takes on either port: the keys as the proxy port sees them.
    pub(super) relay: CommandContext,
    pub(super) shared: Arc<Shared>,
    pub(super) topology: Arc<Topology>,
    pub(super) clients: Clients,
    /// Commands under way that change keys and may return a long value.
    pub(super) values: Arc<Semaphore>,
    pub(super) limits: Limits,

    /// How often the server's limits were met.
    pub(super) pressure: Pressure,
    pub(super) started: Instant,
    run_id: OnceLock<String>,
    /// The number of the port.
    pub(super) number: u16,
    pub(super) instruments: Arc<Instruments>,
    /// What [`Port::totals`] were at the last CONFIG RESETSTAT.
    reset: Mutex<[u64; 13]>,
}

impl Port {
    /// A port of the server that `service` belongs to.
    pub(super) fn new(
        kind: Kind,
        is_sentinel: bool,
        service: KvService,
        topology: Arc<Topology>,
        shared: Arc<Shared>,
        listener: &StreamPort,
        options: &RedisOptions,
    ) -> Arc<Port> {
        let measured = match kind {
            Kind::Cluster => measure::Port::Redis,
            Kind::Proxy => measure::Port::RedisProxy,
        };
        let idle = options.idle_timeout.unwrap_or_default();
        let instruments = Arc::new(Instruments::new(measured, service.replica.clone(), idle));
        let timeout = options.timeout.unwrap_or(TIMEOUT);
        let context =
            |kind| CommandContext::new(kind, service.clone(), shared.engine.clone(), timeout);
        Arc::new(Port {
            kind,
            is_sentinel,
            hub: if is_sentinel {
                shared.sentinel.hub()
            } else {
                shared.hub.clone()
            },
            context: context(kind),
            relay: context(Kind::Proxy),
            shared,
            topology,
            clients: Clients::new(
                &service.replica.identity(),
                kind == Kind::Cluster,
                service.usage.account(),
            ),
            values: Arc::new(Semaphore::new(long_writes(options.memory))),
            limits: listener.limits().clone(),

            pressure: listener.pressure(),
            started: now(),
            run_id: OnceLock::new(),
            number: listener.local_addr().port(),
            instruments,
            reset: Mutex::default(),
        })
    }

    /// What `HELLO` and `INFO` call it.
    pub(super) fn mode(&self) -> &'static str {
        match self.kind {
            _ if self.is_sentinel => "sentinel",
            Kind::Cluster => "cluster",
            Kind::Proxy => "standalone",
        }
    }

    /// Whether it knows a command.
    pub(super) fn has(&self, command: &Command) -> bool {
        match self.is_sentinel {
            true => OF_SENTINELS
                .split(' ')
                .any(|name| command.name.split('|').next() == Some(name)),
            false => !table::is_for_sentinels(command),
        }
    }

    /// Like [`table::resolve`], among the commands that this port has.
    pub(super) fn resolve(&self, request: &[Bytes]) -> Result<&'static Command, Reply> {
        let command = request.first().and_then(|name| table::find_any_case(name));
        match command.filter(|command| !self.has(command)) {
            None => table::resolve(request),
            Some(command) if self.is_sentinel => Err(Reply::error(format_args!(
                "unknown command '{}': this is a Sentinel port",
                command.name
            ))),
            Some(_) => Err(table::unknown_command(request)),
        }
    }

    /// Names this port until its server ends. Clients tell servers and restarts apart by it.
    pub(super) fn run_id(&self) -> &str {
        (self.run_id).get_or_init(|| super::names::id(random_u64(), random_u64()))
    }

    /// The limits of connections, as CONFIG GET names them.
    pub(super) fn settings(&self) -> [(&'static str, String); 3] {
        [
            (
                "client-query-buffer-limit",
                self.limits.large_memory.to_string(),
            ),
            ("maxclients", self.limits.max_connections.to_string()),
            ("tcp-keepalive", KEEPALIVE_AFTER.as_secs().to_string()),
        ]
    }

    /// The counts of INFO that others keep, and that cannot be cleared. The limits are those of all
    /// ports of the server.
    fn totals(&self) -> [(&'static str, u64); 13] {
        let [keys, fields, evicted] = self.context.deleted();
        let met = |limited| self.pressure.count(limited);
        [
            ("total_connections_received", self.clients.accepted()),
            ("expired_keys", keys),
            ("expired_subkeys", fields),
            ("expired_fields", fields),
            ("evicted_keys", evicted),
            ("rejected_connections", met(Limited::Rejected)),
            ("memory_waits", met(Limited::Memory)),
            ("pipeline_waits", met(Limited::Pipeline)),
            ("value_waits", met(Limited::Value)),
            ("refused_pipelines", met(Limited::LongPipeline)),
            ("slow_disconnections", met(Limited::Slow)),
            ("idle_disconnections", met(Limited::Idle)),
            ("abandoned_pops", self.shared.returns.abandoned.get()),
        ]
    }

    /// Begins to follow an operation of a client, if it is a pop.
    pub(super) fn follow_pop(&self, op: &mut kv_redis::Op) -> Option<kv_engine::pops::Pop> {
        self.shared.returns.follow(op, self.context.level())
    }

    /// Their lines.
    pub(super) fn total_lines(&self) -> Vec<String> {
        let reset = *lock(&self.reset);
        let line =
            |((name, total), before): ((&str, u64), u64)| format!("{name}:{}", total - before);
        self.totals().into_iter().zip(reset).map(line).collect()
    }

    /// CONFIG RESETSTAT. The server's metrics go on.
    pub(super) fn reset_stats(&self) {
        self.instruments.stats.clear();
        *lock(&self.reset) = self.totals().map(|(_, total)| total);
    }
}
