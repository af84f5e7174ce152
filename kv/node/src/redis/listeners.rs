//! The ports of a server, from its flags to their end.

use super::acl::Acl;
use super::command_context::{CommandContext, Kind};
use super::connection::serve;
use super::cut_off;
use super::eviction;
use super::options::RedisOptions;
use super::port::{Port, Shared};
use super::pubsub::Hub;
use super::returns::Returns;
use super::sentinel::Sentinel;
use super::stop::{Dismissal, Running};
use super::topology::Topology;
use super::tracking::Tracking;
use super::waits::Waits;
use crate::server::local::Local;
use crate::server::service::{KvService, PortAddresses};
use futures_util::future::join3;
use kv_engine::Cluster;
use kv_engine::timeouts::TIMEOUT;
use std::future::pending;
use std::sync::Arc;
use tracing::info;
use world::net::{Hello, Limits, Refusals, Server, StreamPort};
use world::sync::lock;
use world::threads::Threads;

/// Sent to a connection that is not served.
const REFUSALS: Refusals = Refusals {
    full: b"-ERR max number of clients reached\r\n",
    plain: b"-ERR this port takes only connections with TLS: use rediss:// or redis-cli --tls\r\n",
};

/// Ports that are bound.
pub(crate) struct RedisPorts {
    cluster: Option<StreamPort>,
    proxy: Option<StreamPort>,
    /// With the address at which clients reach it.
    sentinel: Option<(StreamPort, String)>,
    addresses: PortAddresses,
    options: RedisOptions,
    running: Running,
    /// They outlast the ports, for the connections that are left.
    _threads: Threads,
}

impl RedisPorts {
    /// Binds the ports. `own_address`: the server's address as its peers reach it. The error
    /// names the address.
    pub(crate) async fn bind(
        options: &RedisOptions,
        server: &Server,
        own_address: &str,
        running: Running,
    ) -> Result<RedisPorts, String> {
        let has_ports = options.cluster.is_some() || options.proxy.is_some();
        let threads = Threads::start(if has_ports { options.io_threads } else { 0 })
            .map_err(|error| format!("cannot start the threads of --io-threads: {error}"))?;
        let bind = async |addr: &Option<String>| {
            let Some(addr) = addr else { return Ok(None) };
            let mut port = server.stream_port(addr).await.map_err(|e| e.to_string())?;
            port.spread(threads.clone());
            Ok::<_, String>(Some(port))
        };
        let (cluster, mut proxy) = (bind(&options.cluster).await?, bind(&options.proxy).await?);
        if let (Some(port), Some(path)) = (&mut proxy, &options.socket) {
            if let Some(mode) = options.socket_mode {
                port.set_socket_mode(mode);
            }
            port.listen_at(path)
                .map_err(|error| format!("cannot listen on {}: {error}", path.display()))?;
        }
        let reached = options.announce.as_deref().unwrap_or(own_address);
        let host = reached.rsplit_once(':').map_or(reached, |(host, _)| host);
        let at = |port: &Option<StreamPort>| {
            let port = port.as_ref()?.local_addr().port();
            Some(format!("{host}:{port}"))
        };
        let addresses = PortAddresses {
            redis: match (&options.announce, &cluster) {
                (Some(announced), Some(_)) => Some(announced.clone()),
                _ => at(&cluster),
            },
            proxy: at(&proxy).map(|bound| options.proxy_announce.clone().unwrap_or(bound)),
        };
        let sentinel = bind(&options.sentinel).await?;
        let announced = options.sentinel_announce.clone().or(at(&sentinel));
        Ok(RedisPorts {
            cluster,
            proxy,
            sentinel: sentinel.zip(announced),
            addresses,
            options: options.clone(),
            running,
            _threads: threads,
        })
    }

    /// The addresses on which they listen.
    pub(crate) fn listening(&self) -> impl Iterator<Item = std::net::SocketAddr> {
        let sentinel = self.sentinel.iter().map(|(port, _)| port);
        let ports = self.cluster.iter().chain(&self.proxy).chain(sentinel);
        ports.map(StreamPort::local_addr)
    }

    /// Where clients reach them.
    pub(crate) fn addresses(&self) -> PortAddresses {
        self.addresses.clone()
    }

    /// Serves until the future is dropped. When the server stops, it accepts no more.
    pub(crate) async fn serve(self, service: KvService, ctrlers: Vec<String>, limits: Limits) {
        if self.cluster.is_none() && self.proxy.is_none() {
            drop(self.running);
            return pending().await;
        }
        let PortAddresses { redis, proxy } = &self.addresses;
        let (asked, sentinel) = self.sentinel.unzip();
        let io_threads = self.options.io_threads;
        info!(redis, proxy, sentinel, io_threads, "Redis ports");
        lock(&service.sentinel_state).port = sentinel;
        let local = Arc::new(Local::new(service.clone()));
        let client = Cluster::new(local.settings(ctrlers, &limits));
        let asking = ctrler_client::Client::with_finder(&service.finder, Arc::new(Hello::server));
        let acl = Acl::new(asking.clone());
        let tracking = Tracking::new(client.clone(), self.options.memory.unwrap_or(u64::MAX));
        let topology = Topology::new(service.clone(), asking, limits);
        let (running, hub) = (
            self.running,
            Hub::new(self.options.memory.unwrap_or(u64::MAX), client.account()),
        );
        let waits = Waits::new(client.clone());
        let dismissal = Dismissal::new();
        let sentinel = Sentinel::new(
            &self.options,
            topology.clone(),
            proxy.clone(),
            service.sentinel_state.clone(),
            hub.clone(),
            dismissal.clone(),
        );
        let (returns, queue) = Returns::new(&running);
        let shared = Shared::new(
            hub.clone(),
            sentinel,
            dismissal.clone(),
            waits,
            returns,
            tracking.clone(),
            acl,
            &service,
            &client,
            &topology,
            &self.options,
        );
        let returning = queue.run(shared.engine.clone());
        let mut reading = Box::pin(async {
            join3(hub.run(client.clone()), tracking.run(), returning)
                .await
                .0
        });
        let watching = Box::pin(cut_off::watch(&service, &dismissal));
        let timeout = self.options.timeout.unwrap_or(TIMEOUT);
        let keys =
            || CommandContext::new(Kind::Proxy, service.clone(), shared.engine.clone(), timeout);
        let following = Box::pin(eviction::follow_limits(keys(), service.group));
        let renewing = Box::pin(shared.scripts.renew_lease(keys()));
        let readying = Box::pin(shared.readiness.follow(client.ctrlers().clone()));
        let run = async |kind, is_sentinel, listener: Option<StreamPort>| match listener {
            Some(listener) => {
                let port = Port::new(
                    kind,
                    is_sentinel,
                    service.clone(),
                    topology.clone(),
                    shared.clone(),
                    &listener,
                    &self.options,
                );
                let start = |connection| serve(port.clone(), connection, running.clone());
                tokio::select! {
                    biased;
                    () = listener.serve(REFUSALS, start) => {}
                    never = port.clients.follow_users(&service.guard) => match never {},
                }
            }
            None => pending().await,
        };
        tokio::select! {
            biased;
            () = run(Kind::Cluster, false, self.cluster) => return,
            () = run(Kind::Proxy, false, self.proxy) => return,
            () = run(Kind::Proxy, true, asked) => return,
            never = &mut reading => match never {},
            never = watching => match never {},
            never = following => match never {},
            never = renewing => match never {},
            never = readying => match never {},
            never = shared.stalls.run() => match never {},
            // Last, so that connections which the kernel has completed are accepted and not reset.
            () = running.stops() => {}
        }
        lock(&service.sentinel_state).turns_away = true;
        drop(running);
        match reading.await {}
    }
}
