//! A cluster begins on one machine and grows to three. That machine is emptied, and its servers
//! start with the flags of their first start.

use kv_client::Client;
use sim_tests::sim::nodes::eventually;
use sim_tests::sim::{KvCluster, KvOptions, trace};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::sleep;
use world::net::Hello;

const LONG: Duration = Duration::from_secs(60);
/// The controllers, and the only group.
const GROUPS: [u64; 2] = [0, 1];

/// Stores a value through the controllers at these addresses.
async fn put(cluster: &KvCluster, ctrlers: Vec<String>, value: &'static [u8]) {
    let put = async move {
        let client = Client::builder(ctrlers).timeout(LONG).build();
        client.expect("addresses").put(b"lock", value).await
    };
    cluster.nodes.run(put).await.expect("it is stored");
}

/// The grown cluster, with its founders down.
async fn grown() -> KvCluster {
    let options = KvOptions {
        ctrlers: 1,
        replicas: 1,
        ..KvOptions::default()
    };
    let cluster = KvCluster::with_groups(options, &[1]).await;
    for group in GROUPS {
        for place in [2, 3] {
            cluster.start_joining(group, place);
            cluster.add(group, place).await;
        }
    }
    put(&cluster, cluster.ctrlers(), b"first").await;
    sleep(Duration::from_secs(3)).await;
    for group in GROUPS {
        cluster.nodes.kill(cluster.key(group, 1));
        // The invariants hold for one group with each number.
        trace::left_behind(group, 1);
    }
    sleep(Duration::from_secs(3)).await;
    cluster
}

/// Replaces the founders, and checks that the first cluster has lost nothing.
async fn replace_founders(cluster: &KvCluster) {
    for group in GROUPS {
        assert_eq!(cluster.replace(group, 1, 1).await, 4);
        assert_eq!(cluster.voters(group).await, [2, 3, 4]);
    }
    let at = cluster.clone();
    let get = async move { at.client().get(b"lock").await };
    let read = cluster.nodes.run(get).await.expect("it is served");
    assert_eq!(read.as_deref(), Some(&b"first"[..]));
    cluster.agreed(1).await;
    cluster.nodes.finish().await;
}

/// Waits until both founders say how they can be admitted.
async fn wait_for_admission(cluster: &KvCluster) {
    for group in GROUPS {
        let command = &format!("kvctl member replace {group} 1");
        eventually("it waits to be admitted", LONG, || async move {
            let status = cluster.replica(group, 1).await;
            let why = status.and_then(|status| status.not_voting);
            why.is_some_and(|why| why.contains(command))
        })
        .await;
    }
}

#[simulated::test]
async fn an_emptied_founder_without_writes_waits_to_be_admitted() {
    let cluster = grown().await;
    for group in GROUPS {
        cluster.start_empty(group, 1);
    }
    wait_for_admission(&cluster).await;
    for group in GROUPS {
        cluster.nodes.restart(cluster.key(group, 1));
    }
    wait_for_admission(&cluster).await;
    replace_founders(&cluster).await;
}

#[simulated::test]
async fn an_emptied_founder_with_writes_stops_and_keeps_them() {
    let cluster = grown().await;
    let founders = GROUPS.map(|group| cluster.key(group, 1));
    let mut others = cluster.all();
    others.retain(|key| !founders.contains(key));
    let part = || cluster.nodes.partition(&[&founders[..], &others[..]]);
    part();
    for group in GROUPS {
        cluster.start_empty(group, 1);
    }
    let (at, second) = (cluster.clone(), vec![cluster.address(0, 1)]);
    let ctrlers = second.clone();
    let join = async move {
        let groups = BTreeMap::from([(1, at.identify(1).await)]);
        let ctrlers = ctrler_client::Client::new(ctrlers, Arc::new(Hello::client));
        ctrlers.join(groups, LONG).await
    };
    cluster.nodes.run(join).await.expect("nobody objects");
    put(&cluster, second.clone(), b"second").await;

    let both_end = async || {
        eventually("both end", LONG, || async {
            founders
                .iter()
                .all(|key| cluster.nodes.life(*key).is_none())
        })
        .await;
        let ends = cluster.nodes.take_fatal();
        let advises = |why: &String| why.contains("a second time");
        assert!(
            ends.len() == 2 && ends.iter().all(|end| advises(&end.1)),
            "{ends:?}"
        );
    };
    cluster.nodes.heal();
    both_end().await;
    // They remember it without being called again.
    part();
    for key in founders {
        cluster.nodes.restart(key);
    }
    both_end().await;

    for key in founders {
        cluster.nodes.crash(key);
        assert!(cluster.nodes.disk(key).delete("SECOND-GROUP"));
        cluster.nodes.start(key);
    }
    let get = async move {
        let client = Client::builder(second).timeout(LONG).build();
        client.expect("addresses").get(b"lock").await
    };
    let read = cluster.nodes.run(get).await.expect("it is served");
    assert_eq!(read.as_deref(), Some(&b"second"[..]));

    for key in founders {
        cluster.nodes.kill(key);
    }
    cluster.nodes.heal();
    sleep(Duration::from_secs(3)).await;
    for group in GROUPS {
        cluster.start_empty(group, 1);
    }
    wait_for_admission(&cluster).await;
    replace_founders(&cluster).await;
}
