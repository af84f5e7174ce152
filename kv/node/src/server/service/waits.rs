//! Holds the request of a server whose clients wait for keys.

use super::KvService;
use crate::server::served::Served;
use bytes::Bytes;
use ctrler_client::config::ShardId;
use kv_machine::awaited::Untaken;
use kv_machine::inspect::inspect;
use kv_machine::query::Query;
use kv_wire::api::Response;
use kv_wire::feed::{HOLD, Topic};
use kv_wire::question::{Interest, POLL, Poll, Stock};
use kv_wire::step::Stepped;
use kv_wire::txn::Presence;
use raft::measure::Stopwatch;
use std::time::Duration;
use world::clock::{now, timeout};

impl KvService {
    /// See [`kv_wire::txn::Call::Interest`].
    pub(super) fn take_interest(&self, interest: &Interest) -> Response {
        match self.wakeup.awaited().take_in(interest) {
            Ok(()) => Response::Stepped(Stepped::Done),
            Err(Untaken::Unknown) => Response::Stepped(Stepped::Over),
            Err(Untaken::Full) => Response::Invalid("too many keys are awaited".to_owned()),
        }
    }

    /// See [`kv_wire::txn::Call::Poll`].
    pub(super) async fn poll_awaited(&self, poll: Poll, deadline: Duration) -> Response {
        let (awaited, over) = (self.wakeup.awaited(), Response::Stepped(Stepped::Over));
        let Some(bell) = awaited.bell(poll.id) else {
            return over;
        };
        // Before the look: a push may land between the two.
        let ring = bell.notified();
        let mut changes = awaited.changes(poll);
        if changes.as_ref().is_some_and(|(_, keys)| keys.is_empty()) {
            let _ = timeout(deadline.min(POLL), ring).await;
            changes = awaited.changes(poll);
        }
        let Some((last, keys)) = changes else {
            return over;
        };
        // After their numbers, so that it has each of those changes.
        let stocks: Option<Vec<Stock>> = inspect(&self.replica, Query::Stocks(keys.clone())).await;
        stocks.map_or(Response::Busy, |stocks| {
            Response::Stepped(Stepped::Changed(
                last,
                keys.into_iter().zip(stocks).collect(),
            ))
        })
    }

    /// See [`kv_wire::txn::Call::Await`].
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
