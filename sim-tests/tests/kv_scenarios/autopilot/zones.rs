//! Leaders stay in the preferred zone while it is healthy.

use super::*;

/// The member of each group in the zone "b".
const PREFERRED: u64 = 2;
const GROUPS: u64 = 2;

fn leaders(survey: &Survey) -> Vec<Option<u64>> {
    let all = survey.groups.iter();
    all.map(|group| group.leader()?.node()).collect()
}

/// Waits until all leaders are in the zone, that of the controllers too. Each takes 10 s.
async fn until_led_there(cluster: &KvCluster) {
    let is_there = |survey: &Survey| leaders(survey) == [Some(PREFERRED); GROUPS as usize + 1];
    until_whole(cluster, STEADY + 45, is_there).await;
}

#[simulated::test]
async fn leaders_leave_a_zone_that_fails_and_return_with_one_transfer_each() {
    let cluster = start(options(GROUPS), &[], Mode::On, 600).await;
    cluster.prefer_zone(Some("b")).await;
    let load = load(&cluster, 5);
    until_led_there(&cluster).await;
    let before = cluster.decisions().await.len();
    assert!(before <= GROUPS as usize + 1, "{before} transfers");

    let zone = Vec::from_iter((0..=GROUPS).map(|group| cluster.key(group, PREFERRED)));
    // The zone returns twice for less than a minute, which attracts no leader.
    for up in [20, 20, 0] {
        zone.iter().for_each(|key| cluster.nodes.kill(*key));
        sleep(seconds(8)).await;
        for group in 0..=GROUPS {
            assert_ne!(cluster.leader(group).await, PREFERRED);
        }
        zone.iter().for_each(|key| cluster.nodes.start(*key));
        sleep(seconds(up)).await;
    }
    assert_eq!(cluster.decisions().await.len(), before);

    until_led_there(&cluster).await;
    assert_eq!(cluster.decisions().await[before..], ["transfer"; 3]);
    finish(cluster, load).await;
}
