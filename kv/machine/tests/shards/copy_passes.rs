//! A shard that is changed while it is moved in copy passes.

use super::cluster::{Cluster, done};
use bytes::Bytes;
use kv_machine::command::{Ack, Command};
use kv_machine::copy_passes::{LEAST_JOURNAL_LIMIT, MAX_PASSES, Next, Position};
use kv_machine::keys::{self, COPY_LEN, FROZEN_AT, SESSIONS};
use kv_machine::plan;
use kv_machine::query::{Deadline, PullReply, Query, Timed};
use kv_redis::Reply;
use kv_wire::api::{Op, Response};
use raft::session::Seq;
use world::rng::Rng;

/// Two groups, the first with 30 keys that are to move to the second.
fn leaving(chunk_bytes: usize) -> Cluster {
    let mut cluster = Cluster::new(&[3, 3], chunk_bytes);
    for n in 0..30 {
        cluster.redis(None, &format!("set key{n} v"));
    }
    cluster.enter(1);
    cluster
}

impl Cluster {
    fn is_frozen(&mut self) -> bool {
        self.owner().row(0).frozen
    }

    /// Copies until the new owner is at the beginning of this copy pass.
    fn copy_until(&mut self, pass: u8) {
        while self.groups[1].0.row(0).copy_passes.pass < pass {
            assert!(self.step(1));
        }
    }

    /// The rows of a group's copy with its indices, without their prefixes; and its size.
    fn contents(&self, group: usize) -> (Vec<(Bytes, Bytes)>, [u64; 2]) {
        let group = &self.groups[group].0;
        let row = group.row(0);
        let mut all = Vec::new();
        for (number, kinds) in [
            (row.generation(), [0, SESSIONS]),
            (row.incarnation, [SESSIONS, FROZEN_AT]),
        ] {
            let [from, to] = kinds.map(|kind| [&keys::copy(0, number)[..], &[kind]].concat());
            let rows = &group.members[0].rows;
            let found = rows.range(&from, &to, usize::MAX, usize::MAX).unwrap();
            all.extend(found.into_iter().map(|(k, v)| (k.slice(COPY_LEN..), v)));
        }
        let size = &group.page().shards[0];
        (all, [size.keys, size.bytes])
    }
}

#[test]
fn whatever_changes_between_the_deltas_the_new_copy_equals_the_frozen_one() {
    let (mut most_passes, mut most_attempts) = (0, 0);
    for seed in 0..60 {
        let mut rng = Rng::new(seed);
        let mut cluster = leaving([1, 150, 40_000][seed as usize % 3]);
        let opened = cluster.owner().commit(&Command::Open { shard: 0 }, 1);
        let Ok(Response::Session(session)) = postcard::from_bytes(&opened) else {
            panic!("no session");
        };
        cluster.redis(None, "setrange long 90000 v");
        let mut written = 0;
        while let Some(update) = cluster.fetch(1) {
            // The rows are on their way meanwhile.
            while rng.percent(35) && !cluster.is_frozen() {
                let (key, number) = (format!("key{}", rng.index(40)), 1 + rng.index(50_000));
                let line = match rng.index(200) {
                    0 => {
                        let flush = kv_redis::Op::Write(kv_redis::Write::Flush);
                        cluster.execute(None, Op::Redis(flush));
                        continue;
                    }
                    1..40 => format!("del {key}"),
                    40..70 => format!("set {key} {number} px {}", number % 40 + 1),
                    70..90 => format!("setrange {key} {number} v"),
                    90..110 => format!("pexpire {key} {number}"),
                    110..130 => format!("set {key} {number}"),
                    130..150 => {
                        done(cluster.owner(), &Command::Expire { shard: 0 });
                        continue;
                    }
                    _ => {
                        let (seq, acked) = (written + 1, written);
                        let seq = Seq {
                            session,
                            seq,
                            acked,
                        };
                        let (key, value) = (key.into(), "more".into());
                        let ops = vec![Op::Append { key, value }];
                        let write = Command::Write { shard: 0, seq, ops };
                        cluster.owner().commit(&write, 1);
                        written += 1;
                        continue;
                    }
                };
                cluster.redis(None, &line);
            }
            let passes = cluster.owner().row(0).copy_passes;
            most_passes = most_passes.max(passes.pass);
            most_attempts = most_attempts.max(passes.attempt);
            let new = &mut cluster.groups[1].0;
            done(new, &update);
            let again = Ack::from_bytes(&new.commit(&update, 1));
            assert!(matches!(again, Ack::Refused(_)), "seed {seed}");
            if rng.percent(20) {
                cluster.groups[rng.index(2)].0.restart(0);
            }
        }
        assert!(cluster.contents(0) == cluster.contents(1), "seed {seed}");
        for (group, _) in &mut cluster.groups {
            group.catch_up(1);
            let digests = [0, 1].map(|member| group.members[member].rows.digest());
            assert_eq!(digests[0], digests[1], "seed {seed}");
        }
        cluster.hand_over(1);
    }
    assert!(most_passes > 3 && most_attempts > 1);
}

#[test]
fn the_shard_is_frozen_for_one_delta() {
    let mut cluster = leaving(200);
    cluster.copy_until(1);
    for n in 0..20 {
        cluster.redis(None, &format!("set key{n} changed"));
    }
    cluster.copy_until(2);
    assert!(!cluster.is_frozen());
    cluster.redis(None, "set key7 last");
    assert!(cluster.step(1) && cluster.is_frozen() && !cluster.step(1));
    cluster.hand_over(1);
    assert_eq!(cluster.redis(None, "get key7"), Reply::bulk("last"));
}

#[test]
fn writers_that_are_always_faster_do_not_keep_the_shard() {
    let mut cluster = leaving(200);
    while cluster.step(1) && !cluster.is_frozen() {
        for n in 0..30 {
            cluster.redis(None, &format!("set key{n} again"));
        }
    }
    assert_eq!(cluster.owner().row(0).copy_passes.pass, MAX_PASSES);
    cluster.hand_over(1);
}

/// The new owner's log time stands still while the old one's goes on.
#[test]
fn keys_have_the_time_that_was_left_at_the_freeze() {
    let mut cluster = leaving(200);
    cluster.redis(None, "set gone v px 5000");
    cluster.redis(None, "set stays v px 9000");
    cluster.copy_until(1);
    cluster.owner().time_ms += 6000;
    assert_eq!(cluster.redis(None, "get gone"), Reply::Null);
    cluster.hand_over(1);
    assert_eq!(cluster.redis(None, "get gone"), Reply::Null);
    let left = cluster.redis(None, "pttl stays");
    assert!(matches!(left, Reply::Integer(2900..=3000)), "{left:?}");

    // The leader is told deadlines in its own log time.
    let new = cluster.owner();
    let get = |key: &'static str| Query::Get {
        shard: 0,
        key: key.into(),
    };
    let (until, _) = Timed::split(new.read(&get("stays")));
    assert!((2900..=3000).contains(&(until - new.time_ms)), "{until}");
    let (_, gone) = Timed::split(new.read(&get("gone")));
    assert_eq!(postcard::from_bytes(&gone), Ok(Response::Value(None)));
    done(new, &Command::Expire { shard: 0 });
    assert_eq!(
        new.ask::<Option<Deadline>>(&Query::Deadline),
        Some((0, until))
    );
}

#[test]
fn the_journal_for_a_new_owner_that_is_down_has_a_limit() {
    let mut cluster = leaving(200);
    cluster.copy_until(1);
    cluster.redis(None, "del key0");
    let long = "k".repeat(60_000);
    let enough = LEAST_JOURNAL_LIMIT / 60_000 + 1;
    for n in 0..enough {
        assert!(cluster.owner().row(0).has_journal());
        cluster.redis(None, &format!("set {long}{n} v"));
        cluster.redis(None, &format!("del {long}{n}"));
    }
    assert!(!cluster.owner().row(0).has_journal() && !cluster.is_frozen());
    assert_eq!(cluster.owner().pending_work().dead.len(), 1);

    cluster.redis(None, "del key1");
    cluster.hand_over(1);
    let left = cluster.redis(None, "exists key0 key1 key2");
    assert_eq!(left, Reply::Integer(1));
}

#[test]
fn a_delta_that_cannot_be_changes_nothing() {
    let mut cluster = leaving(200);
    let Some(Command::Update { shard, num, delta }) = cluster.fetch(1) else {
        panic!("no delta");
    };
    let mut wrong = vec![delta; 6];
    wrong[0].rows[0].1 = Some("no header".into());
    wrong[1].rows.push((Bytes::new(), None));
    wrong[2].rows.push(("e-an index".into(), None));
    wrong[3].next = Next::At(wrong[3].from.clone());
    wrong[4].time_ms = u64::MAX;
    let (changes, unix_ms) = (0, 0);
    wrong[5].next = Next::End { changes, unix_ms };
    let new = &mut cluster.groups[1].0;
    let before = new.members[0].rows.digest();
    for delta in wrong {
        let ack = Ack::from_bytes(&new.commit(&Command::Update { shard, num, delta }, 1));
        assert!(matches!(ack, Ack::Refused(_)));
        assert_eq!(new.members[0].rows.digest(), before);
    }
}

#[test]
fn of_a_copy_whose_last_passes_are_lost_the_short_values_are_served() {
    let mut cluster = leaving(200);
    cluster.redis(None, "setrange long 90000 v");
    cluster.owner().commit(&Command::Open { shard: 0 }, 1);
    cluster.copy_until(1);
    let (num, new) = (cluster.config, &mut cluster.groups[1].0);
    let position = plan::position(&new.pending_work(), 0, num).expect("it arrives");
    done(new, &plan::salvage(0, num, position));

    let opened = postcard::from_bytes(&new.commit(&Command::Open { shard: 0 }, 1));
    assert!(matches!(opened, Ok(Response::Session(2..))), "{opened:?}");
    let (rows, [keys, _]) = cluster.contents(1);
    assert!(keys == 30 && rows.iter().all(|(key, _)| key[0] != keys::PIECES));
}

/// It had asked ahead of what it has committed, and has a new leader.
#[test]
fn a_new_owner_that_asks_again_after_the_freeze_gets_the_last_pass() {
    let mut cluster = leaving(1);
    cluster.copy_until(1);
    cluster.redis(None, "mset key1 new key2 new");
    cluster.copy_until(2);
    cluster.redis(None, "set key3 new");
    while cluster.step(1) {}
    let (mut next, mut passes) = (
        Next::At(Position {
            attempt: 1,
            pass: 1,
            ..Position::default()
        }),
        Vec::new(),
    );
    while let Next::At(from) = next {
        let copy = Query::Copy {
            shard: 0,
            num: 2,
            from,
            by: (2, 2),
            level: 3,
        };
        let PullReply::Delta(delta) = cluster.owner().ask(&copy) else {
            panic!("it is frozen");
        };
        passes.extend(delta.rows.iter().map(|_| delta.from.pass));
        next = delta.next;
    }
    assert_eq!(passes, [1, 1, 2]);
}
