//! What an execution on a workspace was missing, and how the next execution gets it.
//!
//! After each execution the coordinator asks for the [`MissingData`]. It fetches pages and adds
//! them with [`Workspace::supply`], or locks further keys and builds a new workspace. Each
//! repetition costs a round trip and the whole execution, so pages are read ahead and missing keys
//! are guessed.
//!
//! A *page* is a node of a collection's tree. The fixed-size *blocks* of a long string are fetched
//! in the same way, and count as pages here.

use super::{Key, Workspace};
use crate::txn::{ABSENT, Fetch, KeyState};
use bytes::Bytes;
use ctrler_client::config::ShardId;
use kv_thresholds::Threshold;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The widest range of pages that is read ahead has 2 to this power of pages.
const WIDEST: u32 = 11;
/// Once this many blocks of a string are fetched, each further fetch reads as many ahead as there
/// are already.
const FEW_BLOCKS: usize = 64;

/// Why the results of an execution must be discarded.
#[derive(Debug, PartialEq)]
pub enum MissingData {
    /// These keys were missing. The execution went on with [guesses](Workspace::guess_keys), to
    /// find further missing keys.
    Keys(BTreeSet<Bytes>),
    /// Pages were missing. These are the requests for them, each with its shard.
    Pages(Vec<(ShardId, Fetch)>),
    /// The [work](Workspace::work) budget ran out.
    Work,
}

/// The pages of a key that were fetched.
#[derive(Clone, Default)]
pub(super) struct FetchedPages {
    /// The version of the key to which the pages belong.
    pub(super) version: u64,
    /// How many page numbers the requests so far have covered, including read-ahead.
    pub(super) covered: u64,
    pub(super) bytes: usize,
    /// The pages by their numbers. `None` marks a page that is known not to exist.
    pub(super) pages: BTreeMap<u64, Option<Bytes>>,
    /// The key has no pages besides these.
    pub(super) is_whole: bool,
    /// The pages are the blocks of a string.
    pub(super) is_string: bool,
}

impl FetchedPages {
    /// The [read-ahead](Fetch::width) for fetching these ascending page numbers.
    ///
    /// The ranges cover up to a quarter of what was fetched before, so a job that discovers its
    /// pages bit by bit still needs few executions. Once `until` bytes are fetched nothing is read
    /// ahead, which leaves the rest of the limit for pages that are needed.
    fn width(&self, numbers: &[u64], until: usize) -> u64 {
        let fits = |width: &u64| {
            // The number of aligned ranges that the pages fall into. These are no blocks of a
            // string.
            let blocks = numbers.chunk_by(|a, b| a / width == b / width).count();
            blocks as u64 * width <= self.covered / 4 && self.bytes < until
        };
        let widths = (1..=WIDEST).map(|power| 1 << power);
        widths.take_while(fits).last().unwrap_or(1)
    }

    /// The blocks to read ahead in a string of `len` bytes, besides the `missing` ones.
    fn ahead<'a>(&'a self, missing: &'a BTreeSet<u64>, len: u32) -> impl Iterator<Item = u64> {
        let numbers = 0..u64::from(len).div_ceil(Threshold::StringBlock.get() as u64);
        let count = Some(self.pages.len()).filter(|count| *count >= FEW_BLOCKS);
        numbers
            .filter(|number| !self.pages.contains_key(number) && !missing.contains(number))
            .take(count.unwrap_or(0))
    }
}

impl Workspace<'_> {
    /// What the last execution was missing, or `None` if it had all keys, pages and work that it
    /// needed.
    pub fn missing_data(&self) -> Option<MissingData> {
        if !self.missing_keys.is_empty() {
            return Some(MissingData::Keys(self.missing_keys.clone()));
        }
        match self.work {
            // Made-up replies may have caused the work.
            0 if !self.has_speculated => Some(MissingData::Work),
            _ => self
                .has_missing_pages()
                .then(|| MissingData::Pages(self.missing_page_requests())),
        }
    }

    /// Lets an execution count as complete, for a caller that discards its results anyway.
    pub fn forget_missing_data(&mut self) {
        (self.missing_keys, self.missing_pages, self.missing_heap) = Default::default();
        self.work = self.work.max(1);
    }

    /// The requests for the pages that the last execution was missing, each with its shard.
    pub fn missing_page_requests(&self) -> Vec<(ShardId, Fetch)> {
        let mut requests = Vec::new();
        for (key, numbers) in &self.missing_pages {
            let Some(Key {
                shard,
                stored_len: stored,
                fetched: Some(fetched),
                ..
            }) = self.keys.get(key)
            else {
                continue;
            };
            let (missing, mut numbers) = (numbers, Vec::from_iter(numbers.iter().copied()));
            // For a string, the width is the size of a block in every request. For a collection,
            // only the first request in each aligned range reads ahead.
            let (width, later_width) = match fetched.is_string {
                true => {
                    numbers.extend(fetched.ahead(missing, *stored));
                    let block = Threshold::StringBlock.get() as u64;
                    (block, block)
                }
                false => (fetched.width(&numbers, self.capacity.fetched() / 2), 1),
            };
            // Without read-ahead ranges, all numbers form one group.
            let blocks = numbers.chunk_by(|a, b| width == later_width || a / width == b / width);
            for (part, numbers) in
                blocks.flat_map(|block| block.chunks(Threshold::FetchPages.get()).enumerate())
            {
                let width = if part == 0 { width } else { later_width };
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

    /// How many pages the execution has missed so far.
    pub fn count_missing_pages(&self) -> usize {
        self.missing_pages.values().map(BTreeSet::len).sum()
    }

    /// Estimates the bytes of the missing pages and blocks.
    pub fn missing_bytes(&self) -> usize {
        let bytes = |(key, numbers): (&Bytes, &BTreeSet<u64>)| match self.has_blocks(key) {
            true => numbers.len() * Threshold::StringBlock.get(),
            false => numbers.len() << 10,
        };
        self.missing_pages.iter().map(bytes).sum()
    }

    /// Whether the data to fetch for a key are blocks of a string, and not pages of a collection.
    pub fn has_blocks(&self, name: &Bytes) -> bool {
        let fetched = self.keys.get(name).and_then(|key| key.fetched.as_ref());
        fetched.is_some_and(|fetched| fetched.is_string)
    }

    pub(super) fn record_missing_page(&mut self, name: &Bytes, number: u64) {
        self.has_just_missed_page = true;
        if self.is_speculating() && !self.may_speculate() {
            return;
        }
        self.missing_pages
            .entry(name.clone())
            .or_default()
            .insert(number);
    }

    /// Whether the execution has missed a page so far.
    pub fn has_missing_pages(&self) -> bool {
        !self.missing_pages.is_empty()
    }

    /// Adds the pages that were received for `fetch`. Returns the bytes of the new ones.
    pub fn supply(&mut self, fetch: &Fetch, pages: Vec<(u64, Bytes)>) -> usize {
        let Some(fetched) = self
            .keys
            .get_mut(&fetch.key)
            .and_then(|key| key.fetched.as_mut())
        else {
            return 0;
        };
        let (fetched, mut bytes) = (Arc::make_mut(fetched), 0);
        fetched.covered += fetch.width.max(fetch.numbers.len() as u64);
        for (number, page) in pages {
            let len = page.len();
            bytes += fetched.pages.insert(number, Some(page)).map_or(len, |_| 0);
        }
        // Pages that were requested and not sent do not exist. Record that, so that they are not
        // requested again.
        for number in &fetch.numbers {
            fetched.pages.entry(*number).or_default();
        }
        fetched.bytes += bytes;
        bytes
    }

    /// Takes over the wall-clock time of an earlier workspace whose locks are still held, if all
    /// keys that were locked since are absent. A script may derive key names from the time, and
    /// would otherwise miss new keys in every execution.
    pub fn keep_time_of(&mut self, earlier: &Self) {
        let is_new = |name| !earlier.keys.contains_key(name);
        let has_new_existing_key = self
            .key_states()
            .any(|(name, key_state)| key_state.exists() && is_new(name));
        if earlier.now.unix_ms > 0 && !has_new_existing_key {
            self.now = earlier.now;
        }
    }

    /// Takes over the [work](Workspace::work) budget of an earlier workspace, and its fetched pages
    /// for the keys that have not changed since.
    pub fn inherit(&mut self, earlier: Self) {
        (self.work, self.is_heavy) = (earlier.work, earlier.is_heavy);
        for (
            name,
            Key {
                fetched,
                state: key_state,
                ..
            },
        ) in earlier.keys
        {
            if fetched.is_some()
                && let Some(key) = self.keys.get_mut(&name)
                && key.state.version == key_state.version
            {
                key.fetched = fetched;
            }
        }
    }

    /// Whether a key is fetched in pages or blocks, so that an execution may miss some.
    pub fn has_pages(&self) -> bool {
        self.keys.values().any(|key| key.fetched.is_some())
    }

    /// Like `clone`, but moves the keys instead of copying them. This workspace is left without
    /// keys.
    pub fn clone_moving_keys(&mut self) -> Self {
        let keys = std::mem::take(&mut self.keys);
        Workspace {
            keys,
            ..self.clone()
        }
    }

    /// Frees the keys of a workspace from which a later one will inherit only the work budget.
    pub fn forget_keys(&mut self) {
        (self.keys, self.models, self.now) = Default::default();
    }

    /// From now on, a missing key seems to have the state of the known key with the most similar
    /// name, instead of being absent. Otherwise a script that computes with the values of many keys
    /// would fail at each, and discover only one key per execution.
    pub fn guess_keys(&mut self) {
        self.models = Some(Arc::new(
            (self
                .key_states()
                .filter(|(_, key_state)| key_state.value.is_some() || !key_state.exists()))
            .map(|(name, key_state)| (name.clone(), key_state.clone()))
            .collect(),
        ));
    }

    /// The state with which an execution continues for a missing key. Only a limited number of keys
    /// is guessed, and further ones seem absent, so that a loop which ends at an absent key does
    /// end.
    pub(super) fn guess(&self, name: &Bytes) -> KeyState {
        let shared = |(other, _): &(&Bytes, &KeyState)| {
            other.iter().zip(name).take_while(|(a, b)| a == b).count()
        };
        let nearest = |models: &Arc<BTreeMap<Bytes, KeyState>>| {
            let around = [
                models.range::<Bytes, _>(..name).next_back(),
                models.range::<Bytes, _>(name..).next(),
            ];
            around
                .into_iter()
                .flatten()
                .max_by_key(shared)
                .map(|(_, key_state)| key_state.clone())
        };
        let models = self
            .models
            .as_ref()
            .filter(|models| self.keys.len() < (4 * models.len()).min(self.capacity.keys - 1024));
        models.and_then(nearest).unwrap_or(KeyState {
            version: ABSENT,
            ..KeyState::default()
        })
    }
}
