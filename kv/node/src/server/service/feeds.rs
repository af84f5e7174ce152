//! Requests about [feeds](kv_machine::feed), and the leader's task that trims them.

use super::KvService;
use crate::server::served::Served;
use kv_machine::command::{Ack, Command};
use kv_machine::feed::Summary;
use kv_machine::inspect::inspect;
use kv_machine::query::Query;
use kv_machine::reply::Reply;
use kv_wire::api::Response;
use kv_wire::feed::{FeedReply, FeedRequest, HOLD};
use raft::measure::Stopwatch;
use std::borrow::Cow;
use std::sync::Arc;
use std::time::Duration;
use world::clock::{now, sleep, timeout};

/// Time between two checks for rows to trim, and the time limit of that command.
const TICK: Duration = Duration::from_secs(1);
/// Time in which readers can renew after an election, or after the leader was suspended.
const GRACE: Duration = Duration::from_secs(10);

impl KvService {
    pub(super) async fn take_feed_request(
        &self,
        request: Arc<FeedRequest>,
        deadline: Duration,
        watch: &Stopwatch,
    ) -> Served {
        if let Err(reason) = request.check() {
            return self.too_large(reason);
        }
        if request.changes() {
            return self
                .write(Cow::Owned(Command::Feed(request)), false, deadline, watch)
                .await;
        }
        let query = Query::Feed(request.clone());
        let Some(topic) = request.call.pulls() else {
            return Served::of_read(self.read(query, deadline, watch).await);
        };
        let (start, topic_signal) = (now(), self.shared.topic_notifier().of(topic));
        let signalled = topic_signal.next_notification();
        // Linearizable: a member that lags would take a position that it has not reached for lost.
        let first = self.read(query.clone(), deadline.min(HOLD), watch).await;
        let is_empty = |(_, reply): &(_, FeedReply)| *reply == FeedReply::Entries(Vec::new());
        let is_idle = |all: &[(_, FeedReply)]| match all {
            [(_, FeedReply::Followed(mark, found))] => mark.is_some() && found.is_empty(),
            all => all.len() == request.shards.len() && all.iter().all(is_empty),
        };
        let idle = match Served::of_read(first) {
            Served::Read(Response::Feed(all), _) if is_idle(&all) => Response::Feed(all),
            served => return served,
        };
        match timeout(
            deadline.min(HOLD).saturating_sub(start.elapsed()),
            signalled,
        )
        .await
        {
            Ok(()) => {
                world::mark!("feed: a pull that waits is woken");
                let later = self.replica.inspect_typed(query).await;
                Served::of_read(later.map_err(|_| Response::Busy))
            }
            Err(_) => idle.into(),
        }
    }

    /// Runs until the future is dropped. Does nothing on a member that does not lead.
    pub(in crate::server) async fn trim_feeds(self) {
        let mut steady_since = now();
        loop {
            let before = now();
            sleep(TICK).await;
            if before.elapsed() > HOLD || !self.replica.is_leader() {
                steady_since = now();
            }
            while steady_since.elapsed() > GRACE
                && let Some(log_ms) = self.replica.log_time()
                && let Some(Summary { is_due: true, .. }) =
                    inspect(&self.replica, Query::Feeds(log_ms)).await
            {
                let watch = self.replica.measures().stopwatch();
                let served = self
                    .write(Cow::Owned(Command::Trim), false, TICK, &watch)
                    .await;
                if !matches!(served, Served::Reply(Reply::Ack(Ack::Done))) {
                    break;
                }
            }
        }
    }
}
