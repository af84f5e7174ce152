//! The records and large transactions of one shard, in memory and in their rows.

use super::grants::weight;
use crate::formats::keys::{self, COPY_LEN, TRANSACTIONS};
use crate::formats::locked::Lists;
use crate::formats::row::{Row, scan};
use crate::formats::txn::{LOCK, Lock, RECORD, Record, STAGING, Stage, Staging};
use bytes::Bytes;
use ctrler_client::config::{ConfigNum, ShardId};
use kv_redis::database;
use kv_thresholds::Threshold;
use kv_wire::txn::{Fact, Parts, TxnId};
use raft::store::{Key, Rows, StoreError};
use std::collections::{BTreeMap, VecDeque};

/// Lists of keys that one entry deletes.
const LISTS_AT_ONCE: u32 = 16;

/// The row with the lock of a small transaction's key.
pub(super) fn lock_row(shard: ShardId, incarnation: ConfigNum, key: &[u8]) -> Key {
    let mut row = Key::from(&keys::copy(shard, incarnation));
    row.extend_from_slice_copy(&[TRANSACTIONS, LOCK]);
    row.extend_from_slice_copy(key);
    row
}

/// The transactions of one copy of a shard.
#[derive(Debug, Default)]
pub(super) struct Table {
    copy: [u8; COPY_LEN],
    pub(super) keys: Lists<TxnId>,
    /// Each large transaction that holds keys.
    pub(super) locks: BTreeMap<TxnId, Lock>,
    pub(super) stagings: BTreeMap<TxnId, Staging>,
    pub(super) records: BTreeMap<TxnId, Record>,
    /// What its records count against the limit of the group.
    pub(super) bytes: usize,
    /// What the locks of large transactions count against their own limit in the group.
    pub(super) staged_bytes: usize,
}

/// What counts against the limits of a group.
#[derive(Clone, Copy, Default)]
pub(super) struct Counts {
    pub(super) records: usize,
    pub(super) bytes: usize,
    pub(super) staged_bytes: usize,
}

impl Counts {
    /// Takes in that one summand has changed.
    pub(super) fn replace(&mut self, old: Counts, new: Counts) {
        self.records = self.records + new.records - old.records;
        self.bytes = self.bytes + new.bytes - old.bytes;
        self.staged_bytes = self.staged_bytes + new.staged_bytes - old.staged_bytes;
    }
}

impl Table {
    pub(super) fn new(shard: ShardId, incarnation: ConfigNum) -> Table {
        Table {
            copy: keys::copy(shard, incarnation),
            ..Table::default()
        }
    }

    pub(super) fn counts(&self) -> Counts {
        Counts {
            records: self.records.len(),
            bytes: self.bytes,
            staged_bytes: self.staged_bytes,
        }
    }

    /// Fills a new table from its rows. Returns the locks of small transactions.
    pub(super) fn load(&mut self, rows: &Rows) -> Result<Vec<(Bytes, Lock)>, StoreError> {
        let of = |kind| scan(rows, &self.row(kind, &[]), &self.row(kind + 1, &[]));
        let (locks, records) = (of(LOCK)?, of(RECORD)?);
        for (_, staging) in of(STAGING)? {
            let staging = Staging::from_row(&staging)?;
            let (lock, keys) = (
                staging.lock,
                self.stage(staging.lock.id).keys(rows, &staging)?,
            );
            self.stagings.insert(lock.id, staging);
            self.list(lock, &keys);
        }
        for rows in records.chunk_by(|_, (next, _)| next.len() > COPY_LEN + 10) {
            let mut record = Record::from_row(&rows[0].1)?;
            let pieces: Vec<&[u8]> = rows[1..].iter().map(|(_, piece)| &piece[..]).collect();
            if !pieces.is_empty() {
                let encoded = pieces.concat();
                record.committed = Some((Parts::from_row(&encoded)?, encoded.len()));
                self.bytes += encoded.len();
            }
            self.records.insert(record.id, record);
        }
        let key = |row: &[u8]| Bytes::copy_from_slice(&row[COPY_LEN + 2..]);
        let locks = locks.iter();
        (locks.map(|(row, lock)| Ok((key(row), Lock::from_row(lock)?)))).collect()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.locks.is_empty() && self.records.is_empty() && self.stagings.is_empty()
    }

    fn row(&self, kind: u8, rest: &[u8]) -> Vec<u8> {
        [&self.copy[..], &[TRANSACTIONS, kind], rest].concat()
    }

    fn record_row(&self, id: TxnId) -> Vec<u8> {
        self.row(RECORD, &id.version.to_be_bytes())
    }

    fn piece_row(&self, id: TxnId, number: usize) -> Vec<u8> {
        [&self.record_row(id)[..], &(number as u32).to_be_bytes()].concat()
    }

    /// Locks keys of a large transaction. All its keys get this lock.
    fn list(&mut self, lock: Lock, keys: &[Bytes]) {
        self.staged_bytes += weight(keys);
        self.keys.list(lock.id, keys);
        if self.keys.lists().contains_key(&lock.id) {
            self.locks.insert(lock.id, lock);
        }
    }

    /// The keys of a large transaction, in their order.
    pub(super) fn held(&self, id: TxnId) -> &VecDeque<Bytes> {
        static NONE: VecDeque<Bytes> = VecDeque::new();
        self.keys.lists().get(&id).unwrap_or(&NONE)
    }

    /// Frees at most `count` keys of a large one, which are below a key. Returns their number.
    pub(super) fn unlist(&mut self, id: TxnId, count: usize, below: Option<&Bytes>) -> usize {
        let held = self.held(id);
        let end = below.map_or(held.len(), |below| held.partition_point(|key| key < below));
        if end.min(count) == held.len() {
            self.locks.remove(&id);
        }
        let keys = self.keys.unlist(id, end.min(count));
        world::show!(&Fact::Unlocked(id, keys.clone()));
        self.staged_bytes -= weight(&keys);
        keys.len()
    }

    /// Keys that are free only when all of its locks are gone, or those in one database.
    pub(super) fn last_keys(&self, only: Option<u8>) -> impl Iterator<Item = &Bytes> {
        self.keys.lists().values().flat_map(move |keys| {
            // It frees them in their order. Only database 0 has keys after the next one.
            let next = database::key(only.unwrap_or(0).saturating_add(1), &Bytes::new());
            let end = keys.partition_point(|key| *key < next);
            let last = keys.range(end.max(keys.len() - 1)..);
            keys.range(end.saturating_sub(1)..end).chain(last)
        })
    }

    pub(super) fn stage(&self, id: TxnId) -> Stage {
        Stage(self.copy, id)
    }

    /// Stores the staging of a transaction, and locks lists of keys that are free.
    pub(super) fn put_staging(
        &mut self,
        rows: &mut Rows,
        mut staging: Staging,
        lists: &[&[Bytes]],
    ) -> Result<(), StoreError> {
        let (id, lock) = (staging.lock.id, staging.lock);
        for keys in lists {
            self.stage(id).put_keys(rows, &mut staging.lists, keys);
            self.list(lock, keys);
            world::show!(&Fact::Locked(id, keys.to_vec()));
        }
        world::show!(&Fact::Staged(id));
        rows.put(&self.stage(id).row(), &staging.to_row())?;
        self.stagings.insert(id, staging);
        Ok(())
    }

    /// Deletes some of the rows of one that has neither locks nor slices. Returns whether that is
    /// all.
    pub(super) fn remove_staging(
        &mut self,
        rows: &mut Rows,
        mut staging: Staging,
    ) -> Result<bool, StoreError> {
        let stage = self.stage(staging.lock.id);
        for _ in 0..staging.lists.min(LISTS_AT_ONCE) {
            staging.lists -= 1;
            rows.delete(&stage.list_row(staging.lists))?;
        }
        if staging.lists > 0 {
            return self.put_staging(rows, staging, &[]).map(|_| false);
        }
        self.stagings.remove(&staging.lock.id);
        rows.delete(&stage.row()).map(|_| true)
    }

    /// The record of a transaction that is not decided.
    pub(super) fn open(&self, id: TxnId) -> Option<&Record> {
        self.records
            .get(&id)
            .filter(|record| record.committed.is_none())
    }

    /// Stores an open record.
    pub(super) fn put(&mut self, rows: &mut Rows, record: Record) -> Result<(), StoreError> {
        rows.put(&self.record_row(record.id), &record.to_row())?;
        self.records.insert(record.id, record);
        Ok(())
    }

    /// Adds the changes of the other shards to an open record.
    pub(super) fn decide(&mut self, rows: &mut Rows, id: TxnId, parts: Parts) {
        let encoded = parts.to_row();
        for (number, piece) in encoded.chunks(Threshold::RecordPiece.get()).enumerate() {
            rows.known(&self.piece_row(id, number), None)
                .set(Bytes::copy_from_slice(piece));
        }
        self.bytes += encoded.len();
        let committed = Some((parts, encoded.len()));
        self.records
            .entry(id)
            .and_modify(|record| record.committed = committed);
    }

    /// Deletes a record.
    pub(super) fn remove(&mut self, rows: &mut Rows, id: TxnId) -> Result<(), StoreError> {
        let Some(record) = self.records.remove(&id) else {
            return Ok(());
        };
        let bytes = record.committed.map_or(0, |(_, bytes)| bytes);
        self.bytes -= bytes;
        for number in 0..bytes.div_ceil(Threshold::RecordPiece.get()) {
            rows.delete(&self.piece_row(id, number))?;
        }
        rows.delete(&self.record_row(id)).map(drop)
    }
}
