//! Entering and skipping configurations.

use super::Moves;
use crate::features::apply::Apply;
use crate::features::shards::Shards;
use crate::features::tombstones::Tombstones;
use crate::formats::absence;
use crate::formats::command::{Ack, Enter, Skip, refused};
use crate::formats::state::{Counters, Layout, ShardRange, ShardRow, from_runs};
use ctrler_client::config::{GroupId, SHARDS, ShardId};
use kv_redis::level::ABSENT_VERSIONS;
use kv_wire::api::ShardState;
use raft::LogPosition;
use raft::store::{Rows, StoreError};
use std::collections::BTreeMap;
use world::{Event, observe};

/// What a configuration changes about a shard in this group.
pub(crate) enum Change {
    /// It never had an owner: serve it, empty.
    Bootstrapped,
    /// Fetch it from this group.
    Arrive(GroupId),
    /// Serve the copy that is held here.
    Serve,
    /// Hand it off to the group with this number and bootstrap id.
    Leave(GroupId, u128),
    /// Keep it without serving it: it has no owner.
    Hold,
}

impl Moves {
    /// Enters the next configuration, if all migrations for the present one are complete.
    /// Returns what is to [`change`] about each shard, or why it is refused.
    pub(crate) fn enter(
        &mut self,
        shards: &mut Shards,
        tombstones: &Tombstones,
        rows: &mut Rows,
        at: LogPosition,
        enter: &Enter,
    ) -> Result<Result<Vec<(ShardId, Change)>, String>, StoreError> {
        let refused = |reason| Ok(Err(reason));
        if shards.uid().is_none() {
            return refused("not bootstrapped".to_owned());
        }
        if enter.num != shards.config() + 1 {
            world::mark!("config: a repeated or late entering is refused");
            return refused(format!(
                "in configuration {}, which {} does not follow",
                shards.config(),
                enter.num
            ));
        }
        if !self.settled() {
            world::mark!("config: entering is refused, migrations are pending");
            return refused(format!("configuration {} is not settled", shards.config()));
        }
        let owners = match all_shards(shards, &enter.owners) {
            Ok(owners) => owners,
            Err(reason) => return refused(reason),
        };
        let uids: BTreeMap<GroupId, u128> = enter.uids.iter().copied().collect();
        if tombstones.prefixes().len() > 0 {
            world::mark!("config: entered while a copy handed off is not swept yet");
        }
        // All shards are checked before anything is changed.
        let mut changes = Vec::new();
        let real = Vec::from_iter((0..).zip(&owners).map(|(s, o)| shards.layout().real(s, *o)));
        for (shard, owner) in real.iter().enumerate() {
            match judge(shards, shard as ShardId, *owner, &uids) {
                Ok(None) => {}
                Ok(Some(change)) => changes.push((shard as ShardId, change)),
                Err(reason) => return refused(format!("shard {shard}: {reason}")),
            }
        }
        let old = &shards.layout().holders;
        let holders = real.iter().enumerate();
        let holders = holders
            .map(|(s, owner)| owner.or(old.get(s).copied().flatten()))
            .collect();
        shards.put_config(rows, enter.num, Layout { owners, holders })?;
        let event = Event::Enter {
            config: enter.num,
            index: at.index,
        };
        observe(shards.site(), event);
        Ok(Ok(changes))
    }
}

/// Skips configurations that change nothing here. The controllers say so. This checks that they
/// know the group's present configuration, and that the last one gives the group exactly the
/// shards that it has.
pub(crate) fn skip(
    shards: &mut Shards,
    rows: &mut Rows,
    at: LogPosition,
    skip: &Skip,
) -> Result<Ack, StoreError> {
    if shards.uid().is_none() {
        return refused("not bootstrapped");
    }
    if skip.from != shards.config() || skip.to <= skip.from {
        world::mark!("config: a repeated or late skip is refused");
        return refused(format!(
            "in configuration {}, not ready to skip from {} to {}",
            shards.config(),
            skip.from,
            skip.to
        ));
    }
    let owners = all_shards(shards, &skip.owners);
    let (owners, holders) = match (owners, all_shards(shards, &skip.holders)) {
        (Ok(owners), Ok(holders)) if owners.len() == holders.len() => (owners, holders),
        (Ok(_), Ok(_)) => return refused("the numbers of owners and holders differ"),
        (Err(reason), _) | (_, Err(reason)) => return refused(reason),
    };
    // An Arriving or Leaving shard never has the expected state, so this also refuses to skip
    // while migrations are pending.
    let share = ctrler_client::config::share(&owners, &holders, shards.group());
    for (shard, share) in (0..).zip(share) {
        let state = shards.get(shard).map(|here| here.state);
        let expected = match share {
            (true, true) => Some(ShardState::Serving),
            (false, true) => Some(ShardState::Held),
            _ => None,
        };
        if state != expected || share == (true, false) {
            return refused(format!(
                "shard {shard} is {state:?} here, and {expected:?} in configuration {}",
                skip.to
            ));
        }
    }
    world::mark!("config: some that change nothing here are skipped");
    shards.put_config(rows, skip.to, Layout { owners, holders })?;
    let event = Event::Skip {
        config: skip.to,
        index: at.index,
        from: skip.from,
    };
    observe(shards.site(), event);
    Ok(Ack::Done)
}

/// Decodes a group for each shard, and checks that the number of shards has not changed.
fn all_shards(shards: &Shards, runs: &[ShardRange]) -> Result<Vec<Option<GroupId>>, String> {
    let groups = from_runs(runs).ok_or("too many shards")?;
    let total = shards.layout().owners.len();
    if !SHARDS.contains(&(groups.len() as u32)) || (total > 0 && total != groups.len()) {
        return Err(format!("{} shards, expected {total}", groups.len()));
    }
    Ok(groups)
}

/// What a change of owner means for a shard here. `None`: nothing changes.
fn judge(
    shards: &Shards,
    shard: ShardId,
    owner: Option<GroupId>,
    uids: &BTreeMap<GroupId, u128>,
) -> Result<Option<Change>, String> {
    let holder = shards
        .layout()
        .holders
        .get(shard as usize)
        .copied()
        .flatten();
    let state = shards
        .get(shard)
        .map_or(ShardState::Absent, |here| here.state);
    // The history of configurations must agree with the rows. A group that has lost its rows
    // must not serve an empty shard instead.
    let expected = if holder == Some(shards.group()) {
        matches!(state, ShardState::Serving | ShardState::Held)
    } else {
        state == ShardState::Absent
    };
    if !expected {
        return Err(format!(
            "it is {state:?} here, and its holder is {holder:?}"
        ));
    }
    let ours = holder == Some(shards.group());
    Ok(match owner {
        Some(owner) if owner == shards.group() => match holder {
            None => Some(Change::Bootstrapped),
            Some(from) if !ours => Some(Change::Arrive(from)),
            Some(_) if state == ShardState::Held => Some(Change::Serve),
            Some(_) => None,
        },
        Some(owner) if ours => match uids.get(&owner) {
            Some(uid) => Some(Change::Leave(owner, *uid)),
            None => return Err(format!("its owner {owner} is not a group")),
        },
        None if ours && state == ShardState::Serving => Some(Change::Hold),
        _ => None,
    })
}

/// Executes what a configuration changes about a shard.
pub(crate) fn change(
    apply: &mut Apply<'_>,
    shard: ShardId,
    change: Change,
) -> Result<(), StoreError> {
    let num = apply.shards.config();
    match change {
        Change::Bootstrapped | Change::Arrive(_) => {
            if apply.tombstones.has(shard) {
                world::mark!("shard: it comes back before its old copy is swept");
            }
            let row = match change {
                Change::Arrive(from) => ShardRow::arriving(num, from),
                _ => ShardRow::serving(num),
            };
            if row.accepts() && apply.shards.level() >= ABSENT_VERSIONS {
                absence::deleted(apply.rows, shard, num, absence::ALL_KEYS, 0)?;
            }
            apply.shards.insert(shard, row);
            apply
                .keys
                .insert(shard, Counters::empty(apply.shards.level()));
            apply.keys.put_counters(apply.rows, shard)?;
        }
        Change::Serve => {
            world::mark!("shard: Held, then Serving");
            let row = apply.shards.row_mut(shard);
            *row = row.served();
        }
        Change::Leave(to, uid) => {
            let row = apply.shards.row_mut(shard);
            // No group serves a Held copy, so it can be frozen at once.
            if row.state == ShardState::Held {
                world::mark!("shard: Held, then Leaving");
                row.freeze(apply.at);
            }
            row.state = ShardState::Leaving;
            row.peer = Some(to);
            row.peer_uid = Some(uid);
        }
        Change::Hold => {
            world::mark!("shard: Serving, then Held");
            apply.shards.row_mut(shard).state = ShardState::Held;
        }
    }
    Ok(())
}
