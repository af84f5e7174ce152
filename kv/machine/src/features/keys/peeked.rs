//! Looks up the keys of a query's questions together, before the questions are answered one by one.

use crate::features::shards::Shards;
use crate::formats::value::ShortString;
use bytes::Bytes;
use ctrler_client::config::ShardId;
use raft::store::{Key, Rows};
use smallvec::SmallVec;

/// A key of a question, and what is known of it without a lookup of its own.
#[derive(Clone, Copy)]
pub(crate) struct Peeked<'a> {
    pub(crate) key: &'a Bytes,
    /// Its shard, if the group has a copy of that.
    pub(crate) shard: Option<ShardId>,
    /// Its row, if that is short and in memory. `None` says nothing about the row.
    pub(super) row: Option<&'a [u8]>,
}

impl<'a> Peeked<'a> {
    /// What the key holds, if its row is at hand and is that of a short string. The string may have
    /// expired.
    pub(super) fn string(self) -> Option<ShortString<'a>> {
        ShortString::from_row(self.row?)
    }
}

/// The keys of a query in their order, which it looks up [`Rows::AT_ONCE`] at a time.
pub(crate) struct Lookahead<'a, I> {
    shards: &'a Shards,
    rows: &'a Rows,
    /// The keys that are not looked up yet.
    keys: I,
    found: SmallVec<Peeked<'a>, { Rows::AT_ONCE }>,
    /// How many of `found` have been taken.
    taken: usize,
}

impl<'a, I: Iterator<Item = &'a Bytes>> Lookahead<'a, I> {
    pub(crate) fn new(shards: &'a Shards, rows: &'a Rows, keys: I) -> Lookahead<'a, I> {
        Lookahead {
            shards,
            rows,
            keys,
            found: SmallVec::new(),
            taken: 0,
        }
    }

    /// Takes the next `count` keys, or as many as are left.
    pub(crate) fn take(&mut self, count: usize) -> &[Peeked<'a>] {
        if self.found.len() - self.taken < count {
            let left = self.found.len() - self.taken;
            self.found.copy_within(self.taken.., 0);
            self.found.truncate(left);
            self.taken = 0;
            while self.found.len() < count && self.peek_more() {}
        }
        let first = self.taken;
        self.taken = self.found.len().min(first + count);
        &self.found[first..self.taken]
    }

    /// Looks up further keys. Returns whether there were any.
    fn peek_more(&mut self) -> bool {
        let (rows, first) = (self.rows, self.found.len());
        let mut row_keys = SmallVec::<Option<Key>, { Rows::AT_ONCE }>::new();
        // With this many, `found` needs an allocation only for a question that has more keys.
        let most = Rows::AT_ONCE - first % Rows::AT_ONCE;
        for key in self.keys.by_ref().take(most) {
            let ((shard, row_key), row) = (self.shards.row_of(key).unzip(), None);
            self.found.push(Peeked { key, shard, row });
            row_keys.push(row_key);
        }
        for (peeked, row) in self.found[first..].iter_mut().zip(rows.peek(&row_keys)) {
            peeked.row = row;
        }
        !row_keys.is_empty()
    }
}
