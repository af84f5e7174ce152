//! A group of one member that owns the only shard, and short names for operations.

use bytes::Bytes;
use kv_machine::KvMachine;
use kv_machine::command::{Ack, Command, Enter};
use kv_machine::member_shared::MemberShared;
use kv_machine::query::{Page, Query, Timed};
use kv_machine::state::ShardRange;
use kv_redis::level::BASELINE;
use kv_wire::api::{Op, Response};
use raft::session::Seq;
use raft::store::{Rows, StoreError};
use raft::{LogPosition, Machine};
use std::sync::Arc;

/// A state machine with its rows. Each command gets the next log index and takes a millisecond.
pub struct One {
    pub machine: KvMachine,
    pub rows: Rows,
    /// Log index of the last command.
    pub index: u64,
    /// Log time that has passed without commands, milliseconds.
    pub idle_ms: u64,
}

impl One {
    /// A group with an empty log.
    pub fn not_bootstrapped() -> One {
        let machine = KvMachine::new(1, Arc::new(MemberShared::default()));
        One {
            machine,
            rows: Rows::in_memory(),
            index: 0,
            idle_ms: 0,
        }
    }

    /// A group of level 2 that has entered configuration 1 and owns its only shard.
    pub fn new() -> One {
        One::at_level(BASELINE)
    }

    /// A bootstrapped group at this feature level, like that of [`One::new`].
    pub fn at_level(level: u32) -> One {
        let mut one = One::not_bootstrapped();
        one.apply(&Command::Bootstrap { id: 7 }.to_bytes());
        if level > BASELINE {
            one.apply(&Command::Level { level }.to_bytes());
        }
        let owners = vec![ShardRange {
            shards: 1,
            owner: Some(1),
        }];
        let enter = Command::Enter(Enter {
            num: 1,
            owners,
            uids: vec![(1, 7)],
        });
        assert_eq!(Ack::from_bytes(&one.apply(&enter.to_bytes())), Ack::Done);
        one
    }

    /// Log time, milliseconds.
    pub fn time(&self) -> u64 {
        self.index + self.idle_ms
    }

    pub fn apply(&mut self, command: &[u8]) -> Bytes {
        self.try_apply(command)
            .expect("a command, and rows in memory")
    }

    pub fn try_apply(&mut self, command: &[u8]) -> Result<Bytes, StoreError> {
        self.index += 1;
        let at = LogPosition {
            index: self.index,
            term: 1,
            time_ms: self.time(),
        };
        self.machine.apply(&mut self.rows, at, command)
    }

    /// Applies a command of a client.
    pub fn client(&mut self, command: &Command) -> Response {
        postcard::from_bytes(&self.apply(&command.to_bytes())).expect("a response")
    }

    pub fn open(&mut self) -> u64 {
        match self.client(&Command::Open { shard: 0 }) {
            Response::Session(id) => id,
            other => panic!("{other:?}"),
        }
    }

    pub fn write(&mut self, session: u64, seq: u64, ops: Vec<Op>) -> Response {
        let seq = Seq {
            session,
            seq,
            acked: seq - 1,
        };
        self.client(&Command::Write { shard: 0, seq, ops })
    }

    pub fn query(&self, query: &Query) -> Bytes {
        self.machine
            .read(&self.rows, self.time(), &query.to_bytes())
            .expect("rows in memory")
    }

    pub fn get(&self, key: &'static str) -> Option<Bytes> {
        let query = Query::Get {
            shard: 0,
            key: key.into(),
        };
        match postcard::from_bytes(&Timed::split(self.query(&query)).1).expect("a response") {
            Response::Value(value) => value,
            other => panic!("{other:?}"),
        }
    }

    pub fn page(&self) -> Page {
        postcard::from_bytes(&self.query(&Query::Page)).expect("a page")
    }
}

pub fn put(key: &'static str, value: &'static str) -> Op {
    Op::Put {
        key: key.into(),
        value: value.into(),
    }
}

pub fn append(key: &'static str, value: &'static str) -> Op {
    Op::Append {
        key: key.into(),
        value: value.into(),
    }
}

pub fn cas(key: &'static str, expected: Option<&'static str>, value: Option<&'static str>) -> Op {
    Op::CompareAndSet {
        key: key.into(),
        expected: expected.map(Bytes::from),
        value: value.map(Bytes::from),
    }
}

pub fn delete(key: &'static str) -> Op {
    Op::Delete { key: key.into() }
}
