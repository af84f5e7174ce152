//! More is asked of a server than it can do: what it admits finishes, the rest is refused, and
//! those who only wait take nothing from the others.

use super::counts::{first_proxy, on};
use super::*;
use kv_client::WriteError;
use kv_thresholds::Threshold;
use world::clock::now;
use world::disk::SimDiskOptions;

const SECOND: Duration = Duration::from_secs(1);
/// The charge of the connection that asks for `INFO`.
const OWN_CHARGE: u64 = 4 << 10;

/// A number in the reply to `INFO`.
async fn info(redis: &mut Connection, name: &str) -> u64 {
    let text = format!("{:?}", ask(redis, "info clients memory stats").await);
    let (_, rest) = text.split_once(&format!("\\n{name}:")).expect(name);
    let digits = rest.split('\\').next().unwrap_or_default();
    digits.parse().expect("a number")
}

/// Writes and reads a value of 50 KB, and asserts that this takes no wait.
async fn is_served_at_once(key: &str) {
    let (mut redis, value, began) = (proxy(1).await, "x".repeat(50_000), now());
    let reply = ask(&mut redis, &format!("set {key} {value};get {key}")).await;
    assert!(reply == Reply::bulk(value) && began.elapsed() < SECOND / 2);
}

fn slow_down_disks(cluster: &KvCluster) {
    for key in (1..=cluster.groups()).flat_map(|group| cluster.group(group)) {
        let (disk, least) = (cluster.nodes.disk(key), Duration::from_millis(60));
        disk.set_options(SimDiskOptions {
            latency: (least, least * 5 / 4),
            ..disk.options()
        });
    }
}

#[simulated::test]
async fn thousands_of_blocked_clients_have_no_charge_and_those_that_hang_up_take_no_job() {
    const WORKERS: usize = 2000;
    Threshold::AccountBytes.lower(1 << 20);
    on(1, |_| async move {
        let block = |_, mut redis: Connection| async move {
            let pop = commands("brpop jobs 0");
            redis.send(&pop).await.expect("it is open");
            redis
        };
        let (mut workers, mut redis) = (crowd(WORKERS, first_proxy, block).await, proxy(1).await);
        sleep(SECOND).await;
        assert_eq!(info(&mut redis, "blocked_clients").await, WORKERS as u64);
        assert!(info(&mut redis, "charged_memory").await <= OWN_CHARGE);
        is_served_at_once("page").await;

        workers.truncate(WORKERS / 2);
        sleep(SECOND / 10).await;
        ask(&mut redis, &format!("lpush jobs{}", " job".repeat(WORKERS))).await;
        for worker in &mut workers {
            assert!(matches!(worker.reply().await, Ok(Reply::Array(_))));
        }
        sleep(SECOND).await;
        let left = ask(&mut redis, "llen jobs").await;
        assert_eq!(left, Reply::count(WORKERS / 2));
    })
    .await;
}

#[simulated::test]
async fn a_flood_for_a_group_that_is_down_leaves_room_for_the_other() {
    Threshold::AccountBytes.lower(4 << 20);
    on(2, |cluster| async move {
        let mut keys = two_keys(&cluster).await;
        if cluster.config().await.shards[0] != Some(1) {
            keys.reverse();
        }
        let ([near, far], down) = (keys, cluster.group(2));
        is_served_at_once(&near).await;
        let script = format!("eval return(redis.call('strlen',KEYS[1])) 1 {near}");
        let mut redis = proxy(1).await;
        ask(&mut redis, &script).await;
        sleep(SECOND).await;
        down.iter().for_each(|key| cluster.nodes.pause(*key));
        let flood = |n: usize, mut redis: Connection| {
            let line = match n % 2 {
                0 => vec![format!("get {far}"); 200].join(";"),
                _ => format!("multi;incr {{{near}}}{n};incr {far};exec"),
            };
            async move {
                redis.send(&commands(&line)).await.expect("it is open");
                redis
            }
        };
        let waiting = crowd(200, first_proxy, flood).await;
        sleep(SECOND / 2).await;
        is_served_at_once(&near).await;
        let began = now();
        assert_eq!(ask(&mut redis, &script).await, Reply::Integer(50_000));
        // It may wait half a second for the library of scripts, which can be in either group.
        assert!(began.elapsed() < SECOND);
        down.iter().for_each(|key| cluster.nodes.resume(*key));
        drop(waiting);
    })
    .await;
}

/// Slow disks and small batches let only some dozens of transactions a second through.
#[simulated::test]
async fn under_overload_each_transaction_takes_effect_or_is_refused_in_time() {
    Threshold::BatchScripts.lower(16);
    Threshold::AdmittedJobs.lower(8);
    on(2, |cluster| async move {
        slow_down_disks(&cluster);
        let [one, other] = two_keys(&cluster).await;
        let client = |n, mut redis: Connection| {
            let line = format!("multi;incr {{{one}}}{n};incr {{{other}}}{n};strlen {one};exec");
            let check = format!("exists {{{one}}}{n} {{{other}}}{n}");
            async move {
                let reply = redis.exchange(&commands(&line), 5 * SECOND).await.pop();
                let is_done = matches!(reply, Some(Ok(Reply::Array(_))));
                let is_refused = format!("{reply:?}").contains("UNAVAILABLE");
                assert!(is_done || is_refused, "{reply:?}");
                sleep(5 * SECOND).await;
                assert_eq!(
                    ask(&mut redis, &check).await,
                    Reply::count(2 * usize::from(is_done))
                );
                is_done
            }
        };
        let all = crowd(1500, first_proxy, client).await;
        let (done, mut redis) = (all.iter().filter(|is| **is).count(), proxy(1).await);
        let refused = info(&mut redis, "refused_transactions").await as usize;
        assert!(done >= 16 && refused > 0, "{done} done, {refused} refused");
        assert_eq!(info(&mut redis, "waiting_transactions").await, 0);
        assert!(info(&mut redis, "charged_memory").await <= OWN_CHARGE);
    })
    .await;
}

/// A transaction batch has two jobs here, so many batches wait for each other at the locks.
#[simulated::test]
async fn under_overload_each_transaction_on_hot_keys_takes_effect_or_is_refused_in_time() {
    Threshold::BatchScripts.lower(2);
    on(2, |cluster| async move {
        let [one, other] = two_keys(&cluster).await;
        slow_down_disks(&cluster);
        let address = |n| redis_address(RedisPort::Proxy, 1 + n as u64 % 2, 1 + n as u64 % 3);
        let client = |_, mut redis: Connection| {
            let script = "redis.call('incr',KEYS[1])\treturn(redis.call('incr',KEYS[2]))";
            let line = format!("eval {script} 2 {one} {other}");
            async move {
                let reply = redis.exchange(&commands(&line), 5 * SECOND).await.pop();
                let is_done = matches!(reply, Some(Ok(Reply::Integer(_))));
                let is_refused = format!("{reply:?}").contains("UNAVAILABLE");
                assert!(is_done || is_refused, "{reply:?}");
                is_done
            }
        };
        let all = crowd(180, address, client).await;
        let done = all.iter().filter(|is| **is).count();
        assert!((4..all.len()).contains(&done), "{done} are done");
        sleep(10 * SECOND).await;
        let count = ask(&mut proxy(1).await, &format!("get {one}")).await;
        assert_eq!(number(&count), done as i64);
    })
    .await;
}

/// An entry has the work for a few of these copies, and the disks commit few entries a second.
#[simulated::test]
async fn a_flood_of_copies_is_refused_in_time_and_keeps_no_other_write_waiting() {
    Threshold::LightWork.lower(128 << 10);
    on(1, |cluster| async move {
        let (mut redis, value) = (proxy(1).await, "x".repeat(20_000));
        ask(&mut redis, &format!("set {{a}} {value}")).await;
        slow_down_disks(&cluster);
        let client = |n, mut redis: Connection| async move {
            let line = match n {
                0 => "set other 1".to_owned(),
                _ => format!("copy {{a}} {{a}}{n}"),
            };
            sleep(SECOND / 2 * u32::from(n == 0)).await;
            let began = now();
            let reply = redis.exchange(&commands(&line), 5 * SECOND).await.pop();
            let is_done = matches!(reply, Some(Ok(_)));
            let is_refused = format!("{reply:?}").contains("UNAVAILABLE");
            assert!(is_done || is_refused, "{reply:?}");
            assert!(n > 0 || is_done && began.elapsed() < SECOND / 2);
            is_done
        };
        let all = crowd(1500, first_proxy, client).await;
        let done = all.iter().filter(|is| **is).count();
        assert_eq!(ask(&mut redis, "dbsize").await, Reply::count(1 + done));
        let refused = info(&mut redis, "refused_copies").await;
        assert!(done > 50 && refused > 0, "{done} done, {refused} refused");
        assert_eq!(info(&mut redis, "refused_writes").await, 0);
    })
    .await;
}

#[simulated::test]
async fn writes_that_go_alone_are_admitted_too() {
    Threshold::AdmittedCommands.lower(16);
    on(1, |_| async move {
        let mut redis = proxy(1).await;
        let before = info(&mut redis, "admitted_writes").await;
        let client = |n, mut redis: Connection| async move {
            assert_eq!(ask(&mut redis, &format!("getset {n} v")).await, Reply::Null);
        };
        crowd(100, first_proxy, client).await;
        assert!(info(&mut redis, "admitted_writes").await >= before + 100);
        assert_eq!(info(&mut redis, "waiting_writes").await, 0);
    })
    .await;
}

#[simulated::test]
async fn reads_of_the_rust_client_wait_in_it_only_for_those_of_their_own_group() {
    on(2, |cluster| async move {
        let mut keys = two_keys(&cluster).await;
        if cluster.config().await.shards[0] != Some(1) {
            keys.reverse();
        }
        let ([near, far], down) = (keys, cluster.group(2));
        let client = cluster.client_within(SECOND / 2);
        let get = |client: &kv_client::Client| {
            let (client, far) = (client.clone(), far.clone());
            world::sync::spawn(async move { client.get(far.as_bytes()).await })
        };
        let patient = client.with_timeout(10 * SECOND);
        assert_eq!(patient.get(far.as_bytes()).await, Ok(None));
        assert_eq!(patient.get(near.as_bytes()).await, Ok(None));
        down.iter().for_each(|key| cluster.nodes.pause(*key));
        let all = Vec::from_iter((0..2500).map(|_| get(&patient)));
        sleep(SECOND / 100).await;
        assert_eq!(client.get(near.as_bytes()).await, Ok(None));
        let hurried = format!("{:?}", get(&client).await);
        assert!(hurried.contains("earlier reads"), "{hurried}");
        down.iter().for_each(|key| cluster.nodes.resume(*key));
        for one in all {
            assert_eq!(one.await.expect("a client panicked"), Ok(None));
        }
    })
    .await;
}

#[simulated::test]
async fn a_flood_of_the_rust_client_takes_effect_or_is_refused_in_time() {
    on(1, |cluster| async move {
        let client = cluster.client_within(2 * SECOND);
        client.put(b"count", b"0").await.expect("it is idle");
        slow_down_disks(&cluster);
        let increment = |_| {
            let client = client.clone();
            world::sync::spawn(async move {
                let (began, result) = (now(), client.increment(b"count", 1).await);
                assert!(result.is_ok() || began.elapsed() >= 2 * SECOND);
                result
            })
        };
        let (all, mut done) = (Vec::from_iter((0..8000).map(increment)), 0);
        for one in all {
            match one.await.expect("a client panicked") {
                Ok(_) => done += 1,
                Err(error) => assert!(matches!(error, WriteError::Unavailable(_)), "{error}"),
            }
        }
        assert!((256..8000).contains(&done), "{done} are done");
        assert_eq!(client.increment(b"count", 0).await, Ok(done));
    })
    .await;
}

#[simulated::test]
async fn a_reply_beyond_one_frame_comes_through_any_server() {
    on(2, |_| async move {
        let value = "x".repeat(4 << 20);
        for n in 0..3 {
            ask(&mut proxy(1).await, &format!("set {{a}}{n} {value}")).await;
        }
        for group in [1, 2] {
            let reply = ask(&mut proxy(group).await, "mget {a}0 {a}1 {a}2").await;
            assert!(reply == Reply::Array(vec![Reply::bulk(value.clone()); 3]));
        }
    })
    .await;
}
