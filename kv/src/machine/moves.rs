//! Migrations of shards: entering and skipping configurations; freezing, installing, releasing and
//! deleting copies.
//!
//! Every command names the configuration that it belongs to. One that comes late changes nothing.

use super::chunk::{self, Chunk};
use super::command::{Ack, Enter, Skip};
use super::state::{Counters, Cursor, Layout, Row, Run, ShardRow, from_runs};
use super::{KvMachine, Shard, absence, keys};
use bytes::Bytes;
use ctrler_client::config::{ConfigNum, GroupId, SHARDS, ShardId};
use kv_client::api::ShardState;
use raft::LogPosition;
use raft::store::{Rows, StoreError};
use std::collections::BTreeMap;
use world::{Event, observe};

/// Most rows that one sweep deletes.
pub const SWEEP_ROWS: usize = 1000;
/// Most bytes of rows that one sweep deletes. A longer row is deleted alone.
pub const SWEEP_BYTES: usize = 256 << 10;

/// What a configuration changes about a shard in this group.
enum Change {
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

pub(super) fn refused(reason: impl Into<String>) -> Result<Ack, StoreError> {
    Ok(Ack::Refused(reason.into()))
}

impl KvMachine {
    /// Enters the next configuration, if all migrations for the present one are complete.
    pub(super) fn enter(
        &mut self,
        rows: &mut Rows,
        at: LogPosition,
        enter: &Enter,
    ) -> Result<Ack, StoreError> {
        if self.meta.uid.is_none() {
            return refused("not bootstrapped");
        }
        if enter.num != self.meta.config + 1 {
            world::mark!("config: a repeated or late entering is refused");
            return refused(format!(
                "in configuration {}, which {} does not follow",
                self.meta.config, enter.num
            ));
        }
        if !self.settled() {
            world::mark!("config: entering is refused, migrations are pending");
            return refused(format!("configuration {} is not settled", self.meta.config));
        }
        let owners = match self.all_shards(&enter.owners) {
            Ok(owners) => owners,
            Err(reason) => return refused(reason),
        };
        let uids: BTreeMap<GroupId, u128> = enter.uids.iter().copied().collect();
        if !self.dead.is_empty() {
            world::mark!("config: entered while a copy handed off is not swept yet");
        }
        // All shards are checked before anything is changed.
        let mut changes = Vec::new();
        for (shard, owner) in owners.iter().enumerate() {
            match self.judge(shard as ShardId, *owner, &uids) {
                Ok(None) => {}
                Ok(Some(change)) => changes.push((shard as ShardId, change)),
                Err(reason) => return refused(format!("shard {shard}: {reason}")),
            }
        }
        let old = std::mem::take(&mut self.layout.holders);
        let holders = owners.iter().enumerate();
        let holders = holders
            .map(|(s, owner)| owner.or(old.get(s).copied().flatten()))
            .collect();
        self.put_config(rows, enter.num, Layout { owners, holders })?;
        let event = Event::Enter {
            config: enter.num,
            index: at.index,
        };
        observe(self.site, event);
        for (shard, change) in changes {
            self.change(rows, at, shard, change)?;
        }
        Ok(Ack::Done)
    }

    /// Skips configurations that change nothing here. The controllers say so. This checks that they
    /// know the group's present configuration, and that the last one gives the group exactly the
    /// shards that it has.
    pub(super) fn skip(
        &mut self,
        rows: &mut Rows,
        at: LogPosition,
        skip: &Skip,
    ) -> Result<Ack, StoreError> {
        if self.meta.uid.is_none() {
            return refused("not bootstrapped");
        }
        if skip.from != self.meta.config || skip.to <= skip.from {
            world::mark!("config: a repeated or late skip is refused");
            return refused(format!(
                "in configuration {}, not ready to skip from {} to {}",
                self.meta.config, skip.from, skip.to
            ));
        }
        let owners = self.all_shards(&skip.owners);
        let (owners, holders) = match (owners, self.all_shards(&skip.holders)) {
            (Ok(owners), Ok(holders)) if owners.len() == holders.len() => (owners, holders),
            (Ok(_), Ok(_)) => return refused("the numbers of owners and holders differ"),
            (Err(reason), _) | (_, Err(reason)) => return refused(reason),
        };
        // An Arriving or Leaving shard never has the expected state, so this also refuses to skip
        // while migrations are pending.
        let share = ctrler_client::config::share(&owners, &holders, self.group);
        for (shard, share) in (0..).zip(share) {
            let state = self.shards.get(&shard).map(|here| here.row.state);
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
        self.put_config(rows, skip.to, Layout { owners, holders })?;
        let event = Event::Skip {
            config: skip.to,
            index: at.index,
            from: skip.from,
        };
        observe(self.site, event);
        Ok(Ack::Done)
    }

    /// Decodes a group for each shard, and checks that the number of shards has not changed.
    fn all_shards(&self, runs: &[Run]) -> Result<Vec<Option<GroupId>>, String> {
        let groups = from_runs(runs).ok_or("too many shards")?;
        let total = self.layout.owners.len();
        if !SHARDS.contains(&(groups.len() as u32)) || (total > 0 && total != groups.len()) {
            return Err(format!("{} shards, expected {total}", groups.len()));
        }
        Ok(groups)
    }

    fn put_config(
        &mut self,
        rows: &mut Rows,
        num: ConfigNum,
        layout: Layout,
    ) -> Result<(), StoreError> {
        self.layout = layout;
        self.wakeup.set_shards(self.total_shards());
        rows.put(keys::LAYOUT, &self.layout.to_row())?;
        self.meta.config = num;
        self.put_meta(rows)
    }

    /// What a change of owner means for a shard here. `None`: nothing changes.
    fn judge(
        &self,
        shard: ShardId,
        owner: Option<GroupId>,
        uids: &BTreeMap<GroupId, u128>,
    ) -> Result<Option<Change>, String> {
        let holder = self.layout.holders.get(shard as usize).copied().flatten();
        let state = self
            .shards
            .get(&shard)
            .map_or(ShardState::Absent, |here| here.row.state);
        // The history of configurations must agree with the rows. A group that has lost its rows
        // must not serve an empty shard instead.
        let expected = if holder == Some(self.group) {
            matches!(state, ShardState::Serving | ShardState::Held)
        } else {
            state == ShardState::Absent
        };
        if !expected {
            return Err(format!(
                "it is {state:?} here, and its holder is {holder:?}"
            ));
        }
        let ours = holder == Some(self.group);
        Ok(match owner {
            Some(owner) if owner == self.group => match holder {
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

    fn change(
        &mut self,
        rows: &mut Rows,
        at: LogPosition,
        shard: ShardId,
        change: Change,
    ) -> Result<(), StoreError> {
        let num = self.meta.config;
        match change {
            Change::Bootstrapped | Change::Arrive(_) => {
                let copies = (shard, 0)..=(shard, ConfigNum::MAX);
                if self.dead.range(copies).next().is_some() {
                    world::mark!("shard: it comes back before its old copy is swept");
                }
                let row = match change {
                    Change::Arrive(from) => ShardRow::arriving(num, from),
                    _ => ShardRow::serving(num),
                };
                if row.accepts() && self.meta.level >= 3 {
                    absence::deleted(rows, (shard, num), absence::ALL_KEYS, 0)?;
                }
                let counters = Counters::empty(self.meta.level);
                self.shards.insert(shard, Shard::new(shard, row, counters));
                rows.put(&keys::counters(shard), &counters.to_row())?;
            }
            Change::Serve => {
                world::mark!("shard: Held, then Serving");
                self.with(shard, |row| *row = row.served());
            }
            Change::Leave(to, uid) => self.with(shard, |row| {
                // No group serves a Held copy, so it can be frozen at once.
                if row.state == ShardState::Held {
                    world::mark!("shard: Held, then Leaving");
                    row.freeze(at);
                }
                row.state = ShardState::Leaving;
                row.peer = Some(to);
                row.peer_uid = Some(uid);
            }),
            Change::Hold => {
                world::mark!("shard: Serving, then Held");
                self.with(shard, |row| row.state = ShardState::Held);
            }
        }
        self.put_shard(rows, at, shard)
    }

    /// Changes the row of a shard in memory.
    fn with(&mut self, shard: ShardId, change: impl FnOnce(&mut ShardRow)) {
        if let Some(here) = self.shards.get_mut(&shard) {
            change(&mut here.row);
        }
    }

    /// The shard, if it is in this state and the group is in exactly this configuration.
    pub(super) fn fenced(
        &mut self,
        shard: ShardId,
        num: ConfigNum,
        state: ShardState,
    ) -> Option<&mut Shard> {
        if self.meta.config != num {
            return None;
        }
        self.shards
            .get_mut(&shard)
            .filter(|here| here.row.state == state)
    }

    /// Stops serving a Leaving shard. Its new owner has entered the configuration and asks for it.
    pub(super) fn freeze(
        &mut self,
        rows: &mut Rows,
        at: LogPosition,
        shard: ShardId,
        num: ConfigNum,
    ) -> Result<Ack, StoreError> {
        let Some(here) = self.fenced(shard, num, ShardState::Leaving) else {
            world::mark!("move: a late freeze");
            return refused("not leaving in this configuration");
        };
        if here.row.frozen {
            world::mark!("move: frozen twice");
            return refused("already frozen");
        }
        here.row.freeze(at);
        self.drop_journal(rows, shard)?;
        self.put_shard(rows, at, shard)?;
        Ok(Ack::Done)
    }

    /// Adds rows to an Arriving shard, if they begin at its cursor. With the last of them the shard
    /// is served, even while others of the configuration are still arriving.
    pub(super) fn install(
        &mut self,
        rows: &mut Rows,
        at: LogPosition,
        shard: ShardId,
        num: ConfigNum,
        from: &Cursor,
        chunk: &Chunk,
    ) -> Result<Ack, StoreError> {
        let level = self.meta.level;
        let Some(here) = self.fenced(shard, num, ShardState::Arriving) else {
            world::mark!("move: rows of a shard that is not arriving");
            return refused("not arriving in this configuration");
        };
        if here.row.cursor != *from || here.row.rounds.attempt > 0 {
            world::mark!("move: rows at a wrong cursor");
            return refused("not at the cursor of the shard");
        }
        let incarnation = here.row.incarnation;
        if let Err(reason) = chunk::check(from, chunk, at.time_ms, level) {
            return refused(reason);
        }
        let frozen_at = chunk::install(
            rows,
            shard,
            incarnation,
            chunk,
            at.time_ms,
            &mut here.counters,
        )?;
        here.row.changes = here.row.changes.max(chunk.changes);
        if level >= 3 {
            here.counters.more.created = here.row.changes;
            // From a group of level 2 no deletions arrive: any key may have been deleted there.
            let (copy, all) = ((shard, incarnation), absence::ALL_KEYS);
            if chunk.next.is_none()
                && rows
                    .get(&keys::deletions(shard, incarnation, all))?
                    .is_none()
            {
                absence::deleted(rows, copy, all, here.row.changes)?;
            }
        }
        rows.put(&keys::counters(shard), &here.counters.to_row())?;
        match &chunk.next {
            Some(next) => here.row.cursor = next.clone(),
            None => {
                // A new session table: the old one may have a cache from before these rows.
                let counters = here.counters;
                *here = Shard::new(shard, here.row.served(), counters);
            }
        }
        self.advance(rows, frozen_at)?;
        self.put_shard(rows, at, shard)?;
        Ok(Ack::Done)
    }

    /// Gives up a shard that its new owner has committed. Its rows are deleted later. Without the
    /// number of the configuration, a late command would delete a shard that has come back.
    pub(super) fn release(
        &mut self,
        rows: &mut Rows,
        at: LogPosition,
        shard: ShardId,
        num: ConfigNum,
    ) -> Result<Ack, StoreError> {
        let Some(here) = self.fenced(shard, num, ShardState::Leaving) else {
            world::mark!("move: a late release");
            return refused("not leaving in this configuration");
        };
        if !here.row.frozen {
            return refused("not even frozen");
        }
        let (incarnation, generation) = (here.row.incarnation, here.row.generation());
        let bytes = here.counters.bytes;
        self.drop_journal(rows, shard)?;
        self.drop_txns(shard);
        self.shards.remove(&shard);
        rows.delete(&keys::shard(shard))?;
        rows.delete(&keys::counters(shard))?;
        self.bury(rows, shard, generation, bytes)?;
        if generation != incarnation {
            self.bury(rows, shard, incarnation, 0)?;
        }
        self.shard_changed(at, shard);
        Ok(Ack::Done)
    }

    /// Deletes rows under a prefix that has a tombstone: from level 3 on all of them, unread. When
    /// none are left, deletes that too.
    pub(super) fn sweep(
        &mut self,
        rows: &mut Rows,
        shard: ShardId,
        incarnation: ConfigNum,
    ) -> Result<Ack, StoreError> {
        self.sweep_counting(rows, shard, incarnation, chunk::counted)
    }

    /// The same, where `counted` is [`chunk::counted`] for the format of the rows.
    pub(super) fn sweep_counting(
        &mut self,
        rows: &mut Rows,
        shard: ShardId,
        incarnation: ConfigNum,
        counted: fn(&[u8], &Bytes) -> u64,
    ) -> Result<Ack, StoreError> {
        let Some(dead) = self.dead.get_mut(&(shard, incarnation)) else {
            return refused("nothing to sweep");
        };
        let prefix = keys::copy(shard, incarnation);
        let start = [&prefix[..], &dead.swept].concat();
        // The first generation of a copy that is still here shares its prefix with the sessions.
        let end = match self.shards.get(&shard) {
            Some(here) if here.row.incarnation == incarnation => keys::sessions(shard, incarnation),
            _ => keys::copy_end(shard, incarnation).to_vec(),
        };
        if self.meta.level >= 3 {
            for (family, _) in rows.families(&prefix, &end) {
                rows.drop_family(family);
            }
        }
        let found = rows.range(&start, &end, SWEEP_ROWS, SWEEP_BYTES)?;
        for (row, value) in &found {
            rows.delete(row)?;
            let bytes = counted(&row[keys::COPY_LEN..], value);
            dead.bytes = dead.bytes.saturating_sub(bytes);
        }
        match found.last() {
            Some((last, _)) => {
                dead.swept = Bytes::from([&last[keys::COPY_LEN..], &[0]].concat());
                rows.put(&keys::dead(shard, incarnation), &dead.to_row())?;
            }
            None => {
                self.dead.remove(&(shard, incarnation));
                rows.delete(&keys::dead(shard, incarnation))?;
                self.wakeup.changed();
            }
        }
        Ok(Ack::Done)
    }
}
