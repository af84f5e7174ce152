//! Scripts and functions wait neither for their cache, nor for a quorum round before their entry.

use super::*;
use world::clock::now;
use world::observe::sink::hits;

/// The zones of a client beside the leader of group 1, and beside a follower.
const PLACES: [u64; 2] = [1, 3];
const RENEWED: &str = "script: the lease is renewed in the background";
const EXPIRE_FIELD: &str =
    "redis.call('hset',KEYS[1],'f',1)return(redis.call('hexpire',KEYS[1],99,'fields',1,'f')[1])";
const READ: &str = "return(redis.call('get',KEYS[1]))";

/// Adds a job under a key that it does not name. It is as long as a script of BullMQ.
fn add_job() -> String {
    let add = "local\tid=redis.call('incr',KEYS[1])redis.call('hset',ARGV[1]..id,'f',1)return(id)";
    format!("{add}--{}", "x".repeat(20_000))
}

fn digest(source: &str) -> String {
    kv_script::digest(source.as_bytes())
}

/// The round trips of a command whose reply is a number.
async fn trips_of(redis: &mut Connection, line: &str) -> u64 {
    trips(async { number(&ask(redis, line).await) }).await
}

/// Sends a command until servers have its code, and sessions for its keys.
async fn warm_up(redis: &mut Connection, line: &str) {
    for _ in 0..3 {
        number(&ask(redis, line).await);
    }
}

/// Loads or replaces the function `add`, which adds `step` to its key.
async fn load_add(redis: &mut Connection, step: i64) {
    let source = format!(
        "#!lua name=sums\nredis.register_function('add', function(keys) \
         return redis.call('incrby', keys[1], {step}) end)"
    );
    let load = ["function", "load", "replace", &source].map(str::as_bytes);
    let answers = redis
        .exchange(&[command(&load)], Duration::from_secs(60))
        .await;
    assert!(matches!(answers[..], [Ok(Reply::Bulk(_))]), "{answers:?}");
}

#[simulated::test]
async fn a_script_takes_one_trip_beside_its_leader_also_after_a_pause() {
    across(2, |zones| async move {
        let (tag, source) = (tags(&zones, 1).await.remove(0), add_job());
        let calls = [
            (format!("eval {source} 1 {tag}id {tag}job"), [1, 3]),
            (
                format!("evalsha {} 1 {tag}id {tag}job", digest(&source)),
                [1, 3],
            ),
            (format!("eval {READ} 1 {tag}id"), [1, 2]),
            // No entry validates the time of a leader, so a quorum confirms it.
            (format!("eval {EXPIRE_FIELD} 1 {tag}hash"), [2, 4]),
        ];
        for (place, zone) in PLACES.into_iter().enumerate() {
            let mut redis = client(zone).await;
            for (line, goal) in &calls {
                warm_up(&mut redis, line).await;
                for pause_ms in [0, 110, 2500] {
                    sleep(Duration::from_millis(pause_ms)).await;
                    let taken = trips_of(&mut redis, line).await;
                    assert_eq!(taken, goal[place], "{line:.20} in {zone}, {pause_ms} ms");
                }
            }
        }
    })
    .await;
}

#[simulated::test]
async fn the_lease_of_scripts_holds_across_a_long_link() {
    across(2, |zones| async move {
        let (tag, source) = (tags(&zones, 1).await.remove(0), add_job());
        let (mut redis, long) = (client(1).await, Duration::from_millis(80));
        ask(&mut redis, &format!("script load {source}")).await;
        let line = format!("evalsha {} 1 {tag}id {tag}job", digest(&source));
        warm_up(&mut redis, &line).await;
        zones.set_round_trip(long);
        sleep(Duration::from_secs(2)).await;
        for _ in 0..20 {
            let began = now();
            number(&ask(&mut redis, &line).await);
            assert!(began.elapsed() < long * 3 / 2, "{:?}", began.elapsed());
            sleep(Duration::from_millis(30)).await;
        }
    })
    .await;
}

#[simulated::test]
async fn an_idle_server_renews_slowly_hears_of_a_flush_and_then_asks_no_more() {
    across(2, |_| async move {
        let (mut idle, mut other) = (client(3).await, client(1).await);
        let script = digest("return(7)");
        ask(&mut idle, "script load return(7)").await;
        let call = format!("evalsha {script} 0");
        assert_eq!(ask(&mut idle, &call).await, Reply::Integer(7));
        let before = hits(RENEWED);
        sleep(Duration::from_secs(5)).await;
        let renewals = hits(RENEWED) - before;
        assert!((6..=10).contains(&renewals), "{renewals} renewals");

        assert_eq!(ask(&mut other, "script flush").await, Reply::ok());
        let exists = ask(&mut idle, &format!("script exists {script}")).await;
        assert_eq!(exists, integers(&[0]));
        let reply = ask(&mut idle, &call).await;
        assert!(matches!(&reply, Reply::Error(text) if text.starts_with("NOSCRIPT")));
        let before = hits(RENEWED);
        sleep(Duration::from_secs(3)).await;
        assert_eq!(hits(RENEWED), before);
    })
    .await;
}

#[simulated::test]
async fn a_function_checks_its_library_beside_its_run() {
    across(2, |zones| async move {
        let line = format!("fcall add 1 {}", tags(&zones, 1).await[0]);
        load_add(&mut client(1).await, 1).await;
        for (zone, goal) in PLACES.into_iter().zip([3, 4]) {
            let mut redis = client(zone).await;
            warm_up(&mut redis, &line).await;
            let before = hits("script: a function has run beside the check of its library");
            let taken = trips_of(&mut redis, &line).await;
            assert!(taken <= goal, "{taken} round trips in zone {zone}");
            assert!(hits("script: a function has run beside the check of its library") > before);
            // The calls of a pipeline share one check, which comes before their run.
            let taken = trips_of(&mut redis, &[&line[..]; 10].join(";")).await;
            assert!(taken <= goal + 1, "{taken} for a pipeline in zone {zone}");
        }
    })
    .await;
}

#[simulated::test]
async fn a_replaced_or_deleted_function_takes_no_effect() {
    across(2, |zones| async move {
        let (key, mut admin) = (tags(&zones, 1).await.remove(0), client(2).await);
        let (line, mut sum) = (format!("fcall add 1 {key}"), 0);
        for (zone, removal) in [(1, "function delete sums"), (3, "function flush")] {
            let mut redis = client(zone).await;
            for step in [1, 100] {
                load_add(&mut admin, step).await;
                for _ in 0..2 {
                    sum += step;
                    assert_eq!(ask(&mut redis, &line).await, Reply::Integer(sum));
                }
            }
            assert_eq!(ask(&mut admin, removal).await, Reply::ok());
            let reply = ask(&mut redis, &line).await;
            assert_eq!(reply, Reply::error("Function not found"));
            assert_eq!(number(&ask(&mut redis, &format!("get {key}")).await), sum);
        }
        assert_eq!(
            hits("script: a function has changed, and its run is discarded"),
            4
        );
    })
    .await;
}

/// The other members may elect a leader and free the lock at any time.
#[simulated::test]
async fn a_leader_without_a_quorum_answers_no_script_that_writes_nothing() {
    across(1, |zones| async move {
        let cluster = &zones.cluster;
        let lock = "eval return(redis.call('exists',KEYS[1])==1\tand\t0\t\
                    or\tredis.call('incr',KEYS[1])) 1 lock";
        let fail = "eval return(redis.call('incr',KEYS[1])) 1 text";
        let [mut locking, mut failing] = [client(1).await, client(1).await];
        warm_up(&mut locking, lock).await;
        let failed = ask(&mut failing, &format!("set text a;{fail}")).await;
        assert!(matches!(failed, Reply::Error(_)), "{failed:?}");

        let before = hits("read: a leader answers before it asks a quorum");
        let [old, second, third] = [1, 2, 3].map(|node| cluster.key(1, node));
        cluster.nodes.partition(&[&[old], &[second, third]]);
        let (lock, fail, limit) = (commands(lock), commands(fail), Duration::from_secs(2));
        let (locked, failed) = tokio::join!(
            locking.exchange(&lock, limit),
            failing.exchange(&fail, limit)
        );
        assert!(hits("read: a leader answers before it asks a quorum") > before);
        assert!(locked[0].is_err(), "{locked:?}");
        assert!(failed[0].is_err(), "{failed:?}");
        cluster.nodes.heal();
    })
    .await;
}

#[simulated::test]
async fn a_script_that_writes_does_not_wait_for_the_round_of_those_that_read() {
    across(1, |_| async move {
        let read = format!("eval {READ} 1 other");
        let write = "eval return(redis.call('incr',KEYS[1])) 1 sum";
        let (mut reader, mut writer) = (client(1).await, client(1).await);
        warm_up(&mut reader, &read).await;
        warm_up(&mut writer, write).await;
        for _ in 0..20 {
            let taken = tokio::join!(trips_of(&mut reader, &read), trips_of(&mut writer, write));
            assert_eq!(taken, (1, 1));
        }
    })
    .await;
}

#[simulated::test]
async fn a_flush_that_fails_does_not_wait_beyond_its_timeout() {
    across(1, |zones| async move {
        let (cluster, mut redis) = (&zones.cluster, client(1).await);
        ask(&mut redis, "script load return(7)").await;
        let [first, second, third] = [1, 2, 3].map(|node| cluster.key(1, node));
        cluster.nodes.partition(&[&[first], &[second], &[third]]);
        let (flush, began) = (commands("script flush"), now());
        let answers = redis.exchange(&flush, Duration::from_secs(10)).await;
        let took = began.elapsed();
        cluster.nodes.heal();
        assert!(answers[0].is_err(), "{answers:?}");
        assert!(took < Duration::from_millis(4500), "{took:?}");
    })
    .await;
}
