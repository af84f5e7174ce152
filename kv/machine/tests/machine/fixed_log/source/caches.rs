//! Logs what level 4 adds to a shard's settings: limits and eviction, the names of changed keys,
//! the pause of its wall-clock time, and the lists of small databases.

use super::recorder::{Recorder, claim};
use kv_machine::command::Command;
use kv_redis::eviction::{Limit, Policy};
use kv_redis::level::NEWEST;
use kv_wire::feed::{Call, Pause, Topic};
use kv_wire::step::Step;
use kv_wire::txn::Notice;

pub fn record(log: &mut Recorder) {
    log.start(14, NEWEST, &[14, 14, 19]);
    log.subscribe();
    log.feed(Call::Join(Topic::Names));
    log.fill();
    evictions(log);
    pause(log);
    for call in [
        Call::Follow(Topic::Names, None),
        Call::End(Topic::Names),
        Call::Limit(0),
        Call::Timed,
        Call::Pause,
    ] {
        log.feed(call);
    }
    lists(log);
}

fn evictions(log: &mut Recorder) {
    for (stamp, policy) in (1..).zip(Policy::all()) {
        let bytes = 1000;
        log.feed(Call::SetLimit(
            0,
            Limit {
                stamp,
                bytes,
                policy,
            },
        ));
        log.redis(0, "set {b}kept v; set {b}timed v px 9000");
        let (id, shard_read) = log.lock(0, Step::Begin(stamp, claim("mget {b}kept {b}timed")));
        let versions = shard_read.key_states.iter().map(|found| found.version);
        let keys = ["{b}kept".into(), "{b}timed".into()];
        let victims = Vec::from_iter(keys.into_iter().zip(versions));
        log.propose(Command::Evict(victims.clone()));
        log.notice(0, id, Notice::Abort);
        log.propose(Command::Evict(vec![
            ("{b}k1".into(), 1),
            ("{a}k".into(), 1),
        ]));
        log.propose(Command::Evict(victims));
    }
    for (database, stamp) in [(0, 1), (3, 1), (0, 99), (0, Limit::BINDING + 1)] {
        let limit = Limit {
            stamp,
            ..Limit::default()
        };
        log.feed(Call::SetLimit(database, limit));
    }
}

fn pause(log: &mut Recorder) {
    let at = log.unix_ms() + 50;
    for is_over in [false, true, false] {
        log.redis(0, &format!("set {{b}}dated v pxat {at}"));
        log.redis(0, &format!("hsetex {{b}}h pxat {at} fields 1 g v"));
        log.feed(Call::SetPause(Pause { stamp: 1, is_over }));
        log.elapsed_ms += 100;
        log.propose(Command::Expire { shard: 0 });
        log.redis(0, "get {b}dated; hgetall {b}h");
    }
}

fn lists(log: &mut Recorder) {
    log.feed(Call::Join(Topic::Names));
    // The subscriptions lapse, or each key would be an event too.
    log.log(Command::EndFeeds);
    log.log(Command::List { shard: 0 });
    log.redis(0, "mset 600@{b}x#,v");
    log.redis(0, "mset 600@{b}y#,v");
    for request in ["move {b}x1 3", "move {b}x2 3", "move {b}x3 5"] {
        log.log(Command::List { shard: 0 });
        log.redis(0, request);
    }
    log.twice(Command::List { shard: 0 });
    log.log(Command::List { shard: 2 });
    log.step(0, None, Step::Flush([0].into(), Some(3)));
}
