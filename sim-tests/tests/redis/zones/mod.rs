//! A cluster in three zones: the round trips, entries and bytes that commands cost there.

mod deltas;
mod followers;
mod leases;
mod links;
mod pipelines;
mod readers;
mod scripts;
mod settings;
mod table;
mod watch;

use super::*;
use sim_tests::sim::zones::Zones;
use world::clock::now;

/// The time of a round trip between zones. It is long, because each sync and each message within a
/// zone takes a millisecond in the simulation.
const ROUND_TRIP: Duration = Duration::from_millis(40);

/// Runs a test on the clients' node. Group g is led in zone g.
async fn across<F: Future<Output = ()> + Send + 'static>(
    groups: u64,
    test: impl FnOnce(Zones) -> F,
) {
    let zones = Zones::start(groups).await;
    for group in 1..=groups {
        zones.lead(group, group).await;
    }
    zones.set_round_trip(ROUND_TRIP);
    zones.cluster.nodes.run(test(zones.clone())).await;
    zones.cluster.nodes.finish().await;
}

/// A connection to the proxy port of group 1's member in a zone.
async fn client(zone: u64) -> Connection {
    let address = redis_address(RedisPort::Proxy, 1, zone);
    Connection::open(&address).await.expect("the port is open")
}

/// A hash tag, with its braces, for each shard of a group.
async fn tags(zones: &Zones, group: u64) -> Vec<String> {
    let owners = zones.cluster.config().await.shards;
    let tag = |shard| format!("{{{}}}", zones.cluster.key_of(shard, 0).escape_ascii());
    let shards = (0..).zip(owners).filter(|(_, owner)| *owner == Some(group));
    shards.map(|(shard, _)| tag(shard)).collect()
}

/// The time of some work in whole round trips. The rest is that of syncs, and of messages within
/// zones.
async fn trips(work: impl Future) -> u64 {
    let began = now();
    work.await;
    began.elapsed().div_duration_f64(ROUND_TRIP) as u64
}
