//! The state machine with its rows in memory, and helpers to change and read it.
#![allow(dead_code, reason = "each test file uses some of it")]

use bytes::Bytes;
use ctrler::machine::{ClusterInfo, Command, CommandV1, Controller};
use ctrler_client::api::{Change, Request, Response};
use ctrler_client::config::{Config, ConfigNum, Group, GroupId, MembershipIndex, Record};
use raft::machine::{LogPosition, Machine};
use raft::session::Seq;
use raft::store::Rows;
use std::collections::BTreeMap;

/// One replica's state, with an open session.
pub struct StateMachine {
    pub machine: Controller,
    pub rows: Rows,
    pub at: LogPosition,
    session: u64,
    seq: u64,
}

impl StateMachine {
    pub fn not_bootstrapped() -> StateMachine {
        let (mut machine, rows) = (Controller::default(), Rows::in_memory());
        machine.load(&rows).unwrap();
        StateMachine {
            machine,
            rows,
            at: LogPosition {
                index: 0,
                term: 1,
                time_ms: 0,
            },
            session: 0,
            seq: 0,
        }
    }

    pub fn new(shards: u32) -> StateMachine {
        let mut state = StateMachine::not_bootstrapped();
        assert_eq!(
            state.apply(CommandV1::Bootstrap(ClusterInfo {
                cluster: 77,
                shards
            })),
            Response::Done(0)
        );
        state.session = state.open();
        state
    }

    pub fn apply(&mut self, command: CommandV1) -> Response {
        decode(&self.apply_raw(&Command::encode(command)))
    }

    pub fn apply_raw(&mut self, command: &[u8]) -> Bytes {
        self.at.index += 1;
        self.at.time_ms += 10;
        self.machine
            .apply(&mut self.rows, self.at, command)
            .unwrap()
    }

    /// The session of [`StateMachine::change`].
    pub fn session(&self) -> u64 {
        self.session
    }

    pub fn open(&mut self) -> u64 {
        match self.apply(CommandV1::Open) {
            Response::Session(session) => session,
            other => panic!("{other:?}"),
        }
    }

    pub fn change(&mut self, change: Change) -> Response {
        self.seq += 1;
        let seq = Seq {
            session: self.session,
            seq: self.seq,
            acked: self.seq - 1,
        };
        self.apply(CommandV1::Write(seq, change))
    }

    /// Makes a change, which must be accepted. Returns the number of the latest configuration.
    pub fn done(&mut self, change: Change) -> ConfigNum {
        match self.change(change.clone()) {
            Response::Done(num) => num,
            other => panic!("{change:?}: {other:?}"),
        }
    }

    /// Makes a change, which must be refused without any effect. Returns the reason.
    pub fn refused(&mut self, change: Change) -> String {
        let before = (self.config(None), self.records());
        let reason = match self.change(change.clone()) {
            Response::Invalid(reason) => reason,
            other => panic!("{change:?}: {other:?}"),
        };
        assert_eq!(before, (self.config(None), self.records()));
        reason
    }

    pub fn read(&self, request: &Request) -> Response {
        decode(
            &self
                .machine
                .read(&self.rows, 0, &postcard::to_vec(request).unwrap())
                .unwrap(),
        )
    }

    pub fn config(&self, num: Option<ConfigNum>) -> Config {
        match self.read(&Request::Query(num)) {
            Response::Config(config) => config,
            other => panic!("{other:?}"),
        }
    }

    pub fn records(&self) -> BTreeMap<GroupId, Record> {
        match self.read(&Request::Records) {
            Response::Records(records) => records,
            other => panic!("{other:?}"),
        }
    }

    /// Loads the state from its rows, as after a restart or a snapshot.
    pub fn reload(&mut self) {
        self.machine.load(&self.rows).unwrap();
    }

    pub fn all_rows(&self) -> Vec<(Bytes, Bytes)> {
        self.rows.range(b"", b"", usize::MAX, usize::MAX).unwrap()
    }
}

pub fn decode(reply: &[u8]) -> Response {
    postcard::from_bytes(reply).unwrap()
}

pub fn group(id: GroupId) -> Group {
    let servers = (1..=3).map(|n| format!("g{id}-{n}.example:7000")).collect();
    Group {
        servers,
        uid: 1000 + u128::from(id),
    }
}

pub fn join(ids: &[GroupId]) -> Change {
    Change::Join(ids.iter().map(|id| (*id, group(*id))).collect())
}

pub fn leave(ids: &[GroupId]) -> Change {
    Change::Leave(ids.to_vec())
}

pub fn addresses(id: GroupId, servers: &[&str], at: Option<(u64, u64)>) -> Change {
    Change::Addresses {
        group: id,
        info: Group {
            servers: servers.iter().map(|s| s.to_string()).collect(),
            ..group(id)
        },
        at: at.map(|(era, index)| MembershipIndex { era, index }),
    }
}

pub fn settled(id: GroupId, through: ConfigNum, holds: bool) -> Change {
    Change::Settled {
        group: id,
        info: group(id),
        through,
        holds,
    }
}
