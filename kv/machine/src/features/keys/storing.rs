//! Makes rows of the changes of a write.

use super::changes::Changes;
use super::touched::{Touched, Value, client_key};
use crate::features::feeds::report::Report;
use crate::formats::keys::Due;
use crate::formats::ledger::Newer;
use crate::formats::state::Counters;
use crate::formats::target::Target;
use crate::formats::value::{Head, PIECE_BYTES, Stored, pieces};
use crate::formats::{absence, keys};
use bytes::Bytes;
use kv_redis::Kind;
use kv_redis::collection::CUT_PAGE;
use kv_redis::level::{COLLECTIONS, CUT_PAGES, REFINED_EXPIRY};
use raft::store::{Key, Rows, StoreError};
use std::collections::BTreeSet;
use std::ops::Range;

/// A key that expires at a wall-clock time has a deadline in log time too, in case the clocks stop.
/// From level 4 on that is this much later, so that keys with one wall-clock time vanish together.
const AFTER_THE_DATE_MS: u64 = 250;

impl Changes<'_> {
    /// Stores and reports all changes, and updates the size of the shard. Afterwards there are no
    /// changes. Returns whether a key now expires earlier than before, or pages are to be deleted.
    ///
    /// # Errors
    /// The disk failed, or its data are damaged.
    pub fn store(
        &mut self,
        counters: &mut Counters,
        report: &mut Report<'_>,
    ) -> Result<bool, StoreError> {
        let mut writer = Writer {
            rows: &mut *self.rows,
            target: &self.target,
        };
        writer.dig_graves(&self.touched, report)?;
        let mut expires = false;
        for touched in self.touched.iter_mut().filter(|touched| touched.changed) {
            expires |= writer.store(touched, counters, report)?;
        }
        self.notes.iter().for_each(|note| report.note(note));
        self.clear();
        Ok(expires || report.has_graves)
    }
}

/// Writes the rows of changed keys.
struct Writer<'a> {
    rows: &'a mut Rows,
    target: &'a Target,
}

impl Writer<'_> {
    /// Stores and reports one changed key. Returns whether it now expires earlier than before.
    fn store(
        &mut self,
        touched: &mut Touched,
        counters: &mut Counters,
        report: &mut Report<'_>,
    ) -> Result<bool, StoreError> {
        count(counters, client_key(&touched.data), touched);
        let before = touched.before.as_ref().and_then(Head::expires);
        if let Some(new) = touched.now.as_mut().and_then(|now| now.deadline.as_mut())
            && new.unix_ms.is_some()
            && Some(*new) != before
            && self.target.level >= REFINED_EXPIRY
        {
            new.log_ms = new.log_ms.saturating_add(AFTER_THE_DATE_MS);
        }
        let [old_ttls, new_ttls] = touched.field_ttls();
        let are_timed = [old_ttls.is_some(), new_ttls.is_some()];
        let old = Due::of(before, old_ttls);
        let new = Due::of(touched.now.as_ref().and_then(|now| now.deadline), new_ttls);
        let lasts = touched.now.is_some() && new == Due::default();
        self.target.show_change(client_key(&touched.data), lasts);
        if new != old {
            report.expires(new);
        }
        if self.target.level >= COLLECTIONS {
            self.store_existence(touched, counters)?;
            self.store_pages(touched, are_timed, counters, report)?;
        }
        if let Some(heat) = report.heat {
            heat.note(client_key(&touched.data), true);
        }
        if report.is_heard() {
            touched.report(self.target, report);
        }
        self.store_deadline(&touched.data, old, new)?;
        self.store_key(touched)?;
        let left = |of: Option<u64>| of.unwrap_or(u64::MAX);
        Ok(left(new.log_ms) < left(old.log_ms) || left(new.unix_ms) < left(old.unix_ms))
    }

    /// Gives up the pages that no key has any more.
    fn dig_graves(&mut self, all: &[Touched], report: &mut Report<'_>) -> Result<(), StoreError> {
        let changed = || all.iter().filter(|touched| touched.changed);
        let mut dead = BTreeSet::new();
        dead.extend(changed().filter_map(given_up));
        for now in changed().filter_map(|touched| touched.now.as_ref()) {
            dead.remove(&now.collection);
        }
        dead.into_iter().try_for_each(|collection| {
            report.dug(collection);
            self.target.pages().dig(self.rows, collection, 0)
        })
    }

    /// Stores the pages of a key, and its share in the ledger. `are_timed`: whether it has fields
    /// with deadlines, before the write and now.
    fn store_pages(
        &mut self,
        touched: &mut Touched,
        are_timed: [bool; 2],
        counters: &mut Counters,
        report: &mut Report<'_>,
    ) -> Result<(), StoreError> {
        let (key, before, ledger) = (
            client_key(&touched.data),
            touched.before.as_ref(),
            self.target.ledger(),
        );
        let deadlines = [
            before.map(|of| of.deadline.is_some()),
            touched.now.as_ref().map(|of| of.deadline.is_some()),
        ];
        self.target
            .count(self.rows, key, counters.keys, deadlines)?;
        let [was_timed, is_timed] = are_timed;
        let was_newer =
            before.and_then(|of| Newer::of(of.value.kind(), of.value.is_paged_string(), was_timed));
        let is_paged = touched.now.as_ref().is_some_and(|now| now.is_paged);
        let is_newer =
            (touched.now.as_ref()).and_then(|now| Newer::of(now.kind, is_paged, is_timed));
        ledger.count_newer(self.rows, key, [was_newer, is_newer])?;
        let was_one = before.is_some_and(|before| before.value.kind() != Kind::String);
        if was_one || (touched.now.as_ref()).is_some_and(|now| now.kind != Kind::String) {
            let kinds = before.map(|head| head.value.kind()).into_iter();
            let mut kinds = kinds.chain(touched.now.as_ref().map(|now| now.kind));
            (report.collections).push((Key::from(key), kinds.any(Kind::is_document)));
        }
        let has_pages = |now: &&mut Value| now.kind != Kind::String || is_paged;
        let Some(now) = touched.now.as_mut().filter(has_pages) else {
            return Ok(());
        };
        let had = before.and_then(|before| before.value.paged());
        let is_renamed = now.collection != 0 && had != Some(now.collection);
        if now.collection == 0 && !now.pages.is_empty() {
            now.collection = ledger.next_number(self.rows)?;
        } else if !was_one {
            ledger.open(self.rows)?;
        }
        let (pages, changed) = (self.target.pages(), std::mem::take(&mut now.pages));
        let may_be_cut =
            self.target.level >= CUT_PAGES && (is_renamed || changed.contains_key(&CUT_PAGE));
        pages.store(self.rows, now.collection, changed, counters)?;
        if may_be_cut && (self.rows.get(&pages.row(now.collection, CUT_PAGE))?).is_some() {
            report.has_graves = true;
            self.rows.put(&pages.cut_row(key), &[])?;
        }
        Ok(())
    }

    /// Records that a key was created or deleted, for those who watch it while it is absent.
    fn store_existence(
        &mut self,
        touched: &Touched,
        counters: &mut Counters,
    ) -> Result<(), StoreError> {
        let mut version = touched.before.as_ref().map_or(0, |before| before.change);
        if touched.created {
            version = self.target.change;
            // A transaction has the version of its lock, which other changes may have passed.
            counters.more.created = version.max(counters.more.created);
        }
        if touched.now.is_some() {
            return Ok(());
        }
        let (shard, incarnation) = (self.target.shard, self.target.incarnation);
        let bucket = absence::bucket(client_key(&touched.data));
        absence::deleted(self.rows, shard, incarnation, bucket, version)
    }

    /// Stores the row and the pieces of a key. It takes their bytes out of `touched`.
    fn store_key(&mut self, touched: &mut Touched) -> Result<(), StoreError> {
        let noticed = touched.noticed();
        let key = client_key(&touched.data);
        let old = (touched.before.as_ref()).map_or(0, |before| before.value.pieces());
        let head = self.rows.known(&touched.data, touched.row.take());
        let Some(now) = &mut touched.now else {
            head.remove();
            return self.drop_pieces(key, 0..old);
        };
        let deadline = now.deadline;
        let whole = now.len <= PIECE_BYTES || now.is_paged;
        let value = match now.pieces.first_mut() {
            _ if now.is_paged => Stored::Paged(now.collection, now.len),
            Some((_, head)) if now.kind != Kind::String => {
                Stored::Collection(now.kind, now.collection, std::mem::take(head))
            }
            Some((_, piece)) if whole => Stored::Whole(std::mem::take(piece)),
            None if whole => Stored::Whole(Bytes::new()),
            _ => Stored::Pieces(now.len),
        };
        let change = self.target.change;
        let row = Head {
            change,
            noticed,
            deadline: deadline.map(|at| at.log_ms),
            unix_ms: deadline.and_then(|at| at.unix_ms),
            value,
        };
        row.store(head);
        if whole {
            return self.drop_pieces(key, 0..old);
        }
        for &(number, ref piece) in now.pieces.iter() {
            // Copied, because the slice would keep the whole request in memory.
            let piece = Bytes::copy_from_slice(piece);
            let row = &self.target.piece(key, number);
            match number < old {
                true => self.rows.entry(row)?.set(piece),
                false => self.rows.known(row, None).set(piece),
            }
        }
        self.drop_pieces(key, pieces(now.len)..old)
    }

    /// Replaces a key's rows in the indices of deadlines: those for `before` by those for `now`.
    fn store_deadline(&mut self, data: &[u8], before: Due, now: Due) -> Result<(), StoreError> {
        if before == now {
            return Ok(());
        }
        for row in keys::indices(before, data) {
            if !self.rows.delete(&row)? {
                return Err(self.rows.damaged("the row of a key's deadline is missing"));
            }
        }
        for row in keys::indices(now, data) {
            self.rows.known(&row, None).set(Bytes::new());
        }
        Ok(())
    }

    fn drop_pieces(&mut self, key: &[u8], numbers: Range<u32>) -> Result<(), StoreError> {
        for number in numbers {
            if !self.rows.delete(&self.target.piece(key, number))? {
                let missing = format_args!("piece {number} of a value is missing");
                return Err(self.rows.damaged(missing));
            }
        }
        Ok(())
    }
}

/// The number of the pages that a key had before the write, unless it still has them.
fn given_up(touched: &Touched) -> Option<u64> {
    let had = touched.before.as_ref()?.value.paged()?;
    let is_kept = touched
        .now
        .as_ref()
        .is_some_and(|now| now.collection == had);
    (!is_kept).then_some(had)
}

/// Updates the size of a shard for one changed key. An expired key counts until its rows are
/// deleted.
fn count(counters: &mut Counters, key: &[u8], touched: &Touched) {
    if let Some(before) = &touched.before {
        let bytes = key.len() + before.value.counted();
        counters.remove(bytes as u64, before.deadline.is_some());
    }
    if let Some(now) = &touched.now {
        let value_bytes = if now.is_paged { 0 } else { now.len };
        counters.add((key.len() + value_bytes) as u64, now.deadline.is_some());
    }
}
