//! The entries of one subscription, in rows with consecutive ordinals.

use crate::formats::feed::{Extent, piece};
use crate::formats::row::Row;
use bytes::Bytes;
use kv_thresholds::Threshold;
use raft::store::{Rows, StoreError};

fn missing(rows: &Rows) -> StoreError {
    rows.damaged("a row of a feed is missing or unreadable")
}

/// What the answer to a pull may still take. Its first entry fits in any case.
pub(super) struct Room {
    rows: u64,
    bytes: usize,
    is_empty: bool,
}

impl Default for Room {
    fn default() -> Room {
        Room {
            rows: 4096,
            bytes: Threshold::PullBytes.get(),
            is_empty: true,
        }
    }
}

pub(super) struct Queue {
    /// The key of the extent's row, and the prefix of the others.
    pub(super) keys: (Vec<u8>, Vec<u8>),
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

    fn key(&self, ordinal: u64) -> Vec<u8> {
        [&self.keys.1[..], &ordinal.to_be_bytes()].concat()
    }

    pub(super) fn push(
        &mut self,
        rows: &mut Rows,
        pieces: &[Bytes],
        now_ms: u64,
    ) -> Result<(), StoreError> {
        self.extent.oldest_ms = self.oldest_ms().unwrap_or(now_ms);
        for piece in pieces {
            let key = self.key(self.extent.end);
            rows.known(&key, None).set(piece.clone());
            self.extent.end += 1;
            self.extent.bytes += (key.len() + piece.len()) as u64;
        }
        rows.put_hot(&self.keys.0, &self.extent.to_row())
    }

    /// Raises the floor while the first row is older than `since_ms`, or all have more than
    /// `bytes`. Each row takes one of `budget`.
    pub(super) fn trim(
        &mut self,
        rows: &mut Rows,
        (since_ms, bytes): (u64, u64),
        budget: &mut usize,
    ) -> Result<(), StoreError> {
        while self.extent.floor < self.extent.end {
            let key = self.key(self.extent.floor);
            let row = rows.get(&key)?.ok_or_else(|| missing(rows))?;
            let extent = &mut self.extent;
            extent.oldest_ms = piece(&row).ok_or_else(|| missing(rows))?.time_ms;
            if *budget == 0 || extent.oldest_ms >= since_ms && extent.bytes <= bytes {
                break;
            }
            *budget -= 1;
            extent.floor += 1;
            extent.bytes -= (key.len() + row.len()) as u64;
            rows.known(&key, Some(row)).remove();
        }
        rows.put_hot(&self.keys.0, &self.extent.to_row())
    }

    /// Whole entries from an ordinal on that it [reaches](Queue::reaches), each with the ordinal
    /// behind it.
    pub(super) fn read(
        &self,
        rows: &Rows,
        from: u64,
        room: &mut Room,
    ) -> Result<Vec<(Bytes, u64)>, StoreError> {
        let end = self.extent.end.min(from + room.rows);
        let mut ahead = match end - from <= Threshold::FeedLookups.get() as u64 {
            true => Vec::new(),
            false => rows.range(&self.key(from), &self.key(end), usize::MAX, room.bytes)?,
        }
        .into_iter();
        let (mut entries, mut entry) = (Vec::new(), Vec::new());
        for ordinal in from..end {
            let row = match ahead.next() {
                Some((_, row)) => row,
                None => rows.get(&self.key(ordinal))?.ok_or_else(|| missing(rows))?,
            };
            if row.len() > room.bytes && !room.is_empty {
                room.rows = 0;
                break;
            }
            (room.rows, room.bytes) = (room.rows - 1, room.bytes.saturating_sub(row.len()));
            let piece = piece(&row).ok_or_else(|| missing(rows))?;
            entry.extend_from_slice(piece.bytes);
            if piece.is_last {
                entries.push((std::mem::take(&mut entry).into(), ordinal + 1));
                room.is_empty = false;
            }
        }
        Ok(entries)
    }
}
