//! `KEYS` and `SCAN` in a script. No lock covers a pattern, so an execution that asks for a new one
//! is undone, the keys are listed, and the script is executed again.

use crate::redis::all_keys;
use crate::redis::command_context::CommandContext;
use bytes::Bytes;
use kv_redis::{Reply, database};
use kv_thresholds::Threshold;
use kv_wire::api::ScanFilter;
use kv_wire::txn::KeyState;
use kv_wire::txn::workspace::{Workspace, values_above};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use world::glob;
use world::sync::lock;

/// Most patterns of one program.
const MAX_PATTERNS: usize = 64;
/// A script that scans on gets so many times the names that it has had, so it runs a few times.
const GROWTH: usize = 16;
/// Names of each page that a trial gets.
const SAMPLE: usize = 32;

/// What a script lists.
#[derive(Clone, PartialEq)]
pub(super) struct Pattern {
    pub(super) filter: ScanFilter,
    pub(super) glob: Bytes,
    /// `SCAN`, and not `KEYS`.
    pub(super) in_pages: bool,
}

/// Names in their order, and the cursor after them. 0 is the beginning and the end.
pub(super) type Page = (Vec<Bytes>, u64);

#[derive(Default)]
pub(super) struct Listings {
    /// The pages of each pattern, by their cursors. The last pattern was supplied last.
    known: Mutex<Vec<(Pattern, BTreeMap<u64, Page>)>>,
    wanted: Mutex<Option<(Pattern, u64)>>,
    /// During [`Listings::try_out`].
    is_trial: AtomicBool,
    /// The script seems to use the keys that were listed last.
    are_used: AtomicBool,
}

impl Pattern {
    fn takes(&self, key: &[u8], found: &KeyState) -> bool {
        let ScanFilter { database, kind } = self.filter;
        database::of(key) == database
            && found.exists()
            && kind.is_none_or(|kind| kind == found.kind)
            && glob::matches(&self.glob, database::name(key), false)
    }

    fn key(&self, name: &Bytes) -> Bytes {
        database::key(self.filter.database, name)
    }
}

impl Listings {
    /// The names that match, from a cursor on. Keys that the script has used count as it sees them,
    /// and those that it has written come last, or once more. The error ends the execution.
    pub(super) fn page(
        &self,
        keys: &mut Workspace,
        asked: Pattern,
        cursor: u64,
    ) -> Result<Page, String> {
        let known = lock(&self.known);
        let pages = known.iter().find(|(pattern, _)| *pattern == asked);
        let Some((listed, next)) = pages.and_then(|(_, pages)| pages.get(&cursor)) else {
            if pages.is_some() || known.len() < MAX_PATTERNS {
                lock(&self.wanted).get_or_insert((asked, cursor));
            }
            return Err(format!(
                "a script may list the keys of {MAX_PATTERNS} patterns"
            ));
        };
        let (listed, next) = match self.is_trial.load(Relaxed) {
            true => (&listed[..listed.len().min(SAMPLE)], 0),
            false => (&listed[..], *next),
        };
        keys.count(weight(listed))?;
        let stays = |name: &&Bytes| {
            let key = asked.key(name);
            keys.peek(&key).is_none_or(|found| asked.takes(&key, found))
        };
        let mut names = Vec::from_iter(listed.iter().filter(stays).cloned());
        if next == 0 {
            let written = keys.written().filter(|(key, of)| asked.takes(key, of));
            names.extend(written.map(|(key, _)| key.slice_ref(database::name(key))));
            names.sort();
            names.dedup();
        }
        Ok((names, next))
    }

    /// Whether the last execution was missing a listing.
    pub(super) fn is_missing(&self) -> bool {
        lock(&self.wanted).is_some()
    }

    /// Lists the keys that the last execution was missing, and returns false if there are none.
    pub(super) async fn supply(&self, context: &CommandContext) -> Result<bool, Reply> {
        let Some((pattern, cursor)) = lock(&self.wanted).take() else {
            return Ok(false);
        };
        let earlier = {
            let mut known = lock(&self.known);
            known
                .extract_if(.., |(listed, _)| *listed == pattern)
                .next()
        };
        let mut pages = earlier.map(|(_, pages)| pages).unwrap_or_default();
        let (page_keys, enough) = match pattern.in_pages {
            true => (Threshold::ScriptPage.get(), GROWTH * count(&pages)),
            false => (usize::MAX, 0),
        };
        let (filter, glob) = (pattern.filter, &pattern.glob);
        let memory = &mut context.account().charge(world::account::Use::Listings);
        let mut more = Box::pin(all_keys::pages(
            context, filter, glob, cursor, page_keys, enough, memory,
        ))
        .await?;
        let sorted = move || {
            more.values_mut().for_each(|page| page.0.sort_unstable());
            more
        };
        pages.extend(world::sync::aside(sorted).await);
        let mut known = lock(&self.known);
        known.push((pattern, pages));
        let all = known.iter().flat_map(|(_, pages)| pages.values());
        match all.map(|(names, _)| weight(names)).sum() {
            bytes if bytes <= context.capacity().read => Ok(true),
            bytes => Err(Reply::error(values_above(
                context.capacity().read,
                bytes,
                kv_redis::level::NEWEST,
            ))),
        }
    }

    /// Finds out whether the script goes on to use the keys that were listed last. `trial` runs it
    /// without data, and with only a few of the names. It returns the keys that it has asked for,
    /// and whether it has failed, as one does that computes with the first value.
    pub(super) fn try_out(&self, trial: impl FnOnce() -> (BTreeSet<Bytes>, bool)) {
        self.is_trial.store(true, Relaxed);
        let (asked, has_failed) = trial();
        self.is_trial.store(false, Relaxed);
        // It may have made up a pattern of what it did not find.
        lock(&self.wanted).take();
        let sample = self.last_keys(if has_failed { 1 } else { SAMPLE });
        let are_used = sample.iter().all(|key| asked.contains(key));
        self.are_used.store(are_used, Relaxed);
    }

    /// The keys that the script will probably use. Locking them at once saves an execution that
    /// only finds them.
    pub(super) fn expected(&self) -> Vec<Bytes> {
        match self.are_used.load(Relaxed) {
            true => self.last_keys(usize::MAX),
            false => Vec::new(),
        }
    }

    fn last_keys(&self, most: usize) -> Vec<Bytes> {
        let known = lock(&self.known);
        let keys = known.last().into_iter().flat_map(|(pattern, pages)| {
            let names = pages.values().flat_map(|(names, _)| names);
            names.map(|name| pattern.key(name))
        });
        keys.take(most).collect()
    }

    /// Number of the keys that were listed.
    pub(super) fn count(&self) -> usize {
        lock(&self.known).iter().map(|(_, of)| count(of)).sum()
    }
}

fn count(pages: &BTreeMap<u64, Page>) -> usize {
    pages.values().map(|(names, _)| names.len()).sum()
}

fn weight(names: &[Bytes]) -> usize {
    names
        .iter()
        .map(|name| name.len() + size_of::<Bytes>())
        .sum()
}
