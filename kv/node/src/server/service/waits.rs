//! Holds the request of a server whose clients wait for a key.

use super::KvService;
use crate::server::served::Served;
use bytes::Bytes;
use ctrler_client::config::ShardId;
use kv_client::api::Response;
use kv_client::feed::{HOLD, Topic};
use kv_client::step::Stepped;
use kv_client::txn::Presence;
use kv_machine::query::Query;
use raft::measure::Stopwatch;
use std::time::Duration;
use world::clock::{now, timeout};

impl KvService {
    /// See [`kv_client::txn::Call::Await`].
    pub(super) async fn await_change(
        &self,
        shard: ShardId,
        key: Bytes,
        seen: Presence,
        deadline: Duration,
        watch: &Stopwatch,
    ) -> Served {
        let (start, topic, query) = (now(), Topic::Key(key.clone()), Query::Presence(shard, key));
        let (bell, unchanged) = (
            self.wakeup.waits().of(&topic),
            Response::Stepped(Stepped::Seen(seen)),
        );
        // Before the read: a push may land between the two.
        let ring = bell.next_ring();
        // Linearizable, so that nobody waits twice at a member that is cut off.
        match Served::of_read(self.read(query.clone(), deadline.min(HOLD), watch).await) {
            Served::Read(response, _) if response == unchanged => {}
            served => return served,
        }
        match timeout(deadline.min(HOLD).saturating_sub(start.elapsed()), ring).await {
            Ok(()) => Served::of_read(
                self.replica
                    .inspect_typed(query)
                    .await
                    .map_err(|_| Response::Busy),
            ),
            Err(_) => unchanged.into(),
        }
    }
}
