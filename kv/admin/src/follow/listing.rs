//! Lists the keys that the cluster has in the slots of a lane.

use super::notice::Stop;
use super::source::Slots;
use super::state;
use bytes::Bytes;
use ctrler_client::config::ShardId;
use kv_client::api::ScanFilter;
use kv_client::{Client, slot};
use kv_redis::database;

/// Keys that one page looks at.
const PAGE: u32 = 1000;

pub(super) struct Listing<'a> {
    client: &'a Client,
    slots: &'a Slots,
    /// Shards and databases that have keys, each with its cursor.
    rest: Vec<(ShardId, u8, u64)>,
}

impl<'a> Listing<'a> {
    /// Of one database, or of all.
    pub async fn new(
        client: &'a Client,
        slots: &'a Slots,
        only: Option<u8>,
    ) -> Result<Listing<'a>, Stop> {
        let total = state::shards(client).await?;
        let shards = Vec::from_iter((0..total).filter(|shard| {
            let (first, last) = slot::slots(*shard, total);
            slots.overlap(first, last)
        }));
        let mut sizes = client.cluster().sizes(&shards).await?;
        sizes.retain(|size| {
            size.keys > 0
                && only.map_or(size.database < database::COUNT, |only| {
                    only == size.database
                })
        });
        let rest = sizes
            .iter()
            .map(|size| (size.shard, size.database, 0))
            .collect();
        Ok(Listing {
            client,
            slots,
            rest,
        })
    }

    /// The next keys, all of one database. After an error it tries the same again.
    pub async fn next(&mut self) -> Result<Option<Vec<Bytes>>, Stop> {
        while let Some(&(shard, database, cursor)) = self.rest.last() {
            let (mut keys, next) = self
                .client
                .cluster()
                .scan(
                    shard,
                    cursor,
                    PAGE,
                    ScanFilter {
                        database,
                        kind: None,
                    },
                )
                .await?;
            self.rest.pop();
            self.rest.extend(next.map(|next| (shard, database, next)));
            keys.retain(|key| self.slots.have(key));
            if !keys.is_empty() {
                return Ok(Some(keys));
            }
        }
        Ok(None)
    }
}
