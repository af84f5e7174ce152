//! Repairs and growth among deaths, partitions and an operator who interferes.

use super::*;
use ctrler::autopilot::Order;
use raft_api::{MemberChange, MemberKind};
use sim_tests::sim::Key;
use sim_tests::sim::faults::{between, reliable, unreliable};
use std::collections::BTreeSet;
use world::random::random_u64;

fn any<T: Copy>(all: &[T]) -> T {
    all[random_u64() as usize % all.len()]
}

/// No group that has joined has fewer than three voters, or two of them in one zone.
fn check(survey: &Survey) {
    for group in survey
        .groups
        .iter()
        .filter(|group| group.leader().is_some())
    {
        let is_voter = |one: &&kv_admin::survey::Server| {
            (one.member.as_ref()).is_some_and(|member| member.kind == MemberKind::Voter)
        };
        let voters = Vec::from_iter(group.servers.iter().filter(is_voter));
        let is_known = group.servers.iter().any(|one| one.member.is_some());
        assert!(voters.len() == 3 || !is_known, "{group:#?}");
        let zones = voters
            .iter()
            .filter_map(|one| Some(&one.sight()?.server.zone));
        let zones = Vec::from_iter(zones);
        let is_spread = BTreeSet::from_iter(&zones).len() == zones.len();
        assert!(is_spread || group.id > 2, "{group:#?}");
    }
}

#[simulated::test]
#[ignore = "long tier"]
async fn no_fault_makes_a_group_weaker_and_all_are_whole_in_the_end() {
    let cluster = start(options(2), &[], Mode::On, 10).await;
    let mut all: Vec<Key> = cluster.all();
    all.extend(
        (1..)
            .zip(ZONES.repeat(5))
            .map(|(n, zone)| cluster.start_spare(n, zone, false)),
    );
    all.push(cluster.start_spare(99, "z", true));
    let (load, nodes) = (load(&cluster, 50), &cluster.nodes);
    sleep(seconds(STEADY)).await;
    cluster.order(Order::AddGroups(1)).await;
    for group in [1, 2] {
        let dead = cluster.key(group, 1 + random_u64() % 3);
        nodes.kill(dead);
        all.retain(|key| *key != dead);
    }
    unreliable();
    for _ in 0..25 {
        let key = any(&all);
        match random_u64() % 5 {
            0 | 1 => nodes.kill(key),
            2 => nodes.isolate(key),
            3 => nodes.vanish(key),
            _ => {
                let late = MemberChange::RemoveLearner(4 + random_u64() % 2);
                let _ = cluster.try_change(any(&[1, 2]), &late).await;
            }
        }
        sleep(between(0, any(&[3000, 25_000]))).await;
        nodes.heal();
        if !nodes.is_up(key) {
            nodes.start(key);
        }
        check(&cluster.survey().await);
    }
    reliable();
    // Servers that were given up stay useless, and a group may have to rest for an hour.
    for (number, zone) in (100..).zip(ZONES.repeat(2)) {
        cluster.start_spare(number, zone, false);
    }
    let is_done = |survey: &Survey| {
        let overview = survey.autopilot.as_ref();
        overview
            .is_some_and(|it| it.copies.is_empty() && it.forming.is_none() && it.wanted_groups == 0)
    };
    check(&until_whole(&cluster, 4000, is_done).await);
    load.finish().await;
    cluster.nodes.finish().await;
}
