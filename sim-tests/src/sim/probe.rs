//! Questions to single servers of a cluster, without the routing and retries of the real clients.

use super::kv_cluster::{KvCluster, hello};
use super::nodes::eventually;
use bytes::Bytes;
use ctrler_client::config::GroupId;
use kv_client::api;
use kv_machine::wire::moves::{MoveCall, MoveReply};
use raft::protocol::Role;
use raft::replica::ReplicaStatus;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::sleep;
use world::net::{Hello, Limits, Link};

/// Timeout of one question about a server's state.
const SHORT: Duration = Duration::from_secs(1);
/// Limit for a condition that must come true.
const LONG: Duration = Duration::from_secs(60);

impl KvCluster {
    /// Sends a call on any channel of a server. `None`: it does not answer.
    pub async fn call(
        &self,
        group: GroupId,
        node: u64,
        channel: u8,
        body: Vec<u8>,
        limit: Duration,
    ) -> Option<Bytes> {
        let target = self.address(group, node);
        let task = async move {
            let link = Link::new(
                target,
                Limits::default(),
                Arc::new(hello),
                Arc::new(|_: &Hello| Ok(())),
            );
            link.call(channel, body.into(), limit).await.ok()
        };
        self.nodes.at_desk(task).await
    }

    /// Sends one request to one kv server. `None`: no answer within `limit`.
    pub async fn ask(
        &self,
        group: GroupId,
        node: u64,
        request: &api::Request,
        limit: Duration,
    ) -> Option<api::Response> {
        let body = postcard::to_vec(request).expect("encodes");
        let reply = self.call(group, node, api::CHANNEL, body, limit).await?;
        Some(postcard::from_bytes(&reply).expect("a kv server answers with valid bytes"))
    }

    /// Sends one kv server a request of the protocol between groups, as any program could. `None`:
    /// no answer in time.
    pub async fn ask_as_a_group(
        &self,
        group: GroupId,
        node: u64,
        ask: &MoveCall,
    ) -> Option<MoveReply> {
        let body = ask.to_bytes().to_vec();
        let reply = self
            .call(group, node, api::GROUP_CHANNEL, body, SHORT)
            .await?;
        Some(MoveReply::from_bytes(&reply))
    }

    /// Sends one request to one controller. `None`: no answer within `limit`.
    pub async fn ask_controller(
        &self,
        node: u64,
        request: &ctrler_client::api::Request,
        limit: Duration,
    ) -> Option<ctrler_client::api::Response> {
        let body = postcard::to_vec(request).expect("encodes");
        let reply = self
            .call(0, node, ctrler_client::api::CHANNEL, body, limit)
            .await?;
        Some(postcard::from_bytes(&reply).expect("a controller answers with valid bytes"))
    }

    /// The status page of one kv server. `None`: it does not answer.
    pub async fn status(&self, group: GroupId, node: u64) -> Option<api::KvStatus> {
        match self.ask(group, node, &api::Request::Status, SHORT).await {
            Some(api::Response::Status(status)) => Some(*status),
            _ => None,
        }
    }

    /// The replica status of one server, kv or controller (group 0). `None`: it does not answer.
    pub async fn replica(&self, group: GroupId, node: u64) -> Option<ReplicaStatus> {
        if group > 0 {
            return self.status(group, node).await.map(|page| page.replica);
        }
        match self
            .ask_controller(node, &ctrler_client::api::Request::Status, SHORT)
            .await
        {
            Some(ctrler_client::api::Response::Status(status)) => Some(status),
            _ => None,
        }
    }

    /// Waits until a member of the group (0: the controllers) says that it leads. When several do,
    /// the one of the highest term counts.
    pub async fn leader(&self, group: GroupId) -> u64 {
        let since = world::clock::now();
        loop {
            let mut found = None;
            for node in self.members(group) {
                if self.nodes.is_up(self.key(group, node))
                    && let Some(status) = self.replica(group, node).await
                    && status.role == Role::Leader
                {
                    found = found.max(Some((status.term, node)));
                }
            }
            if let Some((_, node)) = found {
                return node;
            }
            assert!(since.elapsed() < LONG, "group {group} has no leader");
            sleep(Duration::from_millis(50)).await;
        }
    }

    /// Waits until all members of a group have applied the same entries and have equal states.
    pub async fn agreed(&self, group: GroupId) {
        eventually("the members agree", LONG, || async move {
            let mut states = Vec::new();
            for node in self.members(group) {
                states.push(
                    self.replica(group, node)
                        .await
                        .map(|r| (r.applied, r.digest)),
                );
            }
            states[0].is_some() && states.iter().all(|state| *state == states[0])
        })
        .await;
    }

    /// Waits until these groups have deleted all that is left of shards that moved away.
    pub async fn swept(&self, groups: &[GroupId]) {
        for group in groups {
            eventually("moved shards are swept", LONG, || async move {
                for node in self.members(*group) {
                    match self.status(*group, node).await {
                        Some(page) if page.sweeping == 0 => {}
                        _ => return false,
                    }
                }
                true
            })
            .await;
        }
    }
}
