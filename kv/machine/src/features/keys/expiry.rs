//! Deletes expired keys and fields in bounded steps. For reads and writes a key does not exist
//! from its deadline on, whether its rows are deleted or not.

use super::changes::Changes;
use super::read_ahead::{prefetch_changed, prefetch_counts};
use super::{Keys, cuts};
use crate::features::feeds::Feeds;
use crate::features::feeds::report::Report;
use crate::features::shards::Shards;
use crate::formats::command::Ack;
use crate::formats::keys::{self, DATES, DEADLINES};
use crate::formats::ledger::Ledger;
use crate::formats::locked::Locked;
use crate::formats::pages::Pages;
use crate::formats::query::Deadline;
use crate::formats::row::Row;
use crate::formats::state::Counters;
use crate::formats::target::Target;
use crate::formats::value::{Head, Stored};
use crate::formats::{absence, value};
use bytes::Bytes;
use ctrler_client::config::ShardId;
use kv_redis::collection;
use kv_redis::level::{ABSENT_VERSIONS, CUT_PAGES, FIELD_DEADLINES, REFINED_EXPIRY};
use kv_thresholds::Threshold;
use raft::LogPosition;
use raft::store::{Rows, StoreError};

/// A command that has deleted this many pieces of long values deletes no further key.
const EXPIRE_PIECES: u32 = 64;
/// The removal of this many fields of a hash counts as one piece.
const PIECE_FIELDS: u32 = 4;
/// Most locked keys that a search for deadlines passes. The keys after them wait for the locks.
const PASSED_LOCKS: usize = 2048;

impl Keys {
    /// Deletes expired keys of a shard, the earliest deadline first, and pages that no key has.
    pub(crate) fn expire(
        &mut self,
        shards: &Shards,
        feeds: &mut Feeds,
        rows: &mut Rows,
        at: LogPosition,
        shard: ShardId,
        locked: Locked<'_>,
    ) -> Result<Ack, StoreError> {
        let Some(here) = shards.get(shard).filter(|s| s.accepts()) else {
            return Ok(Ack::Refused("the shard is not served here".to_owned()));
        };
        let target = shards.target(shard, here, at.time_ms, here.change(at.index));
        if target.level >= CUT_PAGES {
            self.free_cut_pages(feeds, rows, target, locked)?;
        }
        let mut counters = self.counters(shard);
        let expired = self.due_deadlines(rows, target, locked)?;
        let first_grave = &self.copies[&shard].first_grave;
        target.pages().reap(rows, first_grave, &mut counters)?;
        let is_unchanged = expired.is_empty() && counters == self.counters(shard);
        self.summary_mut(shard).reaped_ms = at.time_ms;
        if is_unchanged {
            return Ok(Ack::Done);
        }
        let (mut dropped, mut report) = (0, feeds.report(shard));
        for (row, _) in expired {
            if dropped >= EXPIRE_PIECES {
                break;
            }
            let Some((_, key)) = keys::deadline_in(&row) else {
                return Err(rows.damaged("the row of a deadline is too short"));
            };
            let most = (EXPIRE_PIECES - dropped) * PIECE_FIELDS;
            if let Some(fields) = trim(rows, target, key, most, &mut counters, &mut report)? {
                world::mark!("expiry: fields that have expired are removed");
                self.note_rewritten(true, shard, key, false);
                dropped += fields.div_ceil(PIECE_FIELDS);
                self.shared.expired_fields.add(fields.into());
                continue;
            }
            world::mark!("expiry: rows of keys that have expired are deleted");
            let head = delete(rows, &target, key, &mut counters, &mut report)?;
            let is_document = head.value.kind().is_document();
            self.note_rewritten(is_document, shard, key, head.has_expired(target.now));
            dropped += head.value.pieces();
            match &head.value {
                Stored::Collection(.., hash_head) if !head.has_expired(target.now) => {
                    self.shared.expired_fields.add(collection::len(hash_head))
                }
                _ => self.shared.expired.add(1),
            }
        }
        self.summary_mut(shard).admit_graves(&report);
        self.weigh_changes(shard, &report);
        feeds.announce(rows, shard, at.time_ms, report.entries)?;
        rows.put(&keys::counters(shard), &counters.to_row())?;
        self.summary_mut(shard).counters = counters;
        Ok(Ack::Done)
    }

    /// The rows of the deadlines whose keys one step deletes.
    fn due_deadlines(
        &self,
        rows: &Rows,
        target: Target,
        locked: Locked<'_>,
    ) -> Result<Vec<(Bytes, Bytes)>, StoreError> {
        let due = |index, until_ms| {
            let (from, to) = keys::deadlines(target.shard, target.generation, index, until_ms);
            let passed = match target.level >= REFINED_EXPIRY {
                true => PASSED_LOCKS,
                false => usize::MAX,
            };
            let (front, count) = (
                self.copies[&target.shard].front(index),
                Threshold::ExpiredKeys.get(),
            );
            front.free_deadlines(rows, locked, passed, &from, &to, count)
        };
        match due(DEADLINES, target.now.log_ms)? {
            none if none.is_empty() && target.now.unix_ms > 0 => due(DATES, target.now.unix_ms),
            expired => Ok(expired),
        }
    }

    /// [Prefetches](Rows::prefetch) the rows that the next step would delete.
    pub(crate) fn prefetch_expired(&self, rows: &Rows, target: Target, locked: Locked<'_>) {
        let first_grave = &self.copies[&target.shard].first_grave;
        target.pages().prefetch_reaped(rows, first_grave);
        rows.prefetch(cuts::next(rows, target.pages(), locked));
        prefetch_counts(rows, &target);
        let due = rows.prefetch(self.due_deadlines(rows, target, locked));
        for (row, _) in due.unwrap_or_default() {
            if let Some((_, key)) = keys::deadline_in(&row) {
                prefetch_changed(rows, &target, key);
            }
        }
    }

    /// The earliest time in an index of deadlines ([`DEADLINES`] or [`DATES`]), of all shards that
    /// are served here. Pages that no key has are due since the last were deleted, so a queue
    /// that leaves some all the time takes turns with the other shards.
    pub(crate) fn next_deadline<'a>(
        &self,
        shards: &Shards,
        rows: &Rows,
        index: u8,
        locked: impl Fn(ShardId) -> Locked<'a>,
    ) -> Result<Option<Deadline>, StoreError> {
        let mut next: Option<Deadline> = None;
        let mut offer = |shard, deadline| {
            if next.is_none_or(|(_, earliest)| deadline < earliest) {
                next = Some((shard, deadline));
            }
        };
        for (shard, here) in shards.all_served() {
            let summary = &self.copies[shard];
            let is_dateless = shards.unix_ms() == 0 || shards.is_paused(*shard);
            if !summary.may_expire.get() || (index == DATES && is_dateless) {
                summary.front(index).told.set(u64::MAX);
                continue;
            }
            let pages = Pages(*shard, here.generation());
            if index == DEADLINES
                && (!pages.graves(rows, &summary.first_grave, 1)?.is_empty()
                    || cuts::next(rows, pages, locked(*shard))?.is_some())
            {
                offer(*shard, here.log_time(summary.reaped_ms));
                continue;
            }
            let (from, to) = keys::deadlines(*shard, here.generation(), index, u64::MAX);
            let front = summary.front(index);
            let locks = locked(*shard);
            let first = front
                .free_deadlines(rows, locks, PASSED_LOCKS, &from, &to, 1)?
                .pop();
            // Every key that expires is in this index, except hashes of which only fields do.
            if index == DEADLINES {
                let may_be_dated = || Ledger(*shard, here.incarnation).has_newer(rows);
                summary
                    .may_expire
                    .set(first.is_some() || locked(*shard).count() > 0 || may_be_dated()?);
            }
            let first = first.as_ref().and_then(|(row, _)| keys::deadline_in(row));
            front
                .told
                .set(first.map_or(u64::MAX, |(deadline, _)| deadline));
            let Some((deadline, _)) = first else {
                continue;
            };
            let deadline = match index {
                DEADLINES => here.log_time(deadline),
                _ => deadline,
            };
            offer(*shard, deadline);
        }
        Ok(next)
    }
}

/// Removes up to so many expired fields of a hash that goes on living, and returns their number.
/// `None`: it is no such hash. One that cannot be changed keeps its fields, which readers skip.
fn trim(
    rows: &mut Rows,
    target: Target,
    key: &[u8],
    most: u32,
    counters: &mut Counters,
    report: &mut Report<'_>,
) -> Result<Option<u32>, StoreError> {
    if target.level < FIELD_DEADLINES {
        return Ok(None);
    }
    let head = target.pages().head(rows, key)?;
    if !head.is_some_and(|head| head.lives(target.now) && head.has_expired_fields(target.now)) {
        return Ok(None);
    }
    let mut changes = Changes::new(rows, target)
        .heard_by(report.subscribers)
        .without_limit_of_work();
    match collection::expire_fields(&mut changes, &Bytes::copy_from_slice(key), most.into()) {
        Ok(count) => changes.store(counters, report).map(|_| Some(count as u32)),
        Err(failure) => failure.limit().map(|_| Some(0)),
    }
}

/// Deletes all rows of an expired key, and returns its own.
fn delete(
    rows: &mut Rows,
    target: &Target,
    key: &[u8],
    counters: &mut Counters,
    report: &mut Report<'_>,
) -> Result<Head, StoreError> {
    let data = keys::data(target.shard, target.generation, key);
    let Some(row) = rows.take(&data)? else {
        return Err(rows.damaged("a deadline of a key that does not exist"));
    };
    let head = value::head(rows, &row)?;
    for number in 0..head.value.pieces() {
        rows.delete(&keys::piece(target.shard, target.generation, key, number))?;
    }
    let (due, expires) = (head.due(), head.deadline.is_some());
    if due == keys::Due::default() {
        return Err(rows.damaged("a deadline of a key that has none"));
    }
    for row in keys::indices(due, &data) {
        rows.delete(&row)?;
    }
    counters.remove((key.len() + head.value.counted()) as u64, expires);
    if target.level >= ABSENT_VERSIONS {
        absence::deleted(
            rows,
            target.shard,
            target.incarnation,
            absence::bucket(key),
            head.change,
        )?;
        target.count(rows, key, counters.keys, [Some(expires), None])?;
        (target.ledger()).count_newer(rows, key, [head.value.newer(), None])?;
    }
    if let Some(collection) = head.value.paged() {
        report.dug(collection);
        target.pages().dig(rows, collection, 0)?;
    }
    target.show_change(key, false);
    report.ended(key, &head, target.now);
    Ok(head)
}
