//! The entries of one subscription, in rows with consecutive ordinals.
//!
//! Each event of an append has the key's whole value, so a row for each would cost the square of
//! their number. They name a length in one [`Shared`] value instead, which goes with the last.

use crate::formats::feed::{EXTENT, Extent, LATEST, Name, Next, PIECE, Piece, SHARED, Shared};
use crate::formats::feed::{piece, shared};
use crate::formats::row::Row;
use bytes::Bytes;
use kv_thresholds::Threshold;
use kv_wire::feed::{Entry, Event};
use raft::store::{Rows, StoreError};
use world::codec::{decode, encode};

/// A value that begins with the former one of its key.
pub(crate) struct Grown {
    /// The hash of the key.
    pub(super) hash: u64,
    pub(super) value: Bytes,
}

fn missing(rows: &Rows) -> StoreError {
    rows.damaged("a row of a feed is missing or unreadable")
}

/// What the answer to a pull may still take. Its first entry fits in any case.
pub(super) struct PullBudget {
    rows: u64,
    bytes: usize,
    is_empty: bool,
}

impl Default for PullBudget {
    fn default() -> PullBudget {
        PullBudget {
            rows: 4096,
            bytes: Threshold::PullBytes.get(),
            is_empty: true,
        }
    }
}

pub(super) struct Queue {
    pub(super) name: Name,
    pub(super) extent: Extent,
}

impl Queue {
    pub(super) fn bytes(&self) -> u64 {
        self.extent.bytes
    }

    pub(super) fn end(&self) -> u64 {
        self.extent.end
    }

    /// The time of its first row, if it has one.
    pub(super) fn oldest_ms(&self) -> Option<u64> {
        (self.extent.floor < self.extent.end).then_some(self.extent.oldest_ms)
    }

    /// Whether it has all rows from this ordinal on.
    pub(super) fn reaches(&self, ordinal: u64) -> bool {
        (self.extent.floor..=self.extent.end).contains(&ordinal)
    }

    fn key(&self, kind: u8, number: u64) -> Vec<u8> {
        self.name.row(kind, &number.to_be_bytes())
    }

    fn get(&self, rows: &Rows, kind: u8, number: u64) -> Result<Bytes, StoreError> {
        rows.get(&self.key(kind, number))?
            .ok_or_else(|| missing(rows))
    }

    /// Changes or deletes a row that has this value, and counts its bytes.
    fn set(&mut self, rows: &mut Rows, key: Vec<u8>, old: Option<Bytes>, new: Option<Bytes>) {
        let size = |row: &Option<Bytes>| row.as_ref().map_or(0, |row| key.len() + row.len()) as u64;
        self.extent.bytes = self.extent.bytes + size(&new) - size(&old);
        match new {
            Some(new) => rows.known(&key, old).set(new),
            None => drop(rows.known(&key, old).remove()),
        }
    }

    fn store_extent(&self, rows: &mut Rows) -> Result<(), StoreError> {
        rows.put_hot(&self.name.row(EXTENT, &[]), &self.extent.to_row())
    }

    /// Appends the pieces of an entry. That of a `grown` value lacks it.
    pub(super) fn push(
        &mut self,
        rows: &mut Rows,
        pieces: &[Bytes],
        grown: Option<&Grown>,
        time_ms: u64,
    ) -> Result<(), StoreError> {
        let is_first = self.extent.end == 0;
        self.extent.oldest_ms = self.oldest_ms().unwrap_or(time_ms);
        for (left, bytes) in (0..pieces.len()).rev().zip(pieces) {
            let next = match (left, grown) {
                (1.., _) => Next::Piece,
                (0, None) => Next::Entry,
                (0, Some(grown)) => self.share(rows, grown)?,
            };
            let row = encode(&Piece {
                time_ms,
                next,
                bytes,
            });
            self.set(rows, self.key(PIECE, self.extent.end), None, Some(row));
            self.extent.end += 1;
        }
        // A prefix has a queue in every shard, so many entries are the first of theirs.
        if is_first {
            rows.create_hot(&self.name.row(EXTENT, &[]), &self.extent.to_row());
            return Ok(());
        }
        self.store_extent(rows)
    }

    /// Stores a value for the next row. If it continues the latest of its key, it replaces that.
    fn share(&mut self, rows: &mut Rows, grown: &Grown) -> Result<Next, StoreError> {
        let (Grown { hash, value }, last) = (grown, self.extent.end);
        let latest = rows.get(&self.key(LATEST, *hash))?;
        let mut continued = None;
        if let Some(number) = latest.as_deref().map(u64::from_row).transpose()? {
            let row = self.get(rows, SHARED, number)?;
            let former = shared(&row).ok_or_else(|| missing(rows))?.value;
            continued = value.starts_with(former).then_some((number, Some(row)));
        }
        let (number, former) = continued.unwrap_or((last, None));
        if former.is_none() {
            self.set(
                rows,
                self.key(LATEST, *hash),
                latest,
                Some(number.to_row().into()),
            );
        } else {
            world::mark!("feed: events share a value that grows");
        }
        let row = encode(&Shared {
            hash: *hash,
            last,
            value,
        });
        self.set(rows, self.key(SHARED, number), former, Some(row));
        Ok(Next::Value {
            shared: number,
            len: value.len() as u32,
        })
    }

    /// Deletes a shared value if the first row is the last that needs it.
    fn release(&mut self, rows: &mut Rows, number: u64) -> Result<(), StoreError> {
        let row = self.get(rows, SHARED, number)?;
        let Shared { hash, last, .. } = shared(&row).ok_or_else(|| missing(rows))?;
        if last == self.extent.floor {
            self.set(rows, self.key(SHARED, number), Some(row), None);
            let latest = rows.get(&self.key(LATEST, hash))?;
            if latest.as_deref() == Some(&number.to_row()) {
                self.set(rows, self.key(LATEST, hash), latest, None);
            }
        }
        Ok(())
    }

    /// Raises the floor while the first row is older than `since_ms`, or all rows have more than
    /// `max_bytes`. Each row takes one of `budget`.
    pub(super) fn trim(
        &mut self,
        rows: &mut Rows,
        since_ms: u64,
        max_bytes: u64,
        budget: &mut usize,
    ) -> Result<(), StoreError> {
        while self.extent.floor < self.extent.end {
            let row = self.get(rows, PIECE, self.extent.floor)?;
            let Piece { time_ms, next, .. } = piece(&row).ok_or_else(|| missing(rows))?;
            let extent = &mut self.extent;
            extent.oldest_ms = time_ms;
            if *budget == 0 || extent.oldest_ms >= since_ms && extent.bytes <= max_bytes {
                break;
            }
            *budget -= 1;
            if let Next::Value { shared, .. } = next {
                self.release(rows, shared)?;
            }
            self.set(rows, self.key(PIECE, self.extent.floor), Some(row), None);
            self.extent.floor += 1;
        }
        self.store_extent(rows)
    }

    /// Whole entries from an ordinal on that it [reaches](Queue::reaches), each with the ordinal
    /// after it.
    pub(super) fn read(
        &self,
        rows: &Rows,
        from: u64,
        budget: &mut PullBudget,
    ) -> Result<Vec<(Bytes, u64)>, StoreError> {
        let end = self.extent.end.min(from + budget.rows);
        let mut ahead = match end - from <= Threshold::FeedLookups.get() as u64 {
            true => Vec::new(),
            false => rows.range(
                &self.key(PIECE, from),
                &self.key(PIECE, end),
                usize::MAX,
                budget.bytes,
            )?,
        }
        .into_iter();
        let (mut entries, mut entry) = (Vec::new(), Vec::new());
        for ordinal in from..end {
            let row = match ahead.next() {
                Some((_, row)) => row,
                None => self.get(rows, PIECE, ordinal)?,
            };
            let piece = piece(&row).ok_or_else(|| missing(rows))?;
            let size = match piece.next {
                Next::Value { len, .. } => row.len() + len as usize,
                Next::Piece | Next::Entry => row.len(),
            };
            if size > budget.bytes && !budget.is_empty {
                budget.rows = 0;
                break;
            }
            (budget.rows, budget.bytes) = (budget.rows - 1, budget.bytes.saturating_sub(size));
            entry.extend_from_slice(piece.bytes);
            let whole = match piece.next {
                Next::Piece => continue,
                Next::Entry => std::mem::take(&mut entry).into(),
                Next::Value { shared, len } => {
                    let row = self.get(rows, SHARED, shared)?;
                    with_value(&std::mem::take(&mut entry), &row, len)
                        .ok_or_else(|| missing(rows))?
                }
            };
            entries.push((whole, ordinal + 1));
            budget.is_empty = false;
        }
        Ok(entries)
    }
}

/// The entry of a put, with the first `len` bytes of the shared value in a row.
fn with_value(entry: &[u8], row: &Bytes, len: u32) -> Option<Bytes> {
    let mut entry = decode(entry)?;
    let Entry::Changed(Event::Put { value, .. }) = &mut entry else {
        return None;
    };
    *value = Some(row.slice_ref(shared(row)?.value.get(..len as usize)?));
    Some(encode(&entry))
}
