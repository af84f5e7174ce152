//! The leader's tasks for indexes. One makes the entries of due keys and drives backfills. The
//! other begins and drops indexes as the catalogue says.

use super::entries::Source;
use crate::catalogue;
use crate::server::service::KvService;
use futures_util::future::join;
use kv_engine::Cluster;
use kv_machine::command::{Ack, Command};
use kv_machine::index::{Step, Update};
use kv_machine::index_query::{Census, Chores, IndexQuery, Job};
use kv_machine::inspect::inspect;
use kv_machine::query::Query;
use kv_search::messages::{Answer, IndexRequest, Task};
use kv_search::{Definition, Entry, IndexId};
use kv_thresholds::Threshold;
use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use world::clock::{Duration, Instant, now, sleep, timeout};
use world::codec::{decode, encode};

/// Time between two looks for work that nobody has announced.
const TICK: Duration = Duration::from_millis(500);
/// Few due keys wait so long for more. Each update is a log entry, which writers wait behind.
const GATHER: Duration = Duration::from_millis(10);
/// So many do not.
const BATCH: usize = 256;
/// Time limit for one command.
const PROPOSE: Duration = Duration::from_secs(5);
/// Time between two looks at the catalogue.
const REVIEW: Duration = Duration::from_secs(10);
/// A dropped index is kept up for so long. Some libraries drop theirs and create it again at each
/// start.
const KEPT: Duration = Duration::from_secs(60);

/// Runs until the future is dropped. Changes nothing on a member that does not lead.
pub(in crate::server) async fn run(service: KvService, cluster: Cluster) -> Infallible {
    join(keep_up(&service), review(&service, &cluster)).await.0
}

async fn chores(service: &KvService, behind: Option<(u32, bytes::Bytes)>) -> Option<Box<Chores>> {
    let is_at_work = service.replica.is_leader() && service.wakeup.searches().has_work();
    let query = Query::Index(IndexQuery::Chores(behind).into());
    inspect(&service.replica, is_at_work.then_some(query)?).await
}

/// Returns whether it has taken effect.
async fn propose(service: &KvService, step: Step) -> bool {
    let Some((_inside, left)) = service.wakeup.backup_pause().enter(PROPOSE).await else {
        return false;
    };
    let reply = service
        .replica
        .propose_own(Command::Index(step).to_bytes(), left);
    (reply.await).is_ok_and(|reply| Ack::from_bytes(&reply) == Ack::Done)
}

async fn keep_up(service: &KvService) -> Infallible {
    let searches = service.wakeup.searches();
    loop {
        let _ = timeout(TICK, searches.until_work()).await;
        service.searcher.lapse();
        if (1..BATCH).contains(&searches.due()) || !service.replica.is_leader() {
            sleep(GATHER).await;
        }
        let mut behind = None;
        while let Some(found) = chores(service, behind.take()).await {
            let is_done = update(service, found.jobs).await
                && (!found.proceeds || propose(service, Step::Proceed).await);
            behind = found.next.filter(|_| is_done);
            if behind.is_none() {
                break;
            }
        }
    }
}

/// Returns whether all commands have taken effect.
async fn update(service: &KvService, mut jobs: Vec<Job>) -> bool {
    let source = |job: &mut Job| {
        let (id, definition, document) = job.source.take()?;
        let source = Source {
            index: (id, definition),
            key: job.key.clone(),
            version: job.version.filter(|_| !job.is_timed),
            document,
        };
        Some((id, source))
    };
    let sources = Vec::from_iter(jobs.iter_mut().map(source));
    let ids = Vec::from_iter(sources.iter().map(|own| own.as_ref().map(|own| own.0)));
    let sources = sources.into_iter().flatten().map(|own| own.1).collect();
    let mut made = service.searcher.entries.make(sources).await.into_iter();
    let (mut updates, mut postings, mut bytes) = (Vec::new(), 0, 0);
    for (job, id) in jobs.into_iter().zip(ids) {
        let entry = id.and_then(|id| Some((id, made.next()?)));
        let new = entry.as_ref().and_then(|(_, made)| made.as_deref().ok());
        let new = new.unwrap_or_default();
        let own = (
            1 + job.postings + Entry(new).terms(),
            job.key.len() + new.len(),
        );
        (postings, bytes) = (postings + own.0, bytes + own.1);
        let is_full =
            postings > Threshold::UpdatedPostings.get() || bytes > Threshold::SearchBytes.get();
        if is_full && !updates.is_empty() {
            if !propose(service, Step::Update(std::mem::take(&mut updates))).await {
                return false;
            }
            (postings, bytes) = own;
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

async fn review(service: &KvService, cluster: &Cluster) -> Infallible {
    let mut missed = BTreeMap::<IndexId, Instant>::new();
    loop {
        sleep(REVIEW).await;
        begin_lacking(service, cluster).await;
        let mut own = chores(service, None)
            .await
            .map_or(Vec::new(), |all| all.indexes);
        if !own.is_empty() {
            let Ok(named) = catalogue::all(cluster).await else {
                continue;
            };
            let named = Vec::from_iter(named.values().map(|encoded| Definition::id(encoded)));
            own.retain(|id| !named.contains(id));
        }
        missed.retain(|id, _| own.contains(id));
        for id in own {
            if missed.entry(id).or_insert_with(now).elapsed() >= KEPT {
                while chores(service, None)
                    .await
                    .is_some_and(|all| all.indexes.contains(&id))
                    && propose(service, Step::Drop(id)).await
                {}
            }
        }
    }
}

/// If this group has the catalogue, it has all groups begin the indexes that it lacks itself, as
/// after a restore. Otherwise their first searches would. Its own turn is the last, so that it
/// tries again if another group is down.
async fn begin_lacking(service: &KvService, cluster: &Cluster) -> Option<()> {
    let query = (service.replica.is_leader()).then(|| Query::Index(IndexQuery::Census.into()))?;
    let Census { total, sums } = inspect(&service.replica, query).await?;
    let named = service.catalogue(total).await?.into_values();
    for definition in named.filter(|own| !sums.contains_key(&Definition::id(own))) {
        let task = Task::Status;
        let (ask, mut left) = (
            encode(&IndexRequest { definition, task }),
            BTreeSet::from_iter(0..total),
        );
        let is_own = |shard: &u32| cluster.group_of(*shard) == Some(service.group);
        while let Some(anchor) = left.iter().copied().min_by_key(is_own) {
            left.remove(&anchor);
            let answer: Answer = decode(&cluster.search(anchor, ask.clone()).await.ok()?)?;
            answer.shards.iter().for_each(|own| _ = left.remove(own));
        }
    }
    Some(())
}
