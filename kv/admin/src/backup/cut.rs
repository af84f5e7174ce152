//! Decides whether the holds of some groups make a cut of the cluster, and which copies it takes.

use ctrler_client::config::{GroupId, Record, ShardId};
use kv_machine::backup::{Held, ShardCopy};
use std::collections::BTreeMap;

/// The controllers' records of all groups.
pub type Records = BTreeMap<GroupId, Record>;

/// The groups that may have data: all but those that have left and handed off everything.
pub fn participants(records: &Records) -> Vec<GroupId> {
    let present = records.iter().filter(|(_, record)| !record.has_left());
    present.map(|(group, _)| *group).collect()
}

/// Checks that no other group can have had data during the holds: a shard might have moved to it,
/// and be in none of them. The records were read before and after.
///
/// # Errors
/// The reason names the group.
pub fn check_nobody_joined(
    holds: &BTreeMap<GroupId, Held>,
    before: &Records,
    after: &Records,
) -> Result<(), String> {
    for (group, record) in after {
        let stayed_out = |then: &Record| then.has_left() && then.left == record.left;
        if !holds.contains_key(group) && !before.get(group).is_some_and(stayed_out) {
            return Err(format!("group {group} has joined meanwhile"));
        }
    }
    Ok(())
}

/// The newest complete copy of each shard that has a copy, with its group.
///
/// # Errors
/// A shard is on its way to or from a group that did not hold, or has no complete copy.
pub fn newest_copies(
    holds: &BTreeMap<GroupId, Held>,
) -> Result<BTreeMap<ShardId, (GroupId, &ShardCopy)>, String> {
    let mut newest: BTreeMap<ShardId, (GroupId, &ShardCopy)> = BTreeMap::new();
    for (group, held) in holds {
        for copy in &held.copies {
            if let Some(peer) = copy.peer.filter(|peer| !holds.contains_key(peer)) {
                let shard = copy.shard;
                return Err(format!(
                    "shard {shard} moves between groups {group} and {peer}, which did not take part"
                ));
            }
            let rank = |copy: &ShardCopy| (copy.complete, copy.incarnation);
            let best = newest.entry(copy.shard).or_insert((*group, copy));
            if best.0 != *group {
                world::mark!("backup: a shard has two copies at the cut");
            }
            if rank(copy) > rank(best.1) {
                *best = (*group, copy);
            }
        }
    }
    match newest.values().find(|(_, copy)| !copy.complete) {
        Some((group, copy)) => Err(format!(
            "shard {} is arriving at group {group}, and no group has all of it",
            copy.shard
        )),
        None => Ok(newest),
    }
}
