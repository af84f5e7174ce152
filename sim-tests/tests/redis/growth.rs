//! Cost as a property: ten times the clients, or ten times the data, at most double the log
//! entries, the requests between servers, their bytes and the simulated time for each element.

use super::counts::{cost, on};
use super::rounds::{kill_the_home, stay_within};
use super::*;
use world::net::Kind;
use world::net::inject::{Verdict, set_judge};
use world::random::random_u64;

/// How often each client does its work.
const ROUNDS: usize = 4;

/// What each client does once beforehand, and then in each round.
///
/// `<` and `>` are hash tags of two groups, `#` is the client's number, `?` a random one below 100,
/// and `[…]` is repeated for each element, with its number for `@`. A round that has such a list
/// pays for each element. Any other has one element, however large its keys are.
type Load = (&'static str, &'static str);

/// Entries, requests, bytes and microseconds for each element.
async fn price(cluster: &KvCluster, load: Load, clients: usize, size: usize) -> [f64; 4] {
    let [near, far] = two_keys(cluster).await;
    let name = random_u64() % 1_000_000;
    let fill = move |lines: &str, client: usize| {
        let parts = lines.split(['[', ']']).enumerate().map(|(at, part)| {
            let each = (0..size).map(|n| part.replace('@', &n.to_string()));
            if at % 2 == 0 {
                part.to_owned()
            } else {
                each.collect()
            }
        });
        let text = parts.collect::<String>().replace('#', &client.to_string());
        let text = text.replace('<', &format!("{{{near}}}{name}"));
        let text = text.replace('>', &format!("{{{far}}}{name}"));
        let random = |part: &str| part.replace('?', &(random_u64() % 100).to_string());
        text.split_inclusive('?').map(random).collect::<String>()
    };
    let address = |n: usize| {
        let (n, groups) = (n as u64, cluster.groups());
        redis_address(RedisPort::Proxy, 1 + n % groups, 1 + n / groups % 3)
    };
    let run = |lines: &'static str, rounds| {
        let fill = fill.clone();
        crowd(clients, address, move |n, mut redis| {
            let all = Vec::from_iter((0..rounds).map(|_| fill(lines, n)));
            async move {
                for lines in all {
                    let replies = format!("{:?}", pipe(&mut redis, &lines).await);
                    assert!(!replies.contains("Error"), "{lines:.99}: {replies:.300}");
                }
            }
        })
    };
    run(load.0, 1).await;
    // Sessions are opened, and scripts are loaded.
    run(load.1, 1).await;
    let sent = Arc::<[AtomicU64; 3]>::default();
    let counted = sent.clone();
    let work = async {
        set_judge(Some(Box::new(move |frame| {
            // Periodic polls fall into the measurement by chance. They are those to and from the
            // controllers, and those that a server sends as a member of its group.
            if frame.from.group != Some(0) && frame.to.group != Some(0) {
                let is_for_a_command = frame.kind == Kind::Request && frame.from.group.is_none();
                counted[0].fetch_add(u64::from(is_for_a_command), Relaxed);
                counted[1].fetch_add(frame.size as u64, Relaxed);
            }
            Verdict::Pass
        })));
        let begun = world::clock::now();
        run(load.1, ROUNDS).await;
        sent[2].store(begun.elapsed().as_micros() as u64, Relaxed);
        set_judge(None);
    };
    let entries = cost(cluster, work).await;
    let elements = clients * ROUNDS * if load.1.contains('[') { size } else { 1 };
    let [requests, bytes, time] = sent.each_ref().map(|sum| sum.load(Relaxed));
    [entries, requests, bytes, time].map(|sum| sum as f64 / elements as f64)
}

/// Runs loads on so many groups, from so many clients and elements on. Hands over how those that
/// grow too fast do so.
async fn grow(
    groups: u64,
    few: usize,
    short: usize,
    loads: &'static [Load],
    judge: fn(Vec<String>),
) {
    on(groups, |cluster| async move {
        let mut faults = Vec::new();
        for load in loads {
            let small = price(&cluster, *load, few, short).await;
            let has_data = load.0.contains('[') || load.1.contains('[');
            for (clients, size) in [(10 * few, short), (few, 10 * short)] {
                if size > short && !has_data {
                    continue;
                }
                let large = price(&cluster, *load, clients, size).await;
                let story =
                    format!("{small:.2?}, but {large:.2?} for {clients} × {size} of {load:?}");
                println!("{story}");
                let doubles = small
                    .iter()
                    .zip(large)
                    .any(|(small, large)| large > 2.0 * small);
                faults.extend(doubles.then_some(story));
            }
        }
        judge(faults);
    })
    .await;
}

fn none(faults: Vec<String>) {
    assert!(faults.is_empty(), "{faults:#?}");
}

#[simulated::test]
async fn many_elements_cost_in_proportion() {
    let loads = &[
        ("ping", "[set <#.@ v;]"),
        ("ping", "mset[ <#.@ v >#.@ w];mget[ <#.@ >#.@]"),
        ("ping", "rpush <#[ @];rename <# >#;lrange ># 0 -1;del >#"),
        ("ping", "multi;[hincrby <# @ 1;zincrby ># 1 @;]exec"),
    ];
    grow(2, 4, 30, loads, none).await;
}

#[simulated::test]
async fn a_small_change_of_a_large_key_stays_small() {
    let loads = &[
        (
            "rpush <#[ an-element-of-some-length-@]",
            "lmove <# ># left right;rpush <# x",
        ),
        (
            "sadd <#[ an-element-of-some-length-@]",
            "multi;sadd <# ?;incr >#;exec",
        ),
        (
            "hset <#[ a-field-of-some-length-@ v];zadd >#[ @ a-member-of-some-length-@]",
            "eval return(redis.call('hincrby','<#','f',1)+redis.call('zincrby','>#',1,'m')) 0",
        ),
        (
            "[xadd <# * a-field-of-some-length @;]xgroup create <# g 0",
            "multi;xreadgroup group g c count 1 streams <# 0;xadd <# * f v;incr >#;exec",
        ),
    ];
    // Both sizes have full pages and inner ones, which a change rewrites. The first inner level
    // doubles those by itself. The script has fixed fields, since the pages that random ones meet
    // differ by more than its margin.
    grow(2, 2, 2000, loads, none).await;
}

#[simulated::test]
async fn a_common_key_costs_no_more_in_a_crowd() {
    let loads = &[
        ("ping", "incr <;get <"),
        ("ping", "rpush < job;blpop > < 0"),
        ("ping", "multi;sadd < queue;lpush > job;exec"),
        ("ping", "multi;incr hot?;incr hot?;incr hot?;incr hot?;exec"),
        (
            "ping",
            "eval return(redis.call('incr','<?')+redis.call('decr','<?')) 0",
        ),
    ];
    grow(2, 6, 1, loads, none).await;
}

#[simulated::test]
#[ignore = "long tier"]
async fn hot_keys_that_scripts_compute_cost_no_more_in_a_crowd() {
    let loads = &[(
        "ping",
        "eval return(redis.call('incr','hot'..redis.call('incr','hot?')%100)) 0",
    )];
    grow(4, 60, 1, loads, none).await;
}

#[simulated::test]
#[ignore = "long tier"]
async fn hot_keys_of_four_groups_cost_less_with_more_clients() {
    stay_within(4, &[(8, 6.0), (64, 0.8), (600, 0.15)]).await;
}

#[simulated::test]
#[ignore = "long tier"]
async fn six_hundred_clients_go_on_when_their_home_is_killed() {
    on(2, |cluster| async move {
        kill_the_home(&cluster, 600, "jobs: a receipt is stored").await
    })
    .await;
}
