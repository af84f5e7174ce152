//! The proxy ports that work, for clients that have no time to wait for a look-up.

use super::{Topology, View};
use ctrler_client::config::GroupId;
use raft::protocol::NodeId;
use std::sync::Arc;
use world::clock::{Duration, timeout};
use world::sync::{lock, spawn};

/// The time for a look-up. Clients often give a Sentinel a tenth of a second.
const QUICK: Duration = Duration::from_millis(40);
/// An earlier view of this age stands in for one that waits for a silent server.
const RECENT: Duration = Duration::from_secs(3);

/// The proxy port of a server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::redis) struct Proxy {
    pub(in crate::redis) group: GroupId,
    pub(in crate::redis) node: NodeId,
    pub(in crate::redis) address: String,
}

impl View {
    /// Those of the servers that answer, in groups of which a majority does. The ones of the group
    /// `own` come first. `None`: that group has not joined, or no controller has answered yet.
    pub(in crate::redis) fn working_proxies(&self, own: GroupId) -> Option<Vec<Proxy>> {
        self.of(own).next()?;
        let has_majority = |group| {
            let answering = self.of(group).filter(|member| member.answers).count();
            2 * answering > self.of(group).count()
        };
        let working =
            (self.members.iter()).filter(|member| member.answers && has_majority(member.group));
        let mut all = Vec::from_iter(working.filter_map(|member| {
            Some(Proxy {
                group: member.group,
                node: member.node,
                address: member.proxy.clone()?,
            })
        }));
        all.sort_by_key(|proxy| proxy.group != own);
        Some(all)
    }
}

impl Topology {
    /// The view, if a recent one is at hand. A look-up goes on for the next caller.
    pub(in crate::redis) async fn glance(self: &Arc<Self>) -> Option<Arc<View>> {
        let topology = self.clone();
        let looking = spawn(async move { topology.view().await });
        if let Ok(Ok(view)) = timeout(QUICK, looking).await {
            return Some(view);
        }
        let state = lock(&self.state);
        (state.looked_up?.elapsed() < RECENT).then(|| state.view.clone())
    }
}
