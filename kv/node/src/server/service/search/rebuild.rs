//! Makes all groups build the indexes that the catalogue needs. The leader of the group that stores
//! the catalogue does this, and keeps no state for it.
//!
//! After a restore, the catalogue names indexes that no group has. After an upgrade, it has
//! definitions of an old version. Such an index keeps answering while its replacement is built
//! beside it. The catalogue then gets the new definition, and the groups drop the old index.

use crate::catalogue;
use crate::server::service::KvService;
use bytes::Bytes;
use kv_engine::Cluster;
use kv_machine::index_query::{Census, IndexQuery};
use kv_machine::inspect::inspect;
use kv_machine::query::Query;
use kv_redis::level::LOWER_CASE_INDEXES;
use kv_search::messages::{Answer, IndexReply, IndexRequest, Task};
use kv_search::{Definition, IndexId};
use std::collections::BTreeSet;
use world::codec::{decode, encode};

/// The encoded definition that replaces this one, if it is of an old version.
fn replacement(encoded: &[u8]) -> Option<Bytes> {
    Some(Definition::from_bytes(encoded)?.upgraded()?.to_bytes())
}

/// The indexes that groups keep for a definition of the catalogue: its own, and its replacement.
pub(super) fn needed_ids(encoded: &Bytes) -> impl Iterator<Item = IndexId> {
    let both = [Some(encoded.clone()), replacement(encoded)];
    both.into_iter().flatten().map(|one| Definition::id(&one))
}

/// Begins the indexes that are missing, and replaces up to `most` old ones, one after the other.
///
/// Returns `None` if it has stopped early, which needs no handling: the next call goes on.
pub(super) async fn review(service: &KvService, cluster: &Cluster, mut most: usize) -> Option<()> {
    let query = (service.replica.is_leader()).then(|| Query::Index(IndexQuery::Census.into()))?;
    let Census { total, sums, .. } = inspect(&service.replica, query).await?;
    let named = service.catalogue(total).await?;
    let ask_all = async |definition: &Bytes, task| {
        let definition = definition.clone();
        ask_all(service, cluster, total, &IndexRequest { definition, task }).await
    };
    for encoded in named.values() {
        if !sums.contains_key(&Definition::id(encoded)) {
            // Asking for the status makes a group install an index that it lacks.
            ask_all(encoded, Task::Status).await?;
        }
    }
    for (name, old) in &named {
        let is_due = most > 0 && service.shared.level() >= LOWER_CASE_INDEXES;
        let Some(new) = is_due.then(|| replacement(old)).flatten() else {
            continue;
        };
        let replies = ask_all(&new, Task::Replace(Definition::id(old))).await?;
        let is_complete = |reply: &_| matches!(reply, IndexReply::Status(sum) if sum.is_complete());
        if replies.iter().all(is_complete) {
            catalogue::replace(cluster, name, old, &new).await.ok()?;
            most -= 1;
        } else if !(replies.iter()).any(|reply| matches!(reply, IndexReply::Refused(_))) {
            return None;
        }
    }
    Some(())
}

/// Sends a request to each group, and returns their replies. This group comes last, so that it
/// still lacks a missing index, and tries again, if another group is down.
async fn ask_all(
    service: &KvService,
    cluster: &Cluster,
    shards: u32,
    request: &IndexRequest,
) -> Option<Vec<IndexReply>> {
    let (request, mut remaining) = (encode(request), BTreeSet::from_iter(0..shards));
    let is_own = |shard: &u32| cluster.group_of(*shard) == Some(service.group);
    let mut replies = Vec::new();
    // A request is routed to a group by any one of its shards, the anchor. The answer lists all
    // shards of that group, so each group is asked once.
    while let Some(anchor) = remaining.iter().copied().min_by_key(is_own) {
        let answer: Answer = decode(&cluster.search(anchor, request.clone()).await.ok()?)?;
        remaining.retain(|shard| *shard != anchor && !answer.shards.contains(shard));
        replies.push(answer.reply);
    }
    Some(replies)
}
