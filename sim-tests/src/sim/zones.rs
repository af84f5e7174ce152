//! A cluster in three zones, between which messages take a known time. Tests count round trips with
//! it.

use super::kv_cluster::{KvCluster, KvOptions};
use super::nodes::eventually;
use ctrler_client::config::GroupId;
use kv_client::api::Request;
use std::net::IpAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use world::disk::SimDiskOptions;
use world::net::socket::{Path, set_paths};
use world::sync::lock;

/// The time of a disk job, and of a message within a zone.
const NEAR: Duration = Duration::from_micros(10);
/// Limit for a transfer of leadership.
const LONG: Duration = Duration::from_secs(60);

/// Member n of each group, and controller n, are in the zone "zone-n". Clients are near all of
/// them. Cheap to clone.
#[derive(Clone)]
pub struct Zones {
    /// Its groups have all joined. Its autopilot is off.
    pub cluster: KvCluster,
    between: Arc<Mutex<Between>>,
}

/// The links between zones.
struct Between {
    path: Path,
    /// The bytes that they have carried.
    bytes: u64,
}

/// The zone of a server. `None` for a client.
fn zone(machine: IpAddr) -> Option<u8> {
    match machine {
        IpAddr::V4(ip) if let [_, 0, _, place] = ip.octets() => Some(place),
        _ => None,
    }
}

impl Zones {
    /// Starts so many groups, and waits until no shard moves. The zones have no delay yet.
    pub async fn start(groups: u64) -> Zones {
        let options = KvOptions {
            groups,
            disk: SimDiskOptions {
                latency: (NEAR, 2 * NEAR),
                ..SimDiskOptions::default()
            },
            adjust: Arc::new(|own| own.zone = format!("zone-{}", own.node)),
            ..KvOptions::default()
        };
        let cluster = KvCluster::with_groups(options, &Vec::from_iter(1..=groups)).await;
        cluster.nodes.network(0.0, NEAR..2 * NEAR);
        cluster.settled().await;
        let path = Path {
            delay: Duration::ZERO,
            rate: None,
            rate_lasts: None,
        };
        let between = Arc::new(Mutex::new(Between { path, bytes: 0 }));
        let links = between.clone();
        set_paths(Some(Box::new(move |from, to, bytes| {
            (zone(from)? != zone(to)?).then(|| {
                let mut links = lock(&links);
                links.bytes += bytes as u64;
                links.path
            })
        })));
        Zones { cluster, between }
    }

    /// Makes this member the leader of its group.
    pub async fn lead(&self, group: GroupId, node: u64) {
        let (cluster, transfer) = (&self.cluster, &Request::Transfer { to: Some(node) });
        eventually("the member leads", LONG, || async move {
            let leader = cluster.leader(group).await;
            if leader != node {
                cluster.ask(group, leader, transfer, LONG).await;
            }
            leader == node
        })
        .await;
    }

    /// Sets the time of a round trip between servers of different zones.
    pub fn set_round_trip(&self, time: Duration) {
        lock(&self.between).path.delay = time / 2;
    }

    /// Limits each direction of each connection between zones.
    pub fn set_rate(&self, bytes_per_second: Option<u64>) {
        lock(&self.between).path.rate = bytes_per_second;
    }

    /// The bytes that were sent between zones so far.
    pub fn crossed(&self) -> u64 {
        lock(&self.between).bytes
    }
}
