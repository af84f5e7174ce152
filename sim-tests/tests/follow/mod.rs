//! A cluster that follows a Redis, while the follower, the source and the cluster fail.

mod application;
mod features;
mod source;

use bytes::Bytes;
use kv_admin::follow::{self, Difference, End, Notice, Options, Stop, Writers};
use kv_client::Client;
use kv_redis::collection::Content;
use kv_redis::{Read, Reply, dump};
use sim_tests::sim::faults::{between, reliable, unreliable};
use sim_tests::sim::nodes::Launch;
use sim_tests::sim::nodes::eventually;
use sim_tests::sim::{Key, KvCluster, KvOptions};
use source::Redis;
use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::time::sleep;
use world::clock::unix_ms;
use world::disk::{Disk, SimDiskOptions};
use world::random::random_u64;
use world::sync::lock;

const PATIENCE: Duration = Duration::from_secs(60);

#[derive(Clone)]
struct Scene {
    cluster: KvCluster,
    redis: Redis,
    /// Two machines that can run a follower.
    followers: [Key; 2],
    /// How their runs have ended.
    ends: Arc<Mutex<Vec<Result<End, Stop>>>>,
}

/// Runs a test beside an application, with a first follower that has begun on some data.
async fn following<F: Future<Output = ()> + Send + 'static>(
    masters: usize,
    test: impl FnOnce(Scene) -> F,
) {
    let cluster = KvCluster::with_groups(
        KvOptions {
            groups: 2,
            ..KvOptions::default()
        },
        &[1, 2],
    )
    .await;
    cluster.settled().await;
    let (redis, ends) = (
        Redis::start(&cluster.nodes, masters),
        Arc::<Mutex<Vec<_>>>::default(),
    );
    let followers = [1, 2].map(|number| {
        let (own, ends) = (cluster.clone(), ends.clone());
        let program = move |disk: Disk, _| {
            let (cluster, ends) = (own.clone(), ends.clone());
            Box::pin(async move {
                let options = Options {
                    batch: 40,
                    part_bytes: 1000,
                    segment_bytes: 4000,
                    ..Options::default()
                };
                // With so short a timeout, many outcomes are unknown.
                let (client, source) = (cluster.client_within(between(300, 1500)), Redis::source());
                let end = loop {
                    match follow::follow(&client, &source, &disk, &options, &drop).await {
                        Err(Stop::Unavailable(_)) => sleep(between(1, 100)).await,
                        end => break end,
                    }
                };
                lock(&ends).push(end);
                Ok(())
            }) as _
        };
        let (name, ip) = (
            format!("follower-{number}"),
            Ipv4Addr::new(10, 98, 1, number),
        );
        cluster
            .nodes
            .add(&name, ip, SimDiskOptions::default(), Arc::new(program))
    });
    cluster
        .nodes
        .client_node()
        .launch(application::write(redis.clone()));
    sleep(Duration::from_secs(8)).await;
    cluster.nodes.start(followers[0]);
    cluster
        .nodes
        .run(test(Scene {
            cluster: cluster.clone(),
            redis,
            followers,
            ends,
        }))
        .await;
    cluster.nodes.finish().await;
}

/// A key without the order of its elements.
#[derive(Debug, PartialEq)]
enum Held {
    String(Bytes),
    Collection(Option<Content>),
}

fn held(payload: Bytes) -> Held {
    dump::read_collection(&payload, usize::MAX).map_or(Held::String(payload), |all| {
        Held::Collection(all.replicated(0))
    })
}

async fn read(client: &Client, read: Read) -> Reply {
    client
        .cluster()
        .read_across(read, u64::MAX)
        .await
        .expect("a read")
}

impl Scene {
    fn copies(&self) -> Vec<u32> {
        (0..self.redis.masters())
            .map(|number| self.redis.master(number).copies)
            .collect()
    }

    /// The differences that a comparison finds.
    async fn verify(&self) -> Vec<(Bytes, Difference)> {
        let (found, client, source) = (
            Mutex::new(Vec::new()),
            self.cluster.client(),
            Redis::source(),
        );
        let tell = |notice| {
            if let Notice::Differs(_, key, difference) = notice {
                lock(&found).push((key, difference));
            }
        };
        let verified = follow::verify(&client, &source, false, PATIENCE, &tell).await;
        let verified =
            verified.unwrap_or_else(|stop| panic!("{stop}; the followers: {:?}", lock(&self.ends)));
        let found = found.into_inner().expect("no panic");
        assert!(
            verified.keys > 20 && verified.differences == found.len() as u64,
            "{verified:?}"
        );
        found
    }

    async fn finish(&self) -> Result<Option<Duration>, Stop> {
        follow::finish(
            &self.cluster.client(),
            &Redis::source(),
            Writers::ToBeBlocked,
            &drop,
        )
        .await
    }

    /// Cuts over while the application writes. The cluster must then have all that it has written.
    async fn cut_over(&self) {
        assert_eq!(self.verify().await, []);
        eventually("the cut-over", PATIENCE, || async {
            self.finish().await.is_ok()
        })
        .await;
        let has_ended = || async { lock(&self.ends).contains(&Ok(End::Finished)) };
        eventually("the end of the follower", PATIENCE, has_ended).await;
        // What was not saved in time expires here by itself.
        sleep(Duration::from_secs(2)).await;
        let (client, now, mut expected) =
            (self.cluster.client(), unix_ms() as u64, BTreeMap::new());
        for number in 0..self.redis.masters() {
            for (key, (payload, deadline)) in self.redis.master(number).data.dump() {
                let value = match held(payload) {
                    Held::Collection(all) => {
                        Held::Collection(all.and_then(|all| all.replicated(now)))
                    }
                    string => string,
                };
                if deadline.is_none_or(|at| at > now) && value != Held::Collection(None) {
                    expected.insert(key, (value, deadline.map_or(-1, |at| at as i64)));
                }
            }
        }
        for number in 0..4 {
            let mut keys = client.keys(b"").in_database(number);
            while let Some(page) = keys.next().await.expect("a scan") {
                for key in page {
                    let (Reply::Bulk(payload), Reply::Integer(deadline)) = (
                        read(&client, Read::Dump(key.clone())).await,
                        read(&client, deadline_of(&key)).await,
                    ) else {
                        panic!("{key:?} is gone");
                    };
                    assert_eq!(
                        Some((held(payload), deadline)),
                        expected.remove(&key),
                        "{key:?}"
                    );
                }
            }
        }
        assert!(expected.is_empty(), "lost: {:?}", expected.keys());
    }

    /// Lets replicas take over that have all writes.
    fn fail_over(&self) {
        let mut master = self
            .redis
            .master(random_u64() as usize % self.redis.masters());
        let data = master.data.clone();
        master.fail_over(data);
    }

    async fn kill_a_leader(&self) {
        let group = 1 + random_u64() % 2;
        let key = self.cluster.key(group, self.cluster.leader(group).await);
        self.cluster.nodes.kill(key);
        sleep(between(100, 2000)).await;
        self.cluster.nodes.start(key);
    }

    async fn move_a_shard(&self) {
        let (shard, config) = (random_u64() as u32 % 10, self.cluster.config().await);
        self.cluster
            .move_shard(shard, 3 - config.shards[shard as usize].expect("an owner"))
            .await;
    }

    /// Kills the follower that runs, and starts it or the other one, which has another spool.
    async fn kill_the_follower(&self) {
        let nodes = &self.cluster.nodes;
        for key in self.followers.into_iter().filter(|key| nodes.is_up(*key)) {
            if random_u64().is_multiple_of(2) {
                nodes.kill(key)
            } else {
                nodes.crash(key)
            }
        }
        sleep(between(0, 1500)).await;
        nodes.start(self.followers[usize::from(random_u64().is_multiple_of(4))]);
    }

    async fn suffer(&self, faults: usize) {
        unreliable();
        for _ in 0..faults {
            match random_u64() % 8 {
                0..3 => self.kill_the_follower().await,
                3 => self.fail_over(),
                4 | 5 => self.kill_a_leader().await,
                _ => self.move_a_shard().await,
            }
            sleep(between(0, 3000)).await;
        }
        reliable();
    }
}

fn deadline_of(key: &Bytes) -> Read {
    match kv_admin::foreign::commands::op(&["PEXPIRETIME".into(), key.clone()], 0, 0) {
        Ok(kv_redis::Op::Read(read)) => read,
        other => panic!("{other:?}"),
    }
}

/// A new copy would mend what has gone wrong before it, so there must be none in the end.
async fn through_faults(masters: usize) {
    following(masters, |scene| async move {
        scene.suffer(4).await;
        // The faults may have kept the follower from beginning. A comparison is refused until then.
        let has_begun = || async { scene.copies().iter().all(|copies| *copies > 0) };
        eventually("the first copy", PATIENCE, has_begun).await;
        assert_eq!(scene.verify().await, []);
        let copies = scene.copies();
        scene.suffer(16).await;
        scene.cut_over().await;
        assert_eq!(scene.copies(), copies);
    })
    .await;
}

#[simulated::test]
async fn each_command_of_a_master_counts_once_through_all_faults() {
    through_faults(1).await;
}

#[simulated::test]
async fn each_command_of_a_cluster_counts_once_through_all_faults() {
    through_faults(2).await;
}

#[simulated::test]
async fn a_copy_goes_on_behind_its_last_step() {
    following(1, |scene| async move {
        let (client, first) = (scene.cluster.client(), scene.followers[0]);
        let has_keys = || async {
            client
                .sizes(&[0, 1, 2, 3, 4])
                .await
                .is_ok_and(|all| all.iter().any(|one| one.keys > 0))
        };
        while !has_keys().await {}
        for _ in 0..6 {
            scene.cluster.nodes.restart(first);
            sleep(between(100, 400)).await;
        }
        scene.cut_over().await;
        assert_eq!(scene.copies(), [1]);
    })
    .await;
}

#[simulated::test]
async fn the_spool_outlasts_a_short_backlog_and_no_key_expires_meanwhile() {
    following(1, |scene| async move {
        assert_eq!(scene.verify().await, []);
        scene.redis.master(0).backlog = 20_000;
        // The last keys that it has applied are overdue long before their PERSIST.
        for _ in 0..3 {
            scene
                .redis
                .master(0)
                .data
                .write(0, &format!("SET {0} v PXAT {0}", unix_ms() + 1000));
            let name = (unix_ms() + 1000).to_string();
            sleep(Duration::from_millis(500)).await;
            scene.cluster.kill_group(1);
            scene.cluster.kill_group(2);
            scene
                .redis
                .master(0)
                .data
                .write(0, &format!("PERSIST {name}"));
            sleep(Duration::from_secs(12)).await;
            scene.cluster.start_group(1);
            scene.cluster.start_group(2);
            scene.cluster.nodes.crash(scene.followers[0]);
            scene.redis.master(0).backlog = 40_000;
            scene.cluster.nodes.start(scene.followers[0]);
            assert_eq!(scene.verify().await, []);
            scene.move_a_shard().await;
        }
        scene.cut_over().await;
        assert_eq!(scene.copies(), [1]);
    })
    .await;
}

#[simulated::test]
async fn a_new_master_goes_on_unless_it_lacks_writes_and_then_only_its_slots_are_copied() {
    following(2, |scene| async move {
        assert_eq!(scene.verify().await, []);
        // One shard gets keys of both masters.
        for key in (0..100).map(|number| format!("k{number}")) {
            scene
                .redis
                .master_of(&key)
                .data
                .write(0, &format!("SET {key} v"));
        }
        for _ in 0..6 {
            scene.fail_over();
            sleep(Duration::from_secs(2)).await;
        }
        assert_eq!(scene.copies(), [1, 1]);
        let behind = scene.redis.master(0).data.clone();
        sleep(Duration::from_secs(3)).await;
        scene.redis.master(0).fail_over(behind);
        assert_eq!(scene.verify().await, []);
        scene.redis.master(1).data.write(0, "FLUSHALL");
        scene.cut_over().await;
        assert_eq!(scene.copies(), [2, 1]);
    })
    .await;
}

#[simulated::test]
async fn a_cut_over_needs_a_comparison_that_has_found_nothing() {
    following(1, |scene| async move {
        for (number, line) in [(0, "SET a 1"), (0, "SET c 1"), (5, "SET d 1")] {
            scene.redis.master(0).data.write(number, line);
        }
        sleep(Duration::from_secs(10)).await;
        assert!(matches!(scene.finish().await, Err(Stop::Refused(why)) if why.contains("verify")));
        assert_eq!(scene.verify().await, []);
        let expire = format!("PEXPIREAT c {}", unix_ms() + 9_999_000);
        for (number, line) in [(0, "SET a 2"), (0, "SET b 1"), (0, &expire), (5, "DEL d")] {
            (scene.redis.master(0).data).write_unreplicated(number, line);
        }
        let expected = [
            ("a", Difference::Value),
            ("b", Difference::Missing),
            ("c", Difference::Deadline),
            ("d", Difference::Extra),
        ];
        assert_eq!(
            scene.verify().await,
            expected.map(|(name, difference)| (Bytes::from(name), difference))
        );
        assert!(matches!(scene.finish().await, Err(Stop::Refused(_))));
        assert!(!scene.redis.master(0).is_blocked);
    })
    .await;
}

#[simulated::test]
async fn a_follower_that_was_replaced_or_comes_after_the_end_writes_nothing() {
    following(1, |scene| async move {
        let (nodes, [first, second]) = (&scene.cluster.nodes, scene.followers);
        assert_eq!(scene.verify().await, []);
        nodes.pause(first);
        nodes.start(second);
        sleep(Duration::from_secs(5)).await;
        nodes.resume(first);
        scene.cut_over().await;
        assert!(
            matches!(&lock(&scene.ends)[0], Err(Stop::Refused(why)) if why.contains("taken over"))
        );
        assert_eq!(scene.finish().await, Ok(None));
        nodes.restart(first);
        eventually("its refusal", PATIENCE, || async {
            lock(&scene.ends).len() == 3
        })
        .await;
        assert!(
            matches!(&lock(&scene.ends)[2], Err(Stop::Refused(why)) if why.contains("has cut over"))
        );
    })
    .await;
}

#[simulated::test]
async fn a_cut_over_waits_for_the_last_writes_or_lets_the_source_go_on() {
    following(1, |scene| async move {
        assert_eq!(scene.verify().await, []);
        let (redis, nodes, follower) = (
            scene.redis.clone(),
            scene.cluster.nodes.clone(),
            scene.followers[0],
        );
        world::sync::spawn(async move {
            while !redis.master(0).is_blocked {
                redis.master(0).data.write(0, "INCR last");
                sleep(Duration::from_millis(5)).await;
            }
            nodes.crash(follower);
        });
        while scene.cluster.nodes.is_up(follower) {
            assert!(matches!(scene.finish().await, Err(Stop::Unavailable(_))));
        }
        assert!(!scene.redis.master(0).is_blocked);
        scene.cluster.nodes.start(follower);
        scene.cut_over().await;
    })
    .await;
}
