//! The keys of a shard during a read, or those of several shards of the group.

use super::budget::{Budget, Failure};
use super::peeked::Peeked;
use crate::features::shards::Shards;
use crate::formats::absence;
use crate::formats::target::Target;
use crate::formats::value::{self, Head, PIECE_BYTES, ShortString, Stored};
use bytes::{Bytes, BytesMut};
use ctrler_client::config::{ConfigNum, ShardId};
use kv_redis::level::{ABSENT_VERSIONS, BASELINE, NEWEST};
use kv_redis::{Deadline, Keyspace, Kind, Now, Stat};
use kv_wire::question::KeyVersions;
use kv_wire::slot;
use raft::store::{Rows, StoreError};
use std::collections::BTreeMap;
use std::ops::Range;

/// A part of a piece. A short one is copied: in a reply that waits, it would keep the whole piece
/// in memory and count only with its own length.
fn part(piece: &Bytes, range: Range<usize>) -> Bytes {
    if range.len() < piece.len() / 2 {
        Bytes::copy_from_slice(&piece[range])
    } else {
        piece.slice(range)
    }
}

/// Joins the bytes of a range from pieces.
pub(super) fn join(
    range: Range<usize>,
    mut piece: impl FnMut(u32) -> Result<Bytes, StoreError>,
) -> Result<Bytes, StoreError> {
    if range.is_empty() {
        return Ok(Bytes::new());
    }
    let (first, last) = (range.start / PIECE_BYTES, (range.end - 1) / PIECE_BYTES);
    let within = |number: usize| {
        let start = number * PIECE_BYTES;
        range.start.saturating_sub(start)..(range.end - start).min(PIECE_BYTES)
    };
    if first == last {
        return Ok(part(&piece(first as u32)?, within(first)));
    }
    let mut whole = BytesMut::with_capacity(range.len());
    for number in first..=last {
        whole.extend_from_slice(&piece(number as u32)?[within(number)]);
    }
    Ok(whole.freeze())
}

/// A deadline without its time of day if that stands still at `now`, and so cannot come.
pub(super) fn without_paused_date(at: Deadline, now: Now) -> Deadline {
    let unix_ms = at.unix_ms.filter(|_| !now.is_paused());
    Deadline { unix_ms, ..at }
}

/// What a view needs to go from one shard of the group to another.
#[derive(Clone, Copy)]
struct Group<'a> {
    shards: &'a Shards,
    /// The log time of the group. Each copy of a shard has a time of its own.
    log_ms: u64,
}

/// The keys of a copy of a shard, read-only, at one log time.
pub struct View<'a> {
    rows: &'a Rows,
    /// The copy that has the key which was last looked up.
    target: Target,
    /// Set if the keys are in several shards.
    group: Option<Group<'a>>,
    /// The time of the first target, in which `deadline` is counted.
    first_ms: u64,
    /// The keys that the command has yet to pass, if its query has looked them up.
    peeked: &'a [Peeked<'a>],
    /// The bytes of values that it may still return. See [`View::within`].
    room: usize,
    /// The bytes of the values for which it had no room.
    withheld: usize,
    budget: Budget,
    /// The last key looked up, which may have expired. Most commands need its length first, then
    /// its value.
    last: Option<(Bytes, Option<Head>)>,
    /// The numbers of the collections whose pages were read.
    paged: BTreeMap<Bytes, u64>,
    /// See [`View::deadline`].
    deadline: Option<Deadline>,
    /// The bucket of all keys, once it is read.
    flushed: Option<u64>,
}

impl<'a> View<'a> {
    /// The keys of a copy that was never flushed, at `now_ms` of log time.
    pub fn new(rows: &'a Rows, shard: ShardId, incarnation: ConfigNum, now_ms: u64) -> View<'a> {
        let target = Target {
            shard,
            incarnation,
            generation: incarnation,
            change: 0,
            now: Now {
                log_ms: now_ms,
                unix_ms: 0,
            },
            level: BASELINE,
        };
        View::of(rows, target)
    }

    pub(crate) fn target(&self) -> &Target {
        &self.target
    }

    /// The keys of a copy of a shard.
    pub fn of(rows: &'a Rows, target: Target) -> View<'a> {
        View {
            rows,
            target,
            group: None,
            first_ms: target.now.log_ms,
            peeked: &[],
            room: usize::MAX,
            withheld: 0,
            budget: Budget::new(target.level),
            last: None,
            paged: BTreeMap::new(),
            deadline: None,
            flushed: None,
        }
    }

    /// The keys of a question, whose shards must be served here. `target` is the copy that has the
    /// first of them, and `log_ms` is the log time of the group.
    pub(super) fn of_peeked(
        rows: &'a Rows,
        target: Target,
        shards: &'a Shards,
        log_ms: u64,
        peeked: &'a [Peeked<'a>],
    ) -> View<'a> {
        let is_spread = peeked.iter().any(|key| key.shard != Some(target.shard));
        View {
            group: is_spread.then_some(Group { shards, log_ms }),
            peeked,
            ..View::of(rows, target)
        }
    }

    /// For a command that only passes values on. Once they exceed `bytes` together, a value is not
    /// read, but is empty and counts as [withheld](View::withheld).
    pub(super) fn within(&mut self, bytes: usize) {
        self.room = bytes;
    }

    /// The bytes that the command's reply lacks.
    pub(super) fn withheld(&self) -> usize {
        self.withheld
    }

    /// For a read that bounds its own work.
    pub fn without_limit_of_work(mut self) -> View<'a> {
        self.budget.is_boundless = true;
        self
    }

    /// The earliest log time, and the earliest wall-clock time, at which a key read so far expires:
    /// until then the replies are valid. The log time is that of the view's first copy.
    pub fn deadline(&self) -> Option<Deadline> {
        self.deadline
    }

    /// What the query has found of a key, if the command takes its keys in their order.
    fn peek(&mut self, key: &Bytes) -> Option<Peeked<'a>> {
        let next = &self.peeked[..self.peeked.len().min(2)];
        let index = next.iter().rposition(|peeked| peeked.key == key)?;
        self.peeked = &self.peeked[index..];
        Some(self.peeked[0])
    }

    /// Makes the copy that has a key the target.
    fn turn_to(&mut self, key: &Bytes) {
        let Some(Group { shards, log_ms }) = self.group else {
            return;
        };
        let shard = self.peek(key).and_then(|peeked| peeked.shard);
        let shard = shard.unwrap_or_else(|| slot::shard(key, shards.total()));
        if shard != self.target.shard
            && let Some(here) = shards.get(shard)
        {
            // 0: only `WATCH` needs that version, and it reads one shard.
            self.target = shards.target(shard, here, here.time(log_ms), 0);
            self.flushed = None;
        }
    }

    /// Adds a deadline of the target to [`View::deadline`].
    fn note_deadline(&mut self, at: Deadline) {
        let now = self.target.now;
        let behind_ms = self.first_ms.wrapping_sub(now.log_ms) as i64;
        let deadline = Deadline {
            log_ms: at.log_ms.saturating_add_signed(behind_ms),
            ..without_paused_date(at, now)
        };
        let all = self.deadline.get_or_insert(deadline);
        all.log_ms = all.log_ms.min(deadline.log_ms);
        all.unix_ms = [all.unix_ms, deadline.unix_ms].into_iter().flatten().min();
    }

    /// What a key holds, if its row is at hand and is that of a short string that has not expired.
    fn living_string(&mut self, peeked: Peeked<'a>) -> Option<ShortString<'a>> {
        let string = peeked.string()?;
        if let Some(at) = string.deadline {
            self.turn_to(peeked.key);
            if at.remaining(self.target.now) == 0 {
                return None;
            }
            self.note_deadline(at);
        }
        Some(string)
    }

    /// The row of a key, even if it has expired.
    fn row(&mut self, key: &Bytes) -> Result<Option<&Head>, Failure> {
        self.turn_to(key);
        if self.last.as_ref().is_none_or(|(last, _)| last != key) {
            self.budget.key()?;
            let row = match self.peek(key).and_then(|peeked| peeked.row) {
                Some(row) => Some(Bytes::copy_from_slice(row)),
                None => self.rows.get(&self.target.data(key))?,
            };
            let head = row.map(|row| value::head(self.rows, &row)).transpose()?;
            let living = head.as_ref().filter(|head| head.lives(self.target.now));
            let fields = living
                .and_then(|head| head.value.field_ttls())
                .map(|of| of.first);
            let field = fields
                .filter(|at| *at > self.target.now.unix_ms)
                .map(|at| Deadline {
                    log_ms: u64::MAX,
                    unix_ms: Some(at),
                });
            for at in living.and_then(Head::expires).into_iter().chain(field) {
                self.note_deadline(at);
            }
            self.last = Some((key.clone(), head));
        }
        Ok(self.last.as_ref().and_then(|(_, head)| head.as_ref()))
    }

    /// The highest version that an absent key may have had.
    pub(crate) fn last_version(&mut self, key: &Bytes) -> Result<u64, Failure> {
        self.turn_to(key);
        let (rows, target) = (self.rows, self.target);
        let flushed = match self.flushed {
            Some(flushed) => flushed,
            None => absence::last_deleted(rows, &target, absence::ALL_KEYS)?,
        };
        self.flushed = Some(flushed);
        Ok(flushed.max(absence::last_unflushed(rows, &target, key, self.row(key)?)?))
    }

    /// The versions of the first of these keys, up to one whose version does not tell what it
    /// holds.
    pub(super) fn versions(&mut self, keys: &'a [Peeked<'a>]) -> Result<KeyVersions, Failure> {
        let mut versions = KeyVersions::with_capacity(keys.len());
        for (index, peeked) in keys.iter().enumerate() {
            self.peeked = &keys[index..];
            let version = match self.living_string(*peeked) {
                Some(string) => string.version,
                None if self.has_expired_fields(peeked.key)? => break,
                None => match self.stat(peeked.key)? {
                    Some(stat) => stat.version,
                    None if self.target.level < ABSENT_VERSIONS => break,
                    None => absence::ABSENT | self.last_version(peeked.key)?,
                },
            };
            versions.push(version);
        }
        Ok(versions)
    }

    /// Whether a key has fields that have expired, and are not removed yet. Until they are, its
    /// version does not tell what it holds.
    pub(crate) fn has_expired_fields(&mut self, key: &Bytes) -> Result<bool, Failure> {
        self.turn_to(key);
        let now = self.target.now;
        Ok(self
            .head(key)?
            .is_some_and(|head| head.has_expired_fields(now)))
    }

    /// Whether a key had not expired yet at an earlier time.
    pub(crate) fn lives_at(&mut self, key: &Bytes, earlier: Now) -> Result<bool, Failure> {
        Ok(self.row(key)?.is_some_and(|head| head.lives(earlier)))
    }

    /// A block of `width` bytes of a string, alive or not, without the zeros at its end. `None`:
    /// the key holds no string with this `version`.
    pub(crate) fn block(
        &mut self,
        key: &Bytes,
        version: Option<u64>,
        number: u64,
        width: usize,
    ) -> Result<Option<Bytes>, Failure> {
        let is_meant = |head: &&Head| version.is_none_or(|version| version == head.change);
        let Some(value) = self
            .row(key)?
            .filter(is_meant)
            .map(|head| head.value.clone())
        else {
            return Ok(None);
        };
        let start = (number as usize).saturating_mul(width).min(value.len());
        let (rows, target, range) = (
            self.rows,
            self.target,
            start..value.len().min(start + width),
        );
        let block = match value {
            Stored::Collection(..) => return Ok(None),
            Stored::Whole(value) => value.slice(range),
            Stored::Pieces(len) => {
                join(range, |number| target.stored_piece(rows, key, number, len))?
            }
            Stored::Paged(pages, len) => join(range, |number| {
                target.pages().piece(rows, pages, number, len)
            })?,
        };
        let zeros = block
            .rchunks_exact(64)
            .take_while(|chunk| *chunk == [0; 64]);
        Ok(Some(block.slice(..block.len() - 64 * zeros.count())))
    }

    fn head(&mut self, key: &Bytes) -> Result<Option<&Head>, Failure> {
        self.turn_to(key);
        let now = self.target.now;
        Ok(self.row(key)?.filter(|head| head.lives(now)))
    }
}

impl Keyspace for View<'_> {
    type Error = Failure;

    fn now(&self) -> Now {
        self.target.now
    }

    /// No other member repeats a read, so it has the newest behaviour at every level.
    fn level(&self) -> u32 {
        NEWEST
    }

    fn absence(&mut self, key: &Bytes) -> Result<Option<u64>, Failure> {
        let target = self.target;
        if target.level < ABSENT_VERSIONS {
            return Ok(None);
        }
        let last = self.last_version(key)?;
        Ok(Some(absence::ABSENT | last.max(target.change)))
    }

    fn stat(&mut self, key: &Bytes) -> Result<Option<Stat>, Failure> {
        if let Some(string) = self.peek(key).and_then(|it| self.living_string(it)) {
            return Ok(Some(Stat {
                kind: Kind::String,
                len: string.value.len(),
                deadline: string.deadline,
                version: string.version,
            }));
        }
        Ok(self.head(key)?.map(|head| Stat {
            kind: head.value.kind(),
            len: head.value.len(),
            deadline: head.expires(),
            version: head.change,
        }))
    }

    fn read(&mut self, key: &Bytes, range: Range<usize>) -> Result<Bytes, Failure> {
        let Some(room) = self.room.checked_sub(range.len()) else {
            self.withheld += range.len();
            return Ok(Bytes::new());
        };
        self.room = room;
        self.budget.value(range.len())?;
        if let Some(string) = self.peek(key).and_then(|it| self.living_string(it)) {
            return Ok(Bytes::copy_from_slice(&string.value[range]));
        }
        self.turn_to(key);
        let (rows, target) = (self.rows, self.target);
        Ok(match self.head(key)?.map(|head| head.value.clone()) {
            Some(Stored::Whole(value) | Stored::Collection(.., value)) => part(&value, range),
            Some(Stored::Pieces(len)) => {
                join(range, |number| target.stored_piece(rows, key, number, len))?
            }
            Some(Stored::Paged(pages, len)) => join(range, |number| {
                target.pages().piece(rows, pages, number, len)
            })?,
            None => Bytes::new(),
        })
    }

    fn page(&mut self, key: &Bytes, number: u64) -> Result<Option<Bytes>, Failure> {
        self.turn_to(key);
        if !self.paged.contains_key(key) {
            let collection = self.head(key)?.and_then(|head| head.value.paged());
            self.paged.insert(key.clone(), collection.unwrap_or(0));
        }
        Ok(self
            .rows
            .get(&self.target.pages().row(self.paged[key], number))?)
    }

    fn spend(&mut self, work: u64) -> Result<(), Failure> {
        self.budget.work(work)
    }

    fn roam(&mut self) -> Result<(), Failure> {
        Err(Failure::heavy())
    }
}
