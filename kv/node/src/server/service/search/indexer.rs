//! The two background tasks with which a group's leader maintains its indexes.
//!
//! A write only marks its key as *due*. The first task computes the entries of due keys, outside
//! the state machine, and proposes them to the log. It also drives backfills and the removal of
//! dropped indexes. The second task compares the group's indexes with the catalogue, installs those
//! that are missing, and drops those that the catalogue no longer names.
//!
//! The catalogue is the hash that maps the names of all indexes to their definitions. In this file,
//! a [`Step`] is a command in the log that changes indexes, and a [`Job`] is one update to make for
//! a due key. Neither has to do with transactions.

use super::entries::Source;
use super::{caches, rebuild};
use crate::catalogue;
use crate::server::service::KvService;
use futures_util::future::join3;
use kv_engine::Cluster;
use kv_machine::command::{Ack, Command};
use kv_machine::index::{Step, Update};
use kv_machine::index_query::{Chores, IndexQuery, Job};
use kv_machine::inspect::inspect;
use kv_machine::query::Query;
use kv_search::{Entry, IndexId};
use kv_thresholds::Threshold;
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::convert::Infallible;
use world::clock::{Duration, Instant, now, sleep, timeout};

/// The longest time between two checks for work, if the state machine reports none.
const TICK: Duration = Duration::from_millis(500);
/// How long a few due keys wait for more, to be indexed as one batch. Each batch is a log entry,
/// which delays the writes after it.
const BATCH_DELAY: Duration = Duration::from_millis(10);
/// From this many due keys on, the indexer does not wait for more.
const BATCH: usize = 256;
/// The time limit for proposing one command.
const PROPOSE: Duration = Duration::from_secs(5);
/// The time between two checks of the catalogue.
const REVIEW: Duration = Duration::from_secs(10);
/// How long an index is still maintained after it has left the catalogue. Some libraries drop their
/// index and create it again at each start, which then needs no backfill.
const DROP_DELAY: Duration = Duration::from_secs(60);
/// Most indexes that are kept for that time, because each slows writes down. The catalogue is also
/// checked whenever so many further indexes are installed.
const MAX_KEPT: usize = 16;

/// Runs both tasks, and that of the caches, until the future is dropped. They change nothing on a
/// member that does not lead.
pub(in crate::server) async fn run(service: KvService, cluster: Cluster) -> Infallible {
    join3(
        caches::run(&service),
        maintain_indexes(&service),
        review_catalogue(&service, &cluster),
    )
    .await
    .0
}

/// Reads the indexer's next work, starting after the given shard and key. Returns `None` if this
/// member does not lead, has neither indexes nor due keys, or cannot read its state.
async fn chores(service: &KvService, after: Option<(u32, bytes::Bytes)>) -> Option<Box<Chores>> {
    let is_at_work = service.replica.is_leader() && service.shared.searches().has_work();
    let query = Query::Index(IndexQuery::Chores(after).into());
    inspect(&service.replica, is_at_work.then_some(query)?).await
}

/// Proposes a [`Step`] to the group's log, once no backup pauses it. Returns whether it took
/// effect.
async fn propose(service: &KvService, step: Step) -> bool {
    // The start of a backup pauses all changes. `left` is what remains of the time limit after
    // that.
    let Some((_inside, left)) = service.shared.backup_pause().enter(PROPOSE).await else {
        return false;
    };
    let reply = service
        .replica
        .propose_own(Command::Index(step).to_bytes(), left);
    (reply.await).is_ok_and(|reply| Ack::from_bytes(&reply) == Ack::Done)
}

/// Indexes the due keys, and advances backfills and removals, whenever there is such work.
async fn maintain_indexes(service: &KvService) -> Infallible {
    let searches = service.shared.searches();
    loop {
        let _ = timeout(TICK, searches.until_work()).await;
        // This is unrelated to indexing, and only shares the loop's timer.
        service.searcher.drop_idle_searches();
        if (1..BATCH).contains(&searches.due()) || !service.replica.is_leader() {
            sleep(BATCH_DELAY).await;
        }
        let mut after = None;
        while let Some(work) = chores(service, after.take()).await {
            // `Proceed` advances a backfill, or deletes some rows of a dropped index.
            let is_done = update(service, work.jobs).await
                && (!work.proceeds || propose(service, Step::Proceed).await);
            // After a failure, the next sweep begins again with the first due key.
            after = work.next.filter(|_| is_done);
            if after.is_none() {
                break;
            }
        }
    }
}

/// Computes the entries for these jobs, and proposes them in log entries of bounded size. Returns
/// whether all proposals took effect.
async fn update(service: &KvService, mut jobs: Vec<Job>) -> bool {
    let source = |job: &mut Job| {
        let (id, definition, document) = job.source.take()?;
        let source = Source {
            index: (id, definition),
            key: job.key.clone(),
            // `is_timed` means that fields of the hash have TTLs, so its entry is not cached.
            version: job.version.filter(|_| !job.is_timed),
            document,
        };
        Some((id, source))
    };
    // Not every job needs an entry: its key may have been deleted, for example. `ids` remembers
    // which jobs do, so that the computed entries can be paired with them again.
    let sources = Vec::from_iter(jobs.iter_mut().map(source));
    let ids = Vec::from_iter(
        sources
            .iter()
            .map(|source| source.as_ref().map(|(id, _)| *id)),
    );
    let sources = sources
        .into_iter()
        .flatten()
        .map(|(_, source)| source)
        .collect();
    let mut computed = service.searcher.entries.make(sources).await.into_iter();
    let (mut updates, mut postings, mut bytes) = (Vec::new(), 0, 0);
    for (job, id) in jobs.into_iter().zip(ids) {
        let entry = id.and_then(|id| Some((id, computed.next()?)));
        let new = entry
            .as_ref()
            .and_then(|(_, computed)| computed.as_deref().ok());
        let new = new.unwrap_or_default();
        // Applying an update may delete all old postings and write all new ones, so both count
        // towards the size of the log entry.
        let job_postings = 1 + job.postings + Entry(new).terms();
        let job_bytes = job.key.len() + new.len();
        (postings, bytes) = (postings + job_postings, bytes + job_bytes);
        let is_full =
            postings > Threshold::UpdatedPostings.get() || bytes > Threshold::SearchBytes.get();
        if is_full && !updates.is_empty() {
            if !propose(service, Step::Update(std::mem::take(&mut updates))).await {
                return false;
            }
            (postings, bytes) = (job_postings, job_bytes);
        }
        let (key, version) = (job.key, job.version);
        updates.push(Update {
            key,
            version,
            entry,
        });
    }
    updates.is_empty() || propose(service, Step::Update(updates)).await
}

/// Periodically reconciles the group's indexes with the catalogue.
async fn review_catalogue(service: &KvService, cluster: &Cluster) -> Infallible {
    // When each installed index was first found to be absent from the catalogue.
    let mut absent_since = BTreeMap::<IndexId, Instant>::new();
    loop {
        let _ = timeout(REVIEW, until_many_more_indexes(service)).await;
        rebuild::review(service, cluster, MAX_KEPT).await;
        let mut installed = chores(service, None)
            .await
            .map_or(Vec::new(), |work| work.indexes);
        if !installed.is_empty() {
            let Ok(named) = catalogue::all(cluster).await else {
                continue;
            };
            let named = Vec::from_iter(named.values().flat_map(rebuild::needed_ids));
            installed.retain(|id| !named.contains(id));
        }
        absent_since.retain(|id, _| installed.contains(id));
        // An index that is absent for the first time may be one whose creation is under way.
        let mut newest_first = Vec::from_iter(absent_since.iter().map(|(id, since)| (*since, *id)));
        newest_first.sort_by_key(|(since, _)| Reverse(*since));
        for id in installed {
            absent_since.entry(id).or_insert_with(now);
        }
        for (newer, (since, id)) in newest_first.into_iter().enumerate() {
            if newer >= MAX_KEPT || since.elapsed() >= DROP_DELAY {
                // One `Drop` covers only some of the shards, so it is repeated until none is left.
                while chores(service, None)
                    .await
                    .is_some_and(|work| work.indexes.contains(&id))
                    && propose(service, Step::Drop(id)).await
                {}
            }
        }
    }
}

/// Resolves when the group has [`MAX_KEPT`] more indexes than it has had at some time since.
async fn until_many_more_indexes(service: &KvService) {
    let (searches, mut fewest) = (service.shared.searches(), usize::MAX);
    loop {
        let (progress, indexes) = (searches.next_progress(), searches.indexes());
        fewest = fewest.min(indexes);
        if indexes >= fewest + MAX_KEPT {
            return;
        }
        progress.await;
    }
}
