//! Notices that this server cannot serve what others can, and lets go of its clients.
//!
//! A Sentinel client or a load balancer looks for another server only when its connection closes.
//! Closing does harm where no server is better off, as in an election or while a group is down. So
//! a server that misses a group asks others whether they miss it too.

use super::stop::Dismissal;
use crate::server::service::KvService;
use ctrler_client::config::GroupId;
use ctrler_client::directory::MAX_PROBED;
use ctrler_client::finder::Witness;
use raft::identity::SPARE;
use std::collections::BTreeSet;
use std::convert::Infallible;
use std::time::Duration;
use tracing::{info, warn};
use world::clock::{now, sleep};

/// Pause between two checks of which groups this server reaches.
const PAUSE: Duration = Duration::from_secs(1);
/// For how long a group must be missed: several times what an election takes.
const MISSED_FOR: Duration = Duration::from_secs(3);

/// The result of one check: what this server reaches, and what other servers do.
struct Reachability {
    own_group: GroupId,
    /// Of the groups that were tried.
    reached: BTreeSet<GroupId>,
    missed: BTreeSet<GroupId>,
    witnesses: Vec<Witness>,
    /// A majority of its own group answers, with a leader or without.
    has_company: bool,
}

impl Reachability {
    /// Whether another server could serve more than this one. One that hears no working group at
    /// all cannot know, and must assume it.
    fn is_worse_off(&self) -> bool {
        let misses_own = self.missed.contains(&self.own_group);
        // A controller has no clients, but what it reaches has.
        let is_better = |other: &Witness| {
            (other.group > 0 || misses_own)
                && other.reached.is_superset(&self.reached)
                && !other.reached.is_disjoint(&self.missed)
        };
        let is_alone = misses_own && !self.has_company && self.witnesses.is_empty();
        is_alone || self.witnesses.iter().any(is_better)
    }
}

/// Dismisses the clients at every check while this server is cut off, so also those that come back.
pub(super) async fn watch(service: &KvService, dismissal: &Dismissal) -> Infallible {
    let (mut missed, mut since, mut was_worse_off) = (BTreeSet::new(), now(), false);
    loop {
        sleep(PAUSE).await;
        if missed.is_empty() {
            since = now();
        }
        let reachability = check_reachability(service, missed).await;
        let is_worse_off = reachability
            .as_ref()
            .is_some_and(Reachability::is_worse_off);
        missed = reachability.map(|found| found.missed).unwrap_or_default();
        // Twice, because a group may get its leader between the two halves of one check.
        let is_cut_off = is_worse_off && was_worse_off && since.elapsed() >= MISSED_FOR;
        was_worse_off = is_worse_off;
        match (dismissal.is_cut_off(), is_cut_off) {
            (false, true) => warn!(
                groups = ?missed,
                "this server is cut off from groups, and closes the connections of Redis clients"
            ),
            (true, false) => info!("this server keeps the connections of Redis clients again"),
            _ => {}
        }
        dismissal.set_cut_off(is_cut_off);
        world::sync::lock(&service.sentinel_state).turns_away = is_cut_off;
    }
}

/// Probes this server's group and the groups that it suspects to be unreachable. `None` if it
/// misses no group, or knows of no cluster yet. Nothing is sent while nothing fails.
async fn check_reachability(
    service: &KvService,
    mut doubted: BTreeSet<GroupId>,
) -> Option<Reachability> {
    let (finder, replica) = (&service.finder, &service.replica);
    // For a spare the controllers take the place of its own group: it hears them every second.
    let is_spare = service.group == SPARE;
    let own_group = if is_spare { 0 } else { service.group };
    doubted.extend(finder.take_suspects());
    let is_in_touch = (is_spare || replica.leader().0.is_some()) && finder.has_partner();
    // Before it has heard of a cluster, it knows of nobody who could serve.
    if doubted.is_empty() && is_in_touch || finder.cluster().is_none() {
        return None;
    }
    let others = doubted.into_iter().filter(|group| *group != own_group);
    let known = others.filter(|group| finder.location(*group).is_some());
    let tried = Vec::from_iter([own_group].into_iter().chain(known).take(MAX_PROBED));
    // It reaches itself without the network.
    let leads = replica.is_leader();
    let mut reached = finder.reached(&tried[usize::from(leads)..]).await;
    reached.extend(leads.then_some(own_group));
    let missed = BTreeSet::from_iter(tried.iter().copied().filter(|it| !reached.contains(it)));
    missed.first()?;
    let (witnesses, has_company) = tokio::join!(
        finder.witnesses(&tried, replica.own_address()),
        finder.hears_majority(own_group)
    );
    Some(Reachability {
        own_group,
        reached,
        missed,
        witnesses,
        has_company,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// For a server of group 1 that has tried the groups 1 and 2.
    fn is_worse_off(reached: &[u64], witnesses: &[(u64, &[u64])], has_company: bool) -> bool {
        let set = |groups: &[u64]| BTreeSet::from_iter(groups.iter().copied());
        let witness = |(group, reached): &(u64, &[u64])| Witness {
            group: *group,
            reached: set(reached),
        };
        let reachability = Reachability {
            own_group: 1,
            reached: set(reached),
            missed: &set(&[1, 2]) - &set(reached),
            witnesses: witnesses.iter().map(witness).collect(),
            has_company,
        };
        reachability.is_worse_off()
    }

    #[test]
    fn it_gives_way_to_a_server_that_reaches_more() {
        assert!(is_worse_off(&[], &[], false), "it hears nobody");
        assert!(is_worse_off(&[], &[(0, &[1, 2])], false));
        assert!(is_worse_off(&[2], &[(2, &[2]), (2, &[1, 2])], false));
        assert!(is_worse_off(&[1], &[(1, &[1, 2])], true));
    }

    #[test]
    fn it_keeps_its_clients_where_nobody_is_better_off() {
        assert!(!is_worse_off(&[], &[], true), "all groups elect");
        assert!(!is_worse_off(&[], &[(0, &[])], false), "all are down");
        assert!(!is_worse_off(&[2], &[(0, &[2]), (2, &[2])], false));
        assert!(!is_worse_off(&[1], &[(2, &[2])], true), "two halves");
        assert!(!is_worse_off(&[1], &[(0, &[1, 2])], true), "two halves");
    }
}
