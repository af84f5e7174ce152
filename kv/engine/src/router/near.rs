//! Sends [near reads](kv_wire::near) to a group's *near member*: the one in this server's zone,
//! which is this server itself if it is a member.
//!
//! A near member is found by *probes* in the background, and counts only after it has completed a
//! read. If it then fails one, reads go to the leader until it has passed another probe. So a
//! member that is down delays only the reads that are under way. Nothing here changes what the
//! router knows of leaders and shards, or makes the server suspect that it is cut off.

use super::{Destination, Router, State};
use crate::answer::Answer;
use ctrler_client::config::GroupId;
use futures_util::future::{join, join_all};
use kv_wire::activity::Activity;
use kv_wire::api::{Request, Response};
use kv_wire::near::{CHANNEL, NearRequest, Readiness, needs_no_leader};
use std::collections::BTreeSet;
use std::sync::Arc;
use world::clock::{Duration, Instant, now, timeout};
use world::codec::{decode, encode};
use world::net::Link;

/// The time for a probe, and until the next one while a near member may be missing.
const RETRY: Duration = Duration::from_secs(1);
/// The time until the next probe, if the last has found a near member or that there is none.
const REFRESH: Duration = Duration::from_secs(10);

/// A member that has passed its probe.
#[derive(Clone)]
pub(crate) struct NearMember {
    /// The connection to the member. `None`: the member is this server.
    link: Option<Link>,
    /// The time limit of a read.
    patience: Duration,
}

/// What the probes of one group have found.
#[derive(Default)]
pub(super) struct Probed {
    member: Option<NearMember>,
    /// The addresses of the members in this zone, except for this server.
    in_zone: BTreeSet<String>,
    /// When a read starts the next probes.
    due: Option<Instant>,
}

impl Probed {
    /// Takes in the result of one probe. `link` is as in [`NearMember`].
    fn record(&mut self, link: Option<Link>, readiness: Option<Readiness>) {
        let server = link.as_ref().map(Link::target);
        match (server, readiness) {
            (None, _) | (_, None) => {}
            (Some(server), Some(Readiness::Elsewhere)) => {
                self.in_zone.remove(server);
            }
            (Some(server), Some(_)) => {
                self.in_zone.insert(server.to_owned());
            }
        }
        (self.member).take_if(|member| member.link.as_ref().map(Link::target) == server);
        if let Some(Readiness::Ready { patience_ms }) = readiness
            && (self.member.is_none() || link.is_none())
        {
            let patience = Duration::from_millis(patience_ms.into());
            self.member = Some(NearMember { link, patience });
        }
    }
}

impl Router {
    /// Whether this client runs in a server that was given a zone.
    pub(crate) fn has_zone(&self) -> bool {
        self.zone.is_some()
    }

    /// The member to ask before `leader`. `None`: the request needs the leader, or the leader is in
    /// this zone, or no near member is known.
    pub(crate) fn near_member(
        self: &Arc<Self>,
        leader: &Destination,
        request: &Request,
    ) -> Option<NearMember> {
        if leader.local.is_some() || !needs_no_leader(request) {
            return None;
        }
        let mut state = self.state();
        let probed = state.probed.entry(leader.group).or_default();
        let is_leader_near = !leader.forwarded && probed.in_zone.contains(leader.link.target());
        let member = probed.member.clone().filter(|_| !is_leader_near);
        if probed.due.is_none_or(|due| due <= now()) {
            probed.due = Some(now() + RETRY);
            world::sync::spawn(self.clone().probe(leader.group));
        }
        member
    }

    /// Sends a request to a near member. `None`: the leader has to be asked.
    pub(crate) async fn ask_near(
        &self,
        group: GroupId,
        member: NearMember,
        request: Request,
    ) -> Option<Answer> {
        let name = || member.link.as_ref().map_or("this server", Link::target);
        let span = world::span!(&Activity::Call(name().into(), request.clone()));
        let response = self.send_near(&member, request).await;
        span.end(&response);
        match response {
            None | Some(Response::Busy) => {
                world::mark!("near read: its member fails, and is avoided");
                let mut state = self.state();
                let probed = state.probed.entry(group).or_default();
                (probed.member, probed.due) = (None, Some(now() + RETRY));
                None
            }
            Some(response) => match Answer::from(response) {
                Answer::RouteError(_) | Answer::Invalid(_) => None,
                answer => {
                    world::mark!("near read: a member in the zone answers");
                    Some(answer)
                }
            },
        }
    }

    async fn send_near(&self, member: &NearMember, request: Request) -> Option<Response> {
        let patience = member.patience;
        let Some(link) = &member.link else {
            let server = self.server()?;
            let read = server.zoned()?.read(request, patience);
            return timeout(patience, read).await.ok();
        };
        let body = encode(&NearRequest::Read(request));
        decode(&link.call(CHANNEL, body, patience).await.ok()?)
    }

    /// Probes all members of a group at once. Each answer counts as soon as it arrives.
    async fn probe(self: Arc<Self>, group: GroupId) {
        let (Some(server), Some(zone)) = (self.server(), &self.zone) else {
            return;
        };
        let own = server.zoned().and_then(|zoned| {
            let address = zoned.address_in(*self.cluster.get()?, group)?;
            Some((zoned, address))
        });
        let links = self.links_to_others(&mut self.state(), group, own.map(|(_, address)| address));
        let record = |link, readiness| {
            let mut state = self.state();
            (state.probed.entry(group).or_default()).record(link, readiness);
        };
        let probe_own = async {
            if let Some((zoned, _)) = own {
                let readiness = zoned.readiness().await;
                record(None, Some(readiness));
            }
        };
        let mut probes = Vec::new();
        for link in links {
            let (body, record) = (encode(&NearRequest::Probe(zone.clone())), &record);
            probes.push(async move {
                let answer = link.call(CHANNEL, body, RETRY).await.ok();
                let readiness = answer.and_then(|answer| decode::<Readiness>(&answer));
                record(Some(link), readiness);
                readiness == Some(Readiness::Elsewhere)
            });
        }
        let ((), are_elsewhere) = join(probe_own, join_all(probes)).await;
        let has_none = own.is_none() && !are_elsewhere.contains(&false);
        let mut state = self.state();
        let probed = state.probed.entry(group).or_default();
        if has_none || probed.member.is_some() {
            probed.due = Some(now() + REFRESH);
        }
    }

    /// The links to a group's members, except for the one at `own`. Forgets what probes have found
    /// of former members.
    fn links_to_others(&self, state: &mut State, group: GroupId, own: Option<&str>) -> Vec<Link> {
        let known = state.groups.get(&group);
        let mut servers = known.map_or_else(Vec::new, |known| known.servers().to_vec());
        servers.retain(|server| Some(server.as_str()) != own);
        let is_member = |address: &str| servers.iter().any(|server| server == address);
        let probed = state.probed.entry(group).or_default();
        probed.in_zone.retain(|address| is_member(address));
        let has_left = |link: &Link| !is_member(link.target());
        (probed.member).take_if(|member| member.link.as_ref().is_some_and(has_left));
        let link = |server| self.link(state, group, server);
        servers.into_iter().map(link).collect()
    }
}
