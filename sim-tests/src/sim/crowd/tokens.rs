//! A client that sets keys with a TTL, one after the other, and watches each go. An outage must
//! neither end one early nor let it live on (I68).

use super::chance::pick;
use super::scene::Scene;
use super::words::words;
use super::workers::DATABASE;
use crate::sim::faults::between;
use crate::sim::trace::now_us;
use kv_redis::Reply;
use std::ops::Range;
use std::sync::Arc;
use tokio::time::sleep;
use world::observe::sink::hits;

/// A leader hits this mark at the beginning of its term.
const TERMS: &str = "expiry: a term begins with the clocks";
/// How much longer a key may live for each of those: the margin of an outage, and the time that
/// readings of clocks may have been under way (µs).
const LATE_PER_TERM: u64 = 1_500_000;
/// The same without any, since a follower serves at the time of the last entry (µs).
const LATE: u64 = 2_000_000;
/// Servers round to milliseconds, once for each move of a shard too (µs).
const ROUNDING: u64 = 10_000;

/// What is wrong with a read during some time, if the key expires at some moment of another (µs).
fn wrong(is_found: bool, read: Range<u64>, expires: Range<u64>) -> Option<&'static str> {
    match is_found {
        true => (read.start > expires.end).then_some("has outlived its TTL"),
        false => (read.end < expires.start).then_some("is gone early"),
    }
}

pub(super) async fn run(scene: Arc<Scene>) {
    let is_judged = !scene.doubts.older_level && !scene.doubts.clock_faults;
    for number in (0..).take_while(|_| is_judged && scene.is_busy()) {
        let (key, ttl_ms) = (format!("token{number}"), pick(&[500, 2000, 5000]));
        let (called, terms) = (now_us(), hits(TERMS));
        let set = format!("SET {key} 1 PX {ttl_ms}");
        if scene.ask(DATABASE, &words(&set)).await != Ok(Reply::ok()) {
            sleep(between(20, 100)).await;
            continue;
        }
        let due = called + 1000 * ttl_ms - ROUNDING..now_us() + 1000 * ttl_ms + LATE;
        while scene.is_busy() {
            sleep(between(20, 400)).await;
            let asked = now_us();
            let Ok(Reply::Integer(found)) = scene.ask(DATABASE, &["EXISTS", &key]).await else {
                continue;
            };
            let expires = match scene.doubts.ttls_may_pause {
                true => due.start..u64::MAX,
                false => due.start..due.end + LATE_PER_TERM * (hits(TERMS) - terms),
            };
            if let Some(what) = wrong(found > 0, asked..now_us(), expires.clone()) {
                panic!("I68: {key} {what}: it expires within {expires:?} µs");
            } else if found == 0 {
                break;
            }
        }
    }
}

#[test]
fn a_token_that_goes_early_or_stays_is_noticed() {
    let reads = [
        (false, 0..9),
        (false, 0..10),
        (true, 20..30),
        (true, 21..30),
    ];
    let is_wrong = reads.map(|(is_found, read)| wrong(is_found, read, 10..20).is_some());
    assert_eq!(is_wrong, [true, false, false, true]);
}
