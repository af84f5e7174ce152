//! The groups that apply a fixed log, each as one member.

use bytes::Bytes;
use ctrler_client::config::GroupId;
use kv_machine::KvMachine;
use kv_machine::command::Command;
use kv_machine::member_shared::MemberShared;
use kv_machine::reply::Reply;
use kv_wire::api::Response;
use raft::store::{Rows, StoreError};
use raft::{LogPosition, Machine, TypedMachine};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Low, so that a small shard moves in several parts.
const CHUNK_BYTES: usize = 4 << 10;

/// The next entry of a group's log.
#[derive(Serialize, Deserialize)]
pub struct Entry {
    pub group: GroupId,
    pub term: u64,
    pub time_ms: u64,
    pub command: Bytes,
}

pub struct Member {
    group: GroupId,
    index: u64,
    pub machine: KvMachine,
    pub shared: Arc<MemberShared>,
    pub rows: Rows,
}

impl Member {
    /// Rebuilds the machine from the rows.
    pub fn restart(&mut self) {
        self.shared = Arc::default();
        self.machine = machine(self.group, &self.shared);
        self.machine.load(&self.rows).expect("rows in memory");
    }
}

fn machine(group: GroupId, shared: &Arc<MemberShared>) -> KvMachine {
    KvMachine::new(group, shared.clone()).with_chunk_bytes(CHUNK_BYTES)
}

/// What an entry did.
pub struct Applied {
    /// The digests of the rows and of the reply, and the entry's level.
    pub effect: String,
    pub reply: Bytes,
    /// The reply as text, unless it is a [`Response`].
    text: Option<String>,
}

impl Applied {
    /// The reply as text.
    pub fn shown(&self) -> String {
        match (&self.text, postcard::from_bytes(&self.reply)) {
            (Some(text), _) => text.clone(),
            (None, Ok(Response::Written(all))) => format!("{all:?}").replace("Reply(", "("),
            (None, Ok(response)) => format!("{response:?}"),
            (None, Err(_)) => format!("{:?}", self.reply),
        }
    }
}

#[derive(Default)]
pub struct Groups(BTreeMap<GroupId, Member>);

impl Groups {
    pub fn member(&mut self, group: GroupId) -> &mut Member {
        self.0.entry(group).or_insert_with(|| {
            let shared = Arc::default();
            Member {
                group,
                index: 0,
                machine: machine(group, &shared),
                shared,
                rows: Rows::in_memory(),
            }
        })
    }

    pub fn apply(&mut self, entry: &Entry) -> Result<Applied, StoreError> {
        let member = self.member(entry.group);
        member.index += 1;
        let at = LogPosition {
            index: member.index,
            term: entry.term,
            time_ms: entry.time_ms,
        };
        let reply = member
            .machine
            .apply_typed(&mut member.rows, at, &entry.command)?;
        let text = matches!(reply, Reply::Ack(_) | Reply::Backup(_)).then(|| format!("{reply:?}"));
        let reply = reply.into_bytes();
        let level = Command::from_bytes(&entry.command)
            .expect("it was applied")
            .level();
        let effect = format!(
            "{:08x} {:08x} {level}",
            member.rows.digest() as u32,
            fnv_1a(&reply)
        );
        Ok(Applied {
            effect,
            reply,
            text,
        })
    }
}

fn fnv_1a(bytes: &[u8]) -> u32 {
    let add = |hash: u32, byte: &u8| (hash ^ u32::from(*byte)).wrapping_mul(0x0100_0193);
    bytes.iter().fold(0x811c_9dc5, add)
}
