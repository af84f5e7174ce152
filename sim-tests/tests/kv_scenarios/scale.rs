//! How throughput and the load of the controllers grow with the number of groups.
//! `kv/docs/scale.md` says what that shows.
//!
//! The simulation charges no processor time, and its links have no bandwidth. A group would take
//! any load, so each is limited here by what its leader may have in flight to a follower. What is
//! shown is that groups wait neither for each other nor for the controllers.

use ctrler_client::config::GroupId;
use ctrler_client::directory;
use kv_client::Client;
use sim_tests::sim::nodes::Launch;
use sim_tests::sim::{KvCluster, KvOptions};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;
use tokio::time::sleep;
use world::net::Kind;
use world::net::inject::{Verdict, set_judge};
use world::random::random_u64;

const GROUPS: [GroupId; 4] = [1, 2, 4, 8];
/// Writers on each machine of clients. Each has one put in flight.
const WRITERS: u64 = 32;
const VALUE: [u8; 256] = [7; 256];
const KEYS: u64 = 10_000;
/// Bytes that a leader may have in flight to a follower.
const WINDOW: usize = 2 << 10;
/// Time for the clients to find the leaders and open their sessions.
const WARM_UP: Duration = Duration::from_secs(1);
const MEASURED: Duration = Duration::from_secs(2);

/// Events per simulated second.
struct Rates {
    /// Acknowledged puts.
    writes: f64,
    /// Requests to the controllers from members of the groups that have joined, and from clients.
    asked: f64,
    /// Those for the directory, which all servers send.
    compared: f64,
}

/// Writes random keys from this many machines, while groups 1 to `groups` have joined.
async fn load(cluster: &KvCluster, groups: GroupId, machines: u64) -> Rates {
    let (writes, asked) = (Arc::new(AtomicU64::new(0)), Arc::new(AtomicU64::new(0)));
    let compared = Arc::new(AtomicU64::new(0));
    let counts = [asked.clone(), compared.clone()];
    set_judge(Some(Box::new(move |frame| {
        let is_ours = frame.from.group.is_none_or(|g| (1..=groups).contains(&g));
        if frame.kind == Kind::Request && frame.to.group == Some(0) && is_ours {
            counts[usize::from(frame.channel == directory::CHANNEL)].fetch_add(1, Relaxed);
        }
        Verdict::Pass
    })));
    let machines: Vec<_> = (0..machines).map(|_| cluster.nodes.client_node()).collect();
    for machine in &machines {
        let (cluster, writes) = (cluster.clone(), writes.clone());
        machine.launch(async move {
            let client = cluster.client();
            for _ in 0..WRITERS {
                world::sync::spawn(write(client.clone(), writes.clone()));
            }
        });
    }
    sleep(WARM_UP).await;
    writes.store(0, Relaxed);
    asked.store(0, Relaxed);
    compared.store(0, Relaxed);
    sleep(MEASURED).await;
    for machine in &machines {
        madsim::runtime::Handle::current().kill(machine.id());
    }
    let rate = |count: &AtomicU64| count.load(Relaxed) as f64 / MEASURED.as_secs_f64();
    Rates {
        writes: rate(&writes),
        asked: rate(&asked),
        compared: rate(&compared),
    }
}

async fn write(client: Client, writes: Arc<AtomicU64>) {
    loop {
        let key = format!("key-{}", random_u64() % KEYS);
        client.put(key.as_bytes(), &VALUE).await.expect("put");
        writes.fetch_add(1, Relaxed);
    }
}

#[simulated::test]
async fn throughput_grows_with_the_groups() {
    let options = KvOptions {
        groups: GROUPS[GROUPS.len() - 1],
        shards: 16,
        adjust: Arc::new(|options| {
            options.max_append_bytes = WINDOW;
            options.max_inflight_bytes = WINDOW;
        }),
        ..KvOptions::default()
    };
    let cluster = KvCluster::with_groups(options, &[1]).await;
    cluster.settled().await;
    let crowded = load(&cluster, 1, 4).await.writes;
    println!("groups 1, writers {}: {crowded:.0} writes/s", 4 * WRITERS);

    let mut one = None;
    for groups in GROUPS {
        if groups > 1 {
            let joining: Vec<GroupId> = (groups / 2 + 1..=groups).collect();
            cluster.join(&joining).await;
            cluster.settled().await;
        }
        let Rates {
            writes,
            asked,
            compared,
        } = load(&cluster, groups, groups).await;
        let one = *one.get_or_insert(writes);
        let (gain, asked) = (writes / one, asked / groups as f64);
        println!(
            "groups {groups}, writers {}: {writes:.0} writes/s, {gain:.1} times those of one; \
             {asked:.1} requests/s to the controllers per group",
            groups * WRITERS
        );
        assert!(crowded < 1.3 * one, "more writers alone gain too");
        assert!(gain > 0.8 * groups as f64, "{groups} groups gain {gain}");
        assert!((5.0..15.0).contains(&asked), "{asked} requests/s per group");
        // Once a second each member asks one controller, and each controller the others.
        let usual = (cluster.all().len() + 3) as f64;
        assert!(
            compared < 1.5 * usual,
            "{compared} requests/s for the directory"
        );
    }
    cluster.nodes.finish().await;
}
