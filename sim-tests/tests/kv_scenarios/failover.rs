//! A leader whose process dies is replaced early, and one whose connections break is not.

use sim_tests::sim::{KvCluster, KvOptions, trace};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;
use tokio::time::sleep;
use world::clock::now;
use world::net::Kind;
use world::net::inject::{FrameInfo, Verdict, set_judge};
use world::random::random_u64;

async fn cluster(replicas: u64) -> KvCluster {
    let options = KvOptions {
        ctrlers: 1,
        groups: 1,
        replicas,
        ..KvOptions::default()
    };
    let cluster = KvCluster::with_groups(options, &[1]).await;
    cluster.settled().await;
    cluster
        .nodes
        .network(0.0, Duration::from_micros(200)..Duration::from_millis(2));
    cluster
}

/// For how long a write waits after each of 20 deaths of the leader, in ascending order.
async fn pauses(replicas: u64, is_silent: bool) -> Vec<Duration> {
    let cluster = cluster(replicas).await;
    let at = cluster.clone();
    let test = async move {
        let (client, mut pauses) = (at.client(), Vec::new());
        for _ in 0..20 {
            let leader = at.key(1, at.leader(1).await);
            client.put(b"k", b"before").await.expect("a write");
            match is_silent {
                true => at.nodes.vanish(leader),
                false => at.nodes.crash(leader),
            }
            let since = now();
            client.put(b"k", b"after").await.expect("a write");
            pauses.push(since.elapsed());
            at.nodes.start(leader);
            sleep(Duration::from_secs(2)).await;
        }
        pauses
    };
    let mut pauses = cluster.nodes.run(test).await;
    cluster.nodes.finish().await;
    pauses.sort();
    pauses
}

#[simulated::test]
async fn writes_go_on_soon_after_the_process_of_one_leader_of_three_has_died() {
    let pauses = pauses(3, false).await;
    assert!(pauses[17] < Duration::from_millis(300), "{pauses:?}");
}

#[simulated::test]
async fn writes_go_on_soon_after_the_process_of_one_leader_of_five_has_died() {
    let pauses = pauses(5, false).await;
    assert!(pauses[17] < Duration::from_millis(300), "{pauses:?}");
}

#[simulated::test]
async fn a_machine_that_falls_silent_costs_an_election_timeout() {
    let (pauses, ms) = (pauses(3, true).await, Duration::from_millis);
    assert!(pauses[0] > ms(400) && pauses[10] < ms(2000), "{pauses:?}");
}

/// Both connections of the leader break at once, every 200 to 400 ms, and each loses a frame.
#[simulated::test]
async fn a_thousand_reset_connections_cause_no_election() {
    let cluster = cluster(3).await;
    let leader = cluster.leader(1).await;
    sleep(Duration::from_secs(1)).await;
    trace::check(|site, event| {
        if let (1, world::Event::Role { .. }) = (site.group, event) {
            panic!("node {} has changed its role or its leader", site.node);
        }
    });
    let (due, resets) = (Arc::new(AtomicU64::new(0)), Arc::new(AtomicU64::new(0)));
    let counts = (due.clone(), resets.clone());
    set_judge(Some(Box::new(move |frame: &FrameInfo<'_>| {
        let is_of_leader = (frame.from.group, frame.from.node) == (Some(1), leader);
        let bit = 1 << frame.to.node;
        if is_of_leader && frame.kind == Kind::Mail && counts.0.fetch_and(!bit, Relaxed) & bit > 0 {
            counts.1.fetch_add(1, Relaxed);
            return Verdict::Reset;
        }
        Verdict::Pass
    })));
    while resets.load(Relaxed) < 1000 {
        due.store(u64::MAX, Relaxed);
        sleep(Duration::from_millis(200 + random_u64() % 200)).await;
    }
    set_judge(None);
    cluster.nodes.finish().await;
}
