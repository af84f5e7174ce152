//! A map whose keys are shards, in one sorted list. A transaction builds, copies and decodes
//! several with a value for each of its shards, and a tree costs more than those values do.

use ctrler_client::config::ShardId;
use serde::de::{MapAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::marker::PhantomData;
use std::ops::Index;
use std::{fmt, iter, slice, vec};

/// Most values for which room is made on the word of the sender.
const TRUSTED: usize = 256;

/// Has the methods, the order and the encoding of a `BTreeMap`. Inserting below the highest shard
/// moves the values above: [`Extend`] is for many.
#[derive(Clone, PartialEq, Eq)]
pub struct PerShard<T>(Vec<(ShardId, T)>);

/// The place of a shard, with a value or without.
pub struct Entry<'a, T>(&'a mut PerShard<T>, ShardId);

/// The shards with their values, in their order.
pub type Iter<'a, T> =
    iter::Map<slice::Iter<'a, (ShardId, T)>, fn(&'a (ShardId, T)) -> (&'a ShardId, &'a T)>;

impl<T> PerShard<T> {
    /// One without shards.
    pub const fn new() -> Self {
        PerShard(Vec::new())
    }

    /// The number of its shards.
    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// Whether it has none.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Where a shard is, or belongs. Neither the end nor a list without gaps takes a search.
    fn place(&self, shard: ShardId) -> Result<usize, usize> {
        let (Some((first, _)), Some((last, _))) = (self.0.first(), self.0.last()) else {
            return Err(0);
        };
        if shard > *last {
            Err(self.len())
        } else if shard >= *first && (last - first) as usize + 1 == self.len() {
            Ok((shard - first) as usize)
        } else {
            self.0.binary_search_by_key(&shard, |(own, _)| *own)
        }
    }

    /// The value of a shard.
    pub fn get(&self, shard: &ShardId) -> Option<&T> {
        Some(&self.0[self.place(*shard).ok()?].1)
    }

    /// The same, to be changed.
    pub fn get_mut(&mut self, shard: &ShardId) -> Option<&mut T> {
        let place = self.place(*shard).ok()?;
        Some(&mut self.0[place].1)
    }

    /// Whether it has a shard.
    pub fn contains_key(&self, shard: &ShardId) -> bool {
        self.place(*shard).is_ok()
    }

    /// Sets the value of a shard, and returns the former one.
    pub fn insert(&mut self, shard: ShardId, value: T) -> Option<T> {
        match self.place(shard) {
            Ok(place) => return Some(std::mem::replace(&mut self.0[place].1, value)),
            Err(place) => self.0.insert(place, (shard, value)),
        }
        None
    }

    /// The place of a shard.
    pub fn entry(&mut self, shard: ShardId) -> Entry<'_, T> {
        Entry(self, shard)
    }

    /// Takes a shard out.
    pub fn remove(&mut self, shard: &ShardId) -> Option<T> {
        Some(self.0.remove(self.place(*shard).ok()?).1)
    }

    /// Takes out those that do not pass a test.
    pub fn retain(&mut self, mut stays: impl FnMut(&ShardId, &mut T) -> bool) {
        self.0.retain_mut(|(shard, value)| stays(shard, value));
    }

    /// Takes all out.
    pub fn clear(&mut self) {
        self.0.clear();
    }

    /// The shards with their values.
    pub fn iter(&self) -> Iter<'_, T> {
        self.0.iter().map(|(shard, value)| (shard, value))
    }

    /// The same, to change the values.
    pub fn iter_mut(&mut self) -> impl Iterator<Item = (&ShardId, &mut T)> {
        self.0.iter_mut().map(|(shard, value)| (&*shard, value))
    }

    /// The shards.
    pub fn keys(&self) -> impl DoubleEndedIterator<Item = &ShardId> + Clone {
        self.0.iter().map(|(shard, _)| shard)
    }

    /// The shards.
    pub fn into_keys(self) -> impl Iterator<Item = ShardId> {
        self.0.into_iter().map(|(shard, _)| shard)
    }

    /// The values.
    pub fn values(&self) -> impl Iterator<Item = &T> + Clone {
        self.0.iter().map(|(_, value)| value)
    }

    /// The same, to be changed.
    pub fn values_mut(&mut self) -> impl Iterator<Item = &mut T> {
        self.0.iter_mut().map(|(_, value)| value)
    }

    /// The values.
    pub fn into_values(self) -> impl Iterator<Item = T> {
        self.0.into_iter().map(|(_, value)| value)
    }

    /// Restores the order. Of the values of one shard, the last stays.
    fn sort(&mut self) {
        if !self.0.is_sorted_by(|a, b| a.0 < b.0) {
            self.0.sort_by_key(|(shard, _)| *shard);
            self.0.dedup_by(|later, kept| {
                let is_same = later.0 == kept.0;
                if is_same {
                    std::mem::swap(later, kept);
                }
                is_same
            });
        }
    }
}

impl<'a, T> Entry<'a, T> {
    /// Its value, which is made if there is none.
    pub fn or_insert_with(self, new: impl FnOnce() -> T) -> &'a mut T {
        let Entry(all, shard) = self;
        let place = all.place(shard).unwrap_or_else(|place| {
            all.0.insert(place, (shard, new()));
            place
        });
        &mut all.0[place].1
    }

    /// The same with the default.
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
    fn from_iter<I: IntoIterator<Item = (ShardId, T)>>(all: I) -> Self {
        let mut all = PerShard(Vec::from_iter(all));
        all.sort();
        all
    }
}

impl<T, const N: usize> From<[(ShardId, T); N]> for PerShard<T> {
    fn from(all: [(ShardId, T); N]) -> Self {
        all.into_iter().collect()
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

struct Decoding<T>(PhantomData<T>);

impl<'de, T: Deserialize<'de>> Visitor<'de> for Decoding<T> {
    type Value = PerShard<T>;

    fn expecting(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        to.write_str("a map")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut from: A) -> Result<PerShard<T>, A::Error> {
        let mut all = Vec::with_capacity(from.size_hint().unwrap_or(0).min(TRUSTED));
        while let Some(entry) = from.next_entry()? {
            all.push(entry);
        }
        Ok(all.into_iter().collect())
    }
}

impl<'de, T: Deserialize<'de>> Deserialize<'de> for PerShard<T> {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        from.deserialize_map(Decoding(PhantomData))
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
            let mut own: PerShard<u8> = postcard::from_bytes(&sent).unwrap();
            let mut tree: BTreeMap<ShardId, u8> = postcard::from_bytes(&sent).unwrap();
            for (kind, shard, value) in changes {
                match kind {
                    0 => assert_eq!(own.insert(shard, value), tree.insert(shard, value)),
                    1 => assert_eq!(own.remove(&shard), tree.remove(&shard)),
                    2 => assert_eq!(own.entry(shard).or_default(), tree.entry(shard).or_default()),
                    _ => {
                        own.extend([(shard, value), (3, value)]);
                        tree.extend([(shard, value), (3, value)]);
                    }
                }
                assert!((0..9).all(|shard| own.get(&shard) == tree.get(&shard)));
                assert_eq!(postcard::to_vec(&own), postcard::to_vec(&tree));
            }
        }
    }
}
