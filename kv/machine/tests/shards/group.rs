//! A group of the model: a log that never loses an entry, and two members that apply it.

use bytes::Bytes;
use ctrler_client::config::{GroupId, ShardId};
use kv_machine::command::Command;
use kv_machine::member_shared::MemberShared;
use kv_machine::query::{Page, PendingWork, Query, Timed};
use kv_machine::state::{Row, ShardRow};
use kv_machine::{KvMachine, keys};
use kv_wire::api::{Request, Response, ShardState};
use raft::store::Rows;
use raft::{LogPosition, Machine};
use serde::de::DeserializeOwned;
use std::sync::Arc;

/// A member of a group.
pub struct Member {
    pub machine: KvMachine,
    pub rows: Rows,
    /// Number of log entries applied.
    pub applied: usize,
}

/// A group: its log, and two members. The first applies every command at once, the second may lag.
pub struct Group {
    pub id: GroupId,
    /// Its bootstrap id.
    pub uid: u128,
    pub log: Vec<(LogPosition, Bytes)>,
    pub members: Vec<Member>,
    /// It is shut down, or cut off.
    pub down: bool,
    /// Its log time.
    pub time_ms: u64,
    /// The limit of its chunks and deltas.
    chunk_bytes: usize,
}

impl Group {
    pub fn new(id: GroupId, uid: u128, time_ms: u64) -> Group {
        let member = || Member {
            machine: KvMachine::new(id, Arc::new(MemberShared::default())),
            rows: Rows::in_memory(),
            applied: 0,
        };
        let mut group = Group {
            id,
            uid,
            log: Vec::new(),
            members: vec![member(), member()],
            down: false,
            time_ms,
            chunk_bytes: usize::MAX,
        };
        group.commit(&Command::Bootstrap { id: uid }, 1);
        group
    }

    /// Commits a command; the first member applies it.
    pub fn commit(&mut self, command: &Command, elapsed_ms: u64) -> Bytes {
        self.time_ms += elapsed_ms;
        let at = LogPosition {
            index: self.log.len() as u64 + 1,
            term: 1,
            time_ms: self.time_ms,
        };
        self.log.push((at, command.to_bytes()));
        self.catch_up(0)
    }

    /// Applies all that a member has not applied yet, and returns the last reply.
    pub fn catch_up(&mut self, member: usize) -> Bytes {
        let member = &mut self.members[member];
        let mut reply = Bytes::new();
        for (at, command) in &self.log[member.applied..] {
            reply = member
                .machine
                .apply(&mut member.rows, *at, command)
                .expect("rows in memory");
        }
        member.applied = self.log.len();
        reply
    }

    /// Restarts a member: it rebuilds its caches from its rows.
    pub fn restart(&mut self, member: usize) {
        let member = &mut self.members[member];
        let machine = KvMachine::new(self.id, Arc::new(MemberShared::default()));
        member.machine = machine.with_chunk_bytes(self.chunk_bytes);
        member.machine.load(&member.rows).expect("rows in memory");
    }

    /// Raises the level, and lowers the limit of chunks and deltas.
    pub fn set(&mut self, level: u32, chunk_bytes: usize) {
        self.commit(&Command::Level { level }, 1);
        self.chunk_bytes = chunk_bytes;
        self.restart(0);
    }

    pub fn level(&self) -> u32 {
        self.members[0].machine.feature_level()
    }

    /// The row of a shard that is here.
    pub fn row(&self, shard: ShardId) -> ShardRow {
        let row = self.members[0].rows.get(&keys::shard(shard));
        ShardRow::from_row(&row.expect("rows in memory").expect("it is here")).expect("its own")
    }

    pub fn read(&self, query: &Query) -> Bytes {
        let member = &self.members[0];
        member
            .machine
            .read(&member.rows, self.time_ms, &query.to_bytes())
            .expect("rows in memory")
    }

    pub fn ask<T: DeserializeOwned>(&self, query: &Query) -> T {
        postcard::from_bytes(&self.read(query)).expect("the machine's own answer")
    }

    pub fn pending_work(&self) -> PendingWork {
        self.ask(&Query::PendingWork)
    }

    pub fn page(&self) -> Page {
        self.ask(&Query::Page)
    }

    /// The shards that accept reads and writes here.
    pub fn accepts(&self) -> Vec<ShardId> {
        let serves = |s: &kv_wire::api::ShardStatus| match s.state {
            ShardState::Serving => true,
            ShardState::Leaving => !s.frozen,
            _ => false,
        };
        self.page()
            .shards
            .iter()
            .filter(|s| serves(s))
            .map(|s| s.shard)
            .collect()
    }

    /// Serves a client's request at once.
    pub fn serve(&mut self, request: Request, elapsed_ms: u64) -> Response {
        let bytes = match request {
            Request::Get { shard, key } => Timed::split(self.read(&Query::Get { shard, key })).1,
            Request::Open { shard } => self.commit(&Command::Open { shard }, elapsed_ms),
            Request::Close { shard, session } => {
                self.commit(&Command::Close { shard, session }, elapsed_ms)
            }
            Request::Write { shard, seq, ops } => {
                self.commit(&Command::Write { shard, seq, ops }, elapsed_ms)
            }
            other => panic!("not a request of the model: {other:?}"),
        };
        postcard::from_bytes(&bytes).expect("the machine's own answer")
    }
}
