//! What level 3 keeps about a shard moves with it, and is left behind on the way to level 2.

use super::cluster::Cluster;
use kv_machine::command::Command;
use kv_redis::{Reply, Write};
use kv_wire::api::{Op, Outcome, Response};
use raft::session::Seq;

const NOON: u64 = 1_800_000_000_000;

#[test]
fn a_shard_that_is_flushed_while_it_leaves_arrives_with_its_sessions_and_later_keys() {
    for chunk_bytes in [1, 200, usize::MAX] {
        let mut cluster = Cluster::new(&[3, 3], chunk_bytes);
        let opened = cluster.owner().commit(&Command::Open { shard: 0 }, 1);
        let Ok(Response::Session(session)) = postcard::from_bytes(&opened) else {
            panic!("no session");
        };
        for n in 0..2500 {
            cluster.redis(None, &format!("set old{n} v"));
        }
        cluster.enter(1);
        let flush = Command::Write {
            shard: 0,
            seq: Seq {
                session,
                seq: 1,
                acked: 0,
            },
            ops: vec![Op::Redis(kv_redis::Op::Write(Write::Flush))],
        };
        let flushed = cluster.owner().commit(&flush, 1);
        cluster.redis(None, "setrange new 20000 v");
        cluster.redis(None, "set brief v ex 100");
        cluster.hand_over(1);

        assert_eq!(cluster.owner().commit(&flush, 1), flushed);
        assert_eq!(
            cluster.redis(None, "exists old7 new brief"),
            Reply::Integer(2)
        );
        assert_eq!(cluster.redis(None, "getrange new -1 -1"), Reply::bulk("v"));
        assert_eq!(cluster.owner().page().shards[0].keys, 2);
    }
}

#[test]
fn a_watch_on_an_absent_key_holds_wherever_the_shard_goes() {
    let mut cluster = Cluster::new(&[3, 3, 2], 100);
    let [quiet, busy, below] = ["quiet", "busy", "below"].map(|key| cluster.watch(key));
    cluster.redis(None, "set busy v");
    cluster.redis(None, "del busy");
    cluster.move_to(1);
    assert_eq!(cluster.execute(None, quiet), Outcome::Unchanged);
    assert_eq!(cluster.execute(None, busy), Outcome::Changed);

    // A group of level 2 does not record deletions.
    cluster.move_to(2);
    cluster.redis(None, "set below v");
    cluster.redis(None, "del below");
    assert_eq!(cluster.execute(None, below.clone()), Outcome::Changed);
    cluster.move_to(0);
    assert_eq!(cluster.execute(None, below), Outcome::Changed);
}

#[test]
fn the_wall_clock_moves_with_the_shard() {
    let mut cluster = Cluster::new(&[3, 3, 2], 100);
    for (key, ms) in [("gone", 1000), ("stays", 9000)] {
        cluster.redis(Some(NOON), &format!("set {key} v pxat {}", NOON + ms));
    }
    assert_eq!(cluster.redis(Some(NOON + 2000), "get gone"), Reply::Null);

    // The clocks of the next group are behind.
    cluster.move_to(1);
    assert_eq!(cluster.redis(Some(NOON), "get gone"), Reply::Null);
    cluster.redis(Some(NOON), &format!("set late v pxat {}", NOON + 1500));
    assert_eq!(cluster.redis(Some(NOON), "get late"), Reply::Null);
    let asked = Reply::Integer(NOON as i64 + 9000);
    assert_eq!(cluster.redis(Some(NOON), "pexpiretime stays"), asked);

    // At level 2 the key has the time that was left.
    cluster.move_to(2);
    let left = cluster.redis(None, "pttl stays");
    assert!(matches!(left, Reply::Integer(6900..=7000)), "{left:?}");
}
