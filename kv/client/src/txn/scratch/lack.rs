//! What a run on a copy has not had, and how the next one gets it.

use super::{Key, Scratch};
use crate::txn::{ABSENT, Fetch, Found, MAX_KEYS};
use bytes::Bytes;
use ctrler_client::config::ShardId;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// What a run has not had.
#[derive(Debug, PartialEq)]
pub enum Lack {
    /// These keys. It went on with [a guess](Scratch::guess_keys), to find more of them.
    Keys(BTreeSet<Bytes>),
    /// These pages, each with its shard.
    Pages(Vec<(ShardId, Fetch)>),
    /// Enough [work](Scratch::work).
    Work,
}

/// The pages of a key that were fetched.
#[derive(Clone, Default)]
pub(super) struct Fetched {
    pub(super) version: u64,
    pub(super) requests: u32,
    pub(super) pages: BTreeMap<u64, Option<Bytes>>,
}

impl Fetched {
    /// A path through a tree is fetched page by page. The more follows, the more is read ahead.
    fn width(&self) -> u64 {
        1 << (self.requests.saturating_sub(8) / 5).min(11)
    }
}

impl Scratch {
    /// What the last run has lacked.
    pub fn lack(&self) -> Option<Lack> {
        if !self.lacking_keys.is_empty() {
            return Some(Lack::Keys(self.lacking_keys.clone()));
        }
        match self.lacks_pages() {
            true => Some(Lack::Pages(self.lacking_pages())),
            false => (self.work == 0).then_some(Lack::Work),
        }
    }

    /// The requests for the pages that the last run has lacked, each with its shard.
    pub fn lacking_pages(&self) -> Vec<(ShardId, Fetch)> {
        let fetch = |(key, number): &(Bytes, u64)| {
            let Key { shard, fetched, .. } = self.keys.get(key)?;
            let (version, width) = fetched.as_ref().map(|of| (of.version, of.width()))?;
            Some((
                *shard,
                Fetch {
                    key: key.clone(),
                    version,
                    number: *number,
                    width,
                },
            ))
        };
        let mut pages: Vec<_> = self.lacking_pages.iter().filter_map(fetch).collect();
        // Many pages of one key are those of single elements: nothing is read ahead for them.
        for of_one in pages
            .chunk_by_mut(|a, b| a.1.key == b.1.key)
            .filter(|all| all.len() > 1)
        {
            of_one.iter_mut().for_each(|(_, fetch)| fetch.width = 0);
        }
        pages
    }

    /// Whether the run has lacked a page so far.
    pub fn lacks_pages(&self) -> bool {
        !self.lacking_pages.is_empty()
    }

    /// Adds the answer to a request for pages. Returns the bytes of the new ones.
    pub fn supply(&mut self, asked: &Fetch, pages: Vec<(u64, Bytes)>) -> usize {
        let Some(fetched) = self
            .keys
            .get_mut(&asked.key)
            .and_then(|key| key.fetched.as_mut())
        else {
            return 0;
        };
        let (fetched, mut bytes) = (Arc::make_mut(fetched), 0);
        fetched.requests += u32::from(asked.width > 0);
        for (number, page) in pages {
            let len = page.len();
            bytes += fetched.pages.insert(number, Some(page)).map_or(len, |_| 0);
        }
        fetched.pages.entry(asked.number).or_default();
        bytes
    }

    /// Takes over the pages of an earlier copy, where the keys have not changed since. And its work
    /// and its time of day: a script may make the name of a key of that.
    pub fn inherit(&mut self, earlier: Scratch) {
        self.work = earlier.work;
        if earlier.now.unix_ms > 0 {
            self.now = earlier.now;
        }
        for (name, Key { fetched, found, .. }) in earlier.keys {
            if let Some(key) = self
                .keys
                .get_mut(&name)
                .filter(|key| key.found.version == found.version)
            {
                key.fetched = fetched;
            }
        }
    }

    /// Lets a key that is lacked seem like the one with the nearest name, and not absent. Else a
    /// script that computes with the values of many keys fails at each, and finds one in a run.
    pub fn guess_keys(&mut self) {
        self.models = Some(Arc::new(
            self.found()
                .map(|(name, found)| (name.clone(), found.clone()))
                .collect(),
        ));
    }

    /// What a run goes on with. The guesses are few enough for a loop that ends at an absent key.
    pub(super) fn guess(&self, name: &Bytes) -> Found {
        let shared = |(other, _): &(&Bytes, &Found)| {
            other.iter().zip(name).take_while(|(a, b)| a == b).count()
        };
        let nearest = |all: &Arc<BTreeMap<Bytes, Found>>| {
            let around = [
                all.range::<Bytes, _>(..name).next_back(),
                all.range::<Bytes, _>(name..).next(),
            ];
            around
                .into_iter()
                .flatten()
                .max_by_key(shared)
                .map(|(_, found)| found.clone())
        };
        let models = self
            .models
            .as_ref()
            .filter(|all| self.keys.len() < (4 * all.len()).min(MAX_KEYS - 1024));
        models.and_then(nearest).unwrap_or(Found {
            version: ABSENT,
            ..Found::default()
        })
    }
}
