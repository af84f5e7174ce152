//! The quota that the smallest disk of a group sets.

use super::disks::{DISK, LONG, VALUE, delete_all, key, put_all, read_all, small_disks};
use kv_client::WriteError;
use kv_redis::Reply;
use sim_tests::sim::nodes::eventually;
use sim_tests::sim::redis::{Failure, command};
use sim_tests::sim::{KvCluster, KvOptions, RedisPort};
use std::time::Duration;
use tokio::time::sleep;
use world::disk::SimDiskOptions;

/// Time in which a leader learns the sizes of the disks.
const NOTICE: Duration = Duration::from_secs(4);

fn resize(cluster: &KvCluster, group: u64, node: u64, bytes: u64) {
    let disk = cluster.nodes.disk(cluster.key(group, node));
    disk.set_options(SimDiskOptions {
        capacity: bytes,
        size: Some(bytes),
        ..disk.options()
    });
}

/// Puts values under the keys from `first` on. Returns the key that is refused, and why.
async fn fill(cluster: &KvCluster, first: usize) -> (usize, String) {
    let c = cluster.clone();
    let filling = async move {
        let client = c.client();
        for n in first..10_000 {
            match client.put(&key(n), &[n as u8; VALUE]).await {
                Ok(()) => {}
                Err(WriteError::Full(why)) => return (n, why),
                Err(other) => panic!("put {n}: {other}"),
            }
        }
        panic!("nothing is refused");
    };
    cluster.nodes.run(filling).await
}

/// Nobody who runs has heard of the small disk since the restart.
#[simulated::test]
async fn a_group_does_not_outgrow_a_member_that_is_away() {
    let cluster = KvCluster::with_groups(small_disks(1), &[1]).await;
    resize(&cluster, 1, 3, DISK / 2);
    sleep(NOTICE).await;
    cluster.kill_group(1);
    [1, 2]
        .into_iter()
        .for_each(|node| cluster.nodes.start(cluster.key(1, node)));
    sleep(NOTICE).await;
    let (count, why) = fill(&cluster, 0).await;
    assert!(why.contains("the disk of node 3 sets"), "{why}");
    assert!((200..260).contains(&count), "{count}");
    let leader = cluster.replica(1, cluster.leader(1).await).await;
    let said = leader.and_then(|status| status.writes_limited);
    assert!(said.is_some_and(|why| why.contains("quota")));

    cluster.nodes.start(cluster.key(1, 3));
    cluster.agreed(1).await;
    resize(&cluster, 1, 3, DISK);
    sleep(NOTICE).await;
    put_all(&cluster, count..2 * count, |n| n as u8).await;
    cluster.nodes.assert_no_fatal();
    cluster.nodes.finish().await;
}

#[simulated::test]
async fn deleting_a_tenth_lets_writes_in_again_at_once() {
    let cluster = KvCluster::with_groups(small_disks(1), &[1]).await;
    (1..=3).for_each(|node| resize(&cluster, 1, node, DISK));
    sleep(NOTICE).await;
    let (count, why) = fill(&cluster, 0).await;
    assert!(why.contains("quota") && count > 500, "{count}: {why}");
    assert_eq!(delete_all(&cluster, 0..count / 10).await, count / 10);
    let (end, _) = fill(&cluster, count).await;
    assert!(end - count >= count / 10 - 2, "{count}, then {end}");
    cluster.nodes.assert_no_fatal();
    cluster.nodes.finish().await;
}

/// The member with the small disk is away, so only the quota knows of it.
#[simulated::test]
async fn a_shard_waits_until_its_share_of_the_quota_is_free() {
    let options = KvOptions {
        shards: 1,
        ..small_disks(2)
    };
    let cluster = KvCluster::with_groups(options, &[1, 2]).await;
    cluster.move_shard(0, 1).await;
    cluster.settled().await;
    put_all(&cluster, 0..300, |n| n as u8).await;
    resize(&cluster, 2, 3, DISK / 2);
    sleep(NOTICE).await;
    cluster.nodes.kill(cluster.key(2, 3));
    sleep(NOTICE).await;
    cluster.move_shard(0, 2).await;
    let keys = || async {
        let status = cluster.status(2, 1).await.expect("it answers");
        status.shards.iter().map(|shard| shard.keys).sum::<u64>()
    };
    sleep(5 * NOTICE).await;
    assert_eq!(keys().await, 0);

    assert_eq!(delete_all(&cluster, 100..300).await, 200);
    eventually("it moves", LONG, || async { keys().await == 100 }).await;
    read_all(&cluster, 0..100, |n| n as u8).await;
    cluster.nodes.finish().await;
}

#[simulated::test]
async fn at_the_quota_elements_are_popped_and_scripts_delete() {
    let cluster = KvCluster::with_groups(small_disks(1), &[1]).await;
    let say = |line| crate::redis::say(&cluster, RedisPort::Proxy, line);
    say("rpush q a b c").await;
    (1..=3).for_each(|node| resize(&cluster, 1, node, DISK));
    sleep(NOTICE).await;
    put_all(&cluster, 0..300, |n| n as u8).await;
    for node in 1..=3 {
        let disk = cluster.nodes.disk(cluster.key(1, node));
        disk.set_options(SimDiskOptions {
            size: Some(DISK / 2),
            ..disk.options()
        });
    }
    sleep(NOTICE).await;
    for line in ["rpush q x", "eval redis.call('rpush','q','x') 1 q"] {
        let request = command(&line.split(' ').map(str::as_bytes).collect::<Vec<_>>());
        let mut client = cluster.redis(RedisPort::Proxy);
        let answer = cluster
            .nodes
            .run(async move { client.ask(b"q", &[request]).await })
            .await;
        assert!(
            matches!(&answer, Err(Failure::Refused(why)) if why.contains("quota")),
            "{answer:?}"
        );
    }
    assert_eq!(say("rpop q").await, Reply::bulk("c"));
    assert_eq!(
        say("eval return(redis.call('rpop','q')) 1 q").await,
        Reply::bulk("b")
    );
    assert_eq!(say("llen q").await, Reply::Integer(1));
    cluster.nodes.finish().await;
}

/// Two groups whose quotas have no room for a key of 100 bytes, and a key of each.
async fn full_groups(level: u32) -> (KvCluster, [String; 2]) {
    let mut options = small_disks(2);
    let adjust = options.adjust.clone();
    options.adjust = std::sync::Arc::new(move |replica| {
        adjust(replica);
        replica.level = level;
    });
    let cluster = KvCluster::with_groups(options, &[1, 2]).await;
    cluster.settled().await;
    let owners = cluster.config().await.shards;
    let shard = |group| {
        owners
            .iter()
            .position(|owner| *owner == Some(group))
            .expect("it has some")
    };
    let keys = [1, 2]
        .map(|group| String::from_utf8(cluster.key_of(shard(group) as u32, 0)).expect("text"));
    let line = format!("set {} {}", keys[0], "v".repeat(500));
    crate::redis::say(&cluster, RedisPort::Proxy, &line).await;
    for disk in [1, 2].map(|group| cluster.nodes.disk(cluster.key(group, 3))) {
        let size = Some(DISK / 3);
        disk.set_options(SimDiskOptions {
            size,
            ..disk.options()
        });
    }
    sleep(NOTICE).await;
    let (at, tags) = (cluster.clone(), keys.clone());
    let fill = async move {
        let (client, mut n) = (at.client(), 0);
        for (tag, bytes) in tags
            .iter()
            .flat_map(|tag| [VALUE, 500, 10].map(|bytes| (tag, bytes)))
        {
            while client
                .put(format!("{{{tag}}}{n}").as_bytes(), &vec![1; bytes])
                .await
                .is_ok()
            {
                n += 1;
            }
        }
    };
    cluster.nodes.run(fill).await;
    (cluster, keys)
}

/// Whether the quota refuses a command.
async fn is_refused(cluster: &KvCluster, line: &str) -> bool {
    let request = command(&line.split(' ').map(str::as_bytes).collect::<Vec<_>>());
    let mut client = cluster.redis(RedisPort::Proxy);
    let asked = async move { client.pipeline(b"", &[request]).await.remove(0) };
    match cluster.nodes.run(asked).await {
        Err(Failure::Refused(why)) if why.contains("quota") => true,
        Ok(reply) if !matches!(reply, Reply::Error(_)) => false,
        other => panic!("{line}: {other:?}"),
    }
}

/// As in Redis at `maxmemory`.
#[simulated::test]
async fn at_the_quota_keys_are_renamed_and_messages_sent() {
    let (cluster, [one, other]) = full_groups(4).await;
    let long = "m".repeat(500);
    for line in [
        format!("publish {one} {long}"),
        format!("eval redis.call('pexpire',KEYS[1],1e9) 1 {one}"),
        format!("rename {one} {{{one}}}{long}"),
        format!("rename {{{one}}}{long} {other}"),
        format!("eval redis.call('rename',KEYS[1],KEYS[2]) 2 {other} {one}"),
        format!("move {one} 1"),
        format!("script load --{long}"),
    ] {
        assert!(!is_refused(&cluster, &line).await, "{line}");
    }
    for line in [
        format!("set {one} {long}{long}"),
        format!("eval redis.call('set',KEYS[1],ARGV[1]) 1 {other} {long}{long}"),
    ] {
        assert!(is_refused(&cluster, &line).await, "{line}");
    }
    cluster.nodes.finish().await;
}

#[simulated::test]
async fn a_full_group_evicts_from_its_cache_before_it_refuses_anybody() {
    let cluster = KvCluster::with_groups(small_disks(1), &[1]).await;
    (1..=3).for_each(|node| resize(&cluster, 1, node, DISK));
    sleep(NOTICE).await;
    // A follower that lags on so small a disk starts again, to make room for a snapshot.
    let leader = cluster.leader(1).await;
    let address = sim_tests::sim::redis::redis_address(RedisPort::Proxy, 1, leader);
    let test = async move {
        let open = || sim_tests::sim::redis::Connection::open(&address);
        let (mut cache, mut queue) = (open().await.expect("open"), open().await.expect("open"));
        let limit = [
            "config",
            "set",
            "maxmemory",
            "1gb",
            "maxmemory-policy",
            "allkeys-lru",
        ];
        let setup = [
            command(&[b"select", b"1"]),
            command(&limit.map(str::as_bytes)),
        ];
        cache.exchange(&setup, LONG).await;
        sleep(NOTICE).await;
        for round in 0..150 {
            let page = |n| command(&[b"set", &key(20 * round + n), &[7; VALUE]]);
            let pages = cache
                .exchange(&Vec::from_iter((0..20).map(page)), LONG)
                .await;
            assert!(
                pages.iter().all(|reply| *reply == Ok(Reply::ok())),
                "{round}: {pages:?}"
            );
            let job = queue
                .exchange(&[command(&[b"rpush", b"jobs", &[7; 1000]])], LONG)
                .await;
            assert_eq!(job, [Ok(Reply::count(round + 1))]);
        }
        let kept = cache.exchange(&[command(&[b"dbsize"])], LONG).await;
        assert!(
            matches!(kept[..], [Ok(Reply::Integer(400..1500))]),
            "{kept:?}"
        );
    };
    cluster.nodes.run(test).await;
    cluster.nodes.finish().await;
}

#[simulated::test]
async fn an_old_search_index_is_rebuilt_only_when_there_is_room_for_two() {
    let mut options = small_disks(1);
    let adjust = options.adjust.clone();
    options.adjust = std::sync::Arc::new(move |replica| {
        adjust(replica);
        replica.level = 5;
    });
    let cluster = KvCluster::with_groups(options, &[1]).await;
    cluster.settled().await;
    let say = async |line: &str| crate::redis::say(&cluster, RedisPort::Proxy, line).await;
    say("ft.create i schema w text").await;
    say("hset a w Weiß").await;
    say("hset b w Weiss").await;
    for document in 0..60 {
        let words = String::from_iter((0..100).map(|word| format!("w{word}x{document},")));
        say(&format!("hset d{document} w {words}")).await;
    }
    (1..=3).for_each(|node| resize(&cluster, 1, node, DISK));
    sleep(NOTICE).await;
    let (count, _) = fill(&cluster, 0).await;
    delete_all(&cluster, 0..10).await;
    crate::redis::install_newest(&cluster).await;
    let at = cluster.clone();
    let finished = cluster.nodes.run(async move { at.finish_upgrade().await });
    finished.await.expect("all servers are new");
    let matches = async || {
        sleep(Duration::from_secs(40)).await;
        say("ft.search i weiss limit 0 0").await
    };
    assert_eq!(matches().await, Reply::Array(vec![Reply::Integer(2)]));
    assert!(!is_refused(&cluster, "set short v").await);
    delete_all(&cluster, 10..count).await;
    assert_eq!(matches().await, Reply::Array(vec![Reply::Integer(1)]));
    cluster.nodes.finish().await;
}
