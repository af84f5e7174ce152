//! An outage loses no job: elements that were popped for a client which never gets them go back,
//! and the transaction in which a worker records a job waits.

use super::lock_owners::first_shard;
use super::*;
use sim_tests::sim::Key;
use world::observe::sink::hits;

pub(super) const SECOND: Duration = Duration::from_secs(1);
pub(super) const FILL: &str = "del l s z;rpush l a b c;sadd s a b c;zadd z 1 a 2 b 3 c";
pub(super) const SHOW: &str = "lrange l 0 -1;smismember s a b c;zrange z 0 -1 withscores";

/// Runs a test on the clients' machine, with a cluster of some groups.
pub(super) async fn with<F>(count: u64, test: impl FnOnce(KvCluster) -> F)
where
    F: Future<Output = ()> + Send + 'static,
{
    let cluster = groups(count).await;
    cluster.nodes.run(test(cluster.clone())).await;
    cluster.nodes.finish().await;
}

pub(super) async fn open(port: RedisPort, group: u64, node: u64) -> Connection {
    let address = redis_address(port, group, node);
    Connection::open(&address).await.expect("it listens")
}

/// The followers of group 1 stand still for seven seconds, while `meanwhile` runs.
async fn outage(cluster: &KvCluster, meanwhile: impl Future<Output = ()>) {
    let leader = cluster.key(1, cluster.leader(1).await);
    let others = Vec::<Key>::from_iter(cluster.group(1).into_iter().filter(|key| *key != leader));
    pause(cluster, &others, meanwhile).await;
}

/// The same for any servers.
async fn pause(cluster: &KvCluster, servers: &[Key], meanwhile: impl Future<Output = ()>) {
    servers.iter().for_each(|key| cluster.nodes.pause(*key));
    let resume = async {
        sleep(7 * SECOND).await;
        servers.iter().for_each(|key| cluster.nodes.resume(*key));
    };
    tokio::join!(meanwhile, resume);
    sleep(5 * SECOND).await;
}

#[simulated::test]
async fn pops_that_get_an_error_in_an_outage_take_nothing() {
    with(1, |cluster| async move {
        for port in PORTS {
            // Pops whose leader is deposed may never commit, and then nothing has to go back.
            let returned = hits("pop: its elements go back");
            for outages in (0..).take_while(|_| hits("pop: its elements go back") == returned) {
                assert!(outages < 5, "no pop of the {port:?} port commits");
                pop_during_an_outage(&cluster, port).await;
            }
        }
    })
    .await;
}

/// All pops get an error, and afterwards the collections are as before.
async fn pop_during_an_outage(cluster: &KvCluster, port: RedisPort) {
    let mut redis = open(port, 1, cluster.leader(1).await).await;
    // The first pop opens the session of the cluster port.
    pipe(&mut proxy(1).await, &format!("{FILL};lpush l x")).await;
    ask(&mut redis, "lpop l").await;
    let before = pipe(&mut redis, SHOW).await;
    let pops = async {
        let pops = commands("lpop l;lpop l;rpop l;spop s 2;zpopmin z;zpopmax z 2");
        let answers = redis.exchange(&pops, 6 * SECOND).await;
        assert!(answers.iter().all(Result::is_err), "{answers:?}");
    };
    outage(cluster, pops).await;
    assert_eq!(pipe(&mut proxy(1).await, SHOW).await, before, "{port:?}");
}

/// Lets a worker of a follower's proxy port pop. The pop commits, but the follower hears of that
/// only after the worker has hung up and the commands `between` were answered.
pub(super) async fn abandon(cluster: &KvCluster, pop: &str, between: &str) {
    let leader = cluster.leader(1).await;
    let follower = leader % 3 + 1;
    let mut redis = open(RedisPort::Proxy, 1, leader).await;
    let mut worker = open(RedisPort::Proxy, 1, follower).await;
    // These writes open the sessions of the worker's server.
    for lines in [
        "rpush l x;rpop l",
        "sadd s x;srem s x",
        "zadd z 0 x;zrem z x",
    ] {
        pipe(&mut worker, lines).await;
    }
    let before = pipe(&mut redis, SHOW).await;
    for other in [leader, follower % 3 + 1] {
        (cluster.nodes).cut(cluster.key(1, other), cluster.key(1, follower));
    }
    worker.send(&commands(pop)).await.expect("it is open");
    sleep(SECOND + SECOND / 10).await;
    assert_ne!(pipe(&mut redis, SHOW).await, before, "{pop} has committed");
    drop(worker);
    pipe(&mut redis, between).await;
    cluster.nodes.heal();
    sleep(5 * SECOND).await;
}

#[simulated::test]
async fn a_return_respects_what_was_done_to_its_key_meanwhile() {
    with(1, |cluster| async move {
        for (pop, between, read, right) in [
            ("lpop l 3", "ping", "lrange l 0 -1", "a b c"),
            ("rpop l 2", "rpush l d", "lrange l 0 -1", "a d b c"),
            ("lpop l 3", "del l", "lrange l 0 -1", ""),
            ("lpop l 3", "del l;rpush l d", "lrange l 0 -1", "d"),
            ("lpop l 3", "flushall", "lrange l 0 -1", ""),
            ("lpop l 3", "pexpire l 1", "lrange l 0 -1", ""),
            ("lpop l 3", "lrem l 0 b", "lrange l 0 -1", "a c"),
            ("lpop l", "rename l other", "lrange l 0 -1", ""),
            ("lpop l 3", "set l text", "mget l", "text"),
            ("spop s 3", "srem s a c", "smembers s", "b"),
            ("zpopmin z 3", "zadd z 9 a;zrem z b", "zrange z 0 -1", "c a"),
        ] {
            pipe(&mut proxy(1).await, FILL).await;
            abandon(&cluster, pop, between).await;
            let right = right
                .split_whitespace()
                .map(|word| Reply::bulk(word.to_owned()));
            let found = ask(&mut proxy(1).await, read).await;
            assert_eq!(found, Reply::Array(right.collect()), "{pop}, {between}");
        }
    })
    .await;
}

#[simulated::test]
async fn a_queue_that_a_pop_has_emptied_comes_back_with_its_ttl() {
    with(1, |cluster| async move {
        pipe(&mut proxy(1).await, &format!("{FILL};expire l 100")).await;
        abandon(&cluster, "lpop l 3", "ping").await;
        let found = pipe(&mut proxy(1).await, "llen l;ttl l").await;
        let is_right = matches!(found[..], [Reply::Integer(3), Reply::Integer(85..=95)]);
        assert!(is_right, "{found:?}");
        let follower = cluster.leader(1).await % 3 + 1;
        let stats = ask(&mut open(RedisPort::Proxy, 1, follower).await, "info stats").await;
        assert!(
            format!("{stats:?}").contains("abandoned_pops:1"),
            "{stats:?}"
        );
    })
    .await;
}

/// The worker hangs up at each moment around the end of the lock for which its pop waits.
#[simulated::test]
async fn a_blocking_pop_under_locks_loses_no_job_and_doubles_none() {
    with(2, |cluster| async move {
        let ([near, far], client) = (two_keys(&cluster).await, cluster.client());
        let (mut redis, pop) = (proxy(1).await, commands(&format!("blpop {near} {far} 0")));
        for step in 0..40 {
            ask(&mut redis, &format!("del {far};rpush {far} job")).await;
            let holder = client.cluster().lock(first_shard(&near)).await;
            let (holder, mut worker) = (holder.expect("it is free"), proxy(2).await);
            worker.send(&pop).await.expect("it is open");
            holder.during(sleep(SECOND * 3 / 2)).await;
            holder.release().await;
            sleep(step * Duration::from_millis(5)).await;
            worker.shut_down().await;
            let is_received = matches!(worker.reply().await, Ok(Reply::Array(_)));
            sleep(3 * SECOND).await;
            let left = number(&ask(&mut redis, &format!("llen {far}")).await);
            assert_eq!(left + i64::from(is_received), 1, "step {step}");
        }
        assert!(hits("pop: its elements go back") > 0);
    })
    .await;
}

/// The followers stand still at each moment around the end of the lock for which a pop waits.
#[simulated::test]
async fn a_pop_that_has_met_a_lock_on_the_cluster_port_loses_no_job() {
    with(1, |cluster| async move {
        let key = String::from_utf8(cluster.key_of(0, 0)).expect("text");
        let (client, pop) = (cluster.client(), commands(&format!("lpop {key}")));
        for step in 0..30 {
            pipe(&mut proxy(1).await, &format!("del {key};rpush {key} job")).await;
            let leader = cluster.leader(1).await;
            let mut worker = open(RedisPort::Cluster, 1, leader).await;
            let mut followers = Vec::from_iter(cluster.group(1));
            followers.retain(|key| *key != cluster.key(1, leader));
            let holder = client.cluster().lock(first_shard(&key)).await;
            let holder = holder.expect("it is free");
            worker.send(&pop).await.expect("it is open");
            holder.during(sleep(SECOND / 2)).await;
            let late_outage = async {
                sleep(step * Duration::from_millis(3)).await;
                pause(&cluster, &followers, async {}).await;
            };
            let (.., reply) = tokio::join!(holder.release(), late_outage, worker.reply());
            let is_received = matches!(reply, Ok(Reply::Bulk(_)));
            let left = number(&ask(&mut proxy(1).await, &format!("llen {key}")).await);
            assert_eq!(left + i64::from(is_received), 1, "step {step}");
        }
        assert!(hits("pop: its elements go back") > 0);
    })
    .await;
}

/// A worker of Celery records each job that it has popped in such a transaction, and drops the job
/// after an error. Other connections of its server write at the same moment.
#[simulated::test]
async fn a_transaction_outlasts_an_outage_and_its_client_is_kept_waiting() {
    with(2, |cluster| async move {
        let mut keys = two_keys(&cluster).await;
        if cluster.config().await.shards[0] != Some(1) {
            keys.reverse();
        }
        let [near, far] = keys;
        let mut count = 0;
        for second in [format!("{{{near}}}2"), far] {
            for (group, is_led, first) in [(1, true, ""), (1, false, ""), (2, true, "select 0;")] {
                let node = (cluster.leader(group).await - u64::from(is_led)) % 3 + 1;
                let lines = format!("{first}multi;incr {near};hset {second} f v;exec");
                let mut worker = open(RedisPort::Proxy, group, node).await;
                let mut other = open(RedisPort::Proxy, group, node).await;
                pipe(&mut worker, &lines).await;
                count += 2;
                let work = async {
                    let (set, all) = (commands(&format!("set {{{near}}}3 v")), commands(&lines));
                    other.send(&set).await.expect("it is open");
                    worker.send(&all).await.expect("it is open");
                    let mut last = Reply::Null;
                    for _ in all {
                        let heard = tokio::time::timeout(SECOND * 9 / 2, worker.reply()).await;
                        last = heard.expect("a reply in time").expect("it is open");
                    }
                    assert_eq!(last, integers(&[count, 0]), "{lines} at {group}-{node}");
                };
                // A follower that stands still could not serve the worker.
                if is_led {
                    outage(&cluster, work).await;
                } else {
                    let others = (1..=3).filter(|other| *other != node);
                    let others = Vec::from_iter(others.map(|other| cluster.key(1, other)));
                    pause(&cluster, &others, work).await;
                }
            }
        }
    })
    .await;
}

/// A worker of RQ quits at an error, and leaves the job that it has taken. Any client that may
/// give up after 5 s still gets its error before that.
#[simulated::test]
async fn only_a_worker_of_rq_waits_through_an_outage() {
    with(1, |cluster| async move {
        for (count, (queue, waits)) in (1..).zip([("rq:queue:default", true), ("jobs", false)]) {
            let node = cluster.leader(1).await;
            let lines = format!("rpush {queue} a;blmove {queue} taken left right 405");
            let mut writer = open(RedisPort::Proxy, 1, node).await;
            let mut reader = open(RedisPort::Proxy, 1, node).await;
            pipe(&mut writer, &lines).await;
            pipe(&mut reader, &lines).await;
            let patience = if waits { 12 } else { 5 } * SECOND;
            let work = async {
                let (write, read) = (commands("incr n"), commands("llen q"));
                let written = writer.exchange(&write, patience);
                let read = async {
                    sleep(SECOND).await;
                    reader.exchange(&read, patience).await
                };
                let (mut written, mut read) = tokio::join!(written, read);
                let replies = [written.remove(0), read.remove(0)];
                // The errors are UNKNOWN or UNAVAILABLE.
                let shown = format!("{replies:?}");
                match waits {
                    true => assert_eq!(
                        replies.map(Result::ok),
                        [count, 0].map(|n| Some(Reply::Integer(n)))
                    ),
                    false => assert_eq!(shown.matches("(\"UN").count(), 2, "{shown}"),
                }
            };
            outage(&cluster, work).await;
        }
    })
    .await;
}

/// Some clients have a timeout of 250 ms.
#[simulated::test]
async fn the_pop_of_a_client_that_leaves_within_a_second_goes_back() {
    with(1, |cluster| async move {
        pipe(&mut proxy(1).await, FILL).await;
        for pop in ["rpop l", "brpop l 0"] {
            let mut redis = open(RedisPort::Proxy, 1, cluster.leader(1).await).await;
            pipe(&mut redis, "lpush l x;lpop l").await;
            let leader = cluster.key(1, cluster.leader(1).await);
            let others = Vec::from_iter(cluster.group(1).into_iter().filter(|key| *key != leader));
            others.iter().for_each(|key| cluster.nodes.pause(*key));
            redis.send(&commands(pop)).await.expect("it is open");
            sleep(SECOND / 4).await;
            drop(redis);
            sleep(SECOND / 4).await;
            others.iter().for_each(|key| cluster.nodes.resume(*key));
            sleep(5 * SECOND).await;
            let length = ask(&mut proxy(1).await, "llen l").await;
            assert_eq!(length, Reply::Integer(3), "{pop}");
        }
    })
    .await;
}

#[simulated::test]
async fn a_server_that_stops_waits_for_the_outcome_of_a_pop_and_puts_it_back() {
    with(2, |cluster| async move {
        let mut keys = two_keys(&cluster).await;
        if cluster.config().await.shards[0] != Some(1) {
            keys.reverse();
        }
        let (queue, mut redis) = (&keys[0], open(RedisPort::Proxy, 2, 1).await);
        pipe(&mut redis, &format!("rpush {queue} a b c;lpop {queue}")).await;
        let pop_and_stop = async {
            let pop = commands(&format!("lpop {queue}"));
            let reply = redis.exchange(&pop, 5 * SECOND).await.remove(0);
            assert!(format!("{reply:?}").contains("UNKNOWN"), "{reply:?}");
            cluster.nodes.stop(cluster.key(2, 1)).await;
        };
        outage(&cluster, pop_and_stop).await;
        let length = ask(&mut proxy(1).await, &format!("llen {queue}")).await;
        assert_eq!(length, Reply::Integer(2));
        assert!(hits("pop: its elements go back") > 0);
    })
    .await;
}
