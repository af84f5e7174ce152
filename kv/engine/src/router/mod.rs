//! Finds the server to ask for a shard, and sends one attempt there. The engine's requests to
//! groups pass through here, from [`Cluster`](crate::Cluster) or from a session's task.
//!
//! [`Router`] caches the newest configuration, the presumed leader of each group, and one [`Link`]
//! per server. [`configuration`] keeps the configuration current and [`addresses`] the groups'
//! servers, [`recover`] learns from failed attempts, and [`former_owner`] finds a shard that the
//! newest configuration does not lead to. [`near`] sends reads to a member in the server's zone.

mod addresses;
mod configuration;
mod former_owner;
mod group;
mod latency;
mod near;
mod previous_release;
mod recover;
mod timing;

use crate::answer::{Answer, RouteError};
use crate::local::LocalServer;
use ctrler_client::config::{Config, ConfigNum, GroupId, ShardId};
use group::Group;
use kv_wire::activity::Activity;
use kv_wire::api::{CHANNEL, FORWARD_CHANNEL, Request, Response};
use kv_wire::limits;
use smallvec::SmallVec;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, Weak};
pub(crate) use timing::MEMORY;
use timing::attempt_deadline;
use tokio::sync::Notify;
use world::clock::{Duration, sleep, timeout};
use world::codec::encode;
use world::net::{Hello, Limits, Link};
use world::observe::up_to;
use world::sync::lock;

/// Number of links kept. Above it, links to servers that belong to no known group are dropped.
const MAX_LINKS: usize = 1024;

/// Where one attempt goes.
#[derive(Clone)]
pub struct Destination {
    pub group: GroupId,
    /// The connection to the server.
    pub link: Link,
    /// The server is asked to forward writes to the leader, which this client cannot reach.
    pub forwarded: bool,
    /// The server, if this client runs inside it. The link then only names it, and never connects.
    local: Option<Arc<dyn LocalServer>>,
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
    /// The server in whose process this client runs. Weak: the tasks of a client may outlive it.
    local: Option<Weak<dyn LocalServer>>,
    /// The zone of that server, if it was given one.
    zone: Option<String>,
    state: Mutex<State>,
    /// Notified when the configuration, a group's addresses or a shard's former owner becomes
    /// known.
    changed: Notify,
    pub(crate) latency: latency::WriteLatency,
    pub(crate) least_latency: latency::LeastLatency,
}

#[derive(Default)]
struct State {
    config: Option<Arc<Config>>,
    /// Every group seen. Groups that have left are kept: they may still hold a shard that is
    /// moving.
    groups: BTreeMap<GroupId, Group>,
    /// The members in this zone, of those of `groups` that were read from.
    probed: BTreeMap<GroupId, near::Probed>,
    /// The group to ask for a shard instead of its owner, named by a refusal or by an old
    /// configuration. Forgotten when a configuration changes the owner.
    hints: BTreeMap<ShardId, GroupId>,
    /// Who owned a shard before a group got it, according to old configurations. `None`: nobody.
    /// Forgotten like a hint.
    former: BTreeMap<(ShardId, GroupId), Option<GroupId>>,
    /// Shards whose history is being read.
    looking_back: BTreeSet<ShardId>,
    /// Old configurations that were read.
    past: BTreeMap<ConfigNum, Arc<Config>>,
    links: BTreeMap<(GroupId, String), Link>,
    /// How many changes of the *directory*, the servers' list of where all members are, the groups'
    /// addresses reflect. `None`: check it again.
    followed: Option<u64>,
    /// The latest configuration is being requested.
    refreshing: bool,
    /// Groups whose record at the controllers is being requested.
    looking_up: BTreeSet<GroupId>,
    /// Why the last request to the controllers failed.
    error: Option<String>,
}

impl State {
    /// The group to ask for a shard.
    fn group_of(&self, shard: ShardId) -> Option<GroupId> {
        let hint = self.hints.get(&shard).copied();
        let hint = hint.filter(|group| self.groups.contains_key(group));
        hint.or_else(|| *self.config.as_ref()?.shards.get(shard as usize)?)
    }
}

impl Router {
    /// A router that asks the controllers at these addresses, or the controllers that its server
    /// has found.
    pub fn new(
        ctrlers: Vec<String>,
        limits: Limits,
        base_hello: impl Fn() -> Hello + Send + Sync + 'static,
        local: Option<Weak<dyn LocalServer>>,
    ) -> Arc<Router> {
        let cluster = Arc::<OnceLock<u128>>::default();
        let known = cluster.clone();
        let hello: Arc<dyn Fn() -> Hello + Send + Sync> = Arc::new(move || Hello {
            cluster: known.get().copied(),
            ..base_hello()
        });
        let server = local.as_ref().and_then(Weak::upgrade);
        let ctrlers = match server.as_deref().and_then(LocalServer::finder) {
            Some(finder) => ctrler_client::Client::with_finder(finder, hello.clone()),
            None => ctrler_client::Client::new(ctrlers, hello.clone()),
        };
        let zoned = server.as_deref().and_then(LocalServer::zoned);
        Arc::new(Router {
            ctrlers,
            limits,
            hello,
            cluster,
            local,
            zone: zoned.map(|server| server.zone().to_owned()),
            state: Mutex::default(),
            changed: Notify::new(),
            latency: Default::default(),
            least_latency: Default::default(),
        })
    }

    /// The client of the controllers.
    pub fn ctrlers(&self) -> &ctrler_client::Client {
        &self.ctrlers
    }

    fn state(&self) -> MutexGuard<'_, State> {
        lock(&self.state)
    }

    /// The group that the next attempt for a shard goes to.
    pub fn group_of(&self, shard: ShardId) -> Option<GroupId> {
        self.state().group_of(shard)
    }

    /// Finds the groups that have these shards. Returns the lowest shard that any of those groups
    /// has, or `None` for no shards, and whether there are several groups.
    pub(crate) fn first_of(
        &self,
        shards: impl Iterator<Item = ShardId>,
    ) -> (Option<ShardId>, bool) {
        let (state, mut lowest) = (self.state(), None);
        let mut groups = SmallVec::<Option<GroupId>, 4>::new();
        for shard in shards {
            let group = state.group_of(shard);
            groups.extend((!groups.contains(&group)).then_some(group));
            lowest = Some(lowest.map_or(shard, |lowest| shard.min(lowest)));
        }
        let first = |lowest| {
            let mut below = 0..lowest;
            below
                .find(|shard| groups.contains(&state.group_of(*shard)))
                .unwrap_or(lowest)
        };
        (lowest.map(first), groups.len() > 1)
    }

    /// Whether this router has seen exactly one group.
    pub fn has_one_group(&self) -> bool {
        self.state().groups.len() == 1
    }

    /// Where the next attempt for a shard goes. The error is [`RouteError::NoConfig`] or
    /// [`RouteError::NoOwner`].
    pub fn route(&self, shard: ShardId) -> Result<Destination, RouteError> {
        self.route_in(None, shard)
    }

    /// Like [`Router::route`]. With a group, the attempt goes there even if the shard has left it.
    pub(crate) fn route_in(
        &self,
        group: Option<GroupId>,
        shard: ShardId,
    ) -> Result<Destination, RouteError> {
        let mut state = self.state();
        let config = state.config.as_ref().ok_or(RouteError::NoConfig)?.num;
        self.follow_directory(&mut state);
        let nobody = RouteError::NoOwner { shard, config };
        let group = group.or(state.group_of(shard)).ok_or(nobody.clone())?;
        let (server, forwarded, local) = match self.local_leader(group) {
            Some((server, local)) => (server, false, Some(local)),
            None => {
                let target = state.groups.get(&group).and_then(Group::target);
                let (server, forwarded) = target.ok_or(nobody)?;
                (server, forwarded, None)
            }
        };
        let link = self.link(&mut state, group, server);
        Ok(Destination {
            group,
            link,
            forwarded,
            local,
        })
    }

    /// The server in whose process this client runs.
    pub(crate) fn server(&self) -> Option<Arc<dyn LocalServer>> {
        self.local.as_ref()?.upgrade()
    }

    /// The server in whose process this client runs, and its address, if it leads the group.
    fn local_leader(&self, group: GroupId) -> Option<(String, Arc<dyn LocalServer>)> {
        let local = self.server()?;
        Some((local.leads(*self.cluster.get()?, group)?, local))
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
        let made =
            || ctrler_client::group::link(&server, group, self.limits.clone(), self.hello.clone());
        state.links.entry(key).or_insert_with(made).clone()
    }

    /// Sends a request. If the server cannot decode it, sends the form that the request had in the
    /// previous release.
    pub(crate) async fn ask(
        &self,
        destination: &Destination,
        request: Request,
        failures: u32,
    ) -> Answer {
        let older = previous_release::form_of(&request);
        let mut result = destination.call(request, failures).await;
        if let (Some(older), Ok(Response::Malformed(_))) = (older, &result) {
            result = destination.call(older, failures).await;
        }
        result.map_or_else(|failed| failed, Answer::from)
    }
}

impl Destination {
    /// Sends a request. `failures` in a row lengthen the time that the server gets. The error says
    /// why there is no response.
    pub async fn call(&self, request: Request, failures: u32) -> Result<Response, Answer> {
        let silent = || Answer::RouteError(RouteError::Silent("sent, and no answer".into()));
        let span = world::span!(&Activity::Call(self.link.target().into(), request.clone()));
        // Fault sites for the simulation: a call is lost, arrives late, or is answered slowly.
        if world::perhaps!("call: it is lost") {
            span.end(&"a fault site loses it");
            return Err(silent());
        } else if world::perhaps!("call: it is given up, and arrives later") {
            let (destination, late) = (self.clone(), up_to(Duration::from_secs(3)));
            world::sync::spawn(async move {
                sleep(late).await;
                let server = destination.link.target();
                let span = world::span!(&Activity::LateCall(server.into(), request.clone()));
                span.end(&destination.send(request, failures).await);
            });
            span.end(&"a fault site delays it, and its caller gives it up");
            return Err(silent());
        }
        let response = self.send(request, failures).await;
        if world::perhaps!("call: its caller is slow to take the answer") {
            sleep(up_to(Duration::from_millis(40))).await;
        }
        span.end(&response);
        response
    }

    /// Sends a request to the local server or over the link, and waits for one attempt's time.
    async fn send(&self, request: Request, failures: u32) -> Result<Response, Answer> {
        // The server may hold a long poll for this time on purpose.
        let held = request.hold().unwrap_or_default();
        if let Some(local) = &self.local {
            let bytes = match &request {
                Request::Write { ops, .. } => limits::size(ops),
                Request::Step { step, .. } => step.bytes(),
                _ => 0,
            };
            // This `deadline` is a length of time, and not an instant.
            let deadline = held + attempt_deadline(bytes, failures);
            let response = timeout(deadline, local.clone().call(request, deadline)).await;
            return response.map_err(|_| {
                let reason = format!("sent, and no answer: none within {deadline:.1?}");
                Answer::RouteError(RouteError::Silent(reason))
            });
        }
        let body = encode(&request);
        // While the call waits, only the encoded copy is needed.
        drop(request);
        let deadline = held + attempt_deadline(body.len(), failures);
        let channel = if self.forwarded {
            FORWARD_CHANNEL
        } else {
            CHANNEL
        };
        Answer::response(self.link.call(channel, body, deadline).await)
    }
}

/// Describes a failed attempt for the error that its caller may get. `at` is where it went.
pub fn report(at: Option<&Destination>, error: &RouteError) -> String {
    match at {
        Some(at) => format!("group {} at {}: {error}", at.group, at.link.target()),
        None => error.to_string(),
    }
}
