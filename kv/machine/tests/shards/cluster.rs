//! Groups with one shard, which a test moves step by step.

use super::group::Group;
use super::tasks::without_copy_passes;
use kv_machine::command::{Ack, Command, Enter};
use kv_machine::keys;
use kv_machine::plan::{self, Step};
use kv_machine::query::{Query, Timed};
use kv_machine::state::ShardRange;
use kv_machine::wire::moves::{GroupRef, MoveCall, MoveReply};
use kv_redis::parse::{self, Clock};
use kv_redis::{Read, Reply};
use kv_wire::api::{Op, Outcome, Response};

/// Groups 1, 2, … of these levels, and the only shard.
pub struct Cluster {
    pub groups: Vec<(Group, u32)>,
    pub config: u64,
    owner: usize,
}

impl Cluster {
    pub fn new(levels: &[u32], chunk_bytes: usize) -> Cluster {
        let group = |(id, level): (u64, &u32)| {
            let mut group = Group::new(id, id.into(), 1000 * id);
            group.set(*level, chunk_bytes);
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

    pub fn owner(&mut self) -> &mut Group {
        &mut self.groups[self.owner].0
    }

    pub fn raise(&mut self, group: usize, level: u32) {
        done(&mut self.groups[group].0, &Command::Level { level });
        self.groups[group].1 = level;
    }

    pub fn enter(&mut self, owner: usize) {
        self.config += 1;
        let enter = Command::Enter(Enter {
            num: self.config,
            owners: vec![ShardRange {
                shards: 1,
                owner: Some(owner as u64 + 1),
            }],
            uids: self.groups.iter().map(|(g, _)| (g.id, g.uid)).collect(),
        });
        self.groups.iter_mut().for_each(|(g, _)| done(g, &enter));
    }

    /// The command with the next rows for the new owner. `None`: it has all.
    pub fn fetch(&mut self, to: usize) -> Option<Command> {
        let (shard, num) = (0, self.config);
        let [(old, _), (new, level)] = self.groups.get_disjoint_mut([self.owner, to]).unwrap();
        let position = plan::position(&new.pending_work(), shard, num)?;
        let [from, to] = [&*new, &*old].map(|Group { id, uid, .. }| GroupRef {
            group: *id,
            uid: *uid,
        });
        let first = plan::request(shard, position.clone(), *level);
        for request in [first, without_copy_passes(shard, position, *level)] {
            let call = MoveCall {
                from,
                to,
                num,
                request,
            };
            let Step::Query(query) = plan::judge(&call, Some(to)) else {
                panic!("refused");
            };
            let answer = plan::pulled(old.ask(&query), shard, num).or_else(|first| {
                done(old, &first);
                plan::pulled(old.ask(&query), shard, num)
            });
            match answer.expect("one command is enough") {
                MoveReply::Malformed => {}
                answer => return plan::answered(&call.request, num, answer).pop(),
            }
        }
        panic!("no request is known");
    }

    /// Copies the next rows. False: there were none.
    pub fn step(&mut self, to: usize) -> bool {
        let command = self.fetch(to);
        let stored = command.map(|command| done(&mut self.groups[to].0, &command));
        stored.is_some()
    }

    /// Completes the move that the last configuration began, and deletes the old copy.
    pub fn hand_over(&mut self, to: usize) {
        while self.step(to) {}
        let (shard, num) = (0, self.config);
        let old = self.owner();
        done(old, &Command::Release { shard, num });
        while let Some((shard, incarnation)) = old.pending_work().dead.pop() {
            done(old, &Command::Sweep { shard, incarnation });
        }
        let left = old.members[0].rows.range(&keys::copy(0, 0), &[], 1, 1);
        assert_eq!(left.expect("rows in memory"), []);
        self.owner = to;
    }

    pub fn move_to(&mut self, to: usize) {
        self.enter(to);
        self.hand_over(to);
    }

    pub fn execute(&mut self, unix_ms: Option<u64>, op: Op) -> Outcome {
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

    pub fn redis(&mut self, unix_ms: Option<u64>, line: &str) -> Reply {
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

    pub fn watch(&mut self, key: &'static str) -> Op {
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

pub fn done(group: &mut Group, command: &Command) {
    assert_eq!(Ack::from_bytes(&group.commit(command, 1)), Ack::Done);
}
