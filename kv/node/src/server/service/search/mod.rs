//! Indexes at the leader of a group: its part of each search, and the indexer that keeps their
//! entries up. [`kv_search::messages`] has what it is asked.

mod admission;
mod census;
mod entries;
mod group_search;
pub(in crate::server) mod indexer;
mod scan;
mod write_throttle;

pub(crate) use admission::check_size;

use super::KvService;
use crate::server::served::Served;
use bytes::Bytes;
use ctrler_client::config::ShardId;
use entries::Entries;
use group_search::GroupSearch;
use kv_machine::command::Command;
use kv_machine::index::Step;
use kv_machine::index_query::{Batch, DocumentState, IndexQuery, Overview};
use kv_machine::inspect::inspect;
use kv_machine::query::{self, Query};
use kv_redis::Reply;
use kv_redis::level::SEARCH_INDEXES;
use kv_search::messages::{Answer, Counts, IndexReply, IndexRequest, SearchPass, Status, Task};
use kv_search::{Definition, Entry, IndexId};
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

/// A request is answered after about so long, with what has been done.
const SLICE: Duration = Duration::from_millis(250);
/// A search is forgotten when it has not been asked about for so long.
const LAPSE: Duration = Duration::from_secs(3);
/// A backfill is looked at so often, if nothing is heard of it.
const POLL: Duration = Duration::from_millis(50);
/// Words of a query that are counted. Further ones are taken for rare ones.
const MAX_COUNTED: usize = 512;
/// Long scans that take a step at a time. Writes wait for no more than those steps.
const LONG_SCANS: usize = 2;

/// When a part was last used, and the part once it has begun.
type SearchSlot = (Instant, Arc<tokio::sync::Mutex<Option<GroupSearch>>>);

/// What the searches of a server share.
pub(crate) struct Searcher {
    parts: Mutex<BTreeMap<u64, SearchSlot>>,
    entries: Entries,
    pub(super) gate: WriteThrottle,
    /// How long the last long scan has taken.
    last_scan: Mutex<Duration>,
    long_scans: Semaphore,
    installing: tokio::sync::Mutex<()>,
}

/// Why a request ends early.
enum EarlyExit {
    /// The caller tries again, here or elsewhere.
    Retry(Box<Response>),
    /// The work has had its time slice, and goes on with the caller's next request.
    Working,
    /// The index has not marked all older keys yet.
    Backfilling(Box<Status>),
    /// The error that the client gets.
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

/// One request about an index.
struct RequestContext<'a> {
    service: &'a KvService,
    /// The shard by which it has found this group.
    anchor: ShardId,
    id: IndexId,
    encoded: Bytes,
    /// The end of its slice.
    until: Instant,
    deadline: Instant,
    watch: &'a Stopwatch,
    /// Those that were served when it last looked.
    shards: Vec<ShardId>,
}

impl Searcher {
    /// One of its searches may have so many bytes of memory.
    pub(in crate::server) fn new(memory: usize) -> Searcher {
        Searcher {
            parts: Mutex::default(),
            entries: Entries::new(memory / 8),
            gate: WriteThrottle::default(),
            last_scan: Mutex::default(),
            long_scans: Semaphore::new(LONG_SCANS),
            installing: tokio::sync::Mutex::default(),
        }
    }

    /// Forgets the searches whose servers have gone silent.
    fn lapse(&self) {
        lock(&self.parts)
            .retain(|_, (used, part)| used.elapsed() < LAPSE || Arc::strong_count(part) > 1);
    }
}

impl KvService {
    /// See [`Call::Search`](kv_wire::txn::Call::Search).
    pub(super) async fn take_search(
        &self,
        anchor: ShardId,
        ask: &[u8],
        deadline: Duration,
        watch: &Stopwatch,
    ) -> Served {
        let Some(IndexRequest { definition, task }) = decode(ask) else {
            return Response::Malformed("a search that this version does not know".into()).into();
        };
        let mut asked = RequestContext {
            service: self,
            anchor,
            id: Definition::id(&definition),
            encoded: definition,
            until: now() + SLICE.min(deadline / 2),
            deadline: now() + deadline,
            watch,
            shards: Vec::new(),
        };
        let told = match task {
            Task::Status => asked.status().await.map(IndexReply::Status),
            Task::Count(words) => asked.count(words).await.map(IndexReply::Counts),
            Task::Pass(look) => asked.look(&look).await,
            Task::End(id) => {
                lock(&self.searcher.parts).remove(&id);
                Ok(IndexReply::Ended)
            }
        };
        let told = match told {
            Ok(told) => told,
            Err(EarlyExit::Working) => IndexReply::Working,
            Err(EarlyExit::Backfilling(status)) => IndexReply::Status(*status),
            Err(EarlyExit::Refused(error)) => IndexReply::Refused(error),
            Err(EarlyExit::Retry(response)) => return (*response).into(),
        };
        let shards = asked.shards;
        Response::StepReply(StepReply::Searched(encode(&Answer { shards, told }))).into()
    }
}

impl RequestContext<'_> {
    fn left(&self) -> Duration {
        self.deadline.saturating_duration_since(now())
    }

    fn is_over(&self) -> bool {
        now() >= self.until
    }

    fn definition(&self) -> Result<Arc<Definition>, Reply> {
        let unknown = || Reply::error("the index was made by a newer version");
        let definition = Definition::from_bytes(&self.encoded);
        definition.map(Arc::new).ok_or_else(unknown)
    }

    async fn inspect<T: TryFrom<query::Answer>>(
        &self,
        inquiry: IndexQuery,
    ) -> Result<T, EarlyExit> {
        let answer = inspect(&self.service.replica, Query::Index(inquiry.into())).await;
        answer.ok_or_else(|| EarlyExit::retry(Response::Busy))
    }

    /// The same for a further step of long work. The runtime first looks at its sockets and timers:
    /// tasks that wake each other would keep it from that for dozens of steps.
    async fn step(&self, inquiry: IndexQuery, is_further: bool) -> Result<Box<Batch>, EarlyExit> {
        if is_further {
            tokio::task::yield_now().await;
        }
        self.inspect(inquiry).await
    }

    /// The index in the present state of this member.
    async fn glance(&self) -> Result<Box<Overview>, EarlyExit> {
        self.inspect(IndexQuery::Overview(self.id, self.encoded.clone()))
            .await
    }

    /// The same with all that was committed before now.
    async fn overview(&mut self) -> Result<Box<Overview>, EarlyExit> {
        let service = self.service;
        let query = Query::Index(IndexQuery::Overview(self.id, self.encoded.clone()).into());
        let answer = service.read(query, self.left(), self.watch).await;
        let query::Answer::Overview(overview) = answer.map_err(EarlyExit::retry)?.0 else {
            return Err(EarlyExit::retry(Response::Busy));
        };
        if overview.shards.binary_search(&self.anchor).is_err() {
            let here = Query::Presence(self.anchor, Bytes::new());
            let here = Served::of_read(service.read(here, self.left(), self.watch).await);
            return Err(EarlyExit::retry(match here.into_response() {
                Response::StepReply(_) => Response::Busy,
                refusal => refusal,
            }));
        } else if let (level @ ..SEARCH_INDEXES, group) = (service.wakeup.level(), service.group) {
            let reason =
                format!("it needs feature level {SEARCH_INDEXES}, and group {group} has {level}");
            return Err(EarlyExit::retry(Response::Malformed(reason)));
        } else if overview.is_taken {
            let reason = "another index has the hash of this one: change its definition";
            return Err(Reply::error(reason).into());
        }
        self.shards.clone_from(&overview.shards);
        Ok(overview)
    }

    /// Begins the index where it is lacking, and waits for a step of its backfill.
    async fn await_backfill(&self, overview: Box<Overview>) -> Result<(), EarlyExit> {
        let (service, progress) = (self.service, self.service.wakeup.searches().next_progress());
        if self.is_over() {
            world::mark!("search: it waits for a backfill");
            return Err(EarlyExit::Backfilling(Box::new(overview.status)));
        } else if overview.is_lacking
            && let Ok(_turn) = service.searcher.installing.try_lock()
        {
            self.definition()?;
            let install = Command::Index(Step::Install(self.encoded.clone())).to_bytes();
            // If it fails, the next look tells why.
            let _ = service.replica.propose_own(install, self.left()).await;
        }
        let _ = timeout(POLL, progress).await;
        Ok(())
    }

    /// That of the index when it is complete.
    async fn complete(&mut self) -> Result<Box<Overview>, EarlyExit> {
        loop {
            match self.overview().await? {
                overview if overview.status.is_complete() => return Ok(overview),
                overview => self.await_backfill(overview).await?,
            }
        }
    }

    /// It counts what was written just now, unless writes keep coming.
    async fn status(&mut self) -> Result<Status, EarlyExit> {
        let mut overview = self.complete().await?;
        let until = self.until.min(now() + POLL);
        while overview.status.due > 0 && now() < until {
            let _ = timeout(POLL, self.service.wakeup.searches().next_progress()).await;
            overview = self.glance().await?;
            self.shards.clone_from(&overview.shards);
        }
        Ok(overview.status)
    }

    async fn count(&mut self, mut words: Vec<Bytes>) -> Result<Counts, EarlyExit> {
        self.complete().await?;
        words.truncate(MAX_COUNTED);
        let batch: Box<Batch> = self
            .inspect(IndexQuery::Count(self.id, words.clone()))
            .await?;
        let (mut counts, index) = (batch.counts, (self.id, self.definition()?));
        let entries = &self.service.searcher.entries;
        for (_, found) in entries.complete(index, batch.found).await {
            if let DocumentState::Document(stock) = found
                && let Some(entry) = stock.entry.filter(|entry| !entry.is_empty())
            {
                let has = |word: &Bytes| Entry(&entry).has_word(word).into();
                counts.add(&Counts {
                    documents: 1,
                    words: Entry(&entry).words(),
                    with_word: words.iter().map(has).collect(),
                });
            }
        }
        Ok(counts)
    }

    async fn look(&mut self, look: &SearchPass) -> Result<IndexReply, EarlyExit> {
        let parts = &self.service.searcher.parts;
        let known = (lock(parts).entry(look.id))
            .or_insert_with(|| (now(), Arc::default()))
            .1
            .clone();
        let mut part = known.lock().await;
        let part = match &mut *part {
            Some(part) => part,
            none => none.insert(GroupSearch::new(self.definition()?, look)?),
        };
        let seen = part.look(self, look).await;
        lock(parts).entry(look.id).and_modify(|own| own.0 = now());
        seen.map(IndexReply::Pass)
    }
}
