//! Applies commands, and keeps them with what they did.

use super::super::groups::{Entry, Groups, Member};
use super::requests::{NOON, ops};
use bytes::Bytes;
use ctrler_client::config::{ConfigNum, GroupId, ShardId};
use kv_machine::command::{Command, Enter};
use kv_machine::query::{Answer, Query};
use kv_machine::state::ShardRange;
use kv_redis::channels::{Classes, Filter, Kind};
use kv_wire::api::{Op, Response};
use kv_wire::feed::{Call, FeedRequest, Setting, Topic};
use kv_wire::step::{Step, StepReply};
use kv_wire::txn::{Claim, Notice, ShardRead, TxnId, claims};
use raft::session::Seq;
use raft::{Machine, TypedMachine};
use serde::de::DeserializeOwned;
use world::codec::{decode, encode};

/// The keys with the tags `{b}`, `{c}` and `{a}` are in the shards 0, 1 and 2 of so many.
pub const SHARDS: u32 = 3;

#[derive(Default)]
pub struct Recorder {
    /// The group that gets the next commands.
    pub group: GroupId,
    pub term: u64,
    /// Each command adds a millisecond.
    pub elapsed_ms: u64,
    groups: Groups,
    entries: Vec<Entry>,
    lines: String,
}

impl Recorder {
    pub fn check_replay(&self) {
        let mut groups = Groups::default();
        assert_eq!(self.entries.len(), self.lines.lines().count());
        for (entry, line) in self.entries.iter().zip(self.lines.lines()) {
            let effect = groups.apply(entry).expect("it was applied before").effect;
            assert!(line.starts_with(&effect), "{effect} for {line}");
        }
    }

    pub fn save(&self, stem: &str) {
        std::fs::write(format!("{stem}.bin"), encode(&self.entries)).expect("a directory");
        std::fs::write(format!("{stem}.txt"), &self.lines).expect("a directory");
    }

    pub fn member(&mut self) -> &mut Member {
        self.groups.member(self.group)
    }

    pub fn unix_ms(&self) -> u64 {
        NOON + self.elapsed_ms
    }

    /// The log times of groups are unrelated.
    fn time_ms(&self) -> u64 {
        self.elapsed_ms + self.group % 3 * 1_000_000
    }

    pub fn ask<T: DeserializeOwned>(&mut self, query: &Query) -> T {
        let (time_ms, member) = (self.time_ms(), self.member());
        let answer = member
            .machine
            .read(&member.rows, time_ms, &query.to_bytes());
        decode(&answer.expect("rows in memory")).expect("an answer to it")
    }

    /// Asks what has no encoding, as the tasks of a leader do.
    pub fn ask_typed<T: TryFrom<Answer>>(&mut self, query: &Query) -> T {
        let (time_ms, member) = (self.time_ms(), self.member());
        let answer = member.machine.read_typed(&member.rows, time_ms, query);
        let answer = answer.expect("rows in memory").try_into().ok();
        answer.expect("an answer to it")
    }

    fn append(&mut self, text: &str, command: Bytes) -> Bytes {
        self.elapsed_ms += 1;
        let entry = Entry {
            group: self.group,
            term: self.term,
            time_ms: self.time_ms(),
            command,
        };
        let applied = self.groups.apply(&entry).expect("a command");
        let line = format!("{}\t{text:.90} => {:.44}", applied.effect, applied.shown());
        self.lines.extend([line.trim_end(), "\n"]);
        self.entries.push(entry);
        applied.reply
    }

    /// Logs a command as it is.
    pub fn log(&mut self, command: Command) -> Bytes {
        self.append(&format!("{command:?}"), command.to_bytes())
    }

    /// Logs a command, and a late copy of it.
    pub fn twice(&mut self, command: Command) {
        self.log(command.clone());
        self.log(command);
    }

    /// Logs a command as a leader does for a client: from level 3 on, with the wall-clock time.
    fn propose_as(&mut self, text: &str, command: &Command) -> Bytes {
        match self.member().machine.feature_level() {
            3.. => self.append(text, command.to_dated_bytes(self.unix_ms())),
            _ => self.append(text, command.to_bytes()),
        }
    }

    pub fn propose(&mut self, command: Command) -> Option<Response> {
        decode(&self.propose_as(&format!("{command:?}"), &command))
    }

    pub fn execute(&mut self, text: &str, shard: ShardId, ops: Vec<Op>) -> Response {
        decode(&self.propose_as(text, &Command::Execute { shard, ops })).expect("a response")
    }

    /// Logs requests as one write.
    pub fn redis(&mut self, shard: ShardId, requests: &str) {
        self.execute(requests, shard, ops(requests));
    }

    /// Goes on in a new group, in a cluster whose shards have these owners.
    pub fn start(&mut self, group: GroupId, level: u32, owners: &[GroupId]) {
        (self.group, self.term) = (group, self.term + 1);
        self.log(Command::Open { shard: 0 });
        self.twice(Command::Bootstrap { id: group.into() });
        self.twice(Command::Level { level });
        self.enter(1, owners);
    }

    pub fn enter(&mut self, num: ConfigNum, owners: &[GroupId]) {
        let uids = (1..40).map(|group: GroupId| (group, group.into()));
        let uids = uids.filter(|(group, _)| owners.contains(group)).collect();
        let owners = runs(owners);
        self.twice(Command::Enter(Enter { num, owners, uids }));
    }

    pub fn open(&mut self, shard: ShardId) -> u64 {
        match self.propose(Command::Open { shard }) {
            Some(Response::Session(session)) => session,
            other => panic!("{other:?}"),
        }
    }

    pub fn write(&mut self, shard: ShardId, seq: Seq, ops: Vec<Op>) {
        self.propose(Command::Write { shard, seq, ops });
    }

    pub fn step(&mut self, shard: ShardId, seq: Option<Seq>, step: Step) -> Option<Response> {
        let step = step.into();
        self.propose(Command::Step { shard, seq, step })
    }

    /// Logs a step that gets its locks.
    pub fn lock(&mut self, shard: ShardId, step: Step) -> (TxnId, ShardRead) {
        match self.step(shard, None, step) {
            Some(Response::StepReply(StepReply::Granted(id, shard_read))) => (id, shard_read),
            other => panic!("{other:?}"),
        }
    }

    pub fn notice(&mut self, shard: ShardId, id: TxnId, notice: Notice) {
        self.propose(Command::Notice { shard, id, notice });
    }

    pub fn feed(&mut self, call: Call) -> Option<Response> {
        self.propose(Command::Feed(FeedRequest::new(call, 0..SHARDS).into()))
    }

    /// The keyspace notifications that [`Recorder::subscribe`] turns on.
    pub fn classes() -> Classes {
        Classes::parse(b"AEnm").expect("classes")
    }

    /// Subscribes to everything, so that all events and notifications become rows.
    pub fn subscribe(&mut self) {
        let classes = Recorder::classes();
        self.feed(Call::Set(Setting { stamp: 1, classes }));
        self.feed(Call::Join(Topic::Prefix(Bytes::new())));
        self.feed(Call::Join(Topic::Messages(7)));
        let filters = [
            (Kind::Pattern, "*"),
            (Kind::Channel, "{b}news"),
            (Kind::Sharded, "{b}news"),
        ];
        let counts = filters.map(|(kind, name)| {
            (
                Filter {
                    kind,
                    name: name.into(),
                },
                2,
            )
        });
        self.feed(Call::Listen {
            server: 7,
            number: 1,
            counts: counts.into(),
        });
    }

    /// Gives shard 0 strings of all forms, as far as the level allows them.
    pub fn fill_strings(&mut self) {
        self.redis(0, "mset 9@{b}k#,#; setrange {b}long 17000 x");
        self.redis(0, "set {b}ttl v px 5000; set {b}soon v px 40; del {b}k9");
        self.redis(0, "set {b}date v exat 1900000000");
    }

    /// Gives it keys of all kinds.
    pub fn fill(&mut self) {
        self.fill_strings();
        self.redis(0, "rpush {b}l 30@#^100; hset {b}h f v");
        self.redis(0, "sadd {b}s m; zadd {b}z 1 m");
        self.redis(0, "xadd {b}x * f v; move {b}k8 3; copy {b}l {b}gone");
        self.redis(0, "del {b}gone");
        self.redis(0, "hsetex {b}fields ex 900 fields 1 f v");
        self.redis(0, "setrange {b}sparse 9000000 x");
        self.redis(0, r#"json.set {b}j $ {"n":1%"a":[]}"#);
    }

    /// Reads what [`Recorder::fill`] has stored.
    pub fn read_back(&mut self) {
        self.redis(
            0,
            "getv {b}k1; pttl {b}ttl; get {b}long; pexpiretime {b}date; incr {b}k2",
        );
        self.redis(0, "lrange {b}l 0 -1; hgetall {b}h; xadd {b}x * f v");
        self.redis(0, "httl {b}fields fields 1 f; strlen {b}sparse");
        self.redis(0, "json.get {b}j");
    }
}

/// Group 0 stands for no owner.
pub fn runs(owners: &[GroupId]) -> Vec<ShardRange> {
    let run = |same: &[GroupId]| ShardRange {
        shards: same.len() as u32,
        owner: (same[0] > 0).then_some(same[0]),
    };
    owners.chunk_by(|a, b| a == b).map(run).collect()
}

pub fn seq(session: u64, seq: u64) -> Seq {
    let acked = seq - 1;
    Seq {
        session,
        seq,
        acked,
    }
}

/// What requests on one shard ask of it.
pub fn claim(requests: &str) -> Claim {
    (claims(&ops(requests), SHARDS).into_values().next()).expect("a key")
}
