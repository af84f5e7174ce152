//! Three controllers on the loopback network, from their first start to a restart.

use crate::common::group;
use ctrler::machine::LEVEL;
use ctrler::server::{self, ServerOptions};
use ctrler_client::{Client, ClientError};
use raft::replica::{Fatal, Options};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::task::JoinHandle;
use world::disk::{SimDisk, SimDiskOptions};
use world::net::Hello;
use world::net::{Limits, Server};

pub const LONG: Duration = Duration::from_secs(20);
const SHORT: Duration = Duration::from_millis(1500);

type Running = (oneshot::Sender<()>, JoinHandle<Result<(), Fatal>>);

pub struct Controllers {
    _claim: Server,
    pub peers: BTreeMap<u64, String>,
    pub disks: BTreeMap<u64, SimDisk>,
    running: BTreeMap<u64, Running>,
}

/// Finds addresses for three servers, and claims them by listening on the port before theirs. They
/// lie below the ports that the system hands out, so nobody takes one while its server is down.
async fn free_addresses() -> (Server, BTreeMap<u64, String>) {
    let address = |port: u64| format!("127.0.0.1:{port}");
    let bind = async |port| Server::bind(&address(port), Limits::default()).await;
    'bases: for base in (10_000..11_000).step_by(4) {
        let Ok(claim) = bind(base).await else {
            continue;
        };
        for id in 1..=3 {
            if bind(base + id).await.is_err() {
                continue 'bases;
            }
        }
        return (claim, (1..=3).map(|id| (id, address(base + id))).collect());
    }
    panic!("no four free ports in a row");
}

impl Controllers {
    pub async fn start() -> Controllers {
        let mut all = Controllers::prepare().await;
        for id in 1..=3 {
            all.run(id);
        }
        all
    }

    /// Addresses and disks of three controllers that do not run yet.
    pub async fn prepare() -> Controllers {
        let (_claim, peers) = free_addresses().await;
        let disk = |id| SimDisk::new(&format!("c{id}"), id, SimDiskOptions::default());
        let disks = peers.keys().map(|id| (*id, disk(*id))).collect();
        Controllers {
            _claim,
            peers,
            disks,
            running: BTreeMap::new(),
        }
    }

    pub fn run(&mut self, id: u64) {
        self.run_as(id, LEVEL);
    }

    /// Runs a controller that reads levels up to this one.
    pub fn run_as(&mut self, id: u64, level: u32) {
        let options = ServerOptions {
            replica: Options {
                level,
                ..Options::new(0, id, self.peers.clone())
            },
            listen: self.peers[&id].clone(),
            shards: 10,
            ctrlers: Vec::new(),
        };
        let (stop, stopped) = oneshot::channel();
        let shutdown = async move {
            let _ = stopped.await;
        };
        let server = tokio::spawn(server::run(options, self.disks[&id].disk(), shutdown));
        self.running.insert(id, (stop, server));
    }

    pub async fn stop(&mut self, id: u64) {
        let (stop, server) = self.running.remove(&id).unwrap();
        let _ = stop.send(());
        server.await.unwrap().unwrap();
    }

    pub fn client(&self, ids: &[u64]) -> Client {
        let servers = ids.iter().map(|id| self.peers[id].clone()).collect();
        Client::new(servers, Arc::new(Hello::client))
    }
}

#[test]
fn a_cluster_from_its_first_start_to_a_restart() {
    world::testing::block_on_test(async {
        // The first start bootstraps the cluster, which takes every kind of change and query.
        let mut all = Controllers::start().await;
        let client = all.client(&[1, 2, 3]);
        let (cluster, shards, latest) = client.cluster(LONG).await.unwrap();
        assert_eq!((shards, latest), (10, 0));
        let groups: BTreeMap<_, _> = [1, 2].map(|g| (g, group(g))).into();
        assert_eq!(client.join(groups.clone(), LONG).await, Ok(1));
        let twice = client.join(groups, LONG).await;
        assert!(
            matches!(&twice, Err(ClientError::Invalid(r)) if r.contains("member already")),
            "{twice:?}"
        );
        assert_eq!(client.move_shard(3, 2, LONG).await, Ok(2));
        let config = client.query(None, LONG).await.unwrap();
        assert_eq!((config.num, config.shards[3]), (2, Some(2)));

        client.settled(1, group(1), 2, true, LONG).await.unwrap();
        let record = client.record(1, LONG).await.unwrap().unwrap();
        assert_eq!((record.settled, record.holds, record.left), (2, true, None));
        assert_eq!(client.records(LONG).await.unwrap().len(), 2);

        let pages = client.status(SHORT).await;
        let nodes: BTreeSet<u64> = pages
            .into_iter()
            .map(|(_, page)| page.unwrap().node)
            .collect();
        assert_eq!(nodes, BTreeSet::from([1, 2, 3]));
        client.close(LONG).await;

        // A client that knows only one controller gets every answer, from it or through it.
        for id in 1..=3 {
            let one = all.client(&[id]);
            assert_eq!(one.query(None, LONG).await, Ok(config.clone()));
            assert_eq!(one.query(Some(2), LONG).await, Ok(config.clone()));
            let refused = one.leave(vec![9], LONG).await.unwrap_err().to_string();
            assert!(refused.contains("group 9"), "{refused}");
            let future = one.query(Some(3), LONG).await;
            assert!(
                matches!(&future, Err(ClientError::Invalid(r)) if r.contains("the latest is 2"))
            );
        }

        // A single controller answers for old configurations, but not for the latest.
        all.stop(1).await;
        assert_eq!(all.client(&[2, 3]).leave(vec![2], LONG).await, Ok(3));
        all.stop(2).await;
        let alone = all.client(&[3]);
        assert_eq!(alone.query(Some(2), LONG).await, Ok(config.clone()));
        assert!(matches!(
            alone.query(None, SHORT).await,
            Err(ClientError::Unavailable(_))
        ));
        let change = alone.move_shard(0, 1, SHORT).await;
        assert!(
            matches!(change, Err(ClientError::Unavailable(_))),
            "{change:?}"
        );
        all.stop(3).await;

        // All restart from their disks.
        for id in 1..=3 {
            all.run(id);
        }
        let client = all.client(&[1, 2, 3]);
        assert_eq!(client.cluster(LONG).await, Ok((cluster, 10, 3)));
        assert_eq!(client.query(Some(2), LONG).await, Ok(config));
        let latest = client.query(None, LONG).await.unwrap();
        assert_eq!(latest.shards, vec![Some(1); 10]);
        for id in 1..=3 {
            all.stop(id).await;
        }
    });
}

/// When most disks are nearly full, orders of operators are refused with the reason. What is left
/// is for the groups' reports: without them no shard could move.
#[test]
fn changes_are_refused_while_a_controllers_disk_is_nearly_full() {
    world::testing::block_on_test(async {
        let mut all = Controllers::start().await;
        let client = all.client(&[1, 2, 3]);
        assert_eq!(client.join([(1, group(1))].into(), LONG).await, Ok(1));
        let leave_free = |bytes: u64| {
            for disk in [&all.disks[&2], &all.disks[&3]] {
                let capacity = disk.used().saturating_add(bytes);
                disk.set_options(SimDiskOptions {
                    capacity,
                    ..disk.options()
                });
            }
        };
        let order = || client.unpin(0, LONG);
        let until = async |is_reached: fn(&Result<u64, ClientError>) -> bool| {
            let began = world::clock::now();
            loop {
                let answer = order().await;
                if is_reached(&answer) {
                    return;
                }
                assert!(began.elapsed() < LONG, "{answer:?}");
                world::clock::sleep(Duration::from_millis(50)).await;
            }
        };

        leave_free(4 << 20);
        until(
            |answer| matches!(answer, Err(ClientError::Full(why)) if why.contains("controller 2") || why.contains("controller 3")),
        )
        .await;
        client.settled(1, group(1), 1, true, LONG).await.unwrap();
        let record = client.record(1, LONG).await.unwrap().unwrap();
        assert_eq!(record.settled, 1);

        leave_free(u64::MAX);
        until(|answer| *answer == Ok(1)).await;
        for id in 1..=3 {
            all.stop(id).await;
        }
    });
}

#[test]
fn a_taken_port_is_reported_before_anything_is_written() {
    world::testing::block_on_test(async {
        let taken = Server::bind("127.0.0.1:0", Limits::default())
            .await
            .unwrap();
        let address = taken.local_addr().to_string();
        let options = ServerOptions {
            replica: Options::new(0, 1, [(1, address.clone())].into()),
            listen: address.clone(),
            shards: 10,
            ctrlers: Vec::new(),
        };
        let disk = SimDisk::new("c", 1, SimDiskOptions::default());
        let error = server::run(options, disk.disk(), std::future::pending())
            .await
            .unwrap_err();
        assert!(error.to_string().contains(&address), "{error}");
        assert!(disk.files().is_empty(), "nothing was written");
    });
}
