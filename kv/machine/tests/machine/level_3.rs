//! What feature level 3 adds: whole HyperLogLogs, wall-clock times, versions of absent keys,
//! flushes.

#[path = "../../../redis/examples/differential/growth.rs"]
mod growth;

use super::harness::{One, append};
use super::redis::{op, parsed};
use kv_machine::command::Command;
use kv_machine::query::{PendingWork, Query, Timed};
use kv_machine::{KvMachine, keys};
use kv_redis::level::NEWEST;
use kv_redis::memory::Memory;
use kv_redis::{Read, Reply, Write};
use kv_wire::ShardSize;
use kv_wire::api::{Op, Outcome, Response};
use raft::Machine;
use world::codec::encode;
use world::rng::Rng;

const NOON: u64 = 1_800_000_000_000;

fn flush() -> Vec<Op> {
    vec![Op::Redis(kv_redis::Op::Write(Write::Flush))]
}

impl One {
    /// Applies a command that was proposed at a wall-clock time.
    fn dated(&mut self, unix_ms: u64, command: Command) -> bytes::Bytes {
        let command = Box::new(command);
        self.apply(&Command::Dated { unix_ms, command }.to_bytes())
    }

    fn redis_at(&mut self, unix_ms: u64, line: &str) -> Reply {
        let ops = vec![op(line)];
        match postcard::from_bytes(&self.dated(unix_ms, Command::Execute { shard: 0, ops })) {
            Ok(Response::Written(mut outcomes)) => match outcomes.pop() {
                Some(Outcome::Reply(reply)) => reply,
                other => panic!("{line}: {other:?}"),
            },
            other => panic!("{line}: {other:?}"),
        }
    }

    fn restart(&mut self) {
        self.machine = KvMachine::new(1, Default::default());
        self.machine.load(&self.rows).expect("rows in memory");
    }

    /// Keys, and those of them with a deadline.
    fn size(&self) -> (u64, u64) {
        let Ok(Response::Replies(replies)) =
            postcard::from_bytes(&self.query(&Query::Sizes { shard: Some(0) }))
        else {
            panic!("no sizes");
        };
        let sizes = ShardSize::from_replies(&replies).expect("sizes");
        (sizes[0].keys, sizes[0].expiring)
    }

    /// What a transaction expects after `WATCH key`.
    fn watch(&self, key: &'static str) -> Op {
        let reads = vec![Read::Watch(vec![key.into()])];
        let query = Query::Read {
            shard: 0,
            reads,
            limit: u64::MAX,
        };
        let Ok(Response::Replies(replies)) =
            postcard::from_bytes(&Timed::split(self.query(&query)).1)
        else {
            panic!("no replies");
        };
        let version = match &replies[..] {
            [Reply::Array(versions)] => match versions[..] {
                [Reply::Integer(version)] => Some(version as u64),
                _ => None,
            },
            other => panic!("{other:?}"),
        };
        let key = key.into();
        Op::Expect { key, version }
    }
}

#[test]
fn keys_that_grow_in_small_steps_stay_readable() {
    let (mut one, mut memory, mut rng) = (One::at_level(NEWEST), Memory::default(), Rng::new(1));
    for age in 0..growth::LIFE {
        for arguments in growth::step(&mut rng, age) {
            let op = parsed(&arguments).expect("a valid command");
            memory.now_ms = one.time() + 1;
            let Ok(expected) = op.execute(&mut memory);
            assert!(
                !matches!(expected, Reply::Error(_)),
                "{age}: {arguments:?}: {expected:?}"
            );
            assert_eq!(
                one.execute(vec![Op::Redis(op)]),
                [Outcome::Reply(expected)],
                "{age}: {arguments:?}"
            );
        }
    }
    assert_eq!(
        one.read("strlen today").0,
        Reply::Integer(12_304),
        "it has become dense"
    );
    for key in ["log", "table", "seen"] {
        let (length, _) = one.read(&format!("strlen {key}"));
        assert!(
            matches!(length, Reply::Integer(20_000..)),
            "{key}: {length:?}"
        );
    }
}

#[test]
fn a_counter_that_level_2_has_damaged_is_read_at_once_and_written_from_level_3_on() {
    let mut one = One::new();
    one.redis("pfadd h 1072 295");
    one.redis("pexpire h 100000");
    one.redis("pfadd h 578");
    assert_eq!(one.read("pfcount h").0, Reply::Integer(3));
    assert!(matches!(one.redis("pfadd h 1"), Reply::Error(_)));

    one.apply(&Command::Level { level: 3 }.to_bytes());
    assert_eq!(one.redis("pfadd h 1"), Reply::Integer(1));
    assert_eq!(one.redis("pfcount h"), Reply::Integer(4));
    assert!(matches!(one.redis("pttl h"), Reply::Integer(1..)));
    assert_eq!(one.size(), (1, 1));
}

#[test]
fn level_2_takes_no_command_of_level_3() {
    let mut one = One::new();
    one.redis("set k v");
    let digest = one.rows.digest();
    let unknown = encode(&Response::Malformed("not a command of this version".into()));
    for ops in [
        flush(),
        vec![op("pexpireat k 5")],
        vec![op("set k w exat 5")],
    ] {
        assert_eq!(
            one.apply(&Command::Execute { shard: 0, ops }.to_bytes()),
            unknown
        );
    }
    assert_eq!(one.dated(NOON, Command::Open { shard: 0 }), unknown);
    assert_eq!(one.rows.digest(), digest);
}

#[test]
fn a_unix_time_is_kept_by_everything_that_keeps_a_deadline() {
    let mut one = One::at_level(NEWEST);
    let at = NOON + 60_123;
    one.redis_at(NOON, &format!("set k 1 pxat {at}"));
    let keeping = [
        "incr k",
        "append k 0",
        "set k 5 keepttl",
        "rename k l",
        "copy l k",
        "setbit k 0 0",
    ];
    for (n, line) in (1..).zip(keeping) {
        one.redis_at(NOON + 17 * n, line);
    }
    one.restart();
    assert_eq!(one.read("pexpiretime k").0, Reply::Integer(at as i64));
    assert_eq!(
        one.read("expiretime l").0,
        Reply::Integer((at / 1000) as i64)
    );
    for (condition, by, done) in [("gt", 0, 0), ("lt", 0, 0), ("gt", 1, 1), ("lt", 0, 1)] {
        let line = format!("pexpireat k {} {condition}", at + by);
        assert_eq!(
            one.redis_at(NOON + 500, &line),
            Reply::Integer(done),
            "{line}"
        );
    }

    one.redis_at(NOON + 500, &format!("set far v pxat {}", i64::MAX));
    assert_eq!(
        one.read("expiretime far").0,
        Reply::Integer(i64::MAX / 1000 + 1)
    );

    // A TTL replaces it, and does not depend on the wall-clock time.
    one.redis_at(NOON + 600, "pexpire k 1000");
    assert_eq!(one.redis_at(NOON * 2, "exists k l"), Reply::Integer(1));
    assert_eq!(one.redis_at(NOON * 2, "exists k"), Reply::Integer(1));
}

#[test]
fn a_key_goes_at_its_unix_time_though_the_log_time_stood_still() {
    let mut one = One::at_level(NEWEST);
    one.redis_at(NOON, &format!("set token v pxat {}", NOON + 5000));
    assert_eq!(one.size(), (1, 1));
    assert_eq!(one.redis_at(NOON + 4999, "pttl token"), Reply::Integer(1));
    assert_eq!(one.redis_at(NOON + 5000, "get token"), Reply::Null);

    // It does not come back with a leader whose clocks are behind.
    one.restart();
    assert_eq!(one.redis_at(NOON, "get token"), Reply::Null);
    assert_eq!(one.read("get token").0, Reply::Null);
    one.dated(NOON, Command::Expire { shard: 0 });
    assert_eq!((one.size(), one.rows_of_keys()), ((0, 0), 0));
}

#[test]
fn a_watched_key_that_comes_and_goes_has_changed() {
    let expire = |one: &mut One| drop(one.apply(&Command::Expire { shard: 0 }.to_bytes()));
    type Story = fn(&mut One);
    let unchanged = |before: Story, between: &dyn Fn(&mut One)| {
        let mut one = One::at_level(NEWEST);
        one.redis("set other v");
        before(&mut one);
        let expect = one.watch("k");
        between(&mut one);
        one.restart();
        one.execute(vec![expect]) == [Outcome::Unchanged]
    };
    let set = |one: &mut One| drop(one.redis("set k v px 5"));
    let pasts: [Story; 3] = [
        |_| {},
        |one| drop((one.redis("set k v"), one.redis("del k"))),
        // It has expired, and its row is still there.
        |one| one.idle_ms += u64::from(one.redis("set k v px 1") == Reply::ok()) * 10,
    ];
    for past in pasts {
        for line in [
            "del k",
            "getdel k",
            "rename k l",
            "pexpire k 0",
            "bitop and k none",
        ] {
            assert!(
                !unchanged(past, &|one| drop((set(one), one.redis(line)))),
                "{line}"
            );
        }
        assert!(!unchanged(past, &|one| drop(
            one.execute(vec![op("incr k"), op("del k")])
        )));
        assert!(!unchanged(past, &|one| drop((
            set(one),
            one.execute(flush())
        ))));
        for swept in [false, true] {
            assert!(!unchanged(past, &|one| {
                set(one);
                one.idle_ms += 10;
                if swept {
                    expire(one);
                }
            }));
        }

        assert!(unchanged(past, &|one| drop(one.redis("del k other"))));
        assert!(unchanged(past, &|one| drop((
            one.redis("set l v"),
            one.redis("del l")
        ))));
        assert!(unchanged(past, &|one| drop(one.execute(flush()))));
        assert!(unchanged(past, &expire));
    }
    assert!(!unchanged(|one| drop(one.redis("set k v")), &|one| drop(
        one.execute(flush())
    )));
}

#[test]
fn a_flush_drops_keys_and_their_rows_at_once() {
    let mut one = One::at_level(NEWEST);
    let session = one.open();
    let mut seq = 0;
    for iteration in 0..3 {
        for n in 0..2500 {
            one.redis(&format!("set k{n} v ex 1000"));
        }
        one.redis("setrange long 50000 x");
        let first = one.write(session, seq + 1, vec![append("a", "x")]);
        assert_eq!(
            first,
            Response::Written(vec![Outcome::Written {
                len: 1 + iteration.min(1)
            }])
        );
        let watched = one.watch("a");
        assert_eq!(one.size(), (2502, 2500));

        let done = one.write(session, seq + 2, flush());
        assert_eq!(
            (one.size(), one.get("k1"), one.scan(0, 10)),
            ((0, 0), None, (vec![], None))
        );
        // A repeated flush does not delete what came after it.
        one.redis("set a x");
        one.restart();
        assert_eq!(one.write(session, seq + 2, flush()), done);
        assert_eq!(one.get("a"), Some("x".into()));
        assert_eq!(one.execute(vec![watched]), [Outcome::Changed]);
        seq += 2;
    }

    let pending: PendingWork = postcard::from_bytes(&one.query(&Query::PendingWork)).unwrap();
    assert_eq!(pending.dead, []);
    let (from, to) = (keys::copy(0, 0), keys::copy(1, 0));
    let rows = one.rows.range(&from, &to, usize::MAX, usize::MAX).unwrap();
    let of_keys = rows
        .iter()
        .filter(|(row, _)| row[keys::COPY_LEN] < keys::SESSIONS);
    assert_eq!((of_keys.count(), one.page().dead), (1, 0));
    let next = one.write(session, seq + 1, vec![append("a", "y")]);
    assert_eq!(next, Response::Written(vec![Outcome::Written { len: 2 }]));
}

#[test]
fn the_bytes_of_copy_passes() {
    use kv_machine::copy_passes::{Delta, Next, Position, Turn};
    use kv_machine::wire::moves::{MoveReply, MoveRequest};
    let hex = |bytes: &[u8]| -> String { bytes.iter().map(|b| format!("{b:02x}")).collect() };
    let (shard, num, from) = (9, 4, Position::start(1, 2));
    let delta = |next| Delta {
        from: from.clone(),
        rows: vec![("a".into(), Some("b".into())), ("c".into(), None)],
        time_ms: 300,
        next,
    };
    let (attempt, pass, last, changes, unix_ms) = (1, 2, true, 5, 6);
    let turn = Turn {
        shard,
        num,
        attempt,
        pass,
        last,
    };
    let end = Command::Update {
        shard,
        num,
        delta: Box::new(delta(Next::End { changes, unix_ms })),
    };
    for (command, bytes) in [
        (Command::Turn(turn), "0f0904010201"),
        (end, "100904010200020161010162016300ac02010506"),
        (Command::Salvage { shard, num }, "110904"),
        (
            Command::Quota {
                disks: [(2, 300)].into(),
            },
            "120102ac02",
        ),
        (
            Command::Reserve {
                shard,
                num,
                bytes: 7,
            },
            "13090407",
        ),
    ] {
        assert_eq!(
            (hex(&command.to_bytes()), command.level()),
            (bytes.into(), 3)
        );
    }
    let reply = MoveReply::Delta(delta(Next::At(Position::start(1, 3)))).to_bytes();
    assert_eq!(hex(&reply), "0a010200020161010162016300ac0200010300");
    let deltas = MoveReply::Deltas(vec![delta(Next::At(Position::start(1, 3)))]).to_bytes();
    assert_eq!(hex(&deltas), "0b01010200020161010162016300ac0200010300");
    let (at, level) = (from.clone(), 4);
    let request = MoveRequest::CopyAt {
        shard,
        from: at,
        level,
    };
    assert_eq!(
        hex(&postcard::to_vec(&request).expect("plain data")),
        "060901020004"
    );
    let request = postcard::to_vec(&MoveRequest::Copy { shard, from }).expect("plain data");
    assert_eq!(hex(&request), "0509010200");
    assert_eq!(keys::journal(4, 1), 0x4000_0000_0000_0401);
}
