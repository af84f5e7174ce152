//! Reports the indexes for `kvctl status` and the status page. A member answers from its own state,
//! without confirming that it leads, so the numbers may be slightly stale.

use crate::catalogue;
use crate::server::service::KvService;
use bytes::Bytes;
use ctrler::report::{IndexSums, Indexes};
use kv_machine::index_query::{Census, IndexQuery};
use kv_machine::inspect::inspect;
use kv_machine::query::{Answer, Query};
use kv_search::Definition;
use kv_search::messages::Status;
use kv_wire::api::Response;
use kv_wire::slot;
use std::collections::BTreeMap;

impl KvService {
    /// Returns each index's size and backfill progress, summed over this group's shards. The group
    /// that stores the catalogue also returns the names. Returns `None` if this member cannot read
    /// its state.
    pub(in crate::server::service) async fn indexes(&self) -> Option<Indexes> {
        let census: Census =
            inspect(&self.replica, Query::Index(IndexQuery::Census.into())).await?;
        let named = |(name, encoded): (Bytes, Bytes)| {
            let prefixes = Definition::from_bytes(&encoded)?.prefixes;
            Some((name, Definition::id(&encoded), prefixes))
        };
        let summed = |(id, status): (u64, Status)| {
            let sums = IndexSums {
                documents: status.documents,
                failures: status.failures,
                bytes: status.bytes,
                complete: status.complete,
                percents: (status.progress * 100.0) as u64,
            };
            (id, sums)
        };
        let names = self.catalogue(census.total).await.unwrap_or_default();
        Some(Indexes {
            names: names.into_iter().filter_map(named).collect(),
            sums: census.sums.into_iter().map(summed).collect(),
        })
    }

    /// Reads the catalogue from this member's state: the encoded definitions by their names.
    /// `shards` is the number of shards in the cluster. Returns `None` if it cannot be read here,
    /// usually because another group stores it.
    pub(super) async fn catalogue(&self, shards: u32) -> Option<BTreeMap<Bytes, Bytes>> {
        let query = Query::Read {
            shard: slot::shard(&catalogue::key(), shards.max(1)),
            reads: vec![catalogue::reading(catalogue::op("hgetall", &[]))],
            // No limit on the reply's bytes: the catalogue has a limit of its own.
            limit: u64::MAX,
        };
        match inspect(&self.replica, query).await? {
            Answer::Timed(_, Response::Replies(mut replies)) => catalogue::pairs(replies.pop()?),
            _ => None,
        }
    }
}
