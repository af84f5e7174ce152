//! A group's part of one search, which its leader keeps from one search pass to the next.
//!
//! The first pass scans the index. Later passes only apply the writes since then, and tell the
//! coordinator by a [`ResultVersion`] whether the result has changed. The coordinator ends the
//! search when no group's version has changed: see [`kv_search::ScatterGather`].
//!
//! A scan learns of those writes from its *watch*, a queue in memory to which the state machine
//! adds each change of the index's documents. It is unrelated to the watches of clients and to
//! `WATCH`. A *deadline* in this file is the time at which a key or a hash field expires.

use super::entries::LIGHT;
use super::scan::Scan;
use super::write_throttle::ThrottleGuard;
use super::{EarlyExit, RequestContext};
use bytes::Bytes;
use kv_machine::index_query::{DocumentState, IndexQuery, Overview};
use kv_machine::searches::Watched;
use kv_redis::{Deadline, Reply};
use kv_search::messages::{Counts, Hit, MAX_ANSWER, PassResult, ResultVersion, Rows, SearchPass};
use kv_search::{CommandResult, Definition, HELD_PASSES, Request, Row, TOO_LARGE_UNIT};
use kv_thresholds::Threshold;
use kv_wire::slot;
use std::sync::Arc;
use world::clock::{Instant, now, timeout};
use world::codec::with_encoded;

/// The approximate limit on the bytes of the documents that are sent with a summary before the
/// coordinator asks for them.
const PREFETCH_BYTES: usize = 256 << 10;

/// The state of one search at one leader.
pub(super) struct GroupSearch {
    request: Arc<Request>,
    /// The statistics of the whole cluster, for scores.
    counts: Arc<Counts>,
    /// The scan with its matches, or `None` if the next pass has to begin one. A pass takes it out
    /// while it works. So a pass that is cancelled or fails halfway leaves no half-updated matches.
    scan: Option<Scan>,
    /// The version of the matches. It outlives a scan, and a new scan counts as a write.
    version: ResultVersion,
    /// Delays new writers of the index, while the coordinator asks for that.
    hold: Option<ThrottleGuard>,
    /// When the last pass began.
    last_pass: Instant,
    /// All rows of the present version, once the coordinator of a cursor has asked for some.
    rows: Option<Vec<Hit>>,
}

impl GroupSearch {
    pub(super) fn new(
        definition: Arc<Definition>,
        pass: &SearchPass,
    ) -> CommandResult<GroupSearch> {
        Ok(GroupSearch {
            request: Request::parse(definition, pass.command, &pass.args)?.into(),
            counts: pass.counts.clone().into(),
            scan: None,
            version: ResultVersion {
                written: world::random::random_u64(),
                expired: 0,
            },
            hold: None,
            last_pass: now(),
            rows: None,
        })
    }

    /// Executes one search pass: brings the matches up to date, and returns their version, their
    /// summary unless the coordinator has it, and documents for the page.
    pub(super) async fn search_pass(
        &mut self,
        context: &mut RequestContext<'_>,
        pass: &SearchPass,
    ) -> Result<PassResult, EarlyExit> {
        let (throttle, definition) = (
            &context.service.searcher.write_throttle,
            &self.request.definition,
        );
        self.rows = None;
        // An existing hold is kept and not renewed, so that it still ends at its original time.
        let needed = HELD_PASSES * std::mem::replace(&mut self.last_pass, now()).elapsed();
        let (hold, new) = (self.hold.take(), || {
            throttle.hold(definition.clone(), needed)
        });
        self.hold = (pass.holds_writers).then(|| hold.unwrap_or_else(new));
        let (scan, is_settled) = loop {
            // Each attempt begins with a linearizable read. It confirms that this member still
            // leads, and that its state has all writes that were acknowledged before this pass.
            let (mut scan, overview) = match self.scan.take() {
                Some(scan) => (scan, context.overview().await?),
                None => self.begin(context).await?,
            };
            match self
                .catch_up(context, &mut scan, overview, pass.applies_expiry)
                .await
            {
                Ok(Some(is_settled)) => break (&*self.scan.insert(scan), is_settled),
                Ok(None) if context.is_slice_over() => return Err(EarlyExit::Working),
                Ok(None) => world::mark!("search: a group begins its part anew"),
                Err(working @ EarlyExit::Working) => {
                    // The next request continues this scan. After any other early exit, it is
                    // dropped.
                    self.scan = Some(scan);
                    return Err(working);
                }
                Err(exit) => return Err(exit),
            }
        };
        let is_known = pass.known_versions.contains(&self.version);
        let limit = context.service.searcher.limit;
        let summary = (!is_known)
            .then(|| scan.matches.summary(limit))
            .transpose()?;
        let used = with_encoded(&summary, <[u8]>::len);
        let budget = MAX_ANSWER.checked_sub(used).ok_or_else(|| {
            Reply::error(format_args!(
                "the results of one group have more than {} {TOO_LARGE_UNIT}: narrow the search, \
                 or ask for fewer",
                MAX_ANSWER >> 20
            ))
        })?;
        let shards = context.service.shared.shards().max(1);
        let is_here = |key: &&Bytes| {
            context
                .shards
                .binary_search(&slot::shard(key, shards))
                .is_ok()
        };
        // If the coordinator has named no keys, a new summary comes with the documents of its best
        // hits, which can save a pass. All groups get the same named keys, and each loads its own.
        let (keys, enough) = match &pass.keys_to_load[..] {
            [] if summary.is_some() => (scan.matches.first_page(), PREFETCH_BYTES),
            keys => (keys.iter().filter(is_here).cloned().collect(), budget / 2),
        };
        Ok(PassResult {
            version: self.version,
            loaded: load(
                context,
                &self.request,
                keys,
                enough,
                summary.as_ref().map(|_| budget),
            )
            .await?,
            summary,
            is_settled,
        })
    }

    /// Returns the next rows of the last pass's result, if that is one of the `fetched` versions.
    /// The search may have `limit` bytes.
    pub(super) fn rows(
        &mut self,
        fetched: &[(ResultVersion, usize)],
        limit: usize,
    ) -> CommandResult<Option<Rows>> {
        self.hold = None;
        let from = fetched.iter().find(|(version, _)| *version == self.version);
        // A late pass may have changed the matches, and ended before it advanced the version.
        let scan = self.scan.as_ref().filter(|scan| !scan.is_written);
        let (Some(&(version, from)), Some(scan)) = (from, scan) else {
            return Ok(None);
        };
        let all = match &mut self.rows {
            Some(all) => all,
            none => none.insert(scan.matches.hits(limit)?),
        };
        let (rest, mut bytes) = (all.get(from..).unwrap_or_default(), 0);
        let fits = |hit: &&Hit| {
            let is_first = bytes == 0;
            bytes += hit.size();
            is_first || bytes <= 16 * Threshold::SearchBytes.get()
        };
        let hits = Vec::from_iter(rest.iter().take_while(fits).cloned());
        let is_last = hits.len() == rest.len();
        Ok(Some(Rows {
            version,
            hits,
            is_last,
        }))
    }

    /// Waits until the backfill is complete, and returns a new scan with the overview that it
    /// starts from.
    async fn begin(
        &self,
        context: &mut RequestContext<'_>,
    ) -> Result<(Scan, Box<Overview>), EarlyExit> {
        loop {
            // The watch begins before the read, so that no write falls between the two.
            let watch = context
                .service
                .shared
                .searches()
                .watch(context.id, Watched::Documents);
            let overview = context.overview().await?;
            if overview.status.is_complete() {
                let (request, counts) = (self.request.clone(), self.counts.clone());
                let scan = Scan::new(context, request, counts, watch, overview.now);
                return Ok((scan, overview));
            }
            // The scan will see the writes until then anyway, so they need not be collected.
            drop(watch);
            context.await_backfill(overview).await?;
        }
    }

    /// Brings the matches up to a state of the group that includes everything in `overview`, and
    /// the outcomes of the transactions that hold locks in it. Advances the version if the result
    /// may have changed. With `applies_expiry`, it drops expired matches even if nothing was
    /// written.
    ///
    /// Returns whether the result is [settled](PassResult::is_settled). Returns `None` if the scan
    /// is no longer usable, and the caller has to begin a new one.
    async fn catch_up(
        &mut self,
        context: &RequestContext<'_>,
        scan: &mut Scan,
        mut overview: Box<Overview>,
        applies_expiry: bool,
    ) -> Result<Option<bool>, EarlyExit> {
        let (service, is_first) = (context.service, !scan.is_complete());
        // Finish the scan, if there is any left. Here and below, `false` means that the watch has
        // lost changes, for example because a shard has moved, so the matches cannot be trusted.
        if !scan.read_candidates(context).await? {
            return Ok(None);
        }
        // A transaction that holds locks here may already have committed, and be visible in another
        // group. Without waiting for its writes, the search could see half of it. Only the locks in
        // `overview` are awaited, because on busy keys there are always newer ones.
        //
        // The overview is then renewed to include those writes. That is also needed after scanning,
        // which has read states later than `overview`. A local read is enough, because the caller
        // has already confirmed the leadership for this pass.
        if is_first || !overview.locked.is_empty() {
            await_locks(context, overview.locked).await?;
            overview = context.local_overview().await?;
        }
        // Hash fields expire by wall-clock time alone. Their earliest deadline is checked only in
        // the pass that finishes the scan.
        let field_deadline = scan
            .first_field_expiry
            .filter(|_| is_first)
            .map(|at| Deadline {
                // Never, by log time.
                log_ms: u64::MAX,
                unix_ms: Some(at),
            });
        // The clocks of the replicated state advance only with the log. A deadline is overdue if it
        // has passed by the leader's clocks (`has_come`), but not yet by those of the state.
        let is_overdue = |at: &Deadline| {
            let has_come = |log_ms| service.has_come(*at, log_ms);
            at.remaining(overview.now) > 0 && service.replica.log_time().is_some_and(has_come)
        };
        // Apply the writes first, because they may add matches, remove them or change their
        // deadlines. `overview.changes` is the number of the last change that the overview
        // includes. Later ones stay in the watch, since their locks have not been checked.
        //
        // The overview includes all that the scan has read so far. `is_ahead` is set again if a
        // document is fetched from a later state from here on.
        scan.is_ahead = false;
        if !scan.apply_changes(context, overview.changes).await? {
            return Ok(None);
        }
        let is_field_overdue = field_deadline.as_ref().is_some_and(is_overdue);
        if applies_expiry
            && (is_field_overdue || scan.matches.deadlines().any(|at| is_overdue(&at)))
        {
            world::mark!("search: a match has expired since the last command");
            // The search must not return an expired key. But it cannot just leave the key out,
            // because the next leader's clocks may be slower, and the key would come back. So, as
            // for any read, a log entry first advances the time of the state.
            service
                .proposer
                .expire(context.anchor, context.time_left())
                .await;
            overview = context.local_overview().await?;
            // An expired key simply stops matching. A document that loses a field may start or stop
            // matching, and the watch does not report expiry, so only a new scan can tell.
            if is_field_overdue {
                return Ok(None);
            }
        }
        // If the time was advanced, the overview is newer, and the writes up to it have to be
        // applied too.
        if !scan.apply_changes(context, overview.changes).await? {
            return Ok(None);
        }
        // The coordinator takes an unchanged version as proof that the result was true all the time
        // between two passes. So any write that may have changed the result advances the version,
        // even if a later write has undone it.
        let is_written = std::mem::take(&mut scan.is_written);
        self.version.written = self.version.written.wrapping_add(is_written.into());
        // A pass that only confirms the previous one leaves expired matches in. Otherwise a search
        // over keys that expire all the time would never end. After a write there is nothing to
        // confirm, because the version has changed anyway.
        if applies_expiry || is_written {
            self.version.expired += u64::from(scan.matches.remove_expired(overview.now));
        }
        // With locks, or with a document from a later state, the matches may not be a snapshot.
        // Then even a search of a single group needs another pass.
        let is_settled = overview.locked.is_empty() && !scan.is_ahead;
        // Writes and expiry may have removed so many of the best hits that evicted ones are needed.
        Ok((!scan.matches.needs_rescan(overview.now)).then_some(is_settled))
    }
}

/// Waits until the locks that these keys have now are released. It does not join the lock queue, so
/// it delays no transaction.
async fn await_locks(context: &RequestContext<'_>, keys: Vec<Bytes>) -> Result<(), EarlyExit> {
    if !keys.is_empty() {
        world::mark!("search: it waits for a lock");
    }
    // The wait may outlast the time slice, because the next pass would only have newer locks to
    // wait for.
    let freed = timeout(
        context.time_left() / 2,
        context.service.shared.lock_queue().freed(keys),
    );
    freed.await.map_err(|_| EarlyExit::Working)
}

/// Loads what the page shows of these keys, in their order, until it has more than `enough` bytes.
/// Returns the key, the version and the values of each document that still exists.
///
/// `budget` is the space that a summary leaves in the answer. Without a summary it is `None`, and
/// the first document is returned whatever its size, so that the search makes progress.
async fn load(
    context: &RequestContext<'_>,
    request: &Arc<Request>,
    mut keys: Vec<Bytes>,
    enough: usize,
    budget: Option<usize>,
) -> Result<Vec<(Bytes, u64, Row)>, EarlyExit> {
    let (mut loaded, mut bytes) = (Vec::new(), 0);
    while !keys.is_empty() && bytes <= enough {
        let step = Threshold::SearchBytes.get().min(enough);
        let fetch = IndexQuery::Fetch(context.id, keys.clone(), request.wanted(), step);
        let batch = context.step(fetch, bytes > 0).await?;
        keys.drain(..batch.states.len());
        let read: usize = batch.states.iter().map(|(_, state)| state.size()).sum();
        let request = request.clone();
        let load_row = move |(key, state): (Bytes, DocumentState)| match state {
            DocumentState::Document(stored) => {
                let row = request.load(stored.content.as_ref()?);
                Some(row.map(|row| (key, stored.version, row)))
            }
            DocumentState::TooLarge => Some(Err(kv_search::too_large(&key))),
            DocumentState::Nothing | DocumentState::Unread(_) => None,
        };
        let work = move || {
            batch
                .states
                .into_iter()
                .filter_map(load_row)
                .collect::<CommandResult<Vec<_>>>()
        };
        for (key, version, row) in context
            .service
            .searcher
            .entries
            .compute(read > 8 * LIGHT, work)
            .await?
        {
            bytes += key.len() + row.size();
            if bytes > budget.unwrap_or(MAX_ANSWER) && (budget.is_some() || !loaded.is_empty()) {
                return Ok(loaded);
            }
            loaded.push((key, version, row));
        }
    }
    Ok(loaded)
}
