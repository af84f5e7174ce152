//! Locked keys in memory. The keys of a large transaction stay in one sorted list, since an index
//! would cost more than changing them does.

use bytes::Bytes;
use ctrler_client::config::ShardId;
use kv_wire::txn::TxnId;
use std::collections::{BTreeMap, HashMap, VecDeque};

/// The keys of small transactions, each with its shard and its holder.
pub(crate) type Holders = HashMap<Bytes, (ShardId, TxnId)>;

/// The keys of large transactions, by their holders.
#[derive(Clone, Debug, PartialEq, Hash)]
pub(crate) struct Lists<T> {
    lists: BTreeMap<T, VecDeque<Bytes>>,
}

impl<T> Default for Lists<T> {
    fn default() -> Self {
        let lists = BTreeMap::new();
        Lists { lists }
    }
}

impl<T: Copy + Ord> Lists<T> {
    pub(crate) fn len(&self) -> usize {
        self.lists.values().map(VecDeque::len).sum()
    }

    pub(crate) fn get(&self, key: &[u8]) -> Option<T> {
        let has = |list: &VecDeque<Bytes>| {
            list.back().is_some_and(|last| **last >= *key)
                && *list[0] <= *key
                && list.binary_search_by(|listed| listed[..].cmp(key)).is_ok()
        };
        Some(*self.lists.iter().find(|(_, list)| has(list))?.0)
    }

    pub(crate) fn lists(&self) -> &BTreeMap<T, VecDeque<Bytes>> {
        &self.lists
    }

    /// Adds keys, which are in their order, to the list of their holder.
    pub(crate) fn list<'a>(&mut self, holder: T, keys: impl IntoIterator<Item = &'a Bytes>) {
        let mut keys = keys.into_iter().peekable();
        let Some(first) = keys.peek() else {
            return;
        };
        let list = self.lists.entry(holder).or_default();
        let place = list.partition_point(|listed| listed < *first);
        if place == list.len() {
            return list.extend(keys.cloned());
        }
        let mut merged = Vec::from_iter(list.drain(place..).chain(keys.cloned()));
        merged.sort();
        list.extend(merged);
    }

    /// Takes the lowest keys of a list.
    pub(crate) fn unlist(&mut self, holder: T, count: usize) -> Vec<Bytes> {
        match self.lists.get_mut(&holder) {
            Some(list) if count < list.len() => list.drain(..count).collect(),
            _ => self.lists.remove(&holder).unwrap_or_default().into(),
        }
    }
}

/// The locked keys of one shard.
#[derive(Clone, Copy)]
pub(crate) struct Locked<'a> {
    pub(crate) shard: ShardId,
    /// The keys of the small transactions of the whole group, and how many of them are in this
    /// shard.
    pub(crate) small: (&'a Holders, usize),
    pub(crate) large: Option<&'a Lists<TxnId>>,
}

impl Locked<'_> {
    pub(crate) fn count(self) -> usize {
        self.small.1 + self.large.map_or(0, Lists::len)
    }

    pub(crate) fn holder(self, key: &[u8]) -> Option<TxnId> {
        let (holders, count) = self.small;
        let small = (count > 0).then(|| holders.get(key)).flatten();
        let small = small.and_then(|(shard, id)| (*shard == self.shard).then_some(*id));
        small.or_else(|| self.large?.get(key))
    }

    pub(crate) fn has(self, key: &[u8]) -> bool {
        self.holder(key).is_some()
    }

    /// Whether one of these keys is locked.
    pub(crate) fn has_any<'k>(self, mut keys: impl Iterator<Item = &'k Bytes>) -> bool {
        (self.small.1 > 0 || self.large.is_some()) && keys.any(|key| self.has(key))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_found_and_freed_in_their_order_however_they_were_listed() {
        let (mut holders, all) = (Lists::default(), ["a", "b", "c", "d", "e"].map(Bytes::from));
        holders.list(2, [&all[1], &all[4]]);
        holders.list(3, [&all[2]]);
        holders.list(2, [&all[0], &all[3]]);
        let found = ["", "a", "bb", "c", "cc", "d", "f"].map(|key| holders.get(key.as_bytes()));
        assert_eq!(found, [None, Some(2), None, Some(3), None, Some(2), None]);
        assert_eq!(holders.unlist(2, 3), ["a", "b", "d"]);
        assert_eq!((holders.get(b"d"), holders.len()), (None, 2));
        assert_eq!(holders.unlist(2, 9), ["e"]);
    }
}
