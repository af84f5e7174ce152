//! What following means for other writers, expiry, eviction and backups.

use super::*;
use crate::redis::say;
use kv_admin::backup::{self, BackupOptions, RestoreOptions};
use sim_tests::sim::RedisPort;
use sim_tests::sim::backups::Shelf;

#[simulated::test]
async fn others_write_nothing_until_following_has_ended() {
    following(1, |scene| async move {
        let line = format!("SET {{a}}lent v PXAT {}", unix_ms() + 900_000);
        scene.redis.master(0).data.write(0, &line);
        assert_eq!(scene.verify().await, []);
        let (cluster, client) = (&scene.cluster, scene.cluster.client());
        let both = [RedisPort::Cluster, RedisPort::Proxy].map(|port| {
            [
                (port, "set {a}own v"),
                (port, "del {a}lent"),
                (port, "eval return\tredis.call('set',KEYS[1],1) 1 {a}own"),
            ]
        });
        let across = ["mset {a}own v {b}own v {c}own v", "flushall"];
        let across = across.map(|line| (RedisPort::Proxy, line));
        for (port, line) in both.into_iter().flatten().chain(across) {
            let reply = say(cluster, port, line).await;
            let is_refused = matches!(&reply, Reply::Error(why) if why.contains("follow cancel"));
            assert!(is_refused, "{line} on {port:?}: {reply:?}");
        }
        assert!(client.put(b"{a}own", b"v").await.is_err());
        let left = say(cluster, RedisPort::Proxy, "ttl {a}lent").await;
        assert!(matches!(left, Reply::Integer(800..=900)), "{left:?}");
        scene.move_a_shard().await;
        assert_eq!(scene.verify().await, []);
        assert_eq!(follow::cancel(&client).await, Ok(true));
        let reply = say(cluster, RedisPort::Proxy, "set {a}own v").await;
        assert_eq!(reply, Reply::ok());
    })
    .await;
}

/// The simulated Redis under an address that the cluster has not followed.
fn at_another_address(zeros: &str) -> follow::Source {
    let mut source = Redis::source();
    source.addresses[0] = source.addresses[0].replace(':', &format!(":{zeros}"));
    source
}

#[simulated::test]
async fn another_redis_neither_replaces_the_copy_nor_gets_its_cut_over_confirmed() {
    following(1, |scene| async move {
        assert_eq!(scene.verify().await, []);
        let (nodes, client) = (&scene.cluster.nodes, scene.cluster.client());
        nodes.kill(scene.followers[0]);
        let (spool, options) = (
            world::disk::SimDisk::new("spool", 1, SimDiskOptions::default()).disk(),
            Options::default(),
        );
        let resume = async |source| {
            let copier = follow::follow(&client, &source, &spool, &options, &drop);
            world::clock::timeout(Duration::from_secs(10), copier).await
        };
        // Its history shows that it is the same Redis.
        assert!(resume(at_another_address("0")).await.is_err());
        assert!(resume(Redis::source()).await.is_err());
        let copies = scene.copies();
        scene.fail_over();
        let refused = resume(at_another_address("00")).await;
        assert!(
            matches!(&refused, Ok(Err(Stop::Refused(why))) if why.contains("--anew")),
            "{refused:?}"
        );
        assert_eq!(scene.copies(), copies);
        let other = at_another_address("00");
        let finish = || follow::finish(&client, &other, Writers::ToBeBlocked, &drop);
        assert!(matches!(finish().await, Err(Stop::Refused(why)) if why.contains("the URL")));
        nodes.start(scene.followers[0]);
        scene.cut_over().await;
        let finished = finish().await;
        assert!(matches!(finished, Err(Stop::Refused(_))), "{finished:?}");
        assert_eq!(scene.finish().await, Ok(None));
    })
    .await;
}

#[simulated::test]
async fn an_overdue_key_moves_and_is_read_until_following_is_cancelled() {
    following(1, |scene| async move {
        scene
            .redis
            .master(0)
            .data
            .write(0, &format!("SET overdue v PXAT {}", unix_ms() + 500));
        assert_eq!(scene.verify().await, []);
        let (client, shard) = (
            scene.cluster.client(),
            kv_client::slot::shard(b"overdue", 10),
        );
        for group in [1, 2, 1] {
            scene.cluster.move_shard(shard, group).await;
            scene.cluster.wait_settled().await;
            scene.cluster.power_cut(Duration::from_secs(1)).await;
            assert_eq!(client.get(b"overdue").await, Ok(Some("v".into())));
        }
        assert_eq!(follow::cancel(&client).await, Ok(true));
        assert_eq!(client.get(b"overdue").await, Ok(None));
        let has_ended = || async { *lock(&scene.ends) == [Ok(End::Cancelled)] };
        eventually("the end of the follower", PATIENCE, has_ended).await;
        assert_eq!(follow::cancel(&client).await, Ok(false));
    })
    .await;
}

#[simulated::test]
async fn nothing_is_evicted_until_following_has_ended() {
    following(1, |scene| async move {
        let (cluster, value) = (&scene.cluster, "v".repeat(400));
        for n in 0..200 {
            scene
                .redis
                .master(0)
                .data
                .write(0, &format!("SET cached{n} {value}"));
        }
        assert_eq!(scene.verify().await, []);
        let limit = "config set maxmemory 20k maxmemory-policy allkeys-lru";
        assert_eq!(say(cluster, RedisPort::Proxy, limit).await, Reply::ok());
        sleep(Duration::from_secs(3)).await;
        assert_eq!(scene.verify().await, []);
        assert_eq!(follow::cancel(&cluster.client()).await, Ok(true));
        let is_small = || async {
            matches!(
                say(cluster, RedisPort::Proxy, "dbsize").await,
                Reply::Integer(..150)
            )
        };
        eventually("the eviction", PATIENCE, is_small).await;
    })
    .await;
}

#[simulated::test]
async fn a_follower_refuses_the_restored_backup_of_a_cluster_that_followed() {
    following(1, |scene| async move {
        assert_eq!(scene.verify().await, []);
        let (cluster, shelf) = (&scene.cluster, Shelf::default());
        let options = BackupOptions {
            deadline: PATIENCE,
            max_hold: Duration::from_millis(200),
            rate: None,
        };
        let taken = backup::take(&cluster.controller(), &shelf.disk, options, &drop).await;
        taken.expect("a backup");
        cluster.nodes.kill(scene.followers[0]);
        let client = cluster.client();
        assert_eq!(follow::cancel(&client).await, Ok(true));
        assert_eq!(
            say(cluster, RedisPort::Proxy, "flushall").await,
            Reply::ok()
        );
        let options = RestoreOptions {
            deadline: PATIENCE,
            selection: Default::default(),
            is_dry: false,
            keep_existing: false,
            rate: None,
        };
        let restored = backup::restore(&client, &shelf.disk, &options, &drop).await;
        assert!(restored.expect("a restore").keys.stored > 20);
        cluster.nodes.start(scene.followers[1]);
        let has_ended = || async { !lock(&scene.ends).is_empty() };
        eventually("its refusal", PATIENCE, has_ended).await;
        let end = lock(&scene.ends)[0].clone();
        assert!(matches!(&end, Err(Stop::Refused(_))), "{end:?}");
    })
    .await;
}
