//! Finds the server to ask for a shard.
//!
//! [`Router`] caches the newest configuration, the presumed leader of each group, and one [`Link`]
//! per server. [`configuration`] keeps the configuration current, [`recover`] learns from failed
//! attempts, and [`former_owner`] finds a shard that the newest configuration does not lead to.

mod configuration;
mod former_owner;
mod group;
mod recover;
mod timing;

use crate::answer::{Answer, RouteError};
use crate::api::{CHANNEL, FORWARD_CHANNEL, Response};
use crate::older::Encoded;
use bytes::Bytes;
use ctrler_client::config::{Config, ConfigNum, GroupId, ShardId};
use group::Group;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock};
use timing::attempt_deadline;
use tokio::sync::Notify;
use world::net::{CallError, Hello, Limits, Link};
use world::sync::lock;

/// Number of links kept. Above it, links to servers that belong to no known group are dropped.
const MAX_LINKS: usize = 1024;

/// Where one attempt goes.
#[derive(Clone)]
pub struct Route {
    /// The group.
    pub group: GroupId,
    /// The server.
    pub link: Link,
    /// The server is asked to forward writes to the leader, which this client cannot reach.
    pub forwarded: bool,
}

/// The routing cache of a client and its clones.
pub struct Router {
    ctrlers: ctrler_client::Client,
    limits: Limits,
    hello: Arc<dyn Fn() -> Hello + Send + Sync>,
    /// The id of the cluster, requested before the first configuration. Every connection checks it:
    /// session ids count from 1 in every cluster, so another cluster at the same addresses would
    /// take a write for one of its own sessions.
    cluster: Arc<OnceLock<u128>>,
    state: Mutex<State>,
    /// Notified when the configuration, a group's addresses or a shard's former owner becomes
    /// known.
    changed: Notify,
}

#[derive(Default)]
struct State {
    config: Option<Arc<Config>>,
    /// Every group seen. Groups that have left are kept: they may still hold a shard that is
    /// moving.
    groups: BTreeMap<GroupId, Group>,
    /// The group to ask for a shard instead of its owner, named by a refusal or by history.
    /// Forgotten when a configuration changes the owner.
    hints: BTreeMap<ShardId, GroupId>,
    /// Who owned a shard before a group got it, by history. `None`: nobody. Forgotten like a hint.
    former: BTreeMap<(ShardId, GroupId), Option<GroupId>>,
    /// Shards whose history is being read.
    looking_back: BTreeSet<ShardId>,
    /// Old configurations that were read.
    past: BTreeMap<ConfigNum, Arc<Config>>,
    links: BTreeMap<(GroupId, String), Link>,
    /// The latest configuration is being requested.
    refreshing: bool,
    /// Groups whose record is being requested.
    looking_up: BTreeSet<GroupId>,
    /// Why the last request to the controllers failed.
    error: Option<String>,
}

impl Router {
    /// A router that asks the controllers at these addresses.
    pub fn new(ctrlers: Vec<String>, limits: Limits, own: fn() -> Hello) -> Arc<Router> {
        let cluster = Arc::<OnceLock<u128>>::default();
        let known = cluster.clone();
        let hello: Arc<dyn Fn() -> Hello + Send + Sync> = Arc::new(move || Hello {
            cluster: known.get().copied(),
            ..own()
        });
        Arc::new(Router {
            ctrlers: ctrler_client::Client::new(ctrlers, hello.clone()),
            limits,
            hello,
            cluster,
            state: Mutex::default(),
            changed: Notify::new(),
        })
    }

    /// The client of the controllers.
    pub fn ctrlers(&self) -> &ctrler_client::Client {
        &self.ctrlers
    }

    fn state(&self) -> MutexGuard<'_, State> {
        lock(&self.state)
    }

    /// Where the next attempt for a shard goes. The error is [`RouteError::NoConfig`] or
    /// [`RouteError::NoOwner`].
    pub fn route(&self, shard: ShardId) -> Result<Route, RouteError> {
        let mut state = self.state();
        let config = state.config.clone().ok_or(RouteError::NoConfig)?;
        let owner = config.shards.get(shard as usize).copied().flatten();
        let hint = state
            .hints
            .get(&shard)
            .copied()
            .filter(|group| state.groups.contains_key(group));
        let nobody = RouteError::NoOwner {
            shard,
            config: config.num,
        };
        let group = hint.or(owner).ok_or(nobody.clone())?;
        let target = state.groups.get(&group).and_then(Group::target);
        let (server, forwarded) = target.ok_or(nobody)?;
        let link = self.link(&mut state, group, server);
        Ok(Route {
            group,
            link,
            forwarded,
        })
    }

    /// The link to a server. It accepts only a member of this group, in this cluster.
    fn link(&self, state: &mut State, group: GroupId, server: String) -> Link {
        if state.links.len() >= MAX_LINKS {
            let mut known = BTreeSet::new();
            for (group, members) in &state.groups {
                let servers = members.servers().iter();
                known.extend(servers.map(|server| (*group, server.clone())));
            }
            state.links.retain(|key, _| known.contains(key));
        }
        let key = (group, server.clone());
        let made = || {
            let cluster = self.cluster.clone();
            let check = move |peer: &Hello| match (peer.group, cluster.get(), peer.cluster) {
                (_, Some(ours), Some(theirs)) if *ours != theirs => Err(format!(
                    "a server of cluster {ours:032x} was expected there, but it belongs to cluster \
                     {theirs:032x}"
                )),
                (Some(found), ..) if found == group => Ok(()),
                (found, ..) => Err(format!(
                    "a member of group {group} was expected there, but it says {}",
                    found.map_or("that it is a client".into(), |g| format!("group {g}")),
                )),
            };
            Link::new(
                server,
                self.limits.clone(),
                self.hello.clone(),
                Arc::new(check),
            )
        };
        state.links.entry(key).or_insert_with(made).clone()
    }

    /// Sends a request, and its older form if the server does not take it.
    pub(crate) async fn ask(&self, route: &Route, request: Encoded, failures: u32) -> Answer {
        let mut result = self.call(route, request.body, failures).await;
        if let (Some(older), Ok(answer)) = (request.older, &result)
            && let Ok(Response::Malformed(_)) = postcard::from_bytes(answer)
        {
            result = self.call(route, older, failures).await;
        }
        Answer::of(result)
    }

    /// Sends a request. `failures` in a row lengthen the time that the server gets.
    pub async fn call(
        &self,
        route: &Route,
        body: Bytes,
        failures: u32,
    ) -> Result<Bytes, CallError> {
        let deadline = attempt_deadline(body.len(), failures);
        let channel = match route.forwarded {
            true => FORWARD_CHANNEL,
            false => CHANNEL,
        };
        route.link.call(channel, body, deadline).await
    }
}

/// Describes a failed attempt for the error that its caller may get. `at` is where it went.
pub fn report(at: Option<&Route>, error: &RouteError) -> String {
    match at {
        Some(at) => format!("group {} at {}: {error}", at.group, at.link.target()),
        None => error.to_string(),
    }
}
