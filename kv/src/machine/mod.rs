//! The replicated state machine of a group: its shards, their rows and sessions, and their moves.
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
//! The machine makes no calls. It lists what is to be done as [`query::PendingWork`]. The leader's
//! mover does it, and proposes the results as commands that name their configuration.
//!
//! Ownership is judged here: for a command at its position in the log, and for a read in the same
//! state that is read.

pub mod absence;
pub mod backup;
pub(crate) mod brake;
pub mod chunk;
mod client;
pub mod command;
pub(crate) mod door;
mod expiry;
pub mod feed;
mod flush;
pub(crate) mod inspect;
pub mod kept;
pub mod keys;
pub mod keyspace;
mod ledger;
pub(crate) mod level_1;
pub(crate) mod line;
mod listing;
mod load;
mod moves;
mod moving;
mod pages;
pub mod query;
pub mod quota;
mod read;
pub mod record;
pub mod reply;
pub mod restore;
pub mod rounds;
pub mod state;
mod step;
mod target;
pub mod txn;
pub mod value;
pub mod wakeup;
pub mod write;

use backup::Backups;
use bytes::Bytes;
use command::{Ack, Command, LEAST_LEVEL, LEVEL};
use ctrler_client::config::{ConfigNum, GroupId, ShardId};
use keyspace::Target;
use kv_client::api::{Response, ShardState};
use kv_redis::Now;
use level_1::LEVEL_1;
use load::scan;
use moving::Moving;
use query::{Answer, Query};
use raft::session::Table;
use raft::store::{Rows, StoreError};
use raft::{LogPosition, Machine, TypedMachine};
use reply::Reply;
use state::{Counters, Layout, Meta, Row, ShardRow, Tombstone};
use std::cell::Cell;
use std::collections::BTreeMap;
use std::sync::Arc;
use wakeup::Wakeup;
use world::codec::{decode, encode};
use world::observe::Ownership;
use world::{Event, Site, observe};

/// The state machine. All its state is in the rows; the fields are caches that `load` rebuilds.
pub struct KvMachine {
    group: GroupId,
    site: Site,
    wakeup: Arc<Wakeup>,
    /// Limit for the chunks that this member sends. Members may have different ones.
    chunk_bytes: usize,
    /// The level at which the log begins. It is that of the release that began it, and not of this
    /// build: all members must store the same.
    first_level: u32,
    meta: Meta,
    layout: Layout,
    /// The time of day, milliseconds since 1970. It is kept from the first command on that names
    /// one, and 0 until then.
    unix_ms: u64,
    /// Shards that are not Absent.
    shards: BTreeMap<ShardId, Shard>,
    moving: Moving,
    /// Copies that were handed off, and generations that were flushed, which still have rows.
    dead: BTreeMap<(ShardId, ConfigNum), Tombstone>,
    backups: Backups,
    space: quota::Space,
    /// Complete copies that have locks or records.
    txns: BTreeMap<ShardId, txn::table::Table>,
    feeds: feed::Feeds,
}

/// A shard that is not Absent.
struct Shard {
    row: ShardRow,
    counters: Counters,
    table: Table,
    /// False once the index of deadlines was found empty, until a key gets a deadline. The leader
    /// asks for the next one every second, and reading a range sorts all changed rows.
    may_expire: Cell<bool>,
    /// The log time at which graves were last looked at. Only a leader's choice depends on it.
    reaped_ms: u64,
}

impl Shard {
    fn new(shard: ShardId, row: ShardRow, counters: Counters) -> Shard {
        let table = Table::new(&keys::sessions(shard, row.incarnation));
        Shard {
            row,
            counters,
            table,
            may_expire: Cell::new(true),
            reaped_ms: 0,
        }
    }
}

impl KvMachine {
    /// The machine of a member of a group, which notifies `wakeup` when there may be new work.
    pub fn new(group: GroupId, wakeup: Arc<Wakeup>) -> KvMachine {
        KvMachine {
            group,
            site: Site { group, node: 0 },
            wakeup,
            chunk_bytes: chunk::CHUNK_BYTES,
            first_level: LEAST_LEVEL,
            meta: Meta::default(),
            layout: Layout::default(),
            unix_ms: 0,
            shards: BTreeMap::new(),
            moving: Moving::default(),
            dead: BTreeMap::new(),
            backups: Backups::default(),
            space: Default::default(),
            txns: BTreeMap::new(),
            feeds: Default::default(),
        }
    }

    /// Lowers the limit for the chunks of a moving shard, which is [`chunk::CHUNK_BYTES`].
    pub fn with_chunk_bytes(mut self, bytes: usize) -> KvMachine {
        self.chunk_bytes = self.chunk_bytes.min(bytes);
        self
    }

    /// Why a shard is not served here, or `None` if it is.
    fn refusal(&self, shard: ShardId) -> Option<Response> {
        if self.meta.uid.is_none() {
            return Some(Response::Busy);
        }
        let owner = match self.shards.get(&shard) {
            Some(here) if here.row.accepts() => return None,
            // Arriving: the old owner. Frozen: the new one. Held: none.
            Some(here) => {
                if here.row.state == ShardState::Arriving {
                    world::mark!("shard: asked for while it arrives");
                }
                here.row.peer
            }
            None => self.layout.owners.get(shard as usize).copied().flatten(),
        };
        observe(
            self.site,
            Event::WrongGroup {
                shard: shard.into(),
            },
        );
        Some(Response::WrongGroup {
            config: self.meta.config,
            owner,
        })
    }

    /// The keys of a shard at a [time](ShardRow::time) of its copy. For `change`, see [`Target`].
    fn target(&self, shard: ShardId, here: &Shard, log_ms: u64, change: u64) -> Target {
        let unix_ms = self.unix_ms;
        Target {
            shard,
            incarnation: here.row.incarnation,
            generation: here.row.generation(),
            change,
            now: Now { log_ms, unix_ms },
            level: self.meta.level,
        }
    }

    fn total_shards(&self) -> u32 {
        self.layout.owners.len() as u32
    }

    /// Carries out a command in the time of the copy that it changes, and keeps its journal.
    fn carry_out_on_copy(
        &mut self,
        rows: &mut Rows,
        mut at: LogPosition,
        command: Command,
    ) -> Result<Reply, StoreError> {
        let here = |shard| self.shards.get_key_value(&shard);
        let Some((&shard, here)) = command.changes().and_then(here) else {
            return self.carry_out(rows, at, command);
        };
        at.time_ms = here.row.time(at.time_ms);
        if !here.row.has_journal() {
            return self.carry_out(rows, at, command);
        }
        let generation = here.row.generation();
        let (reply, changed) = rows.noting(|rows| self.carry_out(rows, at, command));
        let reply = reply?;
        self.journal(rows, shard, generation, &changed)?;
        Ok(reply)
    }

    /// Applies a command that the group's level allows.
    fn carry_out(
        &mut self,
        rows: &mut Rows,
        at: LogPosition,
        command: Command,
    ) -> Result<Reply, StoreError> {
        let ack = match command {
            Command::Write { shard, seq, ops } => return self.write(rows, at, shard, seq, &ops),
            Command::Step { shard, seq, step } => {
                return self.journaling(rows, |machine, rows| {
                    machine.step(rows, at, shard, seq, &step)
                });
            }
            Command::Open { shard } => return Ok(self.open(rows, at, shard)?.into()),
            Command::Close { shard, session } => {
                return Ok(self.close(rows, shard, session)?.into());
            }
            Command::Execute { shard, ops } => {
                if let Some(keys) = self.awaited(shard, &ops) {
                    return Ok(Reply::Locked(Command::Execute { shard, ops }.into(), keys));
                }
                return Ok(self.execute(rows, at, shard, &ops)?.into());
            }
            Command::Notice { shard, id, notice } => {
                return Ok(self.notice(rows, at.time_ms, (shard, id), &notice)?.into());
            }
            Command::Feed(errand) => {
                return self.journaling(rows, |machine, rows| {
                    machine.run_errand(rows, at, &errand).map(Reply::from)
                });
            }
            Command::Trim => {
                self.journaling(rows, |machine, rows| machine.trim(rows, at.time_ms))?
            }
            Command::EndFeeds => self.journaling(rows, KvMachine::end_feeds)?,
            Command::Backup(step) => return self.backup_step(rows, at, step).map(Reply::Backup),
            Command::Bootstrap { id } => self.bootstrap(rows, id)?,
            Command::Level { level } => self.level(rows, level)?,
            Command::Enter(enter) => self.enter(rows, at, &enter)?,
            Command::Skip(skip) => self.skip(rows, at, &skip)?,
            Command::Freeze { shard, num } => self.freeze(rows, at, shard, num)?,
            Command::Install {
                shard,
                num,
                from,
                chunk,
            } => self.arriving(rows, shard, |machine, rows| {
                machine.install(rows, at, shard, num, &from, &chunk)
            })?,
            Command::Turn(turn) => self.turn(rows, at, turn)?,
            Command::Update { shard, num, delta } => {
                self.arriving(rows, shard, |machine, rows| {
                    machine.update(rows, at, shard, num, &delta)
                })?
            }
            Command::Salvage { shard, num } => self.arriving(rows, shard, |machine, rows| {
                machine.salvage(rows, at, shard, num)
            })?,
            Command::Quota { disks } => self.set_quota(rows, disks)?,
            Command::Reserve { shard, num, bytes } => self.reserve(rows, shard, num, bytes)?,
            Command::Release { shard, num } => self.release(rows, at, shard, num)?,
            Command::Sweep { shard, incarnation } => self.sweep(rows, shard, incarnation)?,
            Command::Expire { shard } => self.expire(rows, at, shard)?,
            Command::Dated { .. } => return Err(StoreError::Unreadable { index: at.index }),
        };
        Ok(Reply::Ack(ack))
    }

    fn bootstrap(&mut self, rows: &mut Rows, id: u128) -> Result<Ack, StoreError> {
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
    fn level(&mut self, rows: &mut Rows, level: u32) -> Result<Ack, StoreError> {
        StoreError::check_level(level, 0..=LEVEL)?;
        if self.meta.uid.is_none() || level <= self.meta.level {
            return Ok(Ack::Refused(format!("the level is {}", self.meta.level)));
        }
        self.meta.level = level;
        self.put_meta(rows)?;
        let (level, first) = (level.into(), false);
        observe(self.site, Event::Level { level, first });
        Ok(Ack::Done)
    }

    fn put_meta(&mut self, rows: &mut Rows) -> Result<(), StoreError> {
        rows.put(keys::META, &self.meta.to_row())?;
        self.wakeup.set_level(self.meta.level);
        self.wakeup.changed();
        Ok(())
    }

    /// Stores the row of a shard, and notifies the mover.
    fn put_shard(
        &mut self,
        rows: &mut Rows,
        at: LogPosition,
        shard: ShardId,
    ) -> Result<(), StoreError> {
        if let Some(here) = self.shards.get(&shard) {
            rows.put(&keys::shard(shard), &self.encode_shard(&here.row))?;
            // The row of a frozen copy is stored once.
            if here.row.frozen && self.unix_ms > 0 {
                let frozen_at = keys::frozen_at(shard, here.row.incarnation);
                rows.put(&frozen_at, &self.unix_ms.to_row())?;
            }
            self.follow_shard(rows, shard)?;
        }
        self.shard_changed(at, shard);
        Ok(())
    }

    /// Notes the state of a shard for the mover, and reports it to the simulation.
    fn shard_changed(&mut self, at: LogPosition, shard: ShardId) {
        let here = self.shards.get(&shard);
        let row = here.map(|here| &here.row);
        self.moving.update(shard, row);
        if row.is_none_or(|row| row.frozen) {
            self.wakeup.waits().ring_all();
        }
        let event = Ownership {
            shard: u64::from(shard),
            state: row.map_or(ShardState::Absent, |r| r.state) as u64,
            accepts: row.is_some_and(ShardRow::accepts),
            incarnation: row.map_or(0, |r| r.incarnation),
            config: self.meta.config,
            index: at.index,
            bytes: here.map_or(0, |here| here.counters.bytes),
        };
        observe(self.site, Event::Ownership(event));
        self.wakeup.changed();
    }
}

impl Machine for KvMachine {
    fn start(&mut self, node: u64) {
        self.site.node = node;
    }

    fn load(&mut self, rows: &Rows) -> Result<(), StoreError> {
        self.rebuild(rows)
    }

    fn feature_level(&self) -> u32 {
        self.meta.level
    }

    fn is_of_first_release(&self, commands: &[Bytes]) -> bool {
        // Only a leader whose first entry is committed proposes this command.
        let begins =
            |bytes: &Bytes| matches!(Command::from_bytes(bytes), Some(Command::Bootstrap { .. }));
        self.is_at_level_1() || self.meta.uid.is_none() && commands.iter().any(begins)
    }

    fn first_release(&mut self) {
        self.first_level = LEVEL_1;
    }

    fn apply(
        &mut self,
        rows: &mut Rows,
        at: LogPosition,
        command: &[u8],
    ) -> Result<Bytes, StoreError> {
        self.apply_typed(rows, at, command).map(Reply::into_bytes)
    }

    fn read(&self, rows: &Rows, time_ms: u64, query: &[u8]) -> Result<Bytes, StoreError> {
        Ok(match decode(query) {
            Some(query) => encode(&self.answer(rows, time_ms, &query)?),
            None => encode(&Response::Malformed(
                "not a query of this version".to_owned(),
            )),
        })
    }

    fn least_answer(&self, rows: &Rows, query: &[u8]) -> Result<usize, StoreError> {
        decode(query).map_or(Ok(0), |query| self.value_bytes(rows, &query))
    }
}

impl TypedMachine for KvMachine {
    type Reply = Reply;
    type Query = Query;
    type Answer = Answer;

    fn apply_typed(
        &mut self,
        rows: &mut Rows,
        at: LogPosition,
        command: &[u8],
    ) -> Result<Reply, StoreError> {
        if self.is_at_level_1() {
            return self.apply_at_level_1(rows, at, command);
        }
        // A group has no level until it is bootstrapped: that command sets it.
        let level = self.meta.level.max(LEAST_LEVEL);
        let command = match Command::from_bytes(command) {
            None => return Err(StoreError::Unreadable { index: at.index }),
            // No leader proposes one. Released builds answer it in this way, and go on.
            Some(command) if command.level() > level => {
                return Ok(Response::Malformed("not a command of this version".to_owned()).into());
            }
            Some(Command::Dated { unix_ms, command }) => {
                if self.unix_ms > 0 || command.names_time_of_day() {
                    self.advance(rows, unix_ms)?;
                }
                *command
            }
            Some(command) => command,
        };
        if let Some(refusal) = self.held_back(rows, at, &command)? {
            return Ok(refusal);
        }
        let reply = self.carry_out_on_copy(rows, at, command)?;
        self.shed(rows)?;
        Ok(reply)
    }

    fn read_typed(&self, rows: &Rows, time_ms: u64, query: &Query) -> Result<Answer, StoreError> {
        self.answer(rows, time_ms, query)
    }

    fn least_answer_typed(&self, rows: &Rows, query: &Query) -> Result<usize, StoreError> {
        self.value_bytes(rows, query)
    }

    /// What it has when it is sent.
    fn answer_bytes(answer: &Answer) -> usize {
        write::encoded_len(answer)
    }
}
