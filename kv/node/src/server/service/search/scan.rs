//! Finds the matches of a search in one group, and keeps them current while writes go on.
//!
//! A [`Scan`] reads its candidates in short *steps*, each one query of the state machine, so that
//! the group can apply writes in between. It has no snapshot. Instead, a [`Watch`] reports each
//! state that a document passes through, and the scan *judges* those states too: it evaluates the
//! query on them. `GroupSearch` drives it in each search pass.
//!
//! This watch is a queue in the leader's memory, unrelated to the watches of clients and to
//! `WATCH`.

use super::admission::{ScanAdmission, charge_memory};
use super::candidates::Candidates;
use super::entries::LIGHT;
use super::{EarlyExit, RequestContext};
use bytes::Bytes;
use kv_machine::index_query::{DocumentState, IndexQuery};
use kv_machine::searches::Watch;
use kv_redis::{Deadline, Now};
use kv_search::messages::{Counts, Hit};
use kv_search::{CommandResult, Entry, Matches, Request, Verdict, check_size};
use kv_thresholds::Threshold;
use std::collections::BTreeMap;
use std::sync::Arc;
use world::account::{Charge, Use};

/// Judging is done on another thread if the query's terms times the documents exceed this.
const LIGHT_TERMS: usize = 16 << 10;

/// The result of judging one key.
enum MatchState {
    /// The key's hit and the time at which it expires, or `None` if the key does not match.
    Known(Option<(Hit, Option<Deadline>)>),
    /// The document has to be fetched first. This is the version that was to be judged, or `None`
    /// if a large transaction has written only a part of the document.
    Unread(Option<u64>),
}

/// The scan of one search in one group, and its matches. It is usable until its watch is *lost*,
/// which happens if too many changes pile up, or if a shard arrives, leaves or is emptied.
pub(super) struct Scan {
    request: Arc<Request>,
    counts: Arc<Counts>,
    watch: Arc<Watch>,
    candidates: Candidates,
    pub(super) matches: Matches,
    /// The keys whose documents still have to be fetched, each with the version that was to be
    /// judged. It is `None` for a document that a large transaction had only partly written.
    unread: BTreeMap<Bytes, Option<u64>>,
    /// The earliest Unix time, in milliseconds, at which a hash field of any candidate expires.
    pub(super) first_field_expiry: Option<u64>,
    /// Set when a write may have changed the result. The search pass clears it.
    pub(super) is_written: bool,
    /// Set when a fetched document may be from a later state than the changes applied so far.
    pub(super) is_ahead: bool,
    /// The charge for the matches on the server's memory account.
    memory: Charge,
    /// The permission to go on after the first step, or the wait for it.
    turn: ScanAdmission,
}

impl Scan {
    /// Creates a scan that has read nothing yet. `watch` must have begun before the read that found
    /// the index complete, and `now` is the group's time in that read.
    pub(super) fn new(
        context: &RequestContext<'_>,
        request: Arc<Request>,
        counts: Arc<Counts>,
        watch: Arc<Watch>,
        now: Now,
    ) -> Scan {
        Scan {
            candidates: Candidates::new(context, request.plan()),
            matches: Matches::new(request.clone(), now, world::random::random_u64()),
            request,
            counts,
            watch,
            unread: BTreeMap::new(),
            first_field_expiry: None,
            is_written: true,
            is_ahead: false,
            memory: context.service.usage.account().charge(Use::Searches),
            turn: ScanAdmission::None,
        }
    }

    pub(super) fn is_complete(&self) -> bool {
        self.candidates.is_empty()
    }

    /// Reads and judges the remaining candidates. Returns `false` if the watch is lost. At the end
    /// of the time slice it returns [`EarlyExit::Working`], and can be called again.
    pub(super) async fn read_candidates(
        &mut self,
        context: &RequestContext<'_>,
    ) -> Result<bool, EarlyExit> {
        while !self.is_complete() {
            // The first steps need no admission, so that a small search never queues after long
            // scans.
            let is_long = self.candidates.is_long();
            // A long scan is admitted once, and also takes one of a few permits for each step.
            let turns = &context.service.searcher.long_scans;
            let _turn = if is_long {
                self.turn.take(context).await?;
                Some(turns.acquire().await)
            } else {
                None
            };
            let step = (self.candidates).step(context, &mut self.matches, &self.counts);
            let states = step.await?;
            // `false`: the candidates were not fetched with the fields that judging may need.
            self.absorb(context, states, false).await?;
            // Applying all changes (`u64::MAX`) after each step keeps the watch from overflowing in
            // a long scan.
            if !self.candidates.is_selecting() && !self.apply_changes(context, u64::MAX).await? {
                return Ok(false);
            } else if context.is_slice_over() && !self.is_complete() {
                return Err(EarlyExit::Working);
            }
        }
        self.turn.finish(context);
        Ok(true)
    }

    /// Applies the watched changes, which are numbered in log order, up to `last`, and then fetches
    /// the documents that are needed to judge them or earlier candidates. Returns `false` if the
    /// watch is lost.
    pub(super) async fn apply_changes(
        &mut self,
        context: &RequestContext<'_>,
        last: u64,
    ) -> Result<bool, EarlyExit> {
        let Some(changes) = self.watch.take(last) else {
            return Ok(false);
        };
        let (work, request) = (
            changes.iter().map(|change| change.work()).sum::<usize>(),
            self.request.clone(),
        );
        // `indexed` turns a changed document into its entry, once for all searches. `work` is the
        // bytes for which that is still to do.
        let index = move || {
            let each = changes.iter();
            Vec::from_iter(
                each.map(|change| (change.key.clone(), change.indexed(&request.definition))),
            )
        };
        let states = context
            .service
            .searcher
            .entries
            .compute(work > LIGHT, index);
        // `false`: these states have only entries. Keys that need more are fetched below, and then
        // absorbed with `true`.
        self.absorb(context, states.await, false).await?;
        if self.is_complete() {
            for (key, version) in self.matches.partial() {
                self.unread.entry(key.clone()).or_insert(Some(version));
            }
        }
        let mut keys = Vec::from_iter(self.unread.keys().cloned());
        let total = keys.len();
        while !keys.is_empty() {
            let (wanted, bytes) = (self.request.wanted_to_judge(), Threshold::SearchBytes.get());
            let fetch = IndexQuery::Fetch(context.id, keys.clone(), wanted, bytes);
            let batch = context.step(fetch, keys.len() < total).await?;
            keys.drain(..batch.states.len());
            self.absorb(context, batch.states, true).await?;
        }
        Ok(true)
    }

    /// Judges these states of keys in their order, and updates the matches. `are_fetched` says that
    /// they were fetched with the fields that the request needs for judging.
    async fn absorb(
        &mut self,
        context: &RequestContext<'_>,
        states: Vec<(Bytes, DocumentState)>,
        are_fetched: bool,
    ) -> Result<(), EarlyExit> {
        if states.is_empty() {
            return Ok(());
        }
        let (request, counts) = (self.request.clone(), self.counts.clone());
        let entries = &context.service.searcher.entries;
        let states = entries
            .fill_in((context.id, request.definition.clone()), states)
            .await;
        let bytes: usize = states.iter().map(|(_, state)| state.size()).sum();
        let is_heavy = are_fetched && bytes > LIGHT
            || request.terms() * (states.len() + bytes / 4096) > LIGHT_TERMS;
        let work = move || {
            let each = states.into_iter().map(|(key, state)| {
                let judged = judge(&request, &counts, &key, &state, are_fetched)?;
                Ok((key, state, judged))
            });
            each.collect::<CommandResult<Vec<_>>>()
        };
        for (key, state, judged) in entries.compute(is_heavy, work).await? {
            let version = match state {
                DocumentState::Document(stored) => {
                    self.first_field_expiry = self
                        .first_field_expiry
                        .into_iter()
                        .chain(stored.until)
                        .min();
                    Some(stored.version)
                }
                DocumentState::Unread(version) => version,
                DocumentState::Nothing | DocumentState::TooLarge => None,
            };
            // The state that was to be fetched has been replaced. It may have matched, so the
            // result has to count as changed.
            if (self.unread.remove(&key))
                .is_some_and(|expected| expected.is_none() || expected != version)
            {
                world::mark!("search: a document has changed before it was read");
                (self.is_written, self.is_ahead) = (true, self.is_ahead || are_fetched);
            }
            match judged {
                MatchState::Known(hit) => self.is_written |= self.matches.put(&key, hit),
                MatchState::Unread(version) => _ = self.unread.insert(key, version),
            }
        }
        check_size(self.matches.size(), context.service.searcher.limit)?;
        let bytes = self.matches.size() + self.candidates.size();
        charge_memory(context, &mut self.memory, bytes).await
    }
}

/// Judges one state of a key. A document's entry must have been filled in.
fn judge(
    request: &Request,
    counts: &Counts,
    key: &Bytes,
    state: &DocumentState,
    is_fetched: bool,
) -> CommandResult<MatchState> {
    let (stored, entry) = match state {
        DocumentState::Document(stored) => (stored, stored.entry.as_deref().unwrap_or_default()),
        DocumentState::Unread(version) => return Ok(MatchState::Unread(*version)),
        DocumentState::TooLarge => return Err(kv_search::too_large(key)),
        DocumentState::Nothing => return Ok(MatchState::Known(None)),
    };
    let document = stored.content.as_ref().filter(|_| is_fetched);
    Ok(
        match request.judge(key, stored.version, Entry(entry), document, counts)? {
            Verdict::Miss => MatchState::Known(None),
            Verdict::Hit(hit) => MatchState::Known(Some((hit, stored.deadline))),
            Verdict::NeedsDocument => MatchState::Unread(Some(stored.version)),
        },
    )
}
