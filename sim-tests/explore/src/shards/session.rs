//! The client session of a shard. Write n appends its number to a list, and sets a flag if n is odd
//! or deletes it if n is even. So n alone determines the contents of a copy and the answer to a
//! write.

use bytes::Bytes;
use ctrler_client::config::ShardId;
use kv_client::api::{Op, Outcome, Response};
use kv_client::slot;
use kv_machine::command::Command;
use raft::session::{Refusal, Seq};

/// The most writes of one session: each must be one digit.
pub const MAX_WRITES: u8 = 9;
/// The session's id: it is the first one that the shard opens.
const SESSION: u64 = 1;
/// Length in bytes of a value of which two do not fit into one chunk.
const LONG: usize = 150 << 10;

/// The answer to a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Answer {
    Done,
    Refused,
    /// Write n has taken effect, now or earlier.
    Written(u8),
    WrongGroup,
    /// The last write that took effect.
    Gap(u8),
    Stale(u8),
    /// The answer violates a property: the place of its text in `Groups::broken`.
    Broken(u32),
}

impl Answer {
    /// Whether a command with this answer must leave all rows unchanged.
    pub fn changes_nothing(self) -> bool {
        !matches!(self, Answer::Done | Answer::Written(_))
    }
}

/// The session of one shard.
pub struct Session {
    pub shard: ShardId,
    pub list: Bytes,
    pub flag: Bytes,
    pub writes: u8,
}

impl Session {
    pub fn new(shard: usize, shards: usize, writes: u8) -> Session {
        let shard = shard as ShardId;
        let mut tags = (0..).map(|n| format!("{{{n}}}"));
        let tag = tags.find(|tag| slot::shard(tag.as_bytes(), shards as u32) == shard);
        let tag = tag.expect("every shard has slots");
        Session {
            shard,
            list: Bytes::from(format!("{tag}list")),
            flag: Bytes::from(format!("{tag}flag")),
            writes: writes.min(MAX_WRITES),
        }
    }

    /// The commands that open the session. If `long`, they also fill the shard with two long
    /// values.
    pub fn open(&self, long: bool) -> Vec<Command> {
        let mut commands = vec![Command::Open { shard: self.shard }];
        if long {
            commands.push(Command::Open { shard: self.shard });
            for (n, name) in ["a", "z"].into_iter().enumerate() {
                let key = Bytes::from([&self.list[..], name.as_bytes()].concat());
                commands.push(Command::Write {
                    shard: self.shard,
                    seq: Seq {
                        session: SESSION + 1,
                        seq: n as u64 + 1,
                        acked: n as u64,
                    },
                    ops: vec![Op::Put {
                        key,
                        value: Bytes::from(vec![b'.'; LONG]),
                    }],
                });
            }
        }
        commands
    }

    /// Write n, sent after the client received all answers through `acked`.
    pub fn write(&self, n: u8, acked: u8) -> Command {
        let list = Op::Append {
            key: self.list.clone(),
            value: Bytes::from(n.to_string()),
        };
        let key = self.flag.clone();
        let flag = match n % 2 {
            1 => Op::Put {
                key,
                value: Bytes::from(n.to_string()),
            },
            _ => Op::Delete { key },
        };
        Command::Write {
            shard: self.shard,
            seq: Seq {
                session: SESSION,
                seq: n.into(),
                acked: acked.into(),
            },
            ops: vec![list, flag],
        }
    }

    /// Checks the answer to write n. Errors: no state allows this answer.
    pub fn judge(&self, n: u8, response: &Response) -> Result<Answer, String> {
        match response {
            Response::Written(outcomes) => {
                let flag = match n % 2 {
                    1 => Outcome::Written { len: 1 },
                    _ => Outcome::Deleted { existed: true },
                };
                let right = [Outcome::Written { len: n.into() }, flag];
                match outcomes[..] == right {
                    true => Ok(Answer::Written(n)),
                    false => Err(format!(
                        "I9: write {n} answered {outcomes:?}, expected {right:?}"
                    )),
                }
            }
            Response::WrongGroup { .. } => Ok(Answer::WrongGroup),
            Response::Refused(Refusal::Gap(last)) => Ok(Answer::Gap(*last as u8)),
            Response::Refused(Refusal::Stale) => Ok(Answer::Stale(n)),
            other => Err(format!("I9: write {n} answered {other:?}")),
        }
    }

    /// The number of writes in a copy. Errors: they do not occur once each and in order.
    pub fn count(&self, list: Option<&[u8]>, flag: Option<&[u8]>) -> Result<u8, String> {
        let list = list.unwrap_or_default();
        let n = list.len() as u8;
        let right: String = (1..=n).map(|n| n.to_string()).collect();
        let right_flag = (n % 2 == 1).then(|| n.to_string());
        let show = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        if list != right.as_bytes() || flag != right_flag.as_deref().map(str::as_bytes) {
            return Err(format!(
                "list {:?} and flag {:?}, which no order of its writes gives",
                show(list),
                flag.map(show)
            ));
        }
        Ok(n)
    }
}
