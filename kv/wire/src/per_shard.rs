//! A map whose keys are shards, stored as one sorted vector.
//!
//! A transaction builds, copies and decodes several maps with a value for each of its shards:
//! claims, shard reads and parts. A `BTreeMap` would cost more than those values do.

use ctrler_client::config::ShardId;
use serde::de::{MapAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::marker::PhantomData;
use std::ops::Index;
use std::{fmt, iter, slice, vec};

/// Most entries that are allocated in advance, since the length in a message is not to be trusted.
const TRUSTED: usize = 256;

/// A map from shards to values, with the methods, the order and the encoding of a `BTreeMap`.
/// Inserting below the highest shard moves the values above it, so use [`Extend`] for many.
#[derive(Clone, PartialEq, Eq)]
pub struct PerShard<T>(Vec<(ShardId, T)>);

/// The entry of a shard in a [`PerShard`], which may be vacant.
pub struct Entry<'a, T>(&'a mut PerShard<T>, ShardId);

/// An iterator over shards and their values, in ascending order of the shards.
pub type Iter<'a, T> =
    iter::Map<slice::Iter<'a, (ShardId, T)>, fn(&'a (ShardId, T)) -> (&'a ShardId, &'a T)>;

impl<T> PerShard<T> {
    pub const fn new() -> Self {
        PerShard(Vec::new())
    }

    pub fn len(&self) -> usize {
        self.0.len()
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The index of a shard, or as `Err` the index at which to insert it. No search is needed
    /// beyond the last shard, or if the shards are consecutive.
    fn index_of(&self, shard: ShardId) -> Result<usize, usize> {
        let (Some((first, _)), Some((last, _))) = (self.0.first(), self.0.last()) else {
            return Err(0);
        };
        if shard > *last {
            Err(self.len())
        } else if shard >= *first && (last - first) as usize + 1 == self.len() {
            Ok((shard - first) as usize)
        } else {
            self.0.binary_search_by_key(&shard, |(other, _)| *other)
        }
    }

    pub fn get(&self, shard: &ShardId) -> Option<&T> {
        Some(&self.0[self.index_of(*shard).ok()?].1)
    }

    pub fn get_mut(&mut self, shard: &ShardId) -> Option<&mut T> {
        let index = self.index_of(*shard).ok()?;
        Some(&mut self.0[index].1)
    }

    pub fn contains_key(&self, shard: &ShardId) -> bool {
        self.index_of(*shard).is_ok()
    }

    /// Sets the value of a shard, and returns the former one.
    pub fn insert(&mut self, shard: ShardId, value: T) -> Option<T> {
        match self.index_of(shard) {
            Ok(index) => return Some(std::mem::replace(&mut self.0[index].1, value)),
            Err(index) => self.0.insert(index, (shard, value)),
        }
        None
    }

    pub fn entry(&mut self, shard: ShardId) -> Entry<'_, T> {
        Entry(self, shard)
    }

    pub fn remove(&mut self, shard: &ShardId) -> Option<T> {
        Some(self.0.remove(self.index_of(*shard).ok()?).1)
    }

    pub fn retain(&mut self, mut stays: impl FnMut(&ShardId, &mut T) -> bool) {
        self.0.retain_mut(|(shard, value)| stays(shard, value));
    }

    pub fn clear(&mut self) {
        self.0.clear();
    }

    pub fn iter(&self) -> Iter<'_, T> {
        self.0.iter().map(|(shard, value)| (shard, value))
    }

    pub fn iter_mut(&mut self) -> impl Iterator<Item = (&ShardId, &mut T)> {
        self.0.iter_mut().map(|(shard, value)| (&*shard, value))
    }

    pub fn keys(&self) -> impl DoubleEndedIterator<Item = &ShardId> + Clone {
        self.0.iter().map(|(shard, _)| shard)
    }

    pub fn into_keys(self) -> impl Iterator<Item = ShardId> {
        self.0.into_iter().map(|(shard, _)| shard)
    }

    pub fn values(&self) -> impl Iterator<Item = &T> + Clone {
        self.0.iter().map(|(_, value)| value)
    }

    pub fn values_mut(&mut self) -> impl Iterator<Item = &mut T> {
        self.0.iter_mut().map(|(_, value)| value)
    }

    pub fn into_values(self) -> impl Iterator<Item = T> {
        self.0.into_iter().map(|(_, value)| value)
    }

    /// Restores the order. If a shard has several values, the last one is kept.
    fn sort(&mut self) {
        if !self.0.is_sorted_by(|a, b| a.0 < b.0) {
            self.0.sort_by_key(|(shard, _)| *shard);
            self.0.dedup_by(|later, kept| {
                let is_same = later.0 == kept.0;
                // `dedup_by` drops the later element, so move its value into the earlier one.
                if is_same {
                    std::mem::swap(later, kept);
                }
                is_same
            });
        }
    }
}

impl<'a, T> Entry<'a, T> {
    /// Returns the shard's value, after inserting `new()` if it has none.
    pub fn or_insert_with(self, new: impl FnOnce() -> T) -> &'a mut T {
        let Entry(map, shard) = self;
        let index = map.index_of(shard).unwrap_or_else(|index| {
            map.0.insert(index, (shard, new()));
            index
        });
        &mut map.0[index].1
    }

    /// Returns the shard's value, after inserting the default if it has none.
    pub fn or_default(self) -> &'a mut T
    where
        T: Default,
    {
        self.or_insert_with(T::default)
    }
}

impl<T> Default for PerShard<T> {
    fn default() -> Self {
        PerShard::new()
    }
}

impl<T: fmt::Debug> fmt::Debug for PerShard<T> {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        to.debug_map().entries(self).finish()
    }
}

impl<T> Index<&ShardId> for PerShard<T> {
    type Output = T;

    fn index(&self, shard: &ShardId) -> &T {
        self.get(shard).expect("it has the shard")
    }
}

impl<T> Extend<(ShardId, T)> for PerShard<T> {
    fn extend<I: IntoIterator<Item = (ShardId, T)>>(&mut self, more: I) {
        self.0.extend(more);
        self.sort();
    }
}

impl<T> FromIterator<(ShardId, T)> for PerShard<T> {
    fn from_iter<I: IntoIterator<Item = (ShardId, T)>>(entries: I) -> Self {
        let mut entries = PerShard(Vec::from_iter(entries));
        entries.sort();
        entries
    }
}

impl<T, const N: usize> From<[(ShardId, T); N]> for PerShard<T> {
    fn from(entries: [(ShardId, T); N]) -> Self {
        entries.into_iter().collect()
    }
}

impl<T> IntoIterator for PerShard<T> {
    type Item = (ShardId, T);
    type IntoIter = vec::IntoIter<(ShardId, T)>;

    fn into_iter(self) -> Self::IntoIter {
        self.0.into_iter()
    }
}

impl<'a, T> IntoIterator for &'a PerShard<T> {
    type Item = (&'a ShardId, &'a T);
    type IntoIter = Iter<'a, T>;

    fn into_iter(self) -> Iter<'a, T> {
        self.iter()
    }
}

impl<T: Serialize> Serialize for PerShard<T> {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        to.collect_map(self)
    }
}

struct PerShardVisitor<T>(PhantomData<T>);

impl<'de, T: Deserialize<'de>> Visitor<'de> for PerShardVisitor<T> {
    type Value = PerShard<T>;

    fn expecting(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        to.write_str("a map")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut from: A) -> Result<PerShard<T>, A::Error> {
        let mut entries = Vec::with_capacity(from.size_hint().unwrap_or(0).min(TRUSTED));
        while let Some(entry) = from.next_entry()? {
            entries.push(entry);
        }
        Ok(entries.into_iter().collect())
    }
}

impl<'de, T: Deserialize<'de>> Deserialize<'de> for PerShard<T> {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        from.deserialize_map(PerShardVisitor(PhantomData))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::collection::vec;
    use std::collections::BTreeMap;

    proptest::proptest! {
        #[test]
        fn it_behaves_like_a_tree_and_has_its_bytes(
            first in vec((1..7u32, 0..99u8), 0..9),
            changes in vec((0..4u8, 0..8u32, 0..99u8), 0..20),
        ) {
            // Released builds take a map in any order, and keep the last value of a shard.
            let sent = postcard::to_vec(&first).unwrap();
            let mut map: PerShard<u8> = postcard::from_bytes(&sent).unwrap();
            let mut tree: BTreeMap<ShardId, u8> = postcard::from_bytes(&sent).unwrap();
            for (kind, shard, value) in changes {
                match kind {
                    0 => assert_eq!(map.insert(shard, value), tree.insert(shard, value)),
                    1 => assert_eq!(map.remove(&shard), tree.remove(&shard)),
                    2 => assert_eq!(map.entry(shard).or_default(), tree.entry(shard).or_default()),
                    _ => {
                        map.extend([(shard, value), (3, value)]);
                        tree.extend([(shard, value), (3, value)]);
                    }
                }
                assert!((0..9).all(|shard| map.get(&shard) == tree.get(&shard)));
                assert_eq!(postcard::to_vec(&map), postcard::to_vec(&tree));
            }
        }
    }
}
