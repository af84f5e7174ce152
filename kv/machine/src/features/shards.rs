//! The table of shards: the level, configuration and wall-clock time of the group, and the state of
//! each shard in it.
//!
//! ```text
//!              never had an owner: starts empty
//!   Absent ──────────────────────────────────▶ Serving ────────────▶ Leaving ──────▶ deleted
//!    │                                         ▲ │ ▲    new owner       ▲  the new owner
//!    │ another group has it                    │ │ │                    │  has all rows
//!    └────────────────────▶ Arriving ──────────┘ │ │ same owner         │
//!                         all rows installed     ▼ │ again              │ new owner
//!                                     no owner   Held ──────────────────┘
//! ```
//!
//! Ownership is judged here: for a command at its position in the log, and for a read in the same
//! state that is read.

use super::by_shard::ByShard;
use crate::formats::command::Ack;
use crate::formats::keys;
use crate::formats::level_1::{LEVEL_1, decode_shard, encode_shard};
use crate::formats::row::{Row, number, scan};
use crate::formats::state::{Layout, Meta, ShardRow};
use crate::formats::target::Target;
use crate::shared::member_shared::MemberShared;
use ctrler_client::config::{ConfigNum, GroupId, ShardId};
use kv_redis::Now;
use kv_redis::level::{BASELINE, GUARDED_FOLLOWING, NEWEST};
use kv_wire::api::{Response, ShardState};
use raft::LogPosition;
use raft::store::{Rows, StoreError};
use std::collections::BTreeSet;
use std::ops::Index;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use world::{Event, Site, observe};

/// The group, its configuration, and the rows of the shards that it has.
pub(crate) struct Shards {
    group: GroupId,
    site: Site,
    shared: Arc<MemberShared>,
    /// The level at which the log begins. It is that of the release that began it, and not of this
    /// build: all members must store the same.
    first_level: u32,
    meta: Meta,
    layout: Layout,
    /// The shards that stay here against the configuration: their moves were cancelled.
    kept: Vec<ShardId>,
    /// The wall-clock time, in Unix milliseconds. It is kept from the first command on that names
    /// one, and 0 until then.
    unix_ms: AtomicU64,
    /// The log time at which the last [outage](super::outages) has ended.
    resumed_ms: Option<u64>,
    /// Shards that are not Absent.
    copies: ByShard<ShardRow>,
    /// The served ones whose [pause](kv_wire::feed::Pause) lasts. Their feeds store that.
    paused: BTreeSet<ShardId>,
}

/// The row of a shard that the command has found here.
impl Index<ShardId> for Shards {
    type Output = ShardRow;

    fn index(&self, shard: ShardId) -> &ShardRow {
        &self.copies[&shard]
    }
}

impl Shards {
    pub(crate) fn new(group: GroupId, shared: Arc<MemberShared>) -> Shards {
        Shards {
            group,
            site: Site { group, node: 0 },
            shared,
            first_level: BASELINE,
            meta: Meta::default(),
            layout: Layout::default(),
            kept: Vec::new(),
            unix_ms: AtomicU64::new(0),
            resumed_ms: None,
            copies: ByShard::default(),
            paused: BTreeSet::new(),
        }
    }

    pub(crate) fn start(&mut self, node: u64) {
        self.site.node = node;
    }

    /// Takes in that the first release began the log.
    pub(crate) fn first_release(&mut self) {
        self.first_level = LEVEL_1;
    }

    /// Reads the rows of the whole group. The formats of all others depend on its level.
    pub(crate) fn load_group(&mut self, rows: &Rows) -> Result<(), StoreError> {
        self.meta = match rows.get(keys::META)? {
            Some(row) => Meta::from_row(&row)?,
            None => Meta::default(),
        };
        if self.meta.uid.is_some() {
            StoreError::check_level(self.meta.level, LEVEL_1..=NEWEST)?;
        }
        self.layout = match rows.get(keys::LAYOUT)? {
            Some(row) => Layout::from_row(&row)?,
            None => Layout::default(),
        };
        self.shared.set_level(self.meta.level);
        self.follow_layout();
        self.unix_ms.store(number(rows, keys::WALL_CLOCK)?, Relaxed);
        Ok(())
    }

    /// Reads the rows of the shards.
    pub(crate) fn load_copies(&mut self, rows: &Rows) -> Result<(), StoreError> {
        self.copies.clear();
        self.paused.clear();
        let (from, to) = keys::all_shards();
        for (key, value) in scan(rows, &from, &to)? {
            if let Some(shard) = keys::shard_of(&key) {
                self.copies
                    .insert(shard, decode_shard(self.meta.level, rows, &value)?);
            }
        }
        Ok(())
    }

    pub(crate) fn group(&self) -> GroupId {
        self.group
    }

    /// Who reports events to the simulation.
    pub(crate) fn site(&self) -> Site {
        self.site
    }

    /// The bootstrap id. `None`: the group is not bootstrapped.
    pub(crate) fn uid(&self) -> Option<u128> {
        self.meta.uid
    }

    pub(crate) fn level(&self) -> u32 {
        self.meta.level
    }

    pub(crate) fn config(&self) -> ConfigNum {
        self.meta.config
    }

    pub(crate) fn layout(&self) -> &Layout {
        &self.layout
    }

    /// The wall-clock time; 0 while the group does not keep it.
    pub(crate) fn unix_ms(&self) -> u64 {
        self.unix_ms.load(Relaxed)
    }

    /// Lets `read` see the wall-clock time that a dated command would [advance](Shards::advance)
    /// to, if the group keeps that time.
    pub(crate) fn at_date<T>(&self, unix_ms: u64, read: impl FnOnce() -> T) -> T {
        let before = self.unix_ms();
        if before > 0 {
            self.unix_ms.store(before.max(unix_ms), Relaxed);
        }
        let result = read();
        self.unix_ms.store(before, Relaxed);
        result
    }

    pub(crate) fn is_paused(&self, shard: ShardId) -> bool {
        self.paused.contains(&shard)
    }

    /// Whether a shard refuses the writes of all but the [copier](kv_wire::read_only).
    pub(crate) fn is_read_only(&self, shard: ShardId) -> bool {
        self.is_paused(shard) && self.level() >= GUARDED_FOLLOWING
    }

    pub(crate) fn set_paused(&mut self, shard: ShardId, is_paused: bool) {
        match is_paused {
            true => self.paused.insert(shard),
            false => self.paused.remove(&shard),
        };
    }

    /// The cluster's number of shards.
    pub(crate) fn total(&self) -> u32 {
        self.layout.owners.len() as u32
    }

    /// Whether the rows are those of level 1.
    pub(crate) fn is_at_level_1(&self) -> bool {
        self.meta.level == LEVEL_1
    }

    /// Whether all shards are Absent.
    pub(crate) fn is_empty(&self) -> bool {
        self.copies.is_empty()
    }

    /// The shards that are not Absent.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (&ShardId, &ShardRow)> {
        self.copies.iter()
    }

    /// The shards that are served here.
    pub(crate) fn all_served(&self) -> impl Iterator<Item = (&ShardId, &ShardRow)> {
        self.copies.iter().filter(|(_, here)| here.accepts())
    }

    pub(crate) fn get(&self, shard: ShardId) -> Option<&ShardRow> {
        self.copies.get(&shard)
    }

    /// The row of a shard that the command has found here. The caller stores it.
    pub(crate) fn row_mut(&mut self, shard: ShardId) -> &mut ShardRow {
        self.copies.get_mut(&shard).expect("ownership was judged")
    }

    /// Whether a shard is here, and accepts reads and writes.
    pub(crate) fn serves(&self, shard: ShardId) -> bool {
        self.get(shard).is_some_and(ShardRow::accepts)
    }

    /// The row of a shard that is served here, or why it is not.
    fn served(&self, shard: ShardId) -> Result<&ShardRow, Response> {
        if self.meta.uid.is_none() {
            return Err(Response::Busy);
        }
        let owner = match self.copies.get(&shard) {
            Some(here) if here.accepts() => return Ok(here),
            // Arriving: the old owner. Frozen: the new one. Held: none.
            Some(here) => {
                if here.state == ShardState::Arriving {
                    world::mark!("shard: asked for while it arrives");
                }
                here.peer
            }
            None => {
                let owner = self.layout.owners.get(shard as usize).copied().flatten();
                self.layout.real(shard, owner)
            }
        };
        observe(
            self.site,
            Event::WrongGroup {
                shard: shard.into(),
            },
        );
        Err(Response::WrongGroup {
            config: self.meta.config,
            owner,
        })
    }

    /// Why a shard is not served here, or `None` if it is.
    pub(crate) fn refusal(&self, shard: ShardId) -> Option<Response> {
        self.served(shard).err()
    }

    /// The shard, if it is served here in the same state that is read.
    pub(crate) fn served_for_read(&self, shard: ShardId) -> Result<&ShardRow, Response> {
        let here = self.served(shard)?;
        let event = Event::Read {
            shard: u64::from(shard),
            config: self.meta.config,
            incarnation: here.incarnation,
        };
        observe(self.site, event);
        Ok(here)
    }

    /// The shard of a key and its row, if that shard is here.
    pub(crate) fn row_of(&self, key: &[u8]) -> Option<(ShardId, raft::store::Key)> {
        let place = keys::Place::of(key);
        let shard = kv_wire::slot::shard_of(place.slot.into(), self.total());
        let row = keys::data_at(shard, self.get(shard)?.generation(), place, key);
        Some((shard, row))
    }

    /// The shard, if it is in this state and the group is in exactly this configuration.
    pub(crate) fn fenced(
        &mut self,
        shard: ShardId,
        num: ConfigNum,
        state: ShardState,
    ) -> Option<&mut ShardRow> {
        if self.meta.config != num {
            return None;
        }
        self.copies
            .get_mut(&shard)
            .filter(|here| here.state == state)
    }

    /// The keys of a shard at a [time](ShardRow::time) of its copy. For `change`, see [`Target`].
    pub(crate) fn target(
        &self,
        shard: ShardId,
        here: &ShardRow,
        log_ms: u64,
        change: u64,
    ) -> Target {
        let unix_ms = match self.is_paused(shard) {
            true => Now::PAUSED_MS,
            false => self.unix_ms(),
        };
        Target {
            shard,
            incarnation: here.incarnation,
            generation: here.generation(),
            change,
            now: Now { log_ms, unix_ms },
            level: self.meta.level,
        }
    }

    /// A shard that is served here, for a change at a position of the group's log.
    pub(crate) fn target_at(&self, shard: ShardId, at: LogPosition) -> Target {
        let here = &self[shard];
        self.target(shard, here, here.time(at.time_ms), here.change(at.index))
    }

    /// A position of the log in the time of a copy that is here.
    pub(crate) fn time_in(&self, shard: ShardId, at: LogPosition) -> LogPosition {
        let time_ms = self[shard].time(at.time_ms);
        LogPosition { time_ms, ..at }
    }

    /// Reports to the simulation that a shard is written.
    pub(crate) fn observe_execute(&self, at: LogPosition, shard: ShardId) {
        let event = Event::Execute {
            shard: shard.into(),
            incarnation: self[shard].incarnation,
            index: at.index,
        };
        observe(self.site, event);
    }

    /// Bytes of the rows of a shard; 0 if it is not here.
    pub(crate) fn row_bytes(&self, rows: &Rows, shard: ShardId) -> u64 {
        let Some(row) = self.get(shard) else {
            return 0;
        };
        let prefixes = std::iter::once(row.incarnation).chain(row.flushed);
        let families = |n| rows.families(&keys::copy(shard, n), &keys::copy_end(shard, n));
        prefixes.flat_map(families).map(|(_, bytes)| bytes).sum()
    }

    pub(crate) fn bootstrap(&mut self, rows: &mut Rows, id: u128) -> Result<Ack, StoreError> {
        if self.meta.uid.is_some() {
            return Ok(Ack::Refused("already bootstrapped".to_owned()));
        }
        self.meta = Meta {
            uid: Some(id),
            level: self.first_level,
            config: 0,
        };
        self.put_meta(rows)?;
        Ok(Ack::Done)
    }

    /// Raises the feature level. A build that does not know the level stops here with an error: it
    /// may not be able to read the entries that follow.
    pub(crate) fn raise_level(&mut self, rows: &mut Rows, level: u32) -> Result<Ack, StoreError> {
        StoreError::check_level(level, 0..=NEWEST)?;
        if self.meta.uid.is_none() || level <= self.meta.level {
            return Ok(Ack::Refused(format!("the level is {}", self.meta.level)));
        }
        self.meta.level = level;
        self.put_meta(rows)?;
        let (level, first) = (level.into(), false);
        observe(self.site, Event::Level { level, first });
        Ok(Ack::Done)
    }

    /// Raises the level to the first that serves, at the end of the conversion from level 1.
    pub(crate) fn leave_level_1(&mut self, rows: &mut Rows) -> Result<(), StoreError> {
        self.meta.level = BASELINE;
        self.put_meta(rows)
    }

    pub(crate) fn put_config(
        &mut self,
        rows: &mut Rows,
        num: ConfigNum,
        layout: Layout,
    ) -> Result<(), StoreError> {
        self.layout = layout;
        self.follow_layout();
        rows.put(keys::LAYOUT, &self.layout.to_row())?;
        self.meta.config = num;
        self.put_meta(rows)
    }

    /// Takes in that a group has kept a shard that the configuration gives to another.
    pub(crate) fn put_holder(
        &mut self,
        rows: &mut Rows,
        shard: ShardId,
        holder: GroupId,
    ) -> Result<(), StoreError> {
        let mut layout = self.layout.clone();
        layout.holders[shard as usize] = Some(holder);
        self.put_config(rows, self.meta.config, layout)
    }

    fn follow_layout(&mut self) {
        self.shared.set_shards(self.total());
        let (own_group, all) = (
            Some(self.group),
            self.layout.owners.iter().zip(&self.layout.holders),
        );
        let kept = (0..)
            .zip(all)
            .filter(|(_, (o, h))| **h == own_group && o.is_some() && **o != own_group);
        self.kept = kept.map(|(shard, _)| shard).collect();
    }

    pub(crate) fn kept(&self) -> &[ShardId] {
        &self.kept
    }

    /// Advances the wall-clock time. It never goes back.
    pub(crate) fn advance(&mut self, rows: &mut Rows, unix_ms: u64) -> Result<(), StoreError> {
        if unix_ms > self.unix_ms() {
            self.unix_ms.store(unix_ms, Relaxed);
            rows.put_hot(keys::WALL_CLOCK, &unix_ms.to_row())?;
        }
        Ok(())
    }

    /// Puts the time of every copy ahead.
    pub(crate) fn put_ahead(&mut self, rows: &mut Rows, ms: u64) -> Result<(), StoreError> {
        for shard in Vec::from_iter(self.iter().map(|(shard, _)| *shard)) {
            let here = self.row_mut(shard);
            here.clock = here.clock.saturating_add_unsigned(ms);
            self.put_again(rows, shard)?;
        }
        Ok(())
    }

    pub(crate) fn set_resumed(&mut self, log_ms: Option<u64>) {
        self.resumed_ms = log_ms;
    }

    /// Milliseconds from the end of the last outage to a log time. Nobody could renew a session, a
    /// subscription or a transaction before that, so none of them counts as idle for longer.
    pub(crate) fn uptime(&self, log_ms: u64) -> u64 {
        let since = |resumed_ms| log_ms.saturating_sub(resumed_ms);
        self.resumed_ms.map_or(u64::MAX, since)
    }

    fn put_meta(&mut self, rows: &mut Rows) -> Result<(), StoreError> {
        rows.put(keys::META, &self.meta.to_row())?;
        self.shared.set_level(self.meta.level);
        self.shared.changed();
        Ok(())
    }

    /// Adds a shard that was Absent. The caller stores its row.
    pub(crate) fn insert(&mut self, shard: ShardId, row: ShardRow) {
        self.copies.insert(shard, row);
    }

    /// Stores the row of a shard whose state or position has changed.
    pub(crate) fn put(&self, rows: &mut Rows, shard: ShardId) -> Result<(), StoreError> {
        let here = &self[shard];
        rows.put(&keys::shard(shard), &encode_shard(self.meta.level, here))?;
        // The row of a frozen copy is stored once.
        if here.frozen && self.unix_ms() > 0 {
            let frozen_at = keys::frozen_at(shard, here.incarnation);
            rows.put(&frozen_at, &self.unix_ms().to_row())?;
        }
        Ok(())
    }

    /// Stores the row of a shard that stays in its state, in the format of the levels from 2 on.
    pub(crate) fn put_again(&self, rows: &mut Rows, shard: ShardId) -> Result<(), StoreError> {
        rows.put(&keys::shard(shard), &self[shard].to_row())
    }

    /// Makes a shard Absent.
    pub(crate) fn remove(&mut self, rows: &mut Rows, shard: ShardId) -> Result<(), StoreError> {
        self.copies.remove(&shard);
        rows.delete(&keys::shard(shard)).map(drop)
    }
}
