//! Indexes and searches. The campaign's searchers meet them among faults.

use super::counts::on;
use super::*;
use futures_util::future::{join, join_all};
use world::clock::now;
use world::observe::sink::hits;

pub(super) const CREATE: &str = "ft.create i prefix 1 d: schema t tag n numeric w text";

pub(super) fn is_error(reply: &Reply, words: &str) -> bool {
    matches!(reply, Reply::Error(text) if text.contains(words))
}

/// The number of the documents that match a query.
pub(super) async fn count(redis: &mut Connection, query: &str) -> i64 {
    match ask(redis, &format!("ft.search i {query} limit 0 0")).await {
        Reply::Array(all) => number(&all[0]),
        other => panic!("{query}: {other:?}"),
    }
}

/// The reply to a command, even if that is a refusal.
pub(super) async fn try_to(redis: &mut Connection, line: &str) -> Reply {
    redis.send(&commands(line)).await.expect("it is open");
    redis.reply().await.expect("it is open")
}

pub(super) async fn fill(redis: &mut Connection, documents: usize) {
    let each = (0..documents).map(|n| format!("hset d:{n} t t{} n {n};", n % 10));
    pipe(redis, &String::from_iter(each)).await;
}

/// The group that has the catalogue.
pub(super) async fn keeper(cluster: &KvCluster) -> u64 {
    let owners = cluster.config().await.shards;
    let catalogue = kv_client::slot::shard(b"indexes", owners.len() as u32);
    owners[catalogue as usize].expect("it is served")
}

#[simulated::test]
async fn a_token_that_never_rests_is_found_once_and_its_movers_go_on() {
    let cluster = groups(2).await;
    let [low, high] = two_keys(&cluster).await;
    let test = async move {
        let (mut redis, is_over) = (proxy(1).await, AtomicBool::new(false));
        ask(
            &mut redis,
            &format!("ft.create i schema t tag;hset {low} t token"),
        )
        .await;
        let mover = async |group| {
            let (mut own, mut moves) = (proxy(group).await, 0);
            let script = "redis.call('rename',unpack(KEYS))";
            let there = format!("eval {script} 2 {low} {high};eval {script} 2 {high} {low}");
            while !is_over.load(Relaxed) {
                for line in there.split(';') {
                    moves += u64::from(ask(&mut own, line).await == Reply::Null);
                }
            }
            moves
        };
        let finder = async |group| {
            let mut own = proxy(group).await;
            for _ in 0..100 {
                let began = now();
                assert_eq!(count(&mut own, "@t:{token}").await, 1);
                assert!(began.elapsed() < Duration::from_secs(1));
            }
            is_over.store(true, Relaxed);
        };
        let (moves, _) = join(join_all([1, 2].map(mover)), join_all([1, 2].map(finder))).await;
        assert!(moves.iter().sum::<u64>() > 50, "{moves:?}");
    };
    cluster.nodes.run(test).await;
    cluster.nodes.finish().await;
}

/// A key matches at one group only between two passes there, and so does the other at the other.
#[simulated::test]
async fn a_count_of_busy_documents_is_that_of_one_moment() {
    on(2, |_| async move {
        let (mut redis, is_over) = (proxy(1).await, AtomicBool::new(false));
        ask(&mut redis, CREATE).await;
        // Each writer adds a document before it deletes one, so it has one or two.
        let writer = async |number: u64| {
            let (mut own, mut longest) = (proxy(1 + number % 2).await, Duration::ZERO);
            for n in (1..).take_while(|_| !is_over.load(Relaxed)) {
                for line in [
                    format!("hset d:{number}:{n} n {number}"),
                    format!("del d:{number}:{}", n - 1),
                ] {
                    let began = now();
                    ask(&mut own, &line).await;
                    longest = longest.max(began.elapsed());
                }
            }
            longest
        };
        pipe(
            &mut redis,
            &String::from_iter((0..8).map(|n| format!("hset d:{n}:0 n {n};"))),
        )
        .await;
        let finder = async {
            for _ in 0..40 {
                let line = "ft.aggregate i * groupby 1 @n reduce count 0 as k filter @k<3";
                let found = ask(&mut redis, line).await;
                assert!(
                    matches!(&found, Reply::Array(all) if all.len() == 9),
                    "{found:?}"
                );
            }
            is_over.store(true, Relaxed);
        };
        let (longest, ()) = join(join_all((0..8).map(writer)), finder).await;
        assert!(
            longest.iter().all(|own| *own < Duration::from_millis(400)),
            "{longest:?}"
        );
    })
    .await;
}

#[simulated::test]
async fn it_sees_each_write_at_once_and_adds_nothing_to_the_logs() {
    on(2, |cluster| async move {
        let mut redis = proxy(1).await;
        ask(&mut redis, CREATE).await;
        for n in 0..20 {
            let lines = format!("hset d:{n} t a;hset d:0 t b;ft.search i @t:{{a}} limit 0 0");
            assert_eq!(ask(&mut redis, &lines).await, integers(&[n]));
        }
        sleep(Duration::from_secs(1)).await;
        let before = entries(&cluster).await;
        for _ in 0..50 {
            assert_eq!(count(&mut redis, "-@t:{a}").await, 1);
        }
        assert!(entries(&cluster).await < before + 5);
    })
    .await;
}

#[simulated::test]
async fn it_never_answers_in_part() {
    on(2, |cluster| async move {
        let mut redis = proxy(1).await;
        kv_thresholds::Threshold::ScanKeys.lower(1);
        fill(&mut redis, 2000).await;
        ask(&mut redis, CREATE).await;
        let early = try_to(&mut redis, "ft.search i * timeout 700").await;
        assert!(is_error(&early, "is being built, and has"), "{early:?}");
        while is_error(&try_to(&mut redis, "ft.search i *").await, "is being built") {}
        assert_eq!(count(&mut redis, "@t:{t7}").await, 200);

        let keeper = keeper(&cluster).await;
        cluster.kill_group(3 - keeper);
        let halved = try_to(&mut proxy(keeper).await, "ft.search i *").await;
        assert!(is_error(&halved, "UNAVAILABLE"), "{halved:?}");
        cluster.start_group(3 - keeper);
    })
    .await;
}

#[simulated::test]
async fn its_rows_move_with_their_shards_and_outlast_leaders() {
    on(2, |cluster| async move {
        let mut redis = proxy(2).await;
        // Too many words for postings, and for one row.
        let words = Vec::from_iter((0..20_000).map(|n| format!("w{n}"))).join(",");
        ask(&mut redis, &format!("{CREATE};hset d:long w {words}")).await;
        fill(&mut redis, 500).await;
        sleep(Duration::from_secs(1)).await;
        gather_in(&cluster, 1).await;
        another_leader(&cluster, 1).await;
        let before = entries(&cluster).await;
        for (query, matches) in [("@t:{t1|t2}", 100), ("\"w19998,w19999\"", 1), ("w20000", 0)] {
            assert_eq!(count(&mut redis, query).await, matches, "{query}");
        }
        assert!(
            entries(&cluster).await < before + 3,
            "nothing is built again"
        );
    })
    .await;
}

#[simulated::test]
async fn a_document_that_is_written_in_slices_is_found_whole() {
    on(2, |_| async move {
        let (mut redis, mut writer) = (proxy(1).await, proxy(2).await);
        kv_thresholds::Threshold::SliceBytes.lower(256);
        ask(
            &mut redis,
            "ft.create i on json schema $.a as a numeric $.z as z numeric",
        )
        .await;
        let (pad, is_over) = ("x".repeat(20_000), AtomicBool::new(false));
        let set =
            |n| format!(r#"multi;json.set j $ {{"a":{n},"pad":"{pad}","z":{n}}};set k 1;exec"#);
        ask(&mut writer, &set(0)).await;
        let writing = async {
            for n in 1..=10 {
                ask(&mut writer, &set(n)).await;
            }
            is_over.store(true, Relaxed);
        };
        let finding = async {
            while !is_over.load(Relaxed) {
                let found = ask(&mut redis, "ft.aggregate i * load 1 @a filter @a==@z").await;
                assert!(
                    matches!(&found, Reply::Array(all) if all.len() == 2),
                    "{found:?}"
                );
            }
        };
        join(writing, finding).await;
        sleep(Duration::from_secs(1)).await;
        assert_eq!(count(&mut redis, "@z:[10,10]").await, 1);
    })
    .await;
}

#[simulated::test]
async fn keys_and_fields_that_have_expired_are_neither_found_nor_counted() {
    on(2, |_| async move {
        let mut redis = proxy(1).await;
        ask(&mut redis, CREATE).await;
        // So few are deleted at a time that the others keep their rows for a while.
        kv_thresholds::Threshold::ExpiredKeys.lower(1);
        fill(&mut redis, 600).await;
        let at = world::clock::unix_ms() + 2000;
        let each = (0..600).map(|n| match n % 2 {
            0 => format!("pexpireat d:{n} {at};"),
            _ => format!("hpexpireat d:{n} {at} fields 1 t;"),
        });
        pipe(&mut redis, &String::from_iter(each)).await;
        assert_eq!(count(&mut redis, "@t:{t*}").await, 600);
        sleep(Duration::from_millis(
            (at + 5 - world::clock::unix_ms()) as u64,
        ))
        .await;
        assert_eq!(count(&mut redis, "@t:{t*}").await, 0);
        assert_eq!(count(&mut redis, "-@t:{t1}").await, 300);
    })
    .await;
}

#[simulated::test]
async fn a_dropped_index_comes_back_at_once_for_a_minute_and_then_frees_its_space() {
    on(1, |cluster| async move {
        let mut redis = proxy(1).await;
        fill(&mut redis, 1000).await;
        ask(&mut redis, CREATE).await;
        assert_eq!(count(&mut redis, "*").await, 1000);
        let mut built = Vec::new();
        for pause in [30, 90] {
            ask(&mut redis, "ft.dropindex i").await;
            assert!(is_error(
                &ask(&mut redis, "ft.search i *").await,
                "No such index"
            ));
            sleep(Duration::from_secs(pause)).await;
            let before = entries(&cluster).await;
            ask(&mut redis, CREATE).await;
            assert_eq!(count(&mut redis, "*").await, 1000);
            built.push(entries(&cluster).await > before + 2);
        }
        assert_eq!(built, [false, true]);
        ask(&mut redis, "set d:string v;ft.dropindex i dd").await;
        assert_eq!(number(&ask(&mut redis, "dbsize").await), 1);
    })
    .await;
}

#[simulated::test]
async fn only_the_indexes_that_were_dropped_last_are_kept() {
    on(1, |cluster| async move {
        let mut redis = proxy(1).await;
        // The entries that it takes to create, search and drop an index.
        let mut cycle = async |n: usize| {
            let before = entries(&cluster).await;
            let create = format!("ft.create i prefix 1 d{n}: schema t tag");
            ask(
                &mut redis,
                &format!("{create};ft.search i *;ft.dropindex i"),
            )
            .await;
            entries(&cluster).await - before
        };
        let began = now();
        for n in 0..80 {
            cycle(n).await;
        }
        sleep(Duration::from_secs(2)).await;
        let (kept, gone) = (cycle(79).await, cycle(0).await);
        assert!(kept < gone && began.elapsed() < Duration::from_secs(60));
    })
    .await;
}

#[simulated::test]
async fn a_flush_of_database_0_drops_all_indexes() {
    on(2, |_| async move {
        let mut redis = proxy(1).await;
        for (flush, left) in [
            ("select 1;set k v;flushdb", 1),
            ("flushdb", 0),
            ("flushall", 0),
        ] {
            ask(&mut redis, &format!("{CREATE};{flush};select 0")).await;
            let list = ask(&mut redis, "ft._list").await;
            assert_eq!(list, Reply::Array(vec![Reply::bulk("i"); left]), "{flush}");
        }
    })
    .await;
}

#[simulated::test]
async fn a_flush_or_a_drop_that_fails_says_whether_it_has_changed_anything() {
    on(2, |cluster| async move {
        let keeper = keeper(&cluster).await;
        let mut redis = proxy(keeper).await;
        ask(&mut redis, CREATE).await;
        fill(&mut redis, 500).await;
        kv_thresholds::Threshold::SliceKeys.lower(1);
        let outage = async {
            sleep(Duration::from_millis(300)).await;
            cluster.kill_group(3 - keeper);
        };
        let (dropped, ()) = join(try_to(&mut redis, "ft.dropindex i dd"), outage).await;
        assert!(
            is_error(&dropped, "UNKNOWN the command may have changed some"),
            "{dropped:?}"
        );
        for line in ["flushall", "ft.dropindex i dd"] {
            let mut redis = proxy(keeper).await;
            let refused = try_to(&mut redis, line).await;
            assert!(is_error(&refused, "was not carried out"), "{refused:?}");
            let list = ask(&mut proxy(keeper).await, "ft._list").await;
            assert_eq!(list, Reply::Array(vec![Reply::bulk("i")]));
        }
        cluster.start_group(3 - keeper);
    })
    .await;
}

#[simulated::test]
async fn a_user_needs_the_right_on_all_keys_of_an_index() {
    on(1, |_| async move {
        let (mut admin, mut user) = (proxy(1).await, proxy(1).await);
        ask(
            &mut admin,
            &format!("{CREATE};ft.create all schema t tag;hset d:1 t a"),
        )
        .await;
        for (number, (rules, reads, writes)) in (0..).zip([
            ("~d:* +@all", true, true),
            ("%R~d* +@all", true, false),
            ("~d:1 ~d:?? +@all", false, false),
            ("~d:* +@all -@search", false, false),
            ("~* +get (~other* +@search)", false, false),
        ]) {
            ask(
                &mut admin,
                &format!("acl setuser u{number} on >word {rules}"),
            )
            .await;
            sleep(Duration::from_secs(1)).await;
            ask(&mut user, &format!("auth u{number} word")).await;
            for (line, is_allowed) in [
                ("ft.search i *", reads),
                ("ft.aggregate i * load *", reads),
                ("ft.info i", reads),
                ("ft.search all *", false),
                ("ft.create own prefix 2 d: e: schema t tag", false),
                ("ft.create own prefix 1 d:x schema t tag", writes),
                (
                    if writes {
                        "ft.dropindex own dd"
                    } else {
                        "ft.dropindex i dd"
                    },
                    writes,
                ),
            ] {
                let reply = ask(&mut user, line).await;
                assert_eq!(
                    is_error(&reply, "NOPERM"),
                    !is_allowed,
                    "{rules}: {line}: {reply:?}"
                );
            }
            let list = ask(&mut user, "ft._list").await;
            assert_eq!(
                list == Reply::Array(vec![Reply::bulk("i")]),
                reads,
                "{rules}: {list:?}"
            );
        }
    })
    .await;
}

#[simulated::test]
async fn a_cluster_of_level_4_has_none() {
    let cluster = at_level(4, 2).await;
    let test = async move {
        let reply = ask(&mut proxy(1).await, CREATE).await;
        assert!(is_error(&reply, "upgrade finish"), "{reply:?}");
    };
    cluster.nodes.run(test).await;
    cluster.nodes.finish().await;
}

#[simulated::test]
async fn places_are_searched_and_aggregated_across_groups() {
    on(2, |_| async move {
        let mut redis = proxy(1).await;
        ask(&mut redis, "ft.create i schema at geo n numeric w text").await;
        let each = (0..40).map(|n| format!("hset d:{n} at {n},0 n {n} w word{};", n % 2));
        pipe(&mut redis, &String::from_iter(each)).await;
        // One degree of the equator has 111 km.
        let line = "ft.aggregate i %wurd1% apply geodistance(@at,0,0) as m filter @m<1000000 \
                    groupby 0 reduce tolist 1 @n as all";
        let odd = Reply::Array(["1", "3", "5", "7"].map(Reply::bulk).into());
        let row = Reply::Array(vec![Reply::bulk("all"), odd]);
        assert_eq!(
            ask(&mut redis, line).await,
            Reply::Array(vec![Reply::Integer(1), row])
        );
        let line = "ft.search i * geofilter at 20 0 350 km limit 0 0";
        assert_eq!(ask(&mut redis, line).await, integers(&[7]));
    })
    .await;
}

#[simulated::test]
async fn below_level_6_no_index_has_places() {
    let cluster = at_level(5, 2).await;
    let refusal = say(&cluster, RedisPort::Proxy, "ft.create i schema at geo").await;
    assert!(is_error(&refusal, "upgrade finish"), "{refusal:?}");
    cluster.nodes.finish().await;
}

#[simulated::test]
async fn an_index_of_level_5_answers_while_it_is_rebuilt_in_lower_case() {
    let cluster = at_level(5, 2).await;
    let create = async {
        let mut redis = proxy(1).await;
        fill(&mut redis, 3000).await;
        ask(&mut redis, "hset d:a t Weiß;hset d:b t WEISS").await;
        ask(&mut redis, CREATE).await;
        assert_eq!(count(&mut redis, "@t:{weiss}").await, 2);
    };
    cluster.nodes.run(create).await;
    install_newest(&cluster).await;
    let at = cluster.clone();
    let upgrade = async move {
        let mut redis = proxy(2).await;
        assert_eq!(count(&mut redis, "@t:{weiss}").await, 2);
        at.finish_upgrade().await.expect("all servers are new");
        let began = now();
        loop {
            let asked = now();
            let found = count(&mut redis, "@t:{weiss}").await;
            assert!(asked.elapsed() < Duration::from_secs(1));
            assert!(found > 0 && began.elapsed() < Duration::from_secs(60));
            if found == 1 {
                break;
            }
            sleep(Duration::from_millis(100)).await;
        }
        assert_eq!(count(&mut redis, "@t:{weiß}").await, 1);
        assert_eq!(count(&mut redis, "*").await, 3002);
        assert_eq!(hits("index: it is dropped"), 0);
        sleep(Duration::from_secs(90)).await;
        assert!(hits("index: it is dropped") > 0);
        assert_eq!(count(&mut redis, "*").await, 3002);
    };
    cluster.nodes.run(upgrade).await;
    cluster.nodes.finish().await;
}
