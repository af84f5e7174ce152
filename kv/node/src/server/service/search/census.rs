//! What `kvctl status` and the page are told of indexes. A member answers from its own state.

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
    pub(in crate::server::service) async fn indexes(&self) -> Option<Indexes> {
        let census: Census =
            inspect(&self.replica, Query::Index(IndexQuery::Census.into())).await?;
        let named = |(name, encoded): (Bytes, Bytes)| {
            let prefixes = Definition::from_bytes(&encoded)?.prefixes;
            Some((name, Definition::id(&encoded), prefixes))
        };
        let summed = |(id, own): (u64, Status)| {
            let sums = IndexSums {
                documents: own.documents,
                failures: own.failures,
                bytes: own.bytes,
                complete: own.complete,
                percents: (own.progress * 100.0) as u64,
            };
            (id, sums)
        };
        let names = self.catalogue(census.total).await.unwrap_or_default();
        Some(Indexes {
            names: names.into_iter().filter_map(named).collect(),
            sums: census.sums.into_iter().map(summed).collect(),
        })
    }

    /// `None`: another group has it.
    pub(super) async fn catalogue(&self, shards: u32) -> Option<BTreeMap<Bytes, Bytes>> {
        let query = Query::Read {
            shard: slot::shard(&catalogue::key(), shards.max(1)),
            reads: vec![catalogue::reading(catalogue::op("hgetall", &[]))],
            limit: u64::MAX,
        };
        match inspect(&self.replica, query).await? {
            Answer::Timed(_, Response::Replies(mut replies)) => catalogue::pairs(replies.pop()?),
            _ => None,
        }
    }
}
