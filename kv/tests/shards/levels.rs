//! What level 3 keeps about a shard moves with it, and is left behind on the way to level 2.

use super::group::Group;
use kv::machine::command::{Ack, Command, Enter};
use kv::machine::query::{PullReply, Query, Timed};
use kv::machine::state::{Cursor, Run};
use kv::machine::{KvMachine, keys};
use kv_client::api::{Op, Outcome, Response};
use kv_redis::parse::{self, Clock};
use kv_redis::{Read, Reply, Write};
use raft::Machine;
use raft::session::Seq;

const NOON: u64 = 1_800_000_000_000;

/// Groups 1, 2, … of these levels, and the only shard.
struct Cluster {
    groups: Vec<(Group, u32)>,
    config: u64,
    owner: usize,
}

impl Cluster {
    fn new(levels: &[u32], chunk_bytes: usize) -> Cluster {
        let group = |(id, level): (u64, &u32)| {
            let mut group = Group::new(id, id.into(), 1000 * id);
            group.commit(&Command::Level { level: *level }, 1);
            let member = &mut group.members[0];
            member.machine = KvMachine::new(id, Default::default()).with_chunk_bytes(chunk_bytes);
            member.machine.load(&member.rows).expect("rows in memory");
            (group, *level)
        };
        let mut cluster = Cluster {
            groups: (1..).zip(levels).map(group).collect(),
            config: 0,
            owner: 0,
        };
        cluster.enter(0);
        cluster
    }

    fn owner(&mut self) -> &mut Group {
        &mut self.groups[self.owner].0
    }

    fn enter(&mut self, owner: usize) {
        self.config += 1;
        let enter = Command::Enter(Enter {
            num: self.config,
            owners: vec![Run {
                shards: 1,
                owner: Some(owner as u64 + 1),
            }],
            uids: self.groups.iter().map(|(g, _)| (g.id, g.uid)).collect(),
        });
        self.groups.iter_mut().for_each(|(g, _)| done(g, &enter));
    }

    /// Completes the move that the last configuration began, and deletes the old copy.
    fn hand_over(&mut self, to: usize) {
        let (shard, num) = (0, self.config);
        let [(old, _), (new, level)] = self.groups.get_disjoint_mut([self.owner, to]).unwrap();
        done(old, &Command::Freeze { shard, num });
        let mut next = Some(Cursor::default());
        while let Some(from) = next {
            let PullReply::Chunk(chunk) = old.ask(&Query::Pull {
                shard,
                num,
                from: from.clone(),
                by: (new.id, new.uid),
                level: *level,
            }) else {
                panic!("no rows");
            };
            next = chunk.next.clone();
            done(
                new,
                &Command::Install {
                    shard,
                    num,
                    from,
                    chunk,
                },
            );
        }
        done(old, &Command::Release { shard, num });
        while let Some((shard, incarnation)) = old.pending_work().dead.pop() {
            done(old, &Command::Sweep { shard, incarnation });
        }
        let left = old.members[0].rows.range(&keys::copy(0, 0), &[], 1, 1);
        assert_eq!(left.expect("rows in memory"), []);
        self.owner = to;
    }

    fn move_to(&mut self, to: usize) {
        self.enter(to);
        self.hand_over(to);
    }

    fn execute(&mut self, unix_ms: Option<u64>, op: Op) -> Outcome {
        let ops = vec![op];
        let mut command = Command::Execute { shard: 0, ops };
        if let Some(unix_ms) = unix_ms {
            let undated = Box::new(command);
            command = Command::Dated {
                unix_ms,
                command: undated,
            };
        }
        match postcard::from_bytes(&self.owner().commit(&command, 1)) {
            Ok(Response::Written(mut outcomes)) => outcomes.remove(0),
            other => panic!("{other:?}"),
        }
    }

    fn redis(&mut self, unix_ms: Option<u64>, line: &str) -> Reply {
        let words: Vec<_> = line.split(' ').map(|word| word.to_owned().into()).collect();
        let name = line.split(' ').next().unwrap_or_default();
        let op = parse::op(name, &words, Clock { unix_ms: 0 })
            .unwrap()
            .unwrap();
        match self.execute(unix_ms, Op::Redis(op)) {
            Outcome::Reply(reply) => reply,
            other => panic!("{line}: {other:?}"),
        }
    }

    fn watch(&mut self, key: &'static str) -> Op {
        let query = Query::Read {
            shard: 0,
            reads: vec![Read::Watch(vec![key.into()])],
            limit: u64::MAX,
        };
        let response = postcard::from_bytes(&Timed::split(self.owner().read(&query)).1);
        if let Ok(Response::Replies(replies)) = &response
            && let [Reply::Array(versions)] = &replies[..]
            && let [Reply::Integer(version)] = versions[..]
        {
            let (key, version) = (key.into(), Some(version as u64));
            return Op::Expect { key, version };
        }
        panic!("{response:?}");
    }
}

fn done(group: &mut Group, command: &Command) {
    assert_eq!(Ack::from_bytes(&group.commit(command, 1)), Ack::Done);
}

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
fn the_time_of_day_travels_with_the_shard() {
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
