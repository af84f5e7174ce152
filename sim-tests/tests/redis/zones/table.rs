//! The table of round trips in kv/docs/zones.md.

use super::*;

/// A long round trip, beside which the simulation's timers of a millisecond do not count.
const UNIT: Duration = Duration::from_millis(60);
/// The zones of the clients: that of group 1's leader, and one in which no group is led.
const CLIENTS: [u64; 2] = [1, 3];

/// Something that a client sends at once, and the most round trips for each of [`CLIENTS`].
struct Row {
    name: &'static str,
    lines: String,
    most: [u64; 2],
}

fn row(name: &'static str, lines: impl Into<String>, most: [u64; 2]) -> Row {
    let lines = lines.into();
    Row { name, lines, most }
}

/// The median round trips of some commands, each time after a pause.
async fn median(redis: &mut Connection, lines: &str) -> u64 {
    let mut all = Vec::new();
    // The first two times open sessions, and teach the server the keys of scripts.
    for _ in 0..5 {
        sleep(between(300, 400)).await;
        let (began, replies) = (now(), pipe(redis, lines).await);
        all.push(began.elapsed().div_duration_f64(UNIT).round() as u64);
        assert!(!format!("{replies:?}").contains("Error"), "{replies:?}");
    }
    all[2..].sort_unstable();
    all[3]
}

async fn check(zones: &Zones, rows: &[Row]) {
    zones.set_round_trip(UNIT);
    let mut misses = Vec::new();
    for Row { name, lines, most } in rows {
        let mut counts = [0; 2];
        for (count, zone) in counts.iter_mut().zip(CLIENTS) {
            *count = median(&mut client(zone).await, lines).await;
        }
        let story = format!("{name}: {counts:?} round trips, at most {most:?}");
        println!("{story}");
        misses.extend((counts[0] > most[0] || counts[1] > most[1]).then_some(story));
    }
    assert!(misses.is_empty(), "{misses:#?}");
}

/// The line for each key, which takes the place of `?`.
fn each(keys: &[String], line: &str) -> String {
    Vec::from_iter(keys.iter().map(|key| line.replace('?', key))).join(";")
}

/// Ten keys, of group 1 and of group 2 in turn.
async fn alternating(zones: &Zones) -> Vec<String> {
    let pairs = tags(zones, 1).await.into_iter().zip(tags(zones, 2).await);
    pairs.flat_map(<[String; 2]>::from).collect()
}

#[simulated::test]
async fn commands_and_pipelines_cost_the_round_trips_of_the_manual() {
    across(2, |zones| async move {
        let (near, both) = (tags(&zones, 1).await, alternating(&zones).await);
        let (a, b) = (&both[0], &both[1]);
        let rows = [
            row("GET", format!("get {a}"), [1, 1]),
            row("GET of another group", format!("get {b}"), [1, 1]),
            row("SET", format!("set {a} 1"), [1, 2]),
            row("5 × (SET, GET)", each(&near, "set ? 1;get ?"), [1, 2]),
            row("10 GETs, two groups", each(&both, "get ?"), [2, 2]),
            row("10 SETs, two groups", each(&both, "set ? 1"), [4, 6]),
            row("mixed, two groups", each(&both, "set ? 1;get ?"), [4, 6]),
            row("MGET, two groups", format!("mget {a} {b}"), [2, 2]),
            row(
                "MULTI, two groups",
                format!("multi;incr {a};incr {b};exec"),
                [4, 6],
            ),
        ];
        check(&zones, &rows).await;
    })
    .await;
}

#[simulated::test]
async fn scripts_cost_the_round_trips_of_the_manual() {
    across(2, |zones| async move {
        let (both, mut redis) = (alternating(&zones).await, client(1).await);
        let (a, b) = (&both[0], &both[1]);
        let library = "#!lua\tname=one\n\
            redis.register_function('count',function(keys)return(redis.call('incr',keys[1]))end)";
        let library = library.replacen('\t', " ", 1);
        let load = command(&[b"function", b"load", library.as_bytes()]);
        let loaded = redis.exchange(&[load], Duration::from_secs(60)).await;
        assert!(matches!(loaded[..], [Ok(Reply::Bulk(_))]), "{loaded:?}");
        let mut script =
            async |source: &str| match ask(&mut redis, &format!("script load {source}")).await {
                Reply::Bulk(digest) => format!("evalsha {}", digest.escape_ascii()),
                other => panic!("{other:?}"),
            };
        let write = script("for\t_,k\tin\tipairs(KEYS)do\tredis.call('incr',k)end").await;
        let read = script("for\t_,k\tin\tipairs(KEYS)do\tredis.call('get',k)end").await;
        let rows = [
            row("a script that writes", format!("{write} 1 {a}"), [1, 3]),
            row("a script that reads", format!("{read} 1 {a}"), [1, 2]),
            row("FCALL", format!("fcall count 1 {a}"), [2, 3]),
            row("writes, two groups", format!("{write} 2 {a} {b}"), [4, 6]),
            row("reads, two groups", format!("{read} 2 {a} {b}"), [2, 2]),
        ];
        check(&zones, &rows).await;
    })
    .await;
}

#[simulated::test]
async fn with_leases_a_read_beside_the_leader_costs_no_round_trip() {
    across(1, |zones| async move {
        zones.cluster.set_leases(true).await;
        check(&zones, &[row("GET", "get k", [0, 1])]).await;
    })
    .await;
}
