//! The controllers that `status` shows: the present ones by their own account, whatever addresses
//! were given to find them.

use super::Said;
use ctrler_client::Client;
use kv_admin::advise;
use raft::replica::ReplicaStatus;
use raft_api::Member;
use std::time::Duration;

/// The page of each controller, and whether the `given` addresses are outdated. If no controller
/// says who they are, the pages are those of the given addresses.
pub(super) async fn look(
    client: &Client,
    given: &[String],
    deadline: Duration,
) -> (Vec<Said<ReplicaStatus>>, bool) {
    let (mut said, members) = tokio::join!(
        client.status_at(given.to_vec(), deadline),
        client.members(deadline)
    );
    let members = members.map(|found| found.members).unwrap_or_default();
    if members.is_empty() {
        return (said, false);
    }
    let missing = members.iter().filter(|m| place(&said, m).is_none());
    let missing = missing.filter_map(|m| m.address.clone()).collect();
    said.extend(client.status_at(missing, deadline).await);

    let mut places: Vec<usize> = Vec::new();
    for place in members.iter().filter_map(|member| place(&said, member)) {
        // A member that is being replaced may have the address of its successor.
        if places.iter().all(|known| said[*known].0 != said[place].0) {
            places.push(place);
        }
    }
    let is_found_elsewhere = |place: &usize| *place >= given.len() && said[*place].1.is_ok();
    let outdated =
        places.iter().any(is_found_elsewhere) && (0..given.len()).any(|n| !places.contains(&n));
    let mut pages: Vec<_> = places.into_iter().map(|n| said[n].clone()).collect();
    for (at, page) in &mut pages {
        if let Ok(page) = page {
            advise(at, page, &members);
        }
    }
    (pages, outdated)
}

/// Which of the answers stands for a member: its own, or else that from its address. The caller may
/// reach it at another address than its peers do.
fn place(said: &[Said<ReplicaStatus>], member: &Member) -> Option<usize> {
    let is_own =
        |(_, page): &Said<ReplicaStatus>| page.as_ref().is_ok_and(|p| p.node == member.node);
    let is_there = |(at, _): &Said<ReplicaStatus>| member.address.as_ref() == Some(at);
    let own = said.iter().position(is_own);
    own.or_else(|| said.iter().position(is_there))
}
