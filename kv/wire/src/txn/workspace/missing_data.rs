//! What a run on a copy has not had, and how the next one gets it.

use super::{Key, Workspace};
use crate::txn::{ABSENT, Fetch, KeyState};
use bytes::Bytes;
use ctrler_client::config::ShardId;
use kv_thresholds::Threshold;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The widest block that is read ahead has 2 to this power of pages.
const WIDEST: u32 = 11;
/// Blocks of a string from which as many further ones are read ahead.
const FEW_BLOCKS: usize = 64;

/// What a run has not had.
#[derive(Debug, PartialEq)]
pub enum MissingData {
    /// These keys. It went on with [a guess](Workspace::guess_keys), to find more of them.
    Keys(BTreeSet<Bytes>),
    /// These pages, each with its shard.
    Pages(Vec<(ShardId, Fetch)>),
    /// Enough [work](Workspace::work).
    Work,
}

/// The pages of a key that were fetched.
#[derive(Clone, Default)]
pub(super) struct FetchedPages {
    pub(super) version: u64,
    /// The numbers that its requests have covered.
    pub(super) covered: u64,
    pub(super) bytes: usize,
    pub(super) pages: BTreeMap<u64, Option<Bytes>>,
    /// It has no others.
    pub(super) is_whole: bool,
    /// They are the blocks of a string.
    pub(super) is_string: bool,
}

impl FetchedPages {
    /// The width of the blocks in which to fetch these rising numbers. They cover up to a quarter
    /// of what was fetched before. So a job that finds its pages bit by bit still takes few runs.
    /// From `until` bytes on nothing is read ahead: the rest of the limit is for what is needed.
    fn width(&self, numbers: &[u64], until: usize) -> u64 {
        let fits = |width: &u64| {
            let blocks = numbers.chunk_by(|a, b| a / width == b / width).count();
            blocks as u64 * width <= self.covered / 4 && self.bytes < until
        };
        let widths = (1..=WIDEST).map(|power| 1 << power);
        widths.take_while(fits).last().unwrap_or(1)
    }

    /// Blocks of a string of `len` bytes to fetch besides those that are lacked, for that reason.
    fn ahead<'a>(&'a self, lacked: &'a BTreeSet<u64>, len: u32) -> impl Iterator<Item = u64> {
        let all = 0..u64::from(len).div_ceil(Threshold::StringBlock.get() as u64);
        let count = Some(self.pages.len()).filter(|count| *count >= FEW_BLOCKS);
        all.filter(|number| !self.pages.contains_key(number) && !lacked.contains(number))
            .take(count.unwrap_or(0))
    }
}

impl Workspace<'_> {
    /// What the last run has lacked.
    pub fn lack(&self) -> Option<MissingData> {
        if !self.lacking_keys.is_empty() {
            return Some(MissingData::Keys(self.lacking_keys.clone()));
        }
        match self.work {
            0 => Some(MissingData::Work),
            _ => self
                .lacks_pages()
                .then(|| MissingData::Pages(self.lacking_pages())),
        }
    }

    /// The requests for the pages that the last run has lacked, each with its shard.
    pub fn lacking_pages(&self) -> Vec<(ShardId, Fetch)> {
        let mut requests = Vec::new();
        for (key, numbers) in &self.lacking_pages {
            let Some(Key {
                shard,
                stored,
                fetched: Some(fetched),
                ..
            }) = self.keys.get(key)
            else {
                continue;
            };
            let (lacked, mut numbers) = (numbers, Vec::from_iter(numbers.iter().copied()));
            let (width, later) = match fetched.is_string {
                true => {
                    numbers.extend(fetched.ahead(lacked, *stored));
                    let block = Threshold::StringBlock.get() as u64;
                    (block, block)
                }
                false => (fetched.width(&numbers, self.capacity.fetched() / 2), 1),
            };
            let blocks = numbers.chunk_by(|a, b| width == later || a / width == b / width);
            for (part, numbers) in
                blocks.flat_map(|block| block.chunks(Threshold::FetchPages.get()).enumerate())
            {
                let width = if part == 0 { width } else { later };
                let (key, version, numbers) = (key.clone(), fetched.version, numbers.to_vec());
                requests.push((
                    *shard,
                    Fetch {
                        key,
                        version,
                        numbers,
                        width,
                    },
                ));
            }
        }
        requests
    }

    /// Number of the pages that the run has lacked so far.
    pub fn count_lacking_pages(&self) -> usize {
        self.lacking_pages.values().map(BTreeSet::len).sum()
    }

    /// About their bytes.
    pub fn lacking_bytes(&self) -> usize {
        let bytes = |(key, numbers): (&Bytes, &BTreeSet<u64>)| match self.has_blocks(key) {
            true => numbers.len() * Threshold::StringBlock.get(),
            false => numbers.len() << 10,
        };
        self.lacking_pages.iter().map(bytes).sum()
    }

    /// Whether what is fetched of a key are the blocks of a string.
    pub fn has_blocks(&self, name: &Bytes) -> bool {
        let fetched = self.keys.get(name).and_then(|key| key.fetched.as_ref());
        fetched.is_some_and(|fetched| fetched.is_string)
    }

    pub(super) fn lack_page(&mut self, name: &Bytes, number: u64) {
        self.lacking_pages
            .entry(name.clone())
            .or_default()
            .insert(number);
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
        fetched.covered += asked.width.max(asked.numbers.len() as u64);
        for (number, page) in pages {
            let len = page.len();
            bytes += fetched.pages.insert(number, Some(page)).map_or(len, |_| 0);
        }
        for number in &asked.numbers {
            fetched.pages.entry(*number).or_default();
        }
        fetched.bytes += bytes;
        bytes
    }

    /// Takes over the time of day of an earlier copy whose locks are still held, if all keys that
    /// were locked since are absent. A script may have made their names of that time.
    pub fn keep_time_of(&mut self, earlier: &Self) {
        let is_new = |name| !earlier.keys.contains_key(name);
        let has_found = self
            .found()
            .any(|(name, found)| found.exists() && is_new(name));
        if earlier.now.unix_ms > 0 && !has_found {
            self.now = earlier.now;
        }
    }

    /// Takes over the work of an earlier copy, and its pages where the keys have not changed since.
    pub fn inherit(&mut self, earlier: Self) {
        (self.work, self.is_heavy) = (earlier.work, earlier.is_heavy);
        for (name, Key { fetched, found, .. }) in earlier.keys {
            if fetched.is_some()
                && let Some(key) = self.keys.get_mut(&name)
                && key.found.version == found.version
            {
                key.fetched = fetched;
            }
        }
    }

    /// Whether a run may lack pages.
    pub fn has_pages(&self) -> bool {
        self.keys.values().any(|key| key.fetched.is_some())
    }

    /// Like a clone, but this one is left without keys.
    pub fn hand_over(&mut self) -> Self {
        let keys = std::mem::take(&mut self.keys);
        Workspace {
            keys,
            ..self.clone()
        }
    }

    /// Frees the memory of a copy from which a later one is to inherit only the work.
    pub fn forget_keys(&mut self) {
        (self.keys, self.models, self.now) = Default::default();
    }

    /// Lets a key that is lacked seem like the one with the nearest name, and not absent. Else a
    /// script that computes with the values of many keys fails at each, and finds one in a run.
    pub fn guess_keys(&mut self) {
        self.models = Some(Arc::new(
            (self
                .found()
                .filter(|(_, found)| found.value.is_some() || !found.exists()))
            .map(|(name, found)| (name.clone(), found.clone()))
            .collect(),
        ));
    }

    /// What a run goes on with. The guesses are few enough for a loop that ends at an absent key.
    pub(super) fn guess(&self, name: &Bytes) -> KeyState {
        let shared = |(other, _): &(&Bytes, &KeyState)| {
            other.iter().zip(name).take_while(|(a, b)| a == b).count()
        };
        let nearest = |all: &Arc<BTreeMap<Bytes, KeyState>>| {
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
            .filter(|all| self.keys.len() < (4 * all.len()).min(self.capacity.keys - 1024));
        models.and_then(nearest).unwrap_or(KeyState {
            version: ABSENT,
            ..KeyState::default()
        })
    }
}
