//! What the subscriptions of one topic share in a group: its name, and a list of its latest
//! entries. With that list, a reader of many shards pays only for those that have changed.

use bytes::Bytes;
use ctrler_client::config::ShardId;
use kv_redis::level::EXTENDED_FEEDS;
use kv_wire::feed::{Mark, Topic};
use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::AtomicUsize;
use std::sync::{Arc, Mutex};
use world::random::random_u64;
use world::sync::lock;

/// About the bytes of memory that a topic takes besides its name.
const TOPIC: usize = 400;
/// About the bytes of memory that each subscription of a topic takes.
const SUBSCRIPTION: usize = 112;
/// The least number of entries that a list has room for.
const LISTED: usize = 16;

/// A topic that has subscriptions.
pub(super) struct Held {
    pub(super) topic: Topic,
    /// From the first mark on. It is in one member's memory, and no entry of the log depends on it.
    latest: Mutex<Option<Latest>>,
    /// Where it was last found among the subscriptions of a shard. Topics mostly begin in all
    /// shards at once, so that is its place in the others too.
    pub(super) place: AtomicUsize,
}

struct Latest {
    /// The mark after the last entry.
    end: Mark,
    /// Each with its shard and its ordinal.
    entries: VecDeque<(ShardId, u64)>,
    room: usize,
}

impl Held {
    /// The mark after all present entries, for a reader of so many shards.
    pub(super) fn mark(&self, shards: usize) -> Mark {
        let new = || Latest {
            end: Mark {
                list: random_u64(),
                entries: 0,
            },
            entries: VecDeque::new(),
            room: LISTED.max(shards / 4),
        };
        lock(&self.latest).get_or_insert_with(new).end
    }

    /// Takes in that an entry begins at this ordinal of a shard.
    pub(super) fn append(&self, shard: ShardId, ordinal: u64) {
        if let Some(latest) = &mut *lock(&self.latest) {
            if latest.entries.len() == latest.room {
                latest.entries.pop_front();
            }
            latest.entries.push_back((shard, ordinal));
            latest.end.entries += 1;
        }
    }

    /// Makes all marks void. Each reader then asks for all its shards, and learns what has ended.
    pub(super) fn void_marks(&self) {
        *lock(&self.latest) = None;
    }

    /// The ordinal of the first entry after a mark, for each shard that has one. `None`: the mark
    /// is void, too old, or another member's.
    pub(super) fn since(&self, mark: Mark) -> Option<BTreeMap<ShardId, u64>> {
        let latest = lock(&self.latest);
        let Latest { end, entries, .. } = latest.as_ref()?;
        let new = usize::try_from(end.entries.checked_sub(mark.entries)?).ok()?;
        let newest_first = entries.iter().rev().take(new).copied();
        let mut firsts = BTreeMap::new();
        firsts.extend(newest_first);
        (end.list == mark.list && new <= entries.len()).then_some(firsts)
    }
}

/// The topics of a group, each with the number of its subscriptions.
#[derive(Default)]
pub(super) struct Topics {
    all: BTreeMap<Topic, (Arc<Held>, usize)>,
    subscriptions: usize,
    /// Bytes of the names: of each once, and once for each subscription.
    names: [usize; 2],
}

impl Topics {
    pub(super) fn get(&self, topic: &Topic) -> Option<&Held> {
        self.all.get(topic).map(|(held, _)| &**held)
    }

    /// The prefixes of a key, the longest first. Each step shortens what is looked up, so other
    /// prefixes cost little.
    pub(super) fn prefixes_of(&self, key: &[u8]) -> Vec<&Held> {
        let (mut found, mut rest) = (Vec::new(), Bytes::copy_from_slice(key));
        let up_to = |rest: &Bytes| self.all.range(..=Topic::Prefix(rest.clone())).next_back();
        while let Some((Topic::Prefix(prefix), (held, _))) = up_to(&rest) {
            let common = prefix.iter().zip(&rest).take_while(|(a, b)| a == b).count();
            found.extend((common == prefix.len()).then_some(&**held));
            let Some(shorter) = prefix.len().checked_sub(1) else {
                break;
            };
            rest.truncate(common.min(shorter));
        }
        found
    }

    /// Counts a new subscription.
    pub(super) fn hold(&mut self, topic: &Topic) -> Arc<Held> {
        let len = topic.name().len();
        let (held, count) = self.all.entry(topic.clone()).or_insert_with(|| {
            self.names[0] += len;
            let held = Held {
                topic: topic.clone(),
                latest: Mutex::new(None),
                place: AtomicUsize::new(0),
            };
            (Arc::new(held), 0)
        });
        *count += 1;
        self.subscriptions += 1;
        self.names[1] += len;
        held.clone()
    }

    /// Counts one less.
    pub(super) fn release(&mut self, held: &Held) {
        let len = held.topic.name().len();
        held.void_marks();
        self.subscriptions -= 1;
        self.names[1] -= len;
        match self.all.get_mut(&held.topic) {
            Some((_, count @ 2..)) => *count -= 1,
            _ => {
                self.all.remove(&held.topic);
                self.names[0] -= len;
            }
        }
    }

    pub(super) fn subscriptions(&self) -> usize {
        self.subscriptions
    }

    /// What all count against the limit of a group. Up to level 3 each subscription counts as if it
    /// had its topic to itself.
    pub(super) fn weight(&self, level: u32) -> usize {
        let (topics, names) = match level {
            ..EXTENDED_FEEDS => (self.subscriptions, self.names[1]),
            _ => (self.all.len(), self.names[0]),
        };
        topics * TOPIC + names + self.subscriptions * SUBSCRIPTION
    }

    /// What so many further subscriptions of a topic add to that.
    pub(super) fn weight_of(&self, topic: &Topic, count: usize, level: u32) -> usize {
        let topics = match level {
            ..EXTENDED_FEEDS => count,
            _ => count.min((!self.all.contains_key(topic)).into()),
        };
        topics * (TOPIC + topic.name().len()) + count * SUBSCRIPTION
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::features::feeds::table::Subscription;

    #[test]
    fn a_prefix_counts_once_from_level_4_on() {
        let (mut topics, topic) = (Topics::default(), Topic::Prefix("abc".into()));
        assert_eq!(topics.weight_of(&topic, 2, 3), 2 * 515);
        assert_eq!(topics.weight_of(&topic, 2, 4), 515 + SUBSCRIPTION);
        let all = [(); 2].map(|()| topics.hold(&topic));
        assert_eq!(topics.weight(3), 2 * 515);
        assert_eq!(topics.weight(4), 515 + SUBSCRIPTION);
        assert_eq!(topics.weight_of(&topic, 1, 4), SUBSCRIPTION);
        all.iter().for_each(|held| topics.release(held));
        assert_eq!([topics.weight(3), topics.weight(4)], [0, 0]);
        assert!(size_of::<Subscription>() + size_of::<(Arc<Held>, u64)>() < SUBSCRIPTION);
    }

    #[test]
    fn a_mark_names_the_first_new_entry_of_each_shard_until_it_is_too_old_or_void() {
        world::testing::block_on_test(async {
            let held = Topics::default().hold(&Topic::Names);
            held.append(1, 0);
            let mark = held.mark(2);
            for (shard, ordinal) in [(1, 1), (2, 0), (1, 2)] {
                held.append(shard, ordinal);
            }
            assert_eq!(held.since(mark), Some([(1, 1), (2, 0)].into()));
            let later = held.mark(2);
            (3..).take(LISTED).for_each(|next| held.append(1, next));
            assert_eq!(held.since(mark), None);
            assert_eq!(held.since(later), Some([(1, 3)].into()));
            held.void_marks();
            held.mark(2);
            assert_eq!(held.since(mark), None);
        });
    }
}
