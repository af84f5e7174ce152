//! Finds the matches of a search in one group, and follows their changes.

use super::admission::{Turn, hold};
use super::entries::LIGHT;
use super::{EarlyExit, RequestContext};
use bytes::Bytes;
use kv_machine::index_query::{Cursor, DocumentState, IndexQuery};
use kv_machine::searches::Watch;
use kv_redis::{Deadline, Now};
use kv_search::messages::{Counts, Hit};
use kv_search::{CommandResult, Entry, Matches, Plan, Request, Verdict};
use kv_thresholds::Threshold;
use std::collections::BTreeMap;
use std::sync::Arc;
use world::account::{Charge, Use};

/// Terms times documents that are judged on the server's own thread.
const LIGHT_TERMS: usize = 16 << 10;

/// What a key is for a search.
enum MatchState {
    Known(Option<(Hit, Option<Deadline>)>),
    /// Its document has to be fetched.
    Unread(Option<u64>),
}

/// It lasts until its watch is lost.
pub(super) struct Scan {
    request: Arc<Request>,
    counts: Arc<Counts>,
    plan: Option<Arc<Plan>>,
    watch: Arc<Watch>,
    /// `None`: all candidates have been read.
    cursor: Option<Cursor>,
    pub(super) matches: Matches,
    /// Keys that are not judged yet, each with the version that is to be.
    unread: BTreeMap<Bytes, Option<u64>>,
    /// The time of day at which a field of a candidate expires first.
    pub(super) until: Option<u64>,
    /// A change has mattered, or may have.
    pub(super) is_written: bool,
    /// It has seen something of a later state than the changes that it has taken.
    pub(super) is_ahead: bool,
    memory: Charge,
    turn: Turn,
}

impl Scan {
    /// `watch` has begun before the index was found complete, at `now`.
    pub(super) fn new(
        asked: &RequestContext<'_>,
        (request, counts): (Arc<Request>, Arc<Counts>),
        watch: Arc<Watch>,
        now: Now,
    ) -> Scan {
        Scan {
            plan: request.plan().map(Arc::new),
            matches: Matches::new(request.clone(), now, world::random::random_u64()),
            request,
            counts,
            watch,
            cursor: Some(Cursor::default()),
            unread: BTreeMap::new(),
            until: None,
            is_written: true,
            is_ahead: false,
            memory: asked.service.usage.account().charge(Use::Searches),
            turn: Turn::None,
        }
    }

    pub(super) fn is_complete(&self) -> bool {
        self.cursor.is_none()
    }

    /// Reads the candidates that are left. False: its watch is lost.
    pub(super) async fn complete(&mut self, asked: &RequestContext<'_>) -> Result<bool, EarlyExit> {
        while let Some(cursor) = self.cursor.clone() {
            let is_long = cursor != Cursor::default();
            let turns = &asked.service.searcher.long_scans;
            let _turn = if is_long {
                self.turn.take(asked).await?;
                Some(turns.acquire().await)
            } else {
                None
            };
            let inquiry = IndexQuery::Scan(asked.id, self.plan.clone(), cursor);
            let batch = asked.step(inquiry, is_long).await?;
            self.cursor = batch.next;
            self.absorb(asked, batch.found, false).await?;
            if !self.follow(asked, u64::MAX).await? {
                return Ok(false);
            } else if asked.is_over() && !self.is_complete() {
                return Err(EarlyExit::Working);
            }
        }
        self.turn.finish(asked);
        Ok(true)
    }

    /// Takes in the changes up to a number. False: its watch is lost.
    pub(super) async fn follow(
        &mut self,
        asked: &RequestContext<'_>,
        last: u64,
    ) -> Result<bool, EarlyExit> {
        let Some(changes) = self.watch.take(last) else {
            return Ok(false);
        };
        let (work, request) = (
            changes.iter().map(|own| own.work()).sum::<usize>(),
            self.request.clone(),
        );
        let index = move || {
            let each = changes.iter();
            Vec::from_iter(each.map(|own| (own.key.clone(), own.indexed(&request.definition))))
        };
        let found = asked.service.searcher.entries.compute(work > LIGHT, index);
        self.absorb(asked, found.await, false).await?;
        let mut keys = Vec::from_iter(self.unread.keys().cloned());
        let all = keys.len();
        while !keys.is_empty() {
            let (wanted, bytes) = (self.request.wanted_to_judge(), Threshold::SearchBytes.get());
            let fetch = IndexQuery::Fetch(asked.id, keys.clone(), wanted, bytes);
            let batch = asked.step(fetch, keys.len() < all).await?;
            keys.drain(..batch.found.len());
            self.absorb(asked, batch.found, true).await?;
        }
        Ok(true)
    }

    /// Judges keys, in their order. `are_fetched`: they have what the request wants of them.
    async fn absorb(
        &mut self,
        asked: &RequestContext<'_>,
        found: Vec<(Bytes, DocumentState)>,
        are_fetched: bool,
    ) -> Result<(), EarlyExit> {
        if found.is_empty() {
            return Ok(());
        }
        let (request, counts) = (self.request.clone(), self.counts.clone());
        let entries = &asked.service.searcher.entries;
        let found = entries
            .complete((asked.id, request.definition.clone()), found)
            .await;
        let bytes: usize = found.iter().map(|(_, found)| found.size()).sum();
        let is_heavy = are_fetched && bytes > LIGHT
            || request.terms() * (found.len() + bytes / 4096) > LIGHT_TERMS;
        let work = move || {
            let each = found.into_iter().map(|(key, found)| {
                let judged = judge(&request, &counts, &key, &found, are_fetched)?;
                Ok((key, found, judged))
            });
            each.collect::<CommandResult<Vec<_>>>()
        };
        for (key, found, judged) in entries.compute(is_heavy, work).await? {
            let version = match found {
                DocumentState::Document(stock) => {
                    self.until = self.until.into_iter().chain(stock.until).min();
                    Some(stock.version)
                }
                DocumentState::Unread(version) => version,
                DocumentState::Nothing | DocumentState::TooLarge => None,
            };
            // A state that is gone unread may have matched.
            if (self.unread.remove(&key)).is_some_and(|own| own.is_none() || own != version) {
                world::mark!("search: a document has changed before it was read");
                (self.is_written, self.is_ahead) = (true, self.is_ahead || are_fetched);
            }
            match judged {
                MatchState::Known(hit) => self.is_written |= self.matches.put(&key, hit),
                MatchState::Unread(version) => _ = self.unread.insert(key, version),
            }
        }
        hold(asked, &mut self.memory, self.matches.size()).await
    }
}

fn judge(
    request: &Request,
    counts: &Counts,
    key: &Bytes,
    found: &DocumentState,
    is_fetched: bool,
) -> CommandResult<MatchState> {
    let (stock, entry) = match found {
        DocumentState::Document(stock) => (stock, stock.entry.as_deref().unwrap_or_default()),
        DocumentState::Unread(version) => return Ok(MatchState::Unread(*version)),
        DocumentState::TooLarge => return Err(kv_search::too_large(key)),
        DocumentState::Nothing => return Ok(MatchState::Known(None)),
    };
    let document = stock.content.as_ref().filter(|_| is_fetched);
    Ok(
        match request.judge(key, stock.version, Entry(entry), document, counts)? {
            Verdict::Miss => MatchState::Known(None),
            Verdict::Hit(hit) => MatchState::Known(Some((hit, stock.deadline))),
            Verdict::NeedsDocument => MatchState::Unread(Some(stock.version)),
        },
    )
}
