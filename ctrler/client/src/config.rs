//! Configurations, numbered from 0. Each assigns every shard to a replica group.

use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The number of a replica group, from 1. Group 0 is that of the controllers, and never owns
/// shards.
pub type GroupId = u64;
/// The number of a shard, from 0.
pub type ShardId = u32;
/// The number of a configuration. Configuration 0 has no groups.
pub type ConfigNum = u64;

/// The possible numbers of shards in a cluster.
pub const SHARDS: std::ops::RangeInclusive<u32> = 1..=16_384;
/// Number of shards unless `ctrler --shards` sets another when the cluster is bootstrapped.
pub const DEFAULT_SHARDS: u32 = 64;

/// What errors say of a cluster without groups, with the remedy.
pub const NO_GROUP: &str = "no group has joined the cluster: let one join with `kvctl join`";

/// Most groups of one configuration.
pub const MAX_GROUPS: usize = 1024;
/// Most servers of one group.
pub const MAX_SERVERS: usize = 15;
/// Most groups that may ever join, because the record of a group is kept forever.
pub const MAX_RECORDS: usize = 4096;
/// Most bytes of all groups' addresses together, so that every answer fits a frame.
pub const MAX_ADDRESS_BYTES: usize = 4 << 20;

/// A group as the controllers know it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Group {
    /// The addresses of its servers, `host:port` each.
    #[serde(deserialize_with = "crate::bounded::servers")]
    pub servers: Vec<String>,
    /// Its bootstrap id: a random number from the first entry of its log, which identifies the
    /// group's data. A group number is never used with another bootstrap id.
    pub uid: u128,
}

/// One configuration. It never changes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Config {
    /// Its number.
    pub num: ConfigNum,
    /// The owner of each shard. All `None` when the configuration has no groups.
    pub shards: Vec<Option<GroupId>>,
    /// The group that holds each shard's data: the owner, or else the last one in earlier
    /// configurations. `None` when the shard never had an owner.
    pub holders: Vec<Option<GroupId>>,
    /// The members: groups that may own shards.
    pub groups: BTreeMap<GroupId, Group>,
    /// The shards that a Move has pinned to their owner.
    pub pins: BTreeSet<ShardId>,
}

/// For each shard, whether the group owns it, and whether the group holds it. Consecutive
/// configurations with equal shares change nothing for the group.
pub fn share<'a>(
    owners: &'a [Option<GroupId>],
    holders: &'a [Option<GroupId>],
    group: GroupId,
) -> impl Iterator<Item = (bool, bool)> + 'a {
    let group = Some(group);
    let pairs = owners.iter().zip(holders);
    pairs.map(move |(owner, holder)| (*owner == group, *holder == group))
}

/// The configuration that a group in configuration `after` may enter next: the last of those that
/// change nothing for the group, or else the one after `after`. `None` when there is none yet.
/// `configs` has every configuration, from number 0.
///
/// This is the definition of [`Request::Next`](crate::api::Request::Next). The controllers may
/// answer with an earlier one of the skipped configurations, because they look at a bounded number.
pub fn next_of(configs: &[Config], after: ConfigNum, group: GroupId) -> Option<&Config> {
    let share = |c: &Config| share(&c.shards, &c.holders, group).collect::<Vec<_>>();
    let behind = configs.get(after as usize + 1..)?;
    let now = share(configs.get(after as usize)?);
    let same = behind.iter().take_while(|c| share(c) == now);
    same.last().or(behind.first())
}

/// From which membership of a group something is. The higher one is newer.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub struct MembershipIndex {
    /// Rises each time that the group continues without a majority.
    pub era: u64,
    /// An index of the group's log at which that membership was in force.
    pub index: u64,
}

/// What a group has reported to the controllers. Kept after the group has left.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Record {
    /// Its bootstrap id and current servers.
    pub group: Group,
    /// The group has completed its migrations for every configuration up to this one.
    pub settled: ConfigNum,
    /// It held data of some shard when it reported that.
    pub holds: bool,
    /// The configuration in which it left. `None` while it is a member.
    pub left: Option<ConfigNum>,
}

impl Record {
    /// True when the group has left and handed off all its data, so that it may be shut down.
    /// `settled` must reach the configuration in which it left: before, the group may not know yet
    /// that it has to hand off anything.
    pub fn has_left(&self) -> bool {
        self.left.is_some_and(|left| self.settled >= left) && !self.holds
    }
}
