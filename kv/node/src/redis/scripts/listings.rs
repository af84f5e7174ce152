//! `KEYS` and `SCAN` in a script. No lock covers a pattern, so a run that asks for a new one is
//! undone, the keys are listed, and it runs again.

use crate::redis::all_keys;
use crate::redis::store::Store;
use bytes::Bytes;
use kv_client::api::Sieve;
use kv_client::txn::scratch::{Scratch, values_above};
use kv_redis::{Reply, database, glob};
use std::collections::BTreeSet;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use world::sync::lock;

/// Most patterns of one program.
const MAX_PATTERNS: usize = 64;
/// Names of each pattern that a trial gets.
const SAMPLE: usize = 32;

type Pattern = (Sieve, Bytes);

#[derive(Default)]
pub(super) struct Listings {
    known: Mutex<Vec<(Pattern, Vec<Bytes>)>>,
    wanted: Mutex<Option<Pattern>>,
    /// During [`Listings::try_out`].
    is_trial: AtomicBool,
    /// The script seems to use the keys that were listed last.
    are_used: AtomicBool,
}

impl Listings {
    /// The names that match. Keys that the script has used count as it sees them. The error ends
    /// the run.
    pub(super) fn names(&self, keys: &mut Scratch, asked: Pattern) -> Result<Vec<Bytes>, String> {
        let known = lock(&self.known);
        let Some(((sieve, pattern), listed)) = known.iter().find(|(pattern, _)| *pattern == asked)
        else {
            if known.len() < MAX_PATTERNS {
                lock(&self.wanted).get_or_insert(asked);
            }
            return Err(format!(
                "a script may list the keys of {MAX_PATTERNS} patterns"
            ));
        };
        let listed = match self.is_trial.load(Relaxed) {
            true => &listed[..listed.len().min(SAMPLE)],
            false => listed,
        };
        keys.count(weight(listed))?;
        let (mut names, mut gone) = (listed.to_vec(), Vec::new());
        for (key, found) in keys
            .found()
            .filter(|(key, _)| database::of(key) == sieve.database)
        {
            let name = key.slice_ref(database::name(key));
            let is_of_kind = found.exists() && sieve.kind.is_none_or(|kind| kind == found.kind);
            match is_of_kind && glob::matches(pattern, &name, false) {
                true => names.push(name),
                false => gone.push(name),
            }
        }
        gone.sort();
        names.sort();
        names.dedup();
        names.retain(|name| gone.binary_search(name).is_err());
        Ok(names)
    }

    /// Lists what a run has lacked. False: nothing.
    pub(super) async fn supply(&self, store: &Store) -> Result<bool, Reply> {
        let Some((sieve, pattern)) = lock(&self.wanted).take() else {
            return Ok(false);
        };
        let mut listed = Box::pin(all_keys::keys(store, sieve, &pattern)).await?;
        let sorted = move || {
            listed.sort_unstable();
            listed
        };
        let listed = world::sync::aside(sorted).await;
        let mut known = lock(&self.known);
        known.push(((sieve, pattern), listed));
        match known.iter().map(|(_, listed)| weight(listed)).sum() {
            bytes if bytes <= store.capacity().read => Ok(true),
            bytes => Err(Reply::error(values_above(
                store.capacity().read,
                bytes,
                kv_machine::command::LEVEL,
            ))),
        }
    }

    /// Finds out whether the script goes on to use the keys that were listed last. `trial` runs it
    /// without data, and returns the keys that it has asked for. It sees only a few of the names.
    pub(super) fn try_out(&self, trial: impl FnOnce() -> BTreeSet<Bytes>) {
        self.is_trial.store(true, Relaxed);
        let asked = trial();
        self.is_trial.store(false, Relaxed);
        // It may have made up a pattern of what it did not find.
        lock(&self.wanted).take();
        let sample = self.last_keys(SAMPLE);
        let are_used = sample.iter().all(|key| asked.contains(key));
        self.are_used.store(are_used, Relaxed);
    }

    /// The keys that it will probably use. Locking them at once saves a run that only finds them.
    pub(super) fn expected(&self) -> Vec<Bytes> {
        match self.are_used.load(Relaxed) {
            true => self.last_keys(usize::MAX),
            false => Vec::new(),
        }
    }

    fn last_keys(&self, most: usize) -> Vec<Bytes> {
        let known = lock(&self.known);
        let keys = known.last().into_iter().flat_map(|((sieve, _), names)| {
            (names.iter()).map(|name| database::key(sieve.database, name))
        });
        keys.take(most).collect()
    }

    /// Number of the keys that were listed.
    pub(super) fn count(&self) -> usize {
        lock(&self.known)
            .iter()
            .map(|(_, listed)| listed.len())
            .sum()
    }
}

fn weight(names: &[Bytes]) -> usize {
    names
        .iter()
        .map(|name| name.len() + size_of::<Bytes>())
        .sum()
}
