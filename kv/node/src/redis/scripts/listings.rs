//! `KEYS` and `SCAN` in a script. No lock covers a pattern, so a run that asks for a new one is
//! undone, the keys are listed, and it runs again.

use crate::redis::all_keys;
use crate::redis::store::Store;
use bytes::Bytes;
use kv_client::api::Sieve;
use kv_client::txn::scratch::{Scratch, values_above};
use kv_redis::{Reply, database, glob};
use std::sync::Mutex;
use world::sync::lock;

/// Most patterns of one program.
const MAX_PATTERNS: usize = 64;

type Pattern = (Sieve, Bytes);

#[derive(Default)]
pub(super) struct Listings {
    known: Mutex<Vec<(Pattern, Vec<Bytes>)>>,
    wanted: Mutex<Option<Pattern>>,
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
        keys.count(weight(listed))?;
        let (mut names, mut gone) = (listed.clone(), Vec::new());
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
