//! Which groups a command needs, and which have dropped events.

use super::{CALM, us};
use crate::sim::nodes::Key;
use crate::sim::trace::{self, now_us};
use ctrler_client::config::{GroupId, ShardId};
use std::cell::RefCell;
use std::collections::BTreeMap;
use world::Event;

/// A set of groups. The controllers are group 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Groups(u64);

/// The last change of a shard's state in one group.
#[derive(Clone, Copy, Default)]
struct Change {
    index: u64,
    at: u64,
    accepts: bool,
}

#[derive(Default)]
struct Known {
    /// The machines of each group.
    members: Vec<Vec<Key>>,
    shards: BTreeMap<(ShardId, GroupId), Change>,
    /// When each member has last dropped events for lack of room (µs).
    overflows: BTreeMap<Key, u64>,
}

thread_local! {
    static KNOWN: RefCell<Known> = RefCell::default();
}

/// Follows the shards of a run whose groups have these members.
pub(super) fn install(members: Vec<Vec<Key>>) {
    KNOWN.set(Known {
        members,
        ..Known::default()
    });
    trace::check(|site, event| {
        if let Event::Ownership(shard) = event {
            KNOWN.with_borrow_mut(|known| {
                let last = known.shards.entry((shard.shard as ShardId, site.group));
                let last = last.or_default();
                // Followers report the same changes later.
                if shard.index >= last.index {
                    let (index, at, accepts) = (shard.index, now_us(), shard.accepts);
                    *last = Change { index, at, accepts };
                }
            });
        }
    });
}

impl Groups {
    /// Every group.
    pub const ALL: Groups = Groups(u64::MAX);

    /// The groups of some machines. Without any, or with one that began in no group, they are all.
    pub(super) fn of_machines(machines: &[Key]) -> Groups {
        KNOWN.with_borrow(|known| {
            let group = |key| known.members.iter().position(|own| own.contains(key));
            Groups::of(machines.iter().map(|key| Some(group(key)? as GroupId)))
        })
    }

    /// The groups that have served some shards since a time (µs). Without shards they are all.
    pub fn of_shards(shards: &[ShardId], since: u64) -> Groups {
        KNOWN.with_borrow(|known| {
            let owners = known.shards.iter().filter(|((shard, _), last)| {
                shards.contains(shard) && (last.accepts || last.at >= since)
            });
            Groups::of(owners.map(|((_, group), _)| Some(*group)))
        })
    }

    /// The groups of both sets.
    pub fn and(self, other: Groups) -> Groups {
        Groups(self.0 | other.0)
    }

    /// These groups, and those that a server needs to reach them: its own, and the controllers.
    pub fn through(self, server: Key) -> Groups {
        Groups(self.0 | Groups::of_machines(&[server]).0 | 1)
    }

    fn of(groups: impl Iterator<Item = Option<GroupId>>) -> Groups {
        let bit = |group: Option<GroupId>| 1u64.checked_shl(group? as u32);
        let bits = groups.map(|group| bit(group).unwrap_or(u64::MAX));
        bits.reduce(|a, b| a | b).map_or(Groups::ALL, Groups)
    }

    pub(super) fn meet(self, other: Groups) -> bool {
        self.0 & other.0 != 0
    }
}

/// Notes that a member drops events for lack of room.
pub fn overflows(machine: Key) {
    KNOWN.with_borrow_mut(|known| known.overflows.insert(machine, now_us()));
}

/// Whether a watch or a subscription that began at a time (µs) may have lost events in one of these
/// groups. A server hears of an overflow a little later, and then gives up its new subscribers too.
pub fn has_overflowed(groups: Groups, since: u64) -> bool {
    KNOWN.with_borrow(|known| {
        let is_own = |machine| Groups::of_machines(&[machine]).meet(groups);
        (known.overflows.iter()).any(|(machine, at)| at + us(CALM) >= since && is_own(*machine))
    })
}
