//! Strings of which a transaction changes parts. The backup has the rest of them.

use bytes::Bytes;
use kv_client::api::MAX_VALUE;
use kv_machine::record::{Record, Value};
use kv_machine::value::{PIECE_BYTES, pieces, span};
use kv_wire::txn::Overwrite;
use std::collections::BTreeMap;

/// All changes of one string.
pub(super) struct Overwritten {
    /// Its record afterwards, with any value.
    pub(super) last: Record,
    /// It keeps nothing of what the key held.
    pub(super) is_fresh: bool,
    len: usize,
    /// By pieces: offsets in those, each with the bytes from there on.
    runs: BTreeMap<u32, Vec<(usize, Bytes)>>,
}

impl Overwritten {
    pub(super) fn new(last: Record, is_fresh: bool) -> Overwritten {
        let (len, runs) = (0, BTreeMap::new());
        Overwritten {
            last,
            is_fresh,
            len,
            runs,
        }
    }

    /// Adds a change that follows the others.
    pub(super) fn add(&mut self, write: &Overwrite) {
        self.len = self.len.max(write.len as usize);
        for (offset, run) in &write.runs {
            let (mut offset, mut run) = (*offset as usize, run.clone());
            while !run.is_empty() {
                let (number, start) = ((offset / PIECE_BYTES) as u32, offset % PIECE_BYTES);
                let own = run.split_to(run.len().min(PIECE_BYTES - start));
                offset += own.len();
                self.runs.entry(number).or_default().push((start, own));
            }
        }
    }

    /// What becomes of a piece.
    fn piece(&self, number: u32, stored: &[u8]) -> Bytes {
        let mut piece = stored.to_vec();
        piece.resize(piece.len().max(span(number, self.len).len()), 0);
        for (start, run) in self.runs.get(&number).into_iter().flatten() {
            piece[*start..start + run.len()].copy_from_slice(run);
        }
        piece.into()
    }

    /// The records that take the place of one with this value.
    pub(super) fn records(&self, stored: &Value) -> Vec<Record> {
        let page = |number: u32, stored| Value::Page(number.into(), self.piece(number, stored));
        let values = match stored {
            Value::Page(number, stored) => vec![page(*number as u32, stored)],
            Value::Long(head) => {
                let had = kv_redis::collection::paged(head) as usize;
                let further = (pieces(had)..pieces(self.len)).map(|number| page(number, &[]));
                further.chain([Value::long(self.len.max(had))]).collect()
            }
            Value::String(stored) => {
                let len = self.len.max(stored.len());
                let stored = stored.chunks(PIECE_BYTES).chain(std::iter::repeat(&[][..]));
                let all = (0..pieces(len))
                    .zip(stored)
                    .map(|(number, own)| page(number, own));
                match len {
                    0..=MAX_VALUE => {
                        let all = Vec::from_iter(all.map(|page| page.bytes().clone()));
                        vec![Value::String(all.concat().into())]
                    }
                    _ => all.chain([Value::long(len)]).collect(),
                }
            }
            Value::Head(..) => Vec::new(),
        };
        let record = |value: Value| Record {
            expiry: self
                .last
                .expiry
                .filter(|_| !matches!(value, Value::Page(..))),
            value,
            ..self.last.clone()
        };
        values.into_iter().map(record).collect()
    }
}
