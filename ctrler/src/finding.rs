//! A server's part in the [directory](ctrler_client::directory): it says where its group is, learns
//! where all others are, and tells whoever asks.
//!
//! Each server compares its directory with a controller's once a second. The controllers' leader
//! also calls the servers in turn, for those that know none of the present controllers.

use crate::access::Guard;
use crate::machine::Controller;
use bytes::Bytes;
use ctrler_client::api;
use ctrler_client::directory::{Directory, Location, Request, Response};
use ctrler_client::finder::Finder;
use raft::{Machine, Replica};
use std::convert::Infallible;
use std::time::Duration;
use world::clock::sleep;
use world::codec::{decode, decode_versioned, encode, encode_versioned};
use world::net::{BoxFuture, Hello};
use world::sync::spawn;

/// Pause between two rounds.
const ROUND: Duration = Duration::from_secs(1);
/// Servers of groups that the controllers' leader calls in a round.
const CALLED: usize = 2;

/// Takes part for a member of a group. Where the controllers are goes to its disk unless `flags`
/// say it, since all that those name may be gone by its next start.
pub async fn as_member<M: Machine>(
    finder: Finder,
    replica: Replica<M>,
    flags: Vec<String>,
) -> Infallible {
    loop {
        observe(&finder, &replica);
        finder.refresh().await;
        let controllers = finder.addresses(0, &[]);
        let is_recorded = !replica.identity().later.controllers.is_empty();
        if is_recorded || controllers.iter().any(|at| !flags.contains(at)) {
            replica.set_controllers(controllers).await;
        }
        sleep(ROUND).await;
    }
}

/// Takes part for a controller.
pub(crate) async fn as_controller(finder: Finder, replica: Replica<Controller>) -> Infallible {
    let mut due = Vec::new();
    loop {
        observe(&finder, &replica);
        let known = Vec::from_iter(replica.addresses().into_values());
        let mut called = finder.addresses(0, &known);
        called.retain(|server| server != replica.own_address());
        // Without a leader it may have been removed, and only the groups know where the others are.
        if replica.is_leader() || replica.leader().0.is_none() {
            if due.is_empty() {
                due = recorded(&replica).await;
            }
            called.extend(due.split_off(due.len().saturating_sub(CALLED)));
        }
        for server in called {
            let finder = finder.clone();
            spawn(async move { finder.exchange(&server).await });
        }
        sleep(ROUND).await;
    }
}

/// The servers of the groups that may not be shut down, one of each group before the second of any.
async fn recorded(replica: &Replica<Controller>) -> Vec<String> {
    let reply = replica.inspect(encode(&api::Request::Records)).await;
    let Some(api::Response::Records(records)) = reply.ok().and_then(|reply| decode(&reply)) else {
        return Vec::new();
    };
    let groups = records.into_values().filter(|record| !record.has_left());
    let mut all = Vec::from_iter(groups.flat_map(|it| it.group.servers.into_iter().enumerate()));
    all.sort_unstable();
    all.into_iter().rev().map(|(_, server)| server).collect()
}

/// Tells the finder what the replica's log says of the members, and the replica what is newer.
fn observe<M: Machine>(finder: &Finder, replica: &Replica<M>) {
    let (cluster, group) = (replica.cluster(), replica.setup().0.group);
    let known = finder.location(group);
    let mut own = Location::of(replica.era(), &replica.members());
    // Addresses from flags may be spelled differently on each member. Those of the leader count.
    match (&mut own, replica.committed_addresses()) {
        (Some(own), Some(((_, index), voters))) if own.voters.keys().eq(voters.keys()) => {
            own.at.index = index;
        }
        _ => drop(own.take_if(|own| known.as_ref().is_some_and(|it| it.members == own.members))),
    }
    // Until it knows its cluster, its group may be another one than the controllers have recorded.
    let own = Directory::of(cluster, group, own.filter(|_| cluster.is_some()));
    finder.observe(own, replica.addresses().into_values().collect());
    if let Some(known) = known.filter(|_| cluster.is_some()) {
        replica.heard_of_members((known.at.era, known.at.index), &known.members, known.voters);
    }
}

/// Answers a call on the directory's channel. Any user may read the directory.
pub fn answer<M: Machine>(
    finder: &Finder,
    replica: &Replica<M>,
    guard: &Guard,
    peer: &Hello,
    body: &[u8],
) -> BoxFuture<Bytes> {
    let is_trusted = peer.is_server() && guard.check_admin(peer).is_ok();
    let (finder, mut groups) = (finder.clone(), Vec::new());
    let mut response = Response {
        has_leader: replica.leader().0.is_some() && replica.successors().is_none(),
        ..Response::default()
    };
    match decode_versioned(body) {
        Some(Request::Exchange { digest, news }) => {
            observe(&finder, replica);
            response.directory = finder.answer(digest, is_trusted.then_some(news));
        }
        Some(Request::Probe(asked)) if is_trusted => groups = asked,
        _ => {}
    }
    Box::pin(async move {
        response.reached = finder.reached(&groups).await;
        encode_versioned(&response)
    })
}
