//! The locks and records of one shard, in memory and in their rows.

use crate::formats::keys::{self, COPY_LEN, TRANSACTIONS};
use crate::formats::row::{Row, scan};
use crate::formats::txn::{LOCK, Lock, RECORD, Record};
use bytes::Bytes;
use ctrler_client::config::{ConfigNum, ShardId};
use kv_client::txn::{Parts, TxnId};
use kv_thresholds::Threshold;
use raft::store::{Rows, StoreError};
use std::collections::BTreeMap;

/// What a locked key counts besides its bytes.
pub(super) const LOCK_BYTES: usize = 96;

/// The transactions of one copy of a shard.
#[derive(Debug)]
pub(super) struct Table {
    copy: [u8; COPY_LEN],
    pub(super) keys: BTreeMap<Bytes, TxnId>,
    pub(super) locks: BTreeMap<TxnId, (Lock, Vec<Bytes>)>,
    pub(super) records: BTreeMap<TxnId, Record>,
    /// What counts against the limit of the group.
    pub(super) bytes: usize,
}

impl Table {
    pub(super) fn new(shard: ShardId, incarnation: ConfigNum) -> Table {
        Table {
            copy: keys::copy(shard, incarnation),
            keys: BTreeMap::new(),
            locks: BTreeMap::new(),
            records: BTreeMap::new(),
            bytes: 0,
        }
    }

    /// Fills a new table from its rows.
    pub(super) fn load(&mut self, rows: &Rows) -> Result<(), StoreError> {
        let of = |kind| scan(rows, &self.row(kind, &[]), &self.row(kind + 1, &[]));
        let (locks, records) = (of(LOCK)?, of(RECORD)?);
        for (row, lock) in locks {
            self.note(
                Bytes::copy_from_slice(&row[COPY_LEN + 2..]),
                Lock::from_row(&lock)?,
            );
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
        Ok(())
    }

    pub(super) fn is_empty(&self) -> bool {
        self.locks.is_empty() && self.records.is_empty()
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

    fn note(&mut self, key: Bytes, lock: Lock) {
        self.bytes += key.len() + LOCK_BYTES;
        self.keys.insert(key.clone(), lock.id);
        let (_, keys) = self.locks.entry(lock.id).or_insert((lock, Vec::new()));
        keys.push(key);
    }

    /// Locks a key that is free.
    pub(super) fn lock(&mut self, rows: &mut Rows, key: &Bytes, lock: Lock) {
        rows.known(&self.row(LOCK, key), None)
            .set(lock.to_row().into());
        self.note(key.clone(), lock);
    }

    /// Frees the keys of a transaction, and returns them.
    pub(super) fn unlock(&mut self, rows: &mut Rows, id: TxnId) -> Result<Vec<Bytes>, StoreError> {
        let keys = self.locks.remove(&id).map_or(Vec::new(), |(_, keys)| keys);
        for key in &keys {
            rows.delete(&self.row(LOCK, key))?;
            self.keys.remove(key);
            self.bytes -= key.len() + LOCK_BYTES;
        }
        Ok(keys)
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
