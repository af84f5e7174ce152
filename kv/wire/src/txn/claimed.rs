//! The set of keys in a [`Claim`](super::Claim). A transaction over many shards mostly has one key
//! in each, so the first key is stored without an allocation.

use bytes::Bytes;
use serde::ser::SerializeMap;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use smallvec::SmallVec;
use std::collections::{BTreeMap, btree_map};
use std::iter::Chain;
use std::option;

/// Sorted keys, each with whether the transaction needs its value. They are encoded as a map.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClaimedKeys {
    lowest: Option<(Bytes, bool)>,
    others: BTreeMap<Bytes, bool>,
}

impl ClaimedKeys {
    pub fn len(&self) -> usize {
        usize::from(self.lowest.is_some()) + self.others.len()
    }

    pub fn is_empty(&self) -> bool {
        self.lowest.is_none()
    }

    /// Each key, and whether its value is needed.
    pub fn iter(&self) -> impl DoubleEndedIterator<Item = (&Bytes, &bool)> + Clone {
        let lowest = self.lowest.iter().map(|(key, needed)| (key, needed));
        lowest.chain(&self.others)
    }

    pub fn keys(&self) -> impl DoubleEndedIterator<Item = &Bytes> + Clone {
        self.iter().map(|(key, _)| key)
    }

    /// Whether the value of each key is needed.
    pub fn values(&self) -> impl Iterator<Item = &bool> {
        self.iter().map(|(_, needed)| needed)
    }

    pub fn into_keys(self) -> impl Iterator<Item = Bytes> {
        self.into_iter().map(|(key, _)| key)
    }

    pub fn contains_key(&self, key: &[u8]) -> bool {
        self.lowest
            .as_ref()
            .is_some_and(|(lowest, _)| lowest == key)
            || self.others.contains_key(key)
    }

    /// Adds a key, and returns whether it is new. A value that was needed before stays needed.
    pub fn insert(&mut self, key: Bytes, needed: bool) -> bool {
        let before = self.len();
        match &mut self.lowest {
            Some(lowest) if lowest.0 == key => lowest.1 |= needed,
            Some(lowest) if lowest.0 < key => *self.others.entry(key).or_default() |= needed,
            lowest => self.others.extend(lowest.replace((key, needed))),
        }
        self.len() > before
    }
}

impl Extend<(Bytes, bool)> for ClaimedKeys {
    fn extend<I: IntoIterator<Item = (Bytes, bool)>>(&mut self, keys: I) {
        for (key, needed) in keys {
            self.insert(key, needed);
        }
    }
}

/// If a key occurs twice, its last flag counts. Keys that are already sorted need no search.
impl FromIterator<(Bytes, bool)> for ClaimedKeys {
    fn from_iter<I: IntoIterator<Item = (Bytes, bool)>>(keys: I) -> ClaimedKeys {
        let mut keys = keys.into_iter();
        let (first, second) = (keys.next(), keys.next());
        if second.is_none() {
            let (lowest, others) = (first, BTreeMap::new());
            return ClaimedKeys { lowest, others };
        }
        let mut others = BTreeMap::from_iter(first.into_iter().chain(second).chain(keys));
        let lowest = others.pop_first();
        ClaimedKeys { lowest, others }
    }
}

impl<const N: usize> From<[(Bytes, bool); N]> for ClaimedKeys {
    fn from(keys: [(Bytes, bool); N]) -> ClaimedKeys {
        keys.into_iter().collect()
    }
}

impl IntoIterator for ClaimedKeys {
    type Item = (Bytes, bool);
    type IntoIter = Chain<option::IntoIter<(Bytes, bool)>, btree_map::IntoIter<Bytes, bool>>;

    fn into_iter(self) -> Self::IntoIter {
        self.lowest.into_iter().chain(self.others)
    }
}

impl Serialize for ClaimedKeys {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        let mut map = to.serialize_map(Some(self.len()))?;
        (self.iter()).try_for_each(|(key, needed)| map.serialize_entry(key, needed))?;
        map.end()
    }
}

impl<'de> Deserialize<'de> for ClaimedKeys {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<ClaimedKeys, D::Error> {
        super::few::<_, _, 2>(from)
            .map(SmallVec::into_iter)
            .map(ClaimedKeys::from_iter)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_has_the_order_and_the_bytes_of_a_map() {
        let (mut claimed, mut map) = (ClaimedKeys::default(), BTreeMap::<Bytes, bool>::new());
        for (key, needed) in [
            ("c", false),
            ("a", true),
            ("a", false),
            ("c", true),
            ("b", false),
        ] {
            let is_new = !map.contains_key(key.as_bytes());
            *map.entry(key.into()).or_default() |= needed;
            assert_eq!(claimed.insert(key.into(), needed), is_new);
            let bytes = postcard::to_vec(&map).expect("it is encoded");
            assert_eq!(postcard::to_vec(&claimed).as_ref(), Ok(&bytes));
            assert_eq!(postcard::from_bytes(&bytes).as_ref(), Ok(&claimed));
            assert!(claimed.contains_key(key.as_bytes()) && !claimed.contains_key(b"d"));
        }
    }
}
