//! A group's part of one search, from one round to the next.

use super::entries::LIGHT;
use super::scan::Scan;
use super::write_throttle::ThrottleGuard;
use super::{EarlyExit, RequestContext};
use bytes::Bytes;
use kv_machine::index_query::{DocumentState, IndexQuery, Overview};
use kv_redis::{Deadline, Reply};
use kv_search::messages::{Counts, MAX_ANSWER, PassResult, ResultVersion, SearchPass};
use kv_search::{CommandResult, Definition, Request, Row, TOO_LARGE_UNIT};
use kv_thresholds::Threshold;
use kv_wire::slot;
use std::sync::Arc;
use world::clock::timeout;
use world::codec::with_encoded;

/// Bytes of the documents that a summary brings unasked.
const UNASKED: usize = 256 << 10;

pub(super) struct GroupSearch {
    request: Arc<Request>,
    counts: Arc<Counts>,
    /// It is taken out during a look. So one that is given up halfway leaves nothing behind.
    scan: Option<Scan>,
    edition: ResultVersion,
    hold: Option<ThrottleGuard>,
}

impl GroupSearch {
    pub(super) fn new(
        definition: Arc<Definition>,
        look: &SearchPass,
    ) -> CommandResult<GroupSearch> {
        Ok(GroupSearch {
            request: Request::parse(definition, look.command, &look.args)?.into(),
            counts: look.counts.clone().into(),
            scan: None,
            edition: ResultVersion {
                written: world::random::random_u64(),
                aged: 0,
            },
            hold: None,
        })
    }

    /// One round.
    pub(super) async fn look(
        &mut self,
        asked: &mut RequestContext<'_>,
        look: &SearchPass,
    ) -> Result<PassResult, EarlyExit> {
        let (gate, definition) = (&asked.service.searcher.gate, &self.request.definition);
        let hold = self.hold.take();
        self.hold = (look.holds).then(|| hold.unwrap_or_else(|| gate.hold(definition.clone())));
        let (scan, is_settled) = loop {
            let (mut scan, overview) = match self.scan.take() {
                Some(scan) => (scan, asked.overview().await?),
                None => self.begin(asked).await?,
            };
            match self.catch_up(asked, &mut scan, overview, look.ages).await {
                Ok(Some(is_settled)) => break (&*self.scan.insert(scan), is_settled),
                Ok(None) if asked.is_over() => return Err(EarlyExit::Working),
                Ok(None) => world::mark!("search: a group begins its part anew"),
                Err(working @ EarlyExit::Working) => {
                    self.scan = Some(scan);
                    return Err(working);
                }
                Err(stop) => return Err(stop),
            }
        };
        let summary = (!look.known.contains(&self.edition)).then(|| scan.matches.summary());
        let used = with_encoded(&summary, <[u8]>::len);
        let room = MAX_ANSWER.checked_sub(used).ok_or_else(|| {
            Reply::error(format_args!(
                "the results of one group have more than {} {TOO_LARGE_UNIT}: narrow the search, \
                 or ask for fewer",
                MAX_ANSWER >> 20
            ))
        })?;
        let shards = asked.service.wakeup.shards().max(1);
        let is_here = |key: &&Bytes| {
            asked
                .shards
                .binary_search(&slot::shard(key, shards))
                .is_ok()
        };
        let (keys, enough) = match &look.load[..] {
            [] if summary.is_some() => (scan.matches.first_page(), UNASKED),
            keys => (keys.iter().filter(is_here).cloned().collect(), room / 2),
        };
        Ok(PassResult {
            edition: self.edition,
            loaded: load(
                asked,
                &self.request,
                keys,
                enough,
                summary.as_ref().map(|_| room),
            )
            .await?,
            summary,
            is_settled,
        })
    }

    async fn begin(
        &self,
        asked: &mut RequestContext<'_>,
    ) -> Result<(Scan, Box<Overview>), EarlyExit> {
        loop {
            let watch = asked.service.wakeup.searches().watch(asked.id);
            let overview = asked.overview().await?;
            if overview.status.is_complete() {
                let own = (self.request.clone(), self.counts.clone());
                return Ok((Scan::new(asked, own, watch, overview.now), overview));
            }
            drop(watch);
            asked.await_backfill(overview).await?;
        }
    }

    /// Brings the matches to a state that has the `overview`, and the outcomes of the transactions
    /// with locks in that. Returns whether that state is settled. `None`: it has to begin anew.
    async fn catch_up(
        &mut self,
        asked: &RequestContext<'_>,
        scan: &mut Scan,
        mut overview: Box<Overview>,
        ages: bool,
    ) -> Result<Option<bool>, EarlyExit> {
        let (service, is_first) = (asked.service, !scan.is_complete());
        if !scan.complete(asked).await? {
            return Ok(None);
        }
        if is_first || !overview.locked.is_empty() {
            pass_locks(asked, overview.locked).await?;
            overview = asked.glance().await?;
        }
        // As for any read: a key that has expired by the leader's clocks must not come back under
        // the next one.
        let field = scan.until.filter(|_| is_first).map(|at| Deadline {
            log_ms: u64::MAX,
            unix_ms: Some(at),
        });
        let is_overdue = |at: &Deadline| {
            let has_come = |log_ms| service.has_come(*at, log_ms);
            at.remaining(overview.now) > 0 && service.replica.log_time().is_some_and(has_come)
        };
        if !scan.follow(asked, overview.changes).await? {
            return Ok(None);
        }
        let is_field_overdue = field.as_ref().is_some_and(is_overdue);
        if ages && (is_field_overdue || scan.matches.deadlines().any(|at| is_overdue(&at))) {
            world::mark!("search: a match has expired since the last command");
            service.proposer.expire(asked.anchor, asked.left()).await;
            overview = asked.glance().await?;
            if is_field_overdue {
                return Ok(None);
            }
        }
        scan.is_ahead = false;
        if !scan.follow(asked, overview.changes).await? {
            return Ok(None);
        }
        let is_written = std::mem::take(&mut scan.is_written);
        self.edition.written = self.edition.written.wrapping_add(is_written.into());
        if ages || is_written {
            self.edition.aged += u64::from(scan.matches.age(overview.now));
        }
        let is_settled = overview.locked.is_empty() && !scan.is_ahead;
        Ok((!scan.matches.is_spent(overview.now)).then_some(is_settled))
    }
}

/// Waits until the present locks of these keys are gone.
async fn pass_locks(asked: &RequestContext<'_>, keys: Vec<Bytes>) -> Result<(), EarlyExit> {
    if !keys.is_empty() {
        world::mark!("search: it waits for a lock");
    }
    // For longer than a slice: the next round would have newer locks to wait for.
    let freed = timeout(
        asked.left() / 2,
        asked.service.wakeup.lock_queue().freed(keys),
    );
    freed.await.map_err(|_| EarlyExit::Working)
}

/// What the page shows of the first of these keys, until that is `enough` bytes. Beside a summary
/// there is only so much room.
async fn load(
    asked: &RequestContext<'_>,
    request: &Arc<Request>,
    mut keys: Vec<Bytes>,
    enough: usize,
    room: Option<usize>,
) -> Result<Vec<(Bytes, u64, Row)>, EarlyExit> {
    let (mut loaded, mut bytes) = (Vec::new(), 0);
    while !keys.is_empty() && bytes <= enough {
        let step = Threshold::SearchBytes.get().min(enough);
        let fetch = IndexQuery::Fetch(asked.id, keys.clone(), request.wanted(), step);
        let batch = asked.step(fetch, bytes > 0).await?;
        keys.drain(..batch.found.len());
        let read: usize = batch.found.iter().map(|(_, found)| found.size()).sum();
        let request = request.clone();
        let row = move |(key, found): (Bytes, DocumentState)| match found {
            DocumentState::Document(stock) => {
                let row = request.load(stock.content.as_ref()?);
                Some(row.map(|row| (key, stock.version, row)))
            }
            DocumentState::TooLarge => Some(Err(kv_search::too_large(&key))),
            DocumentState::Nothing | DocumentState::Unread(_) => None,
        };
        let work = move || {
            batch
                .found
                .into_iter()
                .filter_map(row)
                .collect::<CommandResult<Vec<_>>>()
        };
        for own in asked
            .service
            .searcher
            .entries
            .compute(read > 8 * LIGHT, work)
            .await?
        {
            bytes += own.0.len() + own.2.size();
            if bytes > room.unwrap_or(MAX_ANSWER) && (room.is_some() || !loaded.is_empty()) {
                return Ok(loaded);
            }
            loaded.push(own);
        }
    }
    Ok(loaded)
}
