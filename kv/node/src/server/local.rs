//! This server as its own engine sees it: the proxy port skips the network while the server leads,
//! and for near reads of its own group.

use super::service::KvService;
use ctrler_client::config::GroupId;
use ctrler_client::finder::Finder;
use kv_engine::Settings;
use kv_engine::local::{LocalServer, ZonedServer};
use kv_wire::api::{Request, Response};
use kv_wire::near::Readiness;
use raft::protocol::NodeId;
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;
use world::Boxed;
use world::net::{BoxFuture, Hello, Limits};

/// The service of this server, called without a connection.
pub(crate) struct Local {
    service: KvService,
    node: NodeId,
    /// The cluster of the data directory. It never changes once it is known.
    cluster: OnceLock<u128>,
}

impl Local {
    pub(crate) fn new(service: KvService) -> Local {
        Local {
            node: service.replica.identity().node,
            service,
            cluster: OnceLock::new(),
        }
    }

    /// The settings of a [`Cluster`](kv_engine::Cluster) that runs in this server.
    pub(crate) fn settings(
        self: &Arc<Self>,
        controllers: Vec<String>,
        limits: &Limits,
    ) -> Settings {
        let server: Weak<Local> = Arc::downgrade(self);
        let mut settings = Settings::new(controllers);
        settings.limits.send_queue = limits.send_queue;
        Settings {
            hello: Hello::server,
            capacity: self.service.capacity,
            server: Some(server),
            level: Some(self.service.level.clone()),
            account: self.service.usage.account().clone(),
            gate: self.service.usage.gate().clone(),
            ..settings
        }
    }

    fn cluster(&self) -> Option<u128> {
        if let Some(known) = self.cluster.get() {
            return Some(*known);
        }
        let cluster = self.service.replica.identity().cluster?;
        Some(*self.cluster.get_or_init(|| cluster))
    }

    /// A server learns its cluster once the controllers have its bootstrap id. Until then the group
    /// that they know by this number may be another one.
    fn is_member(&self, cluster: u128, group: GroupId) -> bool {
        group == self.service.group && self.cluster() == Some(cluster)
    }
}

impl LocalServer for Local {
    fn leads(&self, cluster: u128, group: GroupId) -> Option<String> {
        let replica = &self.service.replica;
        (self.is_member(cluster, group) && replica.is_leader())
            .then(|| replica.address(self.node))?
    }

    fn finder(&self) -> Option<&Finder> {
        Some(&self.service.finder)
    }

    fn zoned(&self) -> Option<&dyn ZonedServer> {
        match self.service.zone() {
            "" => None,
            _ => Some(self),
        }
    }

    fn call(self: Arc<Self>, request: Request, deadline: Duration) -> BoxFuture<Response> {
        world::mark!("proxy: its own server leads, and is called directly");
        Box::pin(async move { self.service.answer(request, deadline).await })
    }
}

impl ZonedServer for Local {
    fn zone(&self) -> &str {
        self.service.zone()
    }

    fn address_in(&self, cluster: u128, group: GroupId) -> Option<&str> {
        (self.is_member(cluster, group)).then(|| self.service.replica.own_address())
    }

    fn readiness(&self) -> Boxed<'_, Readiness> {
        Box::pin(self.service.readiness())
    }

    fn read(&self, request: Request, deadline: Duration) -> Boxed<'_, Response> {
        Box::pin(async move {
            // `None`: the request has arrived at no port.
            let served = self.service.read_near(request, None, deadline).await;
            served.into_response()
        })
    }
}
