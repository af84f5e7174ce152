//! Writes that take many log entries, and what they cost.

mod neighbours;
mod round_trips;
mod shards;
mod values;

use super::counts::{cost, on};
use super::sharing::lock;
use super::*;
use kv_admin::backup::{BackupOptions, RestoreOptions};
use kv_client::{Event, Op};
use kv_thresholds::Threshold;
use kv_wire::step::StepReply;
use kv_wire::txn::{Call, Notice};
use sim_tests::sim::Recorder;
use sim_tests::sim::backups::Shelf;
use sim_tests::sim::nodes::Launch;
use world::clock::now;

fn words(count: usize, word: impl Fn(usize) -> String) -> String {
    (0..count).map(|n| format!(" {}", word(n))).collect()
}

fn keys(count: usize) -> String {
    words(count, |n| format!("k{n}"))
}

/// Sets so many keys to one value.
fn mset(count: usize, value: usize) -> String {
    format!("mset{}", words(count, |n| format!("k{n} {value}")))
}

fn tiny_slices() {
    Threshold::SliceKeys.lower(4);
    Threshold::SliceBytes.lower(1000);
}

const BACKUP: BackupOptions = BackupOptions {
    deadline: Duration::from_secs(60),
    max_hold: Duration::from_millis(200),
    rate: None,
};

/// Restores a backup of the cluster over its keys, after `between` has run.
async fn back_up_and_restore(cluster: &KvCluster, between: impl Future) {
    let (shelf, client) = (Shelf::default(), cluster.client());
    let taken = cluster
        .back_up(&shelf, BACKUP, &Recorder::default(), &drop)
        .await;
    taken.expect("a backup");
    between.await;
    assert_eq!(ask(&mut proxy(1).await, "flushall").await, Reply::ok());
    let options = RestoreOptions {
        deadline: BACKUP.deadline,
        selection: Default::default(),
        is_dry: false,
        keep_existing: false,
        rate: None,
    };
    let restored = kv_admin::backup::restore(&client, &shelf.disk, &options, &drop).await;
    restored.expect("a restore");
}

#[simulated::test]
async fn more_keys_than_an_entry_takes_are_set_read_and_deleted() {
    on(2, |_| async move {
        let (mut redis, count) = (proxy(1).await, 17_000);
        assert_eq!(ask(&mut redis, &mset(count, 7)).await, Reply::ok());
        let all = ask(&mut redis, &format!("mget{}", keys(count))).await;
        assert!(all == Reply::Array(vec![Reply::bulk("7"); count]));
        let sweep =
            "eval for\t_,k\tin\tipairs(redis.call('keys','k*'))do\tredis.call('del',k)end 0";
        assert_eq!(ask(&mut redis, sweep).await, Reply::Null);
        assert_eq!(ask(&mut redis, "dbsize").await, Reply::Integer(0));
    })
    .await;
}

#[simulated::test]
async fn large_writes_are_atomic_and_count_once_while_leaders_die_and_shards_move() {
    tiny_slices();
    through_faults(groups(2).await, 60).await;
}

#[simulated::test]
async fn so_are_those_with_few_keys_in_each_shard() {
    Threshold::SliceKeys.lower(12);
    Threshold::SliceBytes.lower(3000);
    let options = KvOptions {
        groups: 2,
        shards: 64,
        ..KvOptions::default()
    };
    let cluster = KvCluster::with_groups(options, &[1, 2]).await;
    cluster.settled().await;
    through_faults(cluster, 160).await;
}

/// Two clients increment and read so many keys, while shards move and leaders die.
async fn through_faults(cluster: KvCluster, count: usize) {
    let (stop, node) = (
        Arc::new(AtomicBool::new(false)),
        cluster.nodes.client_node(),
    );
    let client = |group| {
        let (stop, mut redis) = (stop.clone(), cluster.redis(RedisPort::Proxy));
        let incr: String = (0..count).map(|n| format!("incr k{n};")).collect();
        let lines = [format!("multi;{incr}exec"), format!("mget{}", keys(count))];
        node.launch(async move {
            let (mut done, mut doubts) = (0, 0);
            for (line, writes) in lines.iter().zip([1, 0]).cycle().skip(group) {
                if stop.load(Relaxed) && done > 2 {
                    break;
                }
                match redis.ask(b"k0", &commands(line)).await {
                    Ok(Reply::Array(all)) => {
                        assert!(
                            all.iter().all(|one| number(one) == number(&all[0])),
                            "{all:?}"
                        );
                        done += writes;
                    }
                    _ => doubts += writes,
                }
            }
            (done, doubts)
        })
    };
    let clients = [0, 1].map(client);
    for round in 0..4 {
        sleep(between(500, 1500)).await;
        cluster.move_shard(round, 1 + u64::from(round % 2)).await;
        another_leader(&cluster, 1 + u64::from(round % 2)).await;
    }
    stop.store(true, Relaxed);
    let (mut least, mut most) = (0, 0);
    for client in clients {
        let (done, doubts) = client.await.expect("a client panicked");
        (least, most) = (least + done, most + done + doubts);
    }
    let last = number(&say(&cluster, RedisPort::Proxy, "get k59").await);
    assert!(
        (least..=most).contains(&last),
        "{last} for {least} to {most}"
    );
    cluster.nodes.finish().await;
}

#[simulated::test]
async fn a_backup_has_all_of_a_large_write_or_nothing() {
    tiny_slices();
    Threshold::StringBlock.lower(16);
    on(2, |cluster| async move {
        let append: String = (0..60).map(|n| format!("append k{n} {:020};", 0)).collect();
        for _ in 0..6 {
            let (stop, line) = (
                Arc::new(AtomicBool::new(false)),
                format!("multi;{append}exec"),
            );
            let stops = stop.clone();
            let writer = world::sync::spawn(async move {
                let mut redis = proxy(2).await;
                while !stops.load(Relaxed) {
                    assert!(matches!(ask(&mut redis, &line).await, Reply::Array(_)));
                }
            });
            sleep(between(100, 900)).await;
            let end = async {
                stop.store(true, Relaxed);
                writer.await.expect("the writer panicked");
            };
            back_up_and_restore(&cluster, end).await;
            let Reply::Array(all) = ask(&mut proxy(1).await, &format!("mget{}", keys(60))).await
            else {
                panic!("no values");
            };
            assert!(all.iter().all(|one| *one == all[0]), "{all:?}");
        }
    })
    .await;
}

#[simulated::test]
async fn a_command_that_makes_progress_outlasts_the_timeout_and_the_age_of_a_lock() {
    Threshold::SliceKeys.lower(1);
    let cluster = groups(2).await;
    cluster
        .nodes
        .network(0.0, Duration::from_millis(8)..Duration::from_millis(9));
    let test = async {
        let (mut redis, began) = (proxy(1).await, now());
        let answers = redis
            .exchange(&commands(&mset(1400, 1)), Duration::from_secs(300))
            .await;
        assert!(
            matches!(&answers[0], Ok(reply) if *reply == Reply::ok()),
            "{answers:?}"
        );
        assert!(began.elapsed().as_secs() > 40, "{:?}", began.elapsed());
        assert_eq!(ask(&mut redis, "dbsize").await, Reply::Integer(1400));
    };
    cluster.nodes.run(test).await;
    cluster.nodes.finish().await;
}

#[simulated::test]
async fn large_writes_fail_soon_while_one_of_their_groups_is_down() {
    on(2, |cluster| async move {
        let config = cluster.config().await;
        let (up, last) = (config.shards[0], config.shards[config.shards.len() - 1]);
        let (up, down) = (up.expect("an owner"), last.expect("an owner"));
        assert_ne!(up, down);
        (1..=3).for_each(|node| cluster.nodes.kill(cluster.key(down, node)));
        let write = |client: usize| async move {
            let count = if client == 0 { 5000 } else { 2000 };
            let line = format!("mset{}", words(count, |n| format!("k{client}:{n} v")));
            let (mut redis, patience) = (proxy(up).await, Duration::from_secs(20));
            redis.exchange(&commands(&line), patience).await.remove(0)
        };
        for client in Vec::from_iter((0..20).map(|client| world::sync::spawn(write(client)))) {
            let answer = client.await.expect("a client panicked");
            assert!(
                matches!(&answer, Err(Failure::Refused(why)) if why.starts_with("UNAVAILABLE")),
                "{answer:?}"
            );
        }
        (1..=3).for_each(|node| cluster.nodes.start(cluster.key(down, node)));
    })
    .await;
}

#[simulated::test]
async fn a_large_write_passes_one_that_waits_in_line_for_its_first_key() {
    tiny_slices();
    on(1, |cluster| async move {
        let key = |n: usize| format!("{{t}}{n:02}");
        let shard = kv_client::slot::shard(b"{t}", KvOptions::default().shards);
        let (holder, client) = (lock(&cluster, shard, &key(19)).await, cluster.client());
        let wait = |keys: &[usize], ticket| {
            let (keys, locks) = (keys.iter().map(|n| key(*n).into()).collect(), true);
            Call::Wait {
                keys,
                ticket,
                locks,
            }
        };
        // The small one has waited before, and so has the better rank.
        client
            .cluster()
            .call(shard, wait(&[99], 8))
            .await
            .expect("its turn");
        let large = format!("mset{}", words(20, |n| format!("{} large", key(n))));
        let large = world::sync::spawn(async move { ask(&mut proxy(1).await, &large).await });
        // A third has its turn at a free key, so the large one may not overtake.
        for _ in 0..20 {
            client
                .cluster()
                .call(shard, wait(&[17], 9))
                .await
                .expect("its turn");
            sleep(Duration::from_millis(10)).await;
        }
        let (own, small) = (cluster.client(), wait(&[0, 18], 8));
        let small = world::sync::spawn(async move {
            while own.cluster().call(shard, small.clone()).await != Ok(StepReply::Done) {}
        });
        sleep(Duration::from_millis(20)).await;
        let abort = Call::Tell(holder, Notice::Abort);
        client.cluster().call(shard, abort).await.expect("an abort");
        let freed = now();
        assert_eq!(large.await.expect("it panicked"), Reply::ok());
        small.await.expect("it panicked");
        assert!(freed.elapsed() < Duration::from_millis(500));
    })
    .await;
}

#[simulated::test]
async fn a_large_write_outwaits_a_lock_and_holds_no_higher_key_meanwhile() {
    tiny_slices();
    on(2, |cluster| async move {
        let (shards, client) = (KvOptions::default().shards, cluster.client());
        let of = |shard| {
            let all = (1000..).map(|n| format!("k{n}"));
            let own = all.filter(|key| kv_client::slot::shard(key.as_bytes(), shards) == shard);
            Vec::from_iter(own.take(8))
        };
        let keys = [of(0), of(shards - 1)].concat();
        let holder = lock(&cluster, 0, &keys[7]).await;
        let line = format!("mset{}", words(16, |n| format!("{} large", keys[n])));
        let large = world::sync::spawn(async move {
            let (mut redis, patience) = (proxy(1).await, Duration::from_secs(20));
            redis.exchange(&commands(&line), patience).await.remove(0)
        });
        let tell = |notice| client.cluster().call(0, Call::Tell(holder, notice));
        let (mut other, read) = (proxy(2).await, format!("get {}", keys[8]));
        for _ in 0..20 {
            sleep(Duration::from_millis(500)).await;
            tell(Notice::Renew).await.expect("it lives");
            let asked = now();
            assert_eq!(ask(&mut other, &read).await, Reply::Null);
            assert!(asked.elapsed() < Duration::from_millis(500));
        }
        tell(Notice::Abort).await.expect("an abort");
        assert_eq!(large.await.expect("it panicked"), Ok(Reply::ok()));
        assert_eq!(ask(&mut other, &read).await, Reply::bulk("large"));
    })
    .await;
}

#[simulated::test]
async fn a_script_scans_in_pages_that_lua_can_unpack_and_sees_its_own_keys() {
    on(2, |_| async move {
        let mut redis = proxy(1).await;
        assert_eq!(ask(&mut redis, &mset(9000, 1)).await, Reply::ok());
        let sweep = "redis.call('set', 'knew', 1) redis.call('del', 'k7')
            local cursor, found = '0', 0
            repeat
                local page = redis.call('scan', cursor, 'match', 'k*')
                cursor, found = page[1], found + #page[2]
                if #page[2] > 0 then redis.call('del', unpack(page[2])) end
            until cursor == '0'
            return found";
        let request = [command(&[b"eval", sweep.as_bytes(), b"0"])];
        let answers = redis.exchange(&request, Duration::from_secs(60)).await;
        assert_eq!(answers, [Ok(Reply::Integer(9000))]);
        assert_eq!(ask(&mut redis, "dbsize").await, Reply::Integer(0));
    })
    .await;
}

#[simulated::test]
async fn a_scan_waits_for_the_locks_of_its_own_database_only() {
    on(1, |cluster| async move {
        let mut redis = proxy(1).await;
        let shard = kv_client::slot::shard(b"{t}", KvOptions::default().shards);
        ask(&mut redis, "select 1;set {t}small v").await;
        let (id, began) = (lock(&cluster, shard, "{t}a").await, now());
        let mut claim = kv_wire::txn::Claim::default();
        claim
            .keys
            .insert(kv_redis::database::key(2, &"{t}b".into()), false);
        let more = kv_wire::step::Step::LockMore(id, claim);
        cluster
            .client()
            .cluster()
            .step(shard, more.into())
            .await
            .expect("a lock");
        let keys = ask(&mut redis, "keys *").await;
        assert_eq!(keys, Reply::Array(vec![Reply::bulk("{t}small")]));
        assert!(began.elapsed() < Duration::from_secs(1));
        for database in [0, 2] {
            let line = commands(&format!("select {database};keys *"));
            let answers = proxy(1)
                .await
                .exchange(&line, Duration::from_millis(300))
                .await;
            assert!(answers[1].is_err(), "{answers:?}");
        }
    })
    .await;
}

#[simulated::test]
async fn the_cluster_port_waits_for_a_lock_for_more_than_half_of_its_time() {
    let cluster = groups(2).await;
    let [low, high] = two_keys(&cluster).await;
    let group = cluster.config().await.shards[0].expect("it is served");
    let address = redis_address(RedisPort::Cluster, group, cluster.leader(group).await);
    let test = async move {
        Threshold::SliceBytes.lower(64);
        let behind = async |line: String| {
            let mut own = Connection::open(&address).await.expect("it is open");
            sleep(Duration::from_millis(200)).await;
            let began = world::clock::now();
            let reply = ask(&mut own, &line).await;
            assert!(!matches!(reply, Reply::Error(_)), "{line}: {reply:?}");
            began.elapsed()
        };
        // Each write holds its locks a little longer than the last.
        let (mut writer, mut bytes) = (proxy(1).await, 4000);
        loop {
            let long = format!("mset {low} {0} {high} {0}", "v".repeat(bytes));
            let (_, read, write) = futures_util::future::join3(
                ask(&mut writer, &long),
                behind(format!("strlen {low}")),
                behind(format!("set {low} short")),
            )
            .await;
            if read.min(write) > Duration::from_millis(2200) {
                break;
            }
            bytes += bytes / 5;
            assert!(bytes < 1 << 20, "nobody waits for the locks");
        }
    };
    cluster.nodes.run(test).await;
    cluster.nodes.finish().await;
}
