//! A map whose keys are shards. A command looks each of its shards up many times, so that takes no
//! search.

use ctrler_client::config::ShardId;
use std::collections::BTreeSet;
use std::ops::{Index, RangeBounds};

/// Like a `BTreeMap`, with a pointer for each shard up to the highest one that it has had.
pub(crate) struct ByShard<T> {
    slots: Vec<Option<Box<T>>>,
    present: BTreeSet<ShardId>,
}

impl<T> Default for ByShard<T> {
    fn default() -> Self {
        let (slots, present) = Default::default();
        ByShard { slots, present }
    }
}

impl<T> Index<&ShardId> for ByShard<T> {
    type Output = T;

    fn index(&self, shard: &ShardId) -> &T {
        self.get(shard).expect("the shard is here")
    }
}

impl<T> ByShard<T> {
    pub(crate) fn get(&self, shard: &ShardId) -> Option<&T> {
        self.slots.get(*shard as usize)?.as_deref()
    }

    pub(crate) fn get_mut(&mut self, shard: &ShardId) -> Option<&mut T> {
        self.slots.get_mut(*shard as usize)?.as_deref_mut()
    }

    pub(crate) fn insert(&mut self, shard: ShardId, value: impl Into<Box<T>>) {
        if self.slots.len() <= shard as usize {
            self.slots.resize_with(shard as usize + 1, || None);
        }
        self.slots[shard as usize] = Some(value.into());
        self.present.insert(shard);
    }

    pub(crate) fn remove(&mut self, shard: &ShardId) -> Option<Box<T>> {
        self.present.remove(shard);
        self.slots.get_mut(*shard as usize)?.take()
    }

    pub(crate) fn clear(&mut self) {
        *self = ByShard::default();
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.present.is_empty()
    }

    /// In the order of the shards.
    pub(crate) fn range(
        &self,
        shards: impl RangeBounds<ShardId>,
    ) -> impl Iterator<Item = (&ShardId, &T)> {
        self.present
            .range(shards)
            .map(|shard| (shard, &self[shard]))
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (&ShardId, &T)> {
        self.range(..)
    }
}
