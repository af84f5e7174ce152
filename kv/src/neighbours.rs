//! The other servers that `/readyz` of a member asks: the groups of its cluster, and the controller
//! on its machine.

use ctrler::joined::{JoinedGroups, NO_CONTROLLER};
use ctrler::report::Sight;
use ctrler_client::Client;
use ctrler_client::api::{CHANNEL, Request, Response};
use raft_api::Members;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use world::codec::{decode, encode};
use world::net::{Hello, Limits, Link};
use world::sync::lock;

/// Time limit for one answer. Two in a row fit into the time of a probe.
const ANSWER: Duration = Duration::from_millis(400);

/// Connections to those servers, and what they have said last.
pub(crate) struct Neighbours {
    groups: JoinedGroups,
    /// To the controller of `--beside`.
    beside: Option<Link>,
    /// Who the controllers were when they last had a leader. Asked only while that one is empty.
    controllers: Mutex<Option<Members>>,
}

impl Neighbours {
    pub(crate) fn new(ctrlers: Vec<String>, beside: Option<&str>) -> Neighbours {
        let link = |address: &str| {
            let (hello, any) = (Arc::new(Hello::server), Arc::new(|_: &Hello| Ok(())));
            Link::new(address, Limits::default(), hello, any)
        };
        Neighbours {
            groups: JoinedGroups::new(Client::new(ctrlers, Arc::new(Hello::server))),
            beside: beside.map(link),
            controllers: Mutex::default(),
        }
    }

    /// Checks that some group takes writes.
    pub(crate) async fn check_served(&self) -> Result<(), String> {
        self.groups.refresh(ANSWER).await;
        self.groups.check_served(ANSWER).await
    }

    /// Checks that some group takes writes, and that none misses a member at a spare's address.
    pub(crate) async fn check_spare(&self, address: &str) -> Result<(), String> {
        let served = self.check_served().await;
        self.groups.check_not_missed(address).and(served)
    }

    /// Checks that the controller of `--beside`, if there is one, votes and has caught up, or is
    /// empty and not missed.
    pub(crate) async fn check_controller(&self) -> Result<(), String> {
        let Some(link) = &self.beside else {
            return Ok(());
        };
        let checked = match Sight::ask(link, ANSWER).await {
            None => Err("does not answer".to_owned()),
            Some(sight) if sight.is_empty => self.check_not_missed(&sight.server.address).await,
            Some(_) => check_voter(link).await,
        };
        checked.map_err(|predicate| format!("the controller at {} {predicate}", link.target()))
    }

    /// Checks that the controllers do not count on a member at the address of an empty one.
    async fn check_not_missed(&self, address: &str) -> Result<(), String> {
        let heard = self.groups.ctrlers().members(ANSWER).await;
        let mut known = lock(&self.controllers);
        if let Some(members) = heard.ok().filter(|members| members.leader.is_some()) {
            *known = Some(members);
        }
        let Some(known) = known.as_ref() else {
            return Err(format!("is empty, and {NO_CONTROLLER}"));
        };
        match (known.members.iter()).any(|member| member.address.as_deref() == Some(address)) {
            true => Err("is empty, and the controllers miss their member there".to_owned()),
            false => Ok(()),
        }
    }
}

/// Checks that a controller votes, and answers a linearizable read from its own state.
async fn check_voter(link: &Link) -> Result<(), String> {
    let (status, read) = tokio::join!(ask(link, Request::Status), ask(link, Request::Cluster));
    let Some(Response::Status(status)) = status else {
        return Err("does not tell its status".to_owned());
    };
    match (status.not_voting, read) {
        (Some(why), _) => Err(format!("does not vote: {why}")),
        (None, Some(Response::Cluster { .. })) => Ok(()),
        (None, _) => Err("answers no read: it is behind, or reaches no majority".to_owned()),
    }
}

async fn ask(link: &Link, request: Request) -> Option<Response> {
    decode(&link.call(CHANNEL, encode(&request), ANSWER).await.ok()?)
}
