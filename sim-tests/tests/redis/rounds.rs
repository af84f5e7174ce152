//! Jobs that meet on hot keys, through all servers: what they cost, and whom they hold up.

use super::counts::{cost, first_proxy, on};
use super::sharing::lock;
use super::*;
use kv_wire::step::{Step, StepReply};
use kv_wire::txn::{Call, Claim, Notice};
use world::clock::now;
use world::observe::sink::hits;
use world::random::random_u64;

const TRANSFER: &str = "eval redis.call('decr',KEYS[1])return(redis.call('incr',KEYS[2])) 2";

/// The proxy ports of all servers in turn.
fn any_proxy(cluster: &KvCluster) -> impl Fn(usize) -> String + use<> {
    let groups = cluster.groups();
    move |n| {
        redis_address(
            RedisPort::Proxy,
            1 + n as u64 % groups,
            1 + n as u64 / groups % 3,
        )
    }
}

fn accounts() -> String {
    Vec::from_iter((0..100).map(|n| format!("a{n}"))).join(" ")
}

/// The line with a random account in the place of each `?`.
fn drawn(line: &str) -> String {
    let draw = |part: &str| part.replace('?', &format!("a{}", random_u64() % 100));
    line.split_inclusive('?').map(draw).collect()
}

fn total(balances: Reply) -> i64 {
    match balances {
        Reply::Array(all) => all.iter().map(number).sum(),
        other => panic!("{other:?}"),
    }
}

/// Lets clients repeat their lines. Returns the entries for each time, and the longest wait.
async fn price(
    cluster: &KvCluster,
    clients: usize,
    line: impl Fn(usize) -> String,
) -> (f64, Duration) {
    // The targets are those of a steady load. The start of 600 clients at one moment takes 500
    // entries by itself.
    let (times, mut longest) = ((400 / clients).max(20), Duration::ZERO);
    let run = |times| {
        let line = &line;
        crowd(clients, any_proxy(cluster), move |n, mut redis| {
            let line = line(n);
            async move {
                let mut longest = Duration::ZERO;
                for _ in 0..times {
                    let (began, reply) = (now(), ask(&mut redis, &drawn(&line)).await);
                    longest = longest.max(began.elapsed());
                    assert!(
                        !format!("{reply:?}").contains("Error"),
                        "{line:.60}: {reply:?}"
                    );
                    assert!(!line.starts_with("mget") || total(reply) == 0);
                }
                longest
            }
        })
    };
    // Sessions are opened.
    run(2).await;
    let spent = cost(cluster, async {
        longest = run(times).await.into_iter().max().unwrap_or_default()
    })
    .await;
    (spent as f64 / (clients * times) as f64, longest)
}

/// For each number of clients, the most entries for an operation.
pub(super) async fn stay_within(groups: u64, limits: &'static [(usize, f64)]) {
    on(groups, |cluster| async move {
        let ([near, far], mut faults) = (two_keys(&cluster).await, Vec::new());
        let add = "local\tid=redis.call('incr',KEYS[1])redis.call('hset','job'..id,'f','v')return(redis.call('lpush',KEYS[2],id))";
        // Each with what every fourth client does instead.
        let loads = [
            (format!("{TRANSFER} ? ?"), None),
            ("multi;decr ?;incr ?;exec".to_owned(), None),
            (format!("{TRANSFER} ? ?"), Some(format!("mget {}", accounts()))),
            (format!("multi;sadd {near} q;lpush {far} job;exec"), Some(format!("brpop {far} 1"))),
            (format!("eval {add} 2 {{{near}}}id {{{far}}}jobs"), None),
        ];
        let (mut redis, mut commit) = (proxy(1).await, Duration::MAX);
        for _ in 0..5 {
            let began = now();
            ask(&mut redis, &format!("set {{{far}}}x y")).await;
            commit = commit.min(began.elapsed());
        }
        for (usual, other) in &loads {
            for &(clients, most) in limits {
                let line = |n: usize| other.clone().filter(|_| n % 4 == 3).unwrap_or(usual.clone());
                let (entries, longest) = price(&cluster, clients, line).await;
                let commits = longest.div_duration_f64(commit);
                let story = format!("{clients} × {usual:.30}: {entries:.2} entries, up to {commits:.0} commits");
                println!("{story}");
                faults.extend((entries > most || clients <= 64 && commits > 30.0).then_some(story));
            }
        }
        assert!(faults.is_empty(), "{faults:#?}");
    })
    .await;
}

#[simulated::test]
async fn hot_keys_of_two_groups_cost_less_with_more_clients() {
    stay_within(2, &[(8, 3.5), (64, 0.5)]).await;
}

#[simulated::test]
async fn scripts_on_one_key_share_their_entries_through_all_servers() {
    on(2, |cluster| async move {
        let (entries, _) = price(&cluster, 64, |_| {
            "eval return(redis.call('incr','k')) 0".into()
        })
        .await;
        assert!(entries <= 0.1, "{entries} entries");
    })
    .await;
}

#[simulated::test]
async fn the_scripts_of_a_pipeline_share_a_round_and_keep_their_order() {
    on(2, |cluster| async move {
        let ([near, far], mut redis) = (two_keys(&cluster).await, proxy(2).await);
        let piped = vec![format!("{TRANSFER} {near} {far}"); 16].join(";");
        pipe(&mut redis, &piped).await;
        let again = async {
            let replies = pipe(&mut redis, &piped).await;
            assert_eq!(Reply::Array(replies), integers(&Vec::from_iter(17..=32)));
        };
        assert_eq!(cost(&cluster, again).await, 5);
        // The second is too heavy for a batch, the third has no source, and the fifth is long.
        let lines = format!(
            "{TRANSFER} {near} {far};eval for\ti=1,1e6\tdo\tend\treturn(redis.call('incr',KEYS[1])) 1 {far};\
             evalsha {} 0;{TRANSFER} {near} {far};\
             eval return(('x'):rep(20000+redis.call('incr',KEYS[1]))) 1 {far};ping;{TRANSFER} {near} {far}",
            "0".repeat(40)
        );
        let size = |reply: &Reply| match reply {
            Reply::Bulk(text) => text.len() as i64,
            Reply::Integer(number) => *number,
            _ => 0,
        };
        let replies = Vec::from_iter(pipe(&mut redis, &lines).await.iter().map(size));
        assert_eq!(replies, [33, 34, 0, 35, 20036, 0, 37]);
    })
    .await;
}

#[simulated::test]
async fn a_write_and_a_script_on_hot_keys_share_an_entry_and_keep_their_order() {
    const TAKE: &str = "eval redis.call('incr',KEYS[2])return(redis.call('rpop',KEYS[1])) 2";
    on(1, |cluster| async move {
        let pair = |job: usize| format!("lpush {{q}}jobs {job};{TAKE} {{q}}jobs {{q}}taken");
        let work = move |_, mut redis| async move {
            for job in 0..10 {
                ask(&mut redis, &pair(job)).await;
            }
        };
        let mut redis = Connection::open(&first_proxy(0)).await.expect("it is open");
        // The crowd leaves leader hints, and an empty list.
        crowd(16, first_proxy, work).await;
        let alone = async {
            for job in 0..5 {
                let expected = [Reply::Integer(1), Reply::bulk(job.to_string())];
                assert_eq!(pipe(&mut redis, &pair(job)).await, expected);
            }
        };
        let entries = cost(&cluster, alone).await;
        assert!(entries <= 7, "{entries} entries for 5 pairs");
        assert_eq!(number(&ask(&mut redis, "get {q}taken").await), 165);
        // Only a coordinator can list keys for a script, so the burst gives this one back.
        ask(&mut redis, &pair(0)).await;
        let lists = "eval return(#redis.call('keys',KEYS[1])) 1 {q}taken";
        assert_eq!(ask(&mut redis, lists).await, Reply::Integer(1));
    })
    .await;
}

/// Each client counts its own transfers in the same script. The batch leader dies at a mark.
pub(super) async fn kill_the_home(cluster: &KvCluster, clients: usize, mark: &'static str) {
    let (leader, end) = (cluster.leader(1).await, now() + Duration::from_millis(300));
    let began = world::clock::unix_ms();
    let address = |n: usize| match n as u64 % 5 {
        other @ 0..2 => redis_address(RedisPort::Proxy, 1, 1 + (leader + other) % 3),
        other => redis_address(RedisPort::Proxy, 2, other - 1),
    };
    let script =
        "redis.call('decr',KEYS[1])redis.call('incr',KEYS[2])return(redis.call('incr',KEYS[3]))";
    let client = |n, mut redis: Connection| async move {
        let (mut count, mut is_last) = (0, false);
        while !is_last {
            is_last = now() > end;
            let line = commands(&drawn(&format!("eval {script} 3 ? ? own{n}-{began}")));
            match redis
                .exchange(&line, Duration::from_secs(20))
                .await
                .remove(0)
            {
                Ok(reply) => {
                    count += 1;
                    assert_eq!(reply, Reply::Integer(count));
                }
                Err(Failure::Refused(_)) => is_last = false,
                Err(unknown) => panic!("{unknown:?}"),
            }
        }
    };
    let kill = async {
        sleep(Duration::from_millis(200)).await;
        let before = hits(mark);
        while hits(mark) == before {
            sleep(Duration::from_micros(20)).await;
        }
        cluster.nodes.kill(cluster.key(1, leader));
        now()
    };
    let (_, killed) = tokio::join!(crowd(clients, address, client), kill);
    assert!(
        killed.elapsed() < Duration::from_secs(2),
        "{:?}",
        killed.elapsed()
    );
    assert_eq!(
        total(ask(&mut proxy(2).await, &format!("mget {}", accounts())).await),
        0
    );
    cluster.nodes.start(cluster.key(1, leader));
}

#[simulated::test]
async fn no_job_is_lost_or_runs_twice_when_its_home_is_killed() {
    // Its commit is in the log, and nobody has heard of it.
    on(2, |cluster| async move {
        kill_the_home(&cluster, 40, "jobs: a receipt is stored").await
    })
    .await;
}

#[simulated::test]
async fn a_new_leader_frees_the_keys_of_a_round_that_was_open() {
    on(2, |cluster| async move {
        // Mostly the commit is on its way to the followers by then.
        for _ in 0..8 {
            kill_the_home(&cluster, 40, "txn: all its keys are locked").await;
            sleep(Duration::from_secs(1)).await;
        }
    })
    .await;
}

#[simulated::test]
async fn long_replies_on_hot_keys_share_their_entries() {
    on(2, |cluster| async move {
        let [near, far] = two_keys(&cluster).await;
        let fill = format!("set long {}", "x".repeat(100 << 10));
        ask(&mut proxy(1).await, &fill).await;
        let script =
            "redis.call('incr',KEYS[1])redis.call('incr',KEYS[2])return(redis.call('get',KEYS[3]))";
        let client = |_, mut redis| {
            let line = format!("eval {script} 3 {near} {far} long");
            async move {
                for _ in 0..4 {
                    assert!(matches!(ask(&mut redis, &line).await, Reply::Bulk(_)));
                }
            }
        };
        let spent = cost(&cluster, crowd(100, first_proxy, client)).await;
        // A batch takes five entries. There are 15 to 21 batches, the more the longer the jobs of
        // the first forwarded batch wait. Batches that end after a megabyte take over 400 entries.
        assert!(spent <= 150, "{spent} entries");
    })
    .await;
}

/// Clients write two pairs of keys for as long as some trouble `lasts` for the first pair. Returns
/// how often a client of the second has waited for more than 100 ms, and for how long at most.
async fn waits_of_strangers(
    pairs: [[String; 2]; 2],
    trouble: impl Future,
    lasts: Duration,
) -> (usize, Duration) {
    let begins = Duration::from_millis(300);
    let end = now() + begins + lasts;
    let client = |n: usize, mut redis: Connection| {
        let [from, to] = &pairs[n % 2];
        let line = commands(&format!("mset {from} 1 {to} 2"));
        async move {
            // Sessions are opened.
            redis.exchange(&line, Duration::from_secs(20)).await;
            let mut waits = Vec::new();
            while now() < end {
                let (began, answer) = (now(), redis.exchange(&line, Duration::from_secs(20)).await);
                assert!(n.is_multiple_of(2) || answer[0].is_ok(), "{answer:?}");
                waits.extend(
                    Some(began.elapsed()).filter(|time| n % 2 == 1 && time.as_millis() > 100),
                );
                sleep(Duration::from_millis(30)).await;
            }
            (waits.len(), waits.into_iter().max().unwrap_or_default())
        }
    };
    let trouble = async {
        sleep(begins).await;
        trouble.await;
    };
    let address = |n| redis_address(RedisPort::Proxy, 1, 1 + n as u64 % 3);
    let (all, ()) = tokio::join!(crowd(12, address, client), trouble);
    all.into_iter()
        .fold((0, Duration::ZERO), |a, b| (a.0.max(b.0), a.1.max(b.1)))
}

/// A key of each of three groups, in the order of their shards.
async fn three_keys(cluster: &KvCluster) -> [(u64, ShardId, String); 3] {
    let owners = cluster.config().await.shards;
    let mut firsts = [1, 2, 3].map(|group| {
        let shard = owners
            .iter()
            .position(|owner| *owner == Some(group))
            .expect("a shard") as ShardId;
        (
            group,
            shard,
            String::from_utf8(cluster.key_of(shard, 0)).expect("text"),
        )
    });
    firsts.sort_by_key(|(_, shard, _)| *shard);
    firsts
}

#[simulated::test]
async fn a_group_that_is_silent_holds_up_the_strangers_of_a_home_once() {
    on(3, |cluster| async move {
        let [(_, _, a), (_, _, b), (silent, _, c)] = three_keys(&cluster).await;
        assert_ne!(silent, 1, "the clients use that");
        let pairs = [[format!("{{{a}}}2"), c], [a, b]];
        let pause = async {
            cluster
                .group(silent)
                .into_iter()
                .for_each(|key| cluster.nodes.pause(key))
        };
        let (count, longest) = waits_of_strangers(pairs, pause, Duration::from_millis(3700)).await;
        assert!(
            count <= 2 && longest < Duration::from_millis(2700),
            "{count} times, {longest:?}"
        );
        cluster
            .group(silent)
            .into_iter()
            .for_each(|key| cluster.nodes.resume(key));
    })
    .await;
}

#[simulated::test]
async fn a_lock_that_lasts_holds_up_the_strangers_of_a_home_once() {
    on(3, |cluster| async move {
        let [(_, _, a), (_, shard, b), (_, _, c)] = three_keys(&cluster).await;
        let (pairs, client) = ([[format!("{{{a}}}2"), b.clone()], [a, c]], cluster.client());
        let lasts = Duration::from_millis(3700);
        let hold = async {
            let claim = Claim {
                keys: [(b.clone().into(), false)].into(),
                ..Claim::default()
            };
            let locked = client
                .cluster()
                .lock([(shard, claim)].into())
                .await
                .expect("its turn");
            locked.during(sleep(lasts)).await;
            locked.release().await;
        };
        let (count, longest) = waits_of_strangers(pairs, hold, lasts).await;
        assert!(
            count == 1 && longest < Duration::from_millis(1500),
            "{count} times, {longest:?}"
        );
    })
    .await;
}

/// Eight of them lock the key in turns, and always one of them waits.
#[simulated::test]
async fn a_round_gets_its_turn_among_clients_without_tickets() {
    on(2, |cluster| async move {
        let [near, far] = two_keys(&cluster).await;
        let hold = |ticket: u64| {
            let (client, key) = (cluster.client(), Bytes::from(near.clone()));
            world::sync::spawn(async move {
                let (cluster, keys, locks) = (client.cluster(), vec![key.clone()], true);
                let claim = Claim {
                    keys: [(key, false)].into(),
                    ..Claim::default()
                };
                for ticket in (ticket..).step_by(8) {
                    let wait = Call::Wait {
                        keys: keys.clone(),
                        ticket,
                        locks,
                    };
                    while cluster.call(0, wait.clone()).await != Ok(StepReply::Done) {}
                    if let Ok(StepReply::Granted(id, _)) = cluster
                        .step(0, Step::Begin(ticket, claim.clone()).into())
                        .await
                    {
                        sleep(Duration::from_millis(20)).await;
                        cluster
                            .call(0, Call::Tell(id, Notice::Abort))
                            .await
                            .expect("it is ended");
                    }
                }
            })
        };
        let holders = Vec::from_iter((1..=8).map(hold));
        sleep(Duration::from_millis(300)).await;
        let (began, line) = (now(), format!("{TRANSFER} {near} {far}"));
        assert_eq!(ask(&mut proxy(2).await, &line).await, Reply::Integer(1));
        assert!(
            began.elapsed() < Duration::from_millis(500),
            "{:?}",
            began.elapsed()
        );
        holders.iter().for_each(|holder| holder.abort());
    })
    .await;
}

#[simulated::test]
async fn writes_that_have_met_a_lock_do_not_keep_each_other_at_their_home() {
    on(2, |cluster| async move {
        let ([near, _], client) = (two_keys(&cluster).await, cluster.client());
        let id = lock(&cluster, 0, &near).await;
        let add = |_, mut redis| {
            let line = format!("incr {near}");
            async move {
                for _ in 0..60 {
                    ask(&mut redis, &line).await;
                }
            }
        };
        let release = async {
            sleep(Duration::from_millis(100)).await;
            client
                .cluster()
                .call(0, Call::Tell(id, Notice::Abort))
                .await
                .expect("it is ended");
        };
        tokio::join!(crowd(30, any_proxy(&cluster), add), release);
        let requests = hits("jobs: they are sent to their home");
        assert!((1..60).contains(&requests), "{requests} requests");
        assert_eq!(
            number(&ask(&mut proxy(1).await, &format!("get {near}")).await),
            30 * 60
        );
    })
    .await;
}

#[simulated::test]
async fn below_level_5_each_server_runs_its_own_rounds() {
    let cluster = at_level(4, 2).await;
    let at = cluster.clone();
    let test = async move {
        let (entries, _) = price(&at, 120, |_| format!("{TRANSFER} ? ?")).await;
        assert!(entries < 2.0, "{entries} entries");
        assert_eq!(hits("jobs: they are sent to their home"), 0);
        assert_eq!(
            total(ask(&mut proxy(2).await, &format!("mget {}", accounts())).await),
            0
        );
    };
    cluster.nodes.run(test).await;
    cluster.nodes.finish().await;
}
