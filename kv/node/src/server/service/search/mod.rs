//! The side of search that runs at a group's leader. The overview in [`kv_search`] explains the
//! design, and [`kv_search::messages`] has the protocol.
//!
//! The coordinator of a search (`redis/search`) sends an [`IndexRequest`] to every group, and it
//! arrives in [`KvService::take_search`]. A request works for about one time slice. Longer work
//! keeps its state in the [`Searcher`], and continues with the coordinator's next request.
//!
//! Terms in this directory:
//!
//! - An *entry* is what an index stores about one document. An entry of Raft's is a *log entry*.
//! - A key is *due* from a write until the indexer has stored its new entries. The *backfill* of a
//!   new index marks the existing keys as due.
//! - An [`Overview`] is the state of an index in all shards that the group serves, at one moment.
//! - A *step* is one bounded query of the state machine, which returns a [`Batch`] of keys. A
//!   [`Step`] is something else: a command in the log that changes indexes. Neither has a session.
//!
//! The modules:
//!
//! - `group_search` executes the passes of one search, and `scan` finds and maintains its matches.
//! - `candidates` feeds a scan, from the stored index or from one of the `caches` in memory.
//! - `counting` gathers the statistics that scores need.
//! - `cursors` keeps the rows that clients have not read yet.
//! - `admission` limits the memory of searches, and the number of long scans.
//! - `indexer` brings the stored indexes up to date in the background.
//! - `rebuild` makes all groups build an index after a restore or an upgrade.
//! - `entries` computes and caches index entries, for both searches and the indexer.
//! - `write_throttle` delays writes, so that a search's result settles or the indexer catches up.
//! - `census` reports the indexes for the cluster's status.

mod admission;
mod caches;
mod candidates;
mod census;
mod counting;
mod cursors;
mod entries;
mod group_search;
pub(in crate::server) mod indexer;
mod rebuild;
mod scan;
mod write_throttle;

pub(crate) use cursors::Cursors;

use super::KvService;
use crate::server::served::Served;
use bytes::Bytes;
use caches::Caches;
use ctrler_client::config::ShardId;
use entries::Entries;
use group_search::GroupSearch;
use kv_machine::command::Command;
use kv_machine::index::Step;
use kv_machine::index_query::{Batch, Census, IndexQuery, Overview};
use kv_machine::inspect::inspect;
use kv_machine::query::{self, Query};
use kv_redis::Reply;
use kv_redis::level::SEARCH_INDEXES;
use kv_search::messages::{
    Answer, IndexReply, IndexRequest, ResultVersion, SearchPass, Status, Task,
};
use kv_search::{Definition, IndexId};
use kv_wire::api::Response;
use kv_wire::step::StepReply;
use raft::measure::Stopwatch;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use tokio::sync::Semaphore;
use world::clock::{Duration, Instant, now, timeout};
use world::codec::{decode, encode};
use world::sync::lock;
use write_throttle::WriteThrottle;

/// A request is answered after about this long, even if its work is not finished.
const TIME_SLICE: Duration = Duration::from_millis(250);
/// The state of a search is dropped when no request has used it for this long.
const IDLE_LIMIT: Duration = Duration::from_secs(3);
/// The longest wait for the next [`Step`] to be applied, before the index is checked again.
const POLL: Duration = Duration::from_millis(50);
/// How many long scans, which need more than one step, may execute a step at the same time. Steps
/// run on the task that applies the log, so this bounds how many of them a write waits for.
const LONG_SCANS: usize = 2;
/// The bytes that a search may have however little memory the server has.
const MIN_LIMIT: usize = 32 << 20;

/// When a search was last used, and its state, which is `None` until its first pass has created it.
/// The mutex makes repeated or late requests of one search take turns.
type SearchSlot = (Instant, Arc<tokio::sync::Mutex<Option<GroupSearch>>>);

/// The state that all searches and the indexer of one server share.
pub(crate) struct Searcher {
    /// The searches under way, by their ids.
    searches: Mutex<BTreeMap<u64, SearchSlot>>,
    /// The most bytes of a search at a leader, and also at its coordinator.
    pub(crate) limit: usize,
    entries: Entries,
    caches: Caches,
    /// Has [`LONG_SCANS`] permits, for the threads that evaluate queries on caches.
    selections: Arc<Semaphore>,
    pub(crate) cursors: Cursors,
    pub(super) write_throttle: WriteThrottle,
    /// How long the last long scan took, as an estimate for the next one.
    last_scan: Mutex<Duration>,
    /// Has [`LONG_SCANS`] permits. A long scan holds one during each of its steps.
    long_scans: Semaphore,
    /// Held while a request proposes to install an index, so that others do not propose too.
    installing: tokio::sync::Mutex<()>,
}

/// Why a request ends without the result of its task. [`KvService::take_search`] turns all variants
/// but `Retry` into an [`IndexReply`].
enum EarlyExit {
    /// This member cannot answer. The caller gets this response as it is, which tells it whether to
    /// try again, here or elsewhere.
    Retry(Box<Response>),
    /// The work has used up its time slice, and continues with the caller's next request.
    Working,
    /// The backfill of the index has not marked all existing keys yet.
    Backfilling(Box<Status>),
    /// The request has failed, and the client gets this error.
    Refused(String),
}

impl EarlyExit {
    fn retry(response: Response) -> EarlyExit {
        EarlyExit::Retry(Box::new(response))
    }
}

impl From<Reply> for EarlyExit {
    fn from(reply: Reply) -> EarlyExit {
        EarlyExit::Refused(match reply {
            Reply::Error(text) => text,
            other => format!("ERR {other:?}"),
        })
    }
}

/// The context of one [`IndexRequest`] while the leader executes it.
struct RequestContext<'a> {
    service: &'a KvService,
    /// The shard by which the request was routed to this group.
    anchor: ShardId,
    id: IndexId,
    /// The encoded definition of the index.
    encoded: Bytes,
    /// The end of the request's time slice.
    slice_end: Instant,
    deadline: Instant,
    /// Times the stages of the request, for the metrics.
    stopwatch: &'a Stopwatch,
    /// The shards that the group served when the request last checked. The answer covers these.
    shards: Vec<ShardId>,
}

impl Searcher {
    /// Creates the state of a server on which a command may read `readable` bytes, and whose
    /// memory account has `account` bytes.
    pub(in crate::server) fn new(readable: usize, account: usize) -> Searcher {
        Searcher {
            searches: Mutex::default(),
            // A server may be both the coordinator of a search and one of its leaders.
            limit: readable.min(account.max(MIN_LIMIT)),
            entries: Entries::new(readable / 8),
            // The caches get an eighth of `--memory`, of which the account has a quarter.
            caches: Caches::new(account / 2),
            selections: Semaphore::new(LONG_SCANS).into(),
            cursors: Cursors::default(),
            write_throttle: WriteThrottle::default(),
            last_scan: Mutex::default(),
            long_scans: Semaphore::new(LONG_SCANS),
            installing: tokio::sync::Mutex::default(),
        }
    }

    /// Drops the searches whose coordinators have gone silent, unless a request is still using
    /// them, and the cursors that nobody reads.
    fn drop_idle_searches(&self) {
        self.cursors.drop_idle();
        lock(&self.searches).retain(|_, (used, search)| {
            used.elapsed() < IDLE_LIMIT || Arc::strong_count(search) > 1
        });
    }
}

impl KvService {
    /// Executes an encoded [`IndexRequest`] that was routed here by the shard `anchor`, in a
    /// [`Call::Search`](kv_wire::txn::Call::Search). `deadline` is the time that the request has
    /// left, and `watch` times it for the metrics.
    pub(super) async fn take_search(
        &self,
        anchor: ShardId,
        request: &[u8],
        deadline: Duration,
        watch: &Stopwatch,
    ) -> Served {
        let Some(IndexRequest { definition, task }) = decode(request) else {
            return Response::Malformed("a search that this version does not know".into()).into();
        };
        let mut context = RequestContext {
            service: self,
            anchor,
            id: Definition::id(&definition),
            encoded: definition,
            slice_end: now() + TIME_SLICE.min(deadline / 2),
            deadline: now() + deadline,
            stopwatch: watch,
            shards: Vec::new(),
        };
        let reply = match task {
            Task::Status => context.status().await.map(IndexReply::Status),
            Task::Replace(old) => context.replace(old).await.map(IndexReply::Status),
            Task::Count(words) => context.count(words).await.map(IndexReply::Counts),
            Task::Pass(pass) => context.search_pass(&pass).await,
            Task::Rows(id, fetched) => context.rows(id, &fetched).await,
            Task::End(id) => {
                lock(&self.searcher.searches).remove(&id);
                Ok(IndexReply::Ended)
            }
        };
        let reply = match reply {
            Ok(reply) => reply,
            Err(EarlyExit::Working) => IndexReply::Working,
            Err(EarlyExit::Backfilling(status)) => IndexReply::Status(*status),
            Err(EarlyExit::Refused(error)) => IndexReply::Refused(error),
            Err(EarlyExit::Retry(response)) => return (*response).into(),
        };
        let shards = context.shards;
        // `StepReply` also carries the replies to calls, such as this one, that have no session.
        Response::StepReply(StepReply::Searched(encode(&Answer { shards, reply }))).into()
    }
}

impl RequestContext<'_> {
    fn time_left(&self) -> Duration {
        self.deadline.saturating_duration_since(now())
    }

    fn is_slice_over(&self) -> bool {
        now() >= self.slice_end
    }

    fn definition(&self) -> Result<Arc<Definition>, Reply> {
        let unknown = || Reply::error("the index was made by a newer version");
        let definition = Definition::from_bytes(&self.encoded);
        definition.map(Arc::new).ok_or_else(unknown)
    }

    /// Queries this member's current state, without confirming that the member leads.
    async fn inspect<T: TryFrom<query::Answer>>(&self, query: IndexQuery) -> Result<T, EarlyExit> {
        let answer = inspect(&self.service.replica, Query::Index(query.into())).await;
        answer.ok_or_else(|| EarlyExit::retry(Response::Busy))
    }

    /// Executes a query that is one step of longer work. Before each step but the first
    /// (`is_further`), it yields so that the runtime polls its sockets and timers. Tasks that wake
    /// each other would otherwise keep the runtime from that for dozens of steps.
    async fn step(&self, query: IndexQuery, is_further: bool) -> Result<Box<Batch>, EarlyExit> {
        if is_further {
            tokio::task::yield_now().await;
        }
        self.inspect(query).await
    }

    /// Returns an overview of the index in this member's current state, without confirming that the
    /// member leads.
    async fn local_overview(&self) -> Result<Box<Overview>, EarlyExit> {
        self.inspect(IndexQuery::Overview(self.id, self.encoded.clone()))
            .await
    }

    /// Returns an overview of the index by a linearizable read, which includes all that was
    /// committed before the call. It fails if this group cannot answer for the index.
    async fn overview(&mut self) -> Result<Box<Overview>, EarlyExit> {
        let service = self.service;
        let query = Query::Index(IndexQuery::Overview(self.id, self.encoded.clone()).into());
        let answer = service.read(query, self.time_left(), self.stopwatch).await;
        let query::Answer::Overview(overview) = answer.map_err(EarlyExit::retry)?.0 else {
            return Err(EarlyExit::retry(Response::Busy));
        };
        if overview.shards.binary_search(&self.anchor).is_err() {
            // The anchor is not served here. An ordinary read of that shard, here of the empty key,
            // yields the refusal that tells the caller why. If the shard has arrived meanwhile, the
            // caller just retries.
            let here = Query::Presence(self.anchor, Bytes::new());
            let here = Served::of_read(service.read(here, self.time_left(), self.stopwatch).await);
            return Err(EarlyExit::retry(match here.into_response() {
                Response::StepReply(_) => Response::Busy,
                refusal => refusal,
            }));
        } else if let (level @ ..SEARCH_INDEXES, group) = (service.shared.level(), service.group) {
            let reason =
                format!("it needs feature level {SEARCH_INDEXES}, and group {group} has {level}");
            // The group's level is below `SEARCH_INDEXES`. The caller reports `Malformed` as a
            // request that is too new, and does not retry.
            return Err(EarlyExit::retry(Response::Malformed(reason)));
        } else if overview.is_taken {
            // A shard has a different definition under this id, which is the hash of a definition.
            let reason = "another index has the hash of this one: change its definition";
            return Err(Reply::error(reason).into());
        }
        self.shards.clone_from(&overview.shards);
        Ok(overview)
    }

    /// Installs the index in the shards that lack it, and waits briefly for its backfill to
    /// advance. At the end of the time slice, it ends the request with the backfill's status
    /// instead.
    async fn await_backfill(&self, overview: Box<Overview>) -> Result<(), EarlyExit> {
        // `progress` resolves when the next `Step` is applied, even if that is before it is
        // awaited.
        let (service, progress) = (self.service, self.service.shared.searches().next_progress());
        if self.is_slice_over() {
            world::mark!("search: it waits for a backfill");
            return Err(EarlyExit::Backfilling(Box::new(overview.status)));
        } else if overview.is_lacking
            && let Ok(_turn) = service.searcher.installing.try_lock()
        {
            // A definition that this build cannot decode is refused before it reaches the log.
            self.definition()?;
            let install = Command::Index(Step::Install(self.encoded.clone())).to_bytes();
            // As the server's own command, it does not queue after those of clients. If the
            // proposal fails, the next overview shows why.
            let _ = service.replica.propose_own(install, self.time_left()).await;
        }
        let _ = timeout(POLL, progress).await;
        Ok(())
    }

    /// Waits until the backfill is complete in all served shards, and returns that overview.
    async fn await_complete(&mut self) -> Result<Box<Overview>, EarlyExit> {
        loop {
            match self.overview().await? {
                overview if overview.status.is_complete() => return Ok(overview),
                overview => self.await_backfill(overview).await?,
            }
        }
    }

    /// Executes [`Task::Status`]: returns the index's size and progress in this group. It waits
    /// briefly for the indexer, so that the numbers include recent writes unless more keep coming.
    async fn status(&mut self) -> Result<Status, EarlyExit> {
        let mut overview = self.await_complete().await?;
        let until = self.slice_end.min(now() + POLL);
        while overview.status.due > 0 && now() < until {
            let _ = timeout(POLL, self.service.shared.searches().next_progress()).await;
            overview = self.local_overview().await?;
            self.shards.clone_from(&overview.shards);
        }
        Ok(overview.status)
    }

    /// Executes [`Task::Replace`]. Clients keep as much space as the new index is expected to take.
    async fn replace(&mut self, old: IndexId) -> Result<Status, EarlyExit> {
        let is_lacking = self.overview().await?.is_lacking;
        let census: Census = self.inspect(IndexQuery::Census).await?;
        let bytes = |id| census.sums.get(&id).map_or(0, |sums| sums.bytes);
        if is_lacking && census.free.saturating_add(bytes(self.id)) < 2 * bytes(old) {
            return Err(Reply::error("the group lacks the space to rebuild the index").into());
        }
        self.status().await
    }

    /// Executes [`Task::Rows`].
    async fn rows(
        &mut self,
        id: u64,
        fetched: &[(ResultVersion, usize)],
    ) -> Result<IndexReply, EarlyExit> {
        // The overview tells the coordinator for which shards this group answers.
        self.overview().await?;
        let renew = |(used, slot): &mut SearchSlot| {
            *used = now();
            slot.clone()
        };
        let slot = lock(&self.service.searcher.searches)
            .get_mut(&id)
            .map(renew);
        let slot = slot.unwrap_or_default();
        let rows = slot
            .lock()
            .await
            .as_mut()
            .map(|search| search.rows(fetched, self.service.searcher.limit));
        Ok(IndexReply::Rows(rows.transpose()?.flatten()))
    }

    /// Executes [`Task::Pass`], and first creates the state of the search if this server has none.
    async fn search_pass(&mut self, pass: &SearchPass) -> Result<IndexReply, EarlyExit> {
        let parts = &self.service.searcher.searches;
        let slot = (lock(parts).entry(pass.id))
            .or_insert_with(|| (now(), Arc::default()))
            .1
            .clone();
        let mut search = slot.lock().await;
        let search = match &mut *search {
            Some(search) => search,
            none => none.insert(GroupSearch::new(self.definition()?, pass)?),
        };
        let result = search.search_pass(self, pass).await;
        lock(parts)
            .entry(pass.id)
            .and_modify(|(used, _)| *used = now());
        result.map(IndexReply::Pass)
    }
}
