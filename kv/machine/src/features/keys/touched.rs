//! One key during a write: its row before, and its value so far.

use crate::features::feeds::report::Report;
use crate::formats::keys;
use crate::formats::target::Target;
use crate::formats::value::{Head, PIECE_BYTES, Stored, pieces, span};
use bytes::Bytes;
use kv_redis::channels::Classes;
use kv_redis::collection::{Lifetimes, paged};
use kv_redis::level::EXTENDED_FEEDS;
use kv_redis::{Deadline, Kind};
use kv_thresholds::Threshold;
use kv_wire::feed::Event;
use raft::store::Key;
use smallvec::SmallVec;
use std::collections::BTreeMap;

/// A value that a write may have changed.
#[derive(Default)]
pub(super) struct Value {
    pub(super) len: usize,
    pub(super) deadline: Option<Deadline>,
    /// Length of the stored value whose pieces this value still uses, or 0 if it uses none. Such a
    /// piece is read from its row unless it is in `pieces`.
    pub(super) kept: usize,
    /// Pieces that differ from the stored ones, in the order of their numbers.
    pub(super) pieces: SmallVec<(u32, Bytes), 1>,
    /// Of a collection, all that is its head.
    pub(super) kind: Kind,
    /// The number under which its stored pages are, or 0.
    pub(super) collection: u64,
    /// Pages that differ from those.
    pub(super) pages: BTreeMap<u64, Option<Bytes>>,
    /// It is a string that has pages in the place of pieces.
    pub(super) is_paged: bool,
}

impl Value {
    pub(super) fn new(value: Bytes, deadline: Option<Deadline>) -> Value {
        let len = value.len();
        let pieces = match pieces(len) {
            1 => [(0, value)].into(),
            all => (0..all).map(|n| (n, value.slice(span(n, len)))).collect(),
        };
        Value {
            len,
            deadline,
            pieces,
            ..Value::default()
        }
    }

    pub(super) fn stored(head: &Head) -> Value {
        match &head.value {
            Stored::Whole(value) => Value::new(value.clone(), head.expires()),
            Stored::Pieces(len) => Value {
                len: *len,
                deadline: head.expires(),
                kept: *len,
                ..Value::default()
            },
            Stored::Paged(collection, len) => Value {
                len: *len,
                deadline: head.expires(),
                collection: *collection,
                is_paged: true,
                ..Value::default()
            },
            Stored::Collection(kind, collection, collection_head) => Value {
                kind: *kind,
                collection: *collection,
                ..Value::new(collection_head.clone(), head.expires())
            },
        }
    }

    /// When the fields of a hash expire, if any do.
    pub(super) fn field_ttls(&self) -> Option<Lifetimes> {
        Lifetimes::of(self.kind, &self.pieces.first()?.1)
    }

    /// See [`Head::size`].
    fn size(&self, key: &[u8]) -> u64 {
        let head = self.pieces.first().filter(|_| self.kind != Kind::String);
        kv_redis::eviction::size(
            key,
            self.len as u64 + head.map_or(0, |(_, head)| paged(head)),
        )
    }

    /// Where a piece is in `pieces`, or where it belongs.
    pub(super) fn changed(&self, number: u32) -> Result<usize, usize> {
        self.pieces.binary_search_by_key(&number, |(n, _)| *n)
    }
}

/// A key that a write has accessed.
pub(super) struct Touched {
    /// The key of its row.
    pub(super) data: Key,
    /// Its row before the write.
    pub(super) row: Option<Bytes>,
    /// That row, decoded. The key may have expired.
    pub(super) before: Option<Head>,
    /// Its value with the changes so far. `None`: it does not exist, or has expired.
    pub(super) now: Option<Value>,
    pub(super) changed: bool,
    /// It has changed, in nothing but the groups of a stream.
    pub(super) only_groups: bool,
    /// The write has given it a value while it had none.
    pub(super) created: bool,
}

impl Touched {
    pub(super) fn change(&mut self) {
        (self.changed, self.only_groups) = (true, false);
    }

    /// The version of its last change that `WATCH` notices, unless that is one of this write.
    pub(super) fn noticed(&self) -> Option<u64> {
        let before = self.before.as_ref()?;
        (!self.changed || self.only_groups).then(|| before.noticed.unwrap_or(before.change))
    }

    /// When its fields expire, before the write and now.
    pub(super) fn field_ttls(&self) -> [Option<Lifetimes>; 2] {
        [
            self.before
                .as_ref()
                .and_then(|head| head.value.field_ttls()),
            self.now.as_ref().and_then(Value::field_ttls),
        ]
    }

    /// Whether it is a string of some length that begins with its former value.
    fn has_grown(&self, now: &Value) -> bool {
        match (
            self.before.as_ref().map(|head| &head.value),
            &now.pieces[..],
        ) {
            (Some(Stored::Whole(before)), [(_, value)]) => {
                value.len() >= Threshold::SharedValue.get() && value.starts_with(before)
            }
            _ => false,
        }
    }

    /// Reports what a write has made of it.
    pub(super) fn report(&self, target: &Target, report: &mut Report<'_>) {
        let (key, version, transaction) =
            (client_key(&self.data), target.change, report.transaction);
        let existed = self
            .before
            .as_ref()
            .is_some_and(|head| head.lives(target.now));
        if let Some(expired) = self.before.as_ref().filter(|_| !existed) {
            report.ended(key, expired, target.now);
        }
        let before = self.before.as_ref().filter(|_| existed);
        report.resized(key, || {
            [
                before.map_or(0, |head| head.size(key)),
                self.now.as_ref().map_or(0, |now| now.size(key)),
            ]
        });
        if self.created {
            report.happened(Classes::NEW, "new", key);
        }
        match &self.now {
            Some(_) if report.is_cut => {}
            Some(now) => report.put(
                key,
                target.level >= EXTENDED_FEEDS && self.has_grown(now),
                |key| {
                    let first = now.pieces.first().map(|(_, piece)| piece.clone());
                    let value = (now.len <= PIECE_BYTES && now.kind == Kind::String)
                        .then(|| first.unwrap_or_default());
                    Event::Put {
                        key,
                        value,
                        version,
                        transaction,
                    }
                },
            ),
            None if existed => report.changed(key, |key| Event::Delete {
                key,
                version,
                transaction,
            }),
            None => {}
        }
    }
}

/// The client's key in the key of its row.
pub(super) fn client_key(data: &[u8]) -> &[u8] {
    &data[keys::DATA_PREFIX_LEN..]
}
