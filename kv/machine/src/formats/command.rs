//! The commands in a group's log.
//!
//! Logs contain their bytes, so variants are only appended (`tests/machine/golden.rs`). A new
//! kind of command belongs to a new feature level. [`Command::Level`] raises the level of a group,
//! and must not be proposed before all members know it. A build that does not know the level stops
//! at that entry, and does not start from a state of that level. An entry that does not decode
//! stops a member too.

use super::backup::Step;
use super::chunk::Chunk;
use super::copy_passes::{Delta, Turn};
use super::query::Victim;
use super::state::{Cursor, ShardRange, to_runs};
use bytes::Bytes;
use ctrler_client::config::{Config, ConfigNum, GroupId, ShardId};
use kv_redis::level;
use kv_wire::api::Op;
use kv_wire::feed::FeedRequest;
use kv_wire::txn::{AddressedNotice, Notice, TxnId};
use raft::protocol::NodeId;
use raft::session::Seq;
use raft::store::StoreError;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;
use world::codec::{encode, try_decode};

/// The number of the variant [`Command::Dated`].
pub(super) const DATED: u32 = 13;

/// A command.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command {
    /// The first command of the log. Later ones change nothing.
    Bootstrap {
        /// The bootstrap id: a random number that identifies the group's data.
        id: u128,
    },
    /// Raises the feature level. To be proposed only when every member knows it. From level 1 to 2
    /// it takes one step of the conversion, and is repeated.
    Level {
        /// The new level.
        level: u32,
    },
    /// Opens a session for writes to a shard.
    Open {
        /// The shard.
        shard: ShardId,
    },
    /// Closes a session.
    Close {
        /// The shard.
        shard: ShardId,
        /// Its id.
        session: u64,
    },
    /// Executes operations of a client atomically, and exactly once.
    Write {
        /// The shard.
        shard: ShardId,
        /// The session, and the number of this write in it.
        seq: Seq,
        /// The operations.
        ops: Vec<Op>,
    },
    /// Enters the next configuration. Refused until all migrations for the present one are
    /// complete.
    Enter(Enter),
    /// Stops serving a Leaving shard, because its new owner has asked for its rows. They are then
    /// copied from the first on, whatever was copied in copy passes.
    Freeze {
        /// The shard.
        shard: ShardId,
        /// The configuration in which it leaves.
        num: ConfigNum,
    },
    /// Adds rows to an Arriving shard. With the last of them it is served.
    Install {
        /// The shard.
        shard: ShardId,
        /// The configuration in which it arrives.
        num: ConfigNum,
        /// The position of the first row. Refused unless all rows before it are installed, and none
        /// after it.
        from: Cursor,
        /// The rows.
        chunk: Chunk,
    },
    /// Gives up a Leaving shard, because its new owner has committed all of it.
    Release {
        /// The shard.
        shard: ShardId,
        /// The configuration in which it left.
        num: ConfigNum,
    },
    /// Deletes the rows of a copy that was handed off, or of keys that were flushed. Below level 3,
    /// a bounded number of them.
    Sweep {
        /// The shard.
        shard: ShardId,
        /// The configuration with which the copy had come, or the generation of the keys.
        incarnation: ConfigNum,
    },
    /// Enters the last of several configurations that change nothing for this group.
    Skip(Skip),
    /// Executes operations of a client without a session: atomically, and as often as the command
    /// is in the log.
    Execute {
        /// The shard.
        shard: ShardId,
        /// The operations.
        ops: Vec<Op>,
    },
    /// Deletes a bounded number of expired keys of a shard. Like every command, it also advances
    /// the log time.
    Expire {
        /// The shard.
        shard: ShardId,
    },
    /// A command with the wall-clock time at which it was proposed. Level 3.
    Dated {
        /// What the clocks of a majority had reached, milliseconds since 1970.
        unix_ms: u64,
        /// The command. It is not dated itself.
        command: Box<Command>,
    },
    /// A step of a backup or of a restore. Level 3.
    Backup(Step),
    /// Ends a copy pass of a Leaving shard, because its new owner has asked for its rows. Level 3.
    Turn(Turn),
    /// Changes rows of an Arriving shard. With the end of the last copy pass it is served. Level 3.
    Update {
        /// The shard.
        shard: ShardId,
        /// The configuration in which it arrives.
        num: ConfigNum,
        /// The rows.
        delta: Box<Delta>,
    },
    /// Serves what is sound of a shard that arrives in copy passes, because the rest is lost. Level
    /// 3.
    Salvage {
        /// The shard.
        shard: ShardId,
        /// The configuration in which it arrives.
        num: ConfigNum,
    },
    /// Sets the [quota](super::quota). Level 3.
    Quota {
        /// The bytes of rows that the disk of each voter holds.
        disks: BTreeMap<NodeId, u64>,
    },
    /// Sets a part of the quota aside for an Arriving shard. Refused if it does not fit. Level 3.
    Reserve {
        /// The shard.
        shard: ShardId,
        /// The configuration in which it arrives.
        num: ConfigNum,
        /// Bytes of its rows.
        bytes: u64,
    },
    /// Executes a step of a client. Level 3.
    Step {
        /// The step's session shard.
        shard: ShardId,
        /// The session, and the number of this step in it. Without one it is executed as often as
        /// the command is in the log.
        seq: Option<Seq>,
        /// The step.
        step: Arc<kv_wire::step::Step>,
    },
    /// Takes in a notice about a transaction. Level 3.
    Notice {
        /// The shard that it is for.
        shard: ShardId,
        /// The transaction.
        id: TxnId,
        /// The notice.
        notice: Notice,
    },
    /// Changes subscriptions of shards. Level 3.
    Feed(Arc<FeedRequest>),
    /// Deletes a bounded number of old rows of feeds, and lets subscriptions lapse. Level 3.
    Trim,
    /// Lets all subscriptions lapse, because the group may have lost entries. Level 3.
    EndFeeds,
    /// Like Freeze, for a new owner that cannot use copy passes. Refused if the shard has locks,
    /// collections or databases, which only copy passes transfer. Level 4.
    FreezePlain {
        /// The shard.
        shard: ShardId,
        /// The configuration in which it leaves.
        num: ConfigNum,
    },
    /// Takes in several notices, each like a Notice. Level 4.
    Notices(Vec<AddressedNotice>),
    /// Like Freeze or the last Turn, for a new owner of level 3. Refused if the shard has rows that
    /// this cannot read. Level 4.
    FreezeOlder {
        /// The shard.
        shard: ShardId,
        /// The configuration in which it leaves.
        num: ConfigNum,
        /// The copy pass that ends, if the shard moves in copy passes.
        turn: Option<Turn>,
    },
    /// Adds some keys of a shard to the lists of its small databases. Level 4.
    List {
        /// The shard.
        shard: ShardId,
    },
    /// Deletes keys of databases that evict, unless they have changed or are locked. Level 4.
    Evict(Vec<Victim>),
    /// [Cancels](ctrler_client::cancel) a move. The group `keeper` goes on serving the shard,
    /// unless it is frozen. Once that is recorded, the new owner drops its copy. Level 4.
    Cancel {
        /// The shard.
        shard: ShardId,
        /// The configuration in which it moves.
        num: ConfigNum,
        /// The group that it leaves.
        keeper: GroupId,
    },
    /// Fetches an Arriving shard from another group, because its last move was cancelled. Level 4.
    Redirect {
        /// The shard.
        shard: ShardId,
        /// The configuration in which it arrives.
        num: ConfigNum,
        /// The group that has kept it.
        from: GroupId,
    },
    /// Like FreezeOlder, for a new owner of any level below the group's. Level 5.
    FreezeFor {
        /// The shard.
        shard: ShardId,
        /// The configuration in which it leaves.
        num: ConfigNum,
        /// The copy pass that ends, if the shard moves in copy passes.
        turn: Option<Turn>,
        /// The level of the new owner.
        level: u32,
    },
    /// A step of the indexes of the served shards. Level 5.
    Index(super::index::Step),
    /// The [clocks](super::clocks) of the voters. Each term begins with this. Level 6.
    Clocks(super::clocks::Readings),
}

/// The configurations after `from` up to `to`. In all of them, this group owns and holds the same
/// shards as in `from`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Skip {
    /// The configuration that the group is in.
    pub from: ConfigNum,
    /// The configuration to enter.
    pub to: ConfigNum,
    /// Owners of all shards in `to`.
    pub owners: Vec<ShardRange>,
    /// Holders of all shards in `to`. See [`Layout::holders`](super::state::Layout::holders).
    pub holders: Vec<ShardRange>,
}

impl Skip {
    /// Skips from the configuration number `from` to `config`.
    pub fn new(from: ConfigNum, config: &Config) -> Skip {
        Skip {
            from,
            to: config.num,
            owners: to_runs(&config.shards),
            holders: to_runs(&config.holders),
        }
    }
}

/// The part of a configuration that the state machine needs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Enter {
    /// Number of the configuration.
    pub num: ConfigNum,
    /// Owners of all shards.
    pub owners: Vec<ShardRange>,
    /// Bootstrap ids of its groups.
    pub uids: Vec<(GroupId, u128)>,
}

impl Enter {
    /// Enters `config`.
    pub fn new(config: &Config) -> Enter {
        let uids = config.groups.iter().map(|(id, group)| (*id, group.uid));
        Enter {
            num: config.num,
            owners: to_runs(&config.shards),
            uids: uids.collect(),
        }
    }
}

impl Command {
    /// The lowest feature level of a group in which the command may be proposed.
    pub fn level(&self) -> u32 {
        // No wildcard here or in `op_level`: a new variant has to name its level.
        match self {
            Command::Write { ops, .. } | Command::Execute { ops, .. } => {
                ops.iter().map(op_level).fold(level::BASELINE, u32::max)
            }
            Command::Bootstrap { .. }
            | Command::Level { .. }
            | Command::Open { .. }
            | Command::Close { .. }
            | Command::Enter(_)
            | Command::Freeze { .. }
            | Command::Install { .. }
            | Command::Release { .. }
            | Command::Sweep { .. }
            | Command::Skip(_)
            | Command::Expire { .. } => level::BASELINE,
            Command::Step { step, .. } => step.ops().map(op_level).fold(step.level(), u32::max),
            Command::FreezePlain { .. } | Command::FreezeOlder { .. } => level::GUARDED_FREEZES,
            Command::Notices(_) => level::SHARED_STEPS,
            Command::List { .. } => level::DATABASE_LISTS,
            Command::Evict(_) => level::EVICTION,
            Command::Cancel { .. } | Command::Redirect { .. } => level::CANCELLED_MOVES,
            Command::FreezeFor { .. } => level::FREEZES_BY_LEVEL,
            Command::Index(step) => step.level(),
            Command::Clocks(_) => level::LOGGED_CLOCKS,
            Command::Feed(request) => request.level(),
            Command::Notice { notice, .. } => notice.level(),
            Command::Dated { command, .. } => command.level().max(level::TIMES_OF_DAY),
            Command::Backup(step) => step.level(),
            Command::Turn(_) | Command::Update { .. } | Command::Salvage { .. } => {
                level::COPY_PASSES
            }
            Command::Quota { .. } | Command::Reserve { .. } => level::QUOTAS,
            Command::Trim | Command::EndFeeds => level::FEEDS,
        }
    }

    /// Whether one of its operations names a wall-clock time.
    pub fn names_unix_time(&self) -> bool {
        let names = |op: &_| matches!(op, kv_redis::Op::Write(write) if write.names_time_of_day());
        let is_dated = |notice: &_| matches!(notice, Notice::Finish(part) if part.is_dated());
        match self {
            Command::Step { step, .. } if step.is_dated() => true,
            Command::Notice { notice, .. } => is_dated(notice),
            Command::Notices(all) => all.iter().any(|(.., notice)| is_dated(notice)),
            _ => self.redis().any(names),
        }
    }

    /// Its Redis commands.
    fn redis(&self) -> impl Iterator<Item = &kv_redis::Op> {
        self.ops().filter_map(|op| match op {
            Op::Redis(op) => Some(op),
            _ => None,
        })
    }

    /// Splits a command into its wall-clock time (0 if it has none) and the rest.
    pub(crate) fn undated(self) -> (u64, Command) {
        match self {
            Command::Dated { unix_ms, command } => (unix_ms, *command),
            command => (0, command),
        }
    }

    /// Encodes the command for the log.
    pub fn to_bytes(&self) -> Bytes {
        encode(self)
    }

    /// The bytes of a [`Command::Dated`] around this one.
    pub fn to_dated_bytes(&self, unix_ms: u64) -> Bytes {
        encode(&self.dated(unix_ms))
    }

    /// What encodes to those bytes.
    pub fn dated(&self, unix_ms: u64) -> impl Serialize {
        (DATED, unix_ms, self)
    }

    /// Decodes a command. `None`: this build does not know it, or other bytes follow it.
    pub fn from_bytes(bytes: &[u8]) -> Option<Command> {
        try_decode(bytes).ok()
    }
}

/// The lowest feature level of a group whose log may have the operation.
fn op_level(op: &Op) -> u32 {
    let of_op = match op {
        Op::Put { .. }
        | Op::Append { .. }
        | Op::Delete { .. }
        | Op::CompareAndSet { .. }
        | Op::Expect { .. } => level::BASELINE,
        Op::Redis(op) => op.level(),
    };
    let has_database = op
        .key_list()
        .iter()
        .any(|key| kv_redis::database::of(key) > 0);
    if has_database {
        of_op.max(level::DATABASES)
    } else {
        of_op
    }
}

/// The reply to a command that did not come from a client.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Ack {
    /// The command took effect.
    Done,
    /// The command changed nothing: it came too late, too early or twice, or it is not valid. The
    /// text is the reason.
    Refused(String),
}

impl Ack {
    /// Encodes the reply.
    pub fn to_bytes(&self) -> Bytes {
        encode(self)
    }

    /// Decodes a reply.
    pub fn from_bytes(bytes: &[u8]) -> Ack {
        try_decode(bytes)
            .unwrap_or_else(|_| Ack::Refused("not a reply to such a command".to_owned()))
    }
}

/// The result of a command that changes nothing.
pub(crate) fn refused(reason: impl Into<String>) -> Result<Ack, StoreError> {
    Ok(Ack::Refused(reason.into()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_command_is_dated_without_a_copy() {
        let (unix_ms, command) = (300, Box::new(Command::Expire { shard: 7 }));
        let bytes = command.to_dated_bytes(unix_ms);
        assert_eq!(bytes, Command::Dated { unix_ms, command }.to_bytes());
    }
}
