//! Configurations as release df87bec had them: a group's bootstrap id is the field `birth`.

use ctrler_client::config as current;
pub use ctrler_client::config::{ConfigNum, GroupId, ShardId};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// A group as the controllers know it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Group {
    /// Its servers, "host:port" each.
    pub servers: Vec<String>,
    /// Its bootstrap id, which [`current::Group`] calls `uid`.
    pub birth: u128,
}

/// One configuration.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Config {
    /// Its number.
    pub num: ConfigNum,
    /// Owner of each shard; `None`: nobody (no groups).
    pub shards: Vec<Option<GroupId>>,
    /// Who holds each shard's data: the owner of the newest configuration up to this one in which
    /// it had one; `None`: never owned. Equal to the owner where there is one.
    pub holders: Vec<Option<GroupId>>,
    /// Groups that may own shards.
    pub groups: BTreeMap<GroupId, Group>,
    /// Shards pinned to their owner by a Move.
    pub pins: BTreeSet<ShardId>,
}

/// What the controllers know of a group besides configurations; kept after it left.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Record {
    /// The newest servers and birth.
    pub group: Group,
    /// The group owes nothing of any configuration up to this one.
    pub settled: ConfigNum,
    /// It held some shard (Held ones included) when it settled that.
    pub holds: bool,
    /// The configuration in which it left, while it is not a member.
    pub left: Option<ConfigNum>,
}

impl Record {
    /// True when the group's leave is complete, and it may be shut down: it settled the
    /// configuration in which it left, and held nothing then. "Owes nothing" alone is also true
    /// before the group has heard of its leave.
    pub fn has_left(&self) -> bool {
        self.left.is_some_and(|left| self.settled >= left) && !self.holds
    }
}

impl From<current::Group> for Group {
    fn from(group: current::Group) -> Group {
        Group {
            servers: group.servers,
            birth: group.uid,
        }
    }
}

impl From<Group> for current::Group {
    fn from(group: Group) -> current::Group {
        current::Group {
            servers: group.servers,
            uid: group.birth,
        }
    }
}

impl From<current::Config> for Config {
    fn from(config: current::Config) -> Config {
        let groups = config.groups.into_iter();
        Config {
            num: config.num,
            shards: config.shards,
            holders: config.holders,
            groups: groups.map(|(id, group)| (id, group.into())).collect(),
            pins: config.pins,
        }
    }
}

impl From<current::Record> for Record {
    fn from(record: current::Record) -> Record {
        Record {
            group: record.group.into(),
            settled: record.settled,
            holds: record.holds,
            left: record.left,
        }
    }
}
