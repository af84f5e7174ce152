//! The leader's [chores](Chore): it finishes committed transactions, and ends abandoned ones.

use super::local::Local;
use super::service::KvService;
use crate::gather::{Carrier, Gatherer};
use ctrler_client::config::{GroupId, ShardId};
use futures_util::StreamExt;
use futures_util::future::join_all;
use futures_util::stream::FuturesUnordered;
use kv_client::Client;
use kv_client::api::MAX_BATCH;
use kv_client::step::Stepped;
use kv_client::txn::slices::IN_FLIGHT;
use kv_client::txn::{Addressed, Call, Notice, Parts, TxnId};
use kv_machine::inspect::inspect;
use kv_machine::query::Query;
use kv_machine::txn::Chore;
use kv_thresholds::Threshold;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Semaphore, oneshot};
use world::clock::{sleep, timeout};
use world::net::{Hello, Limits};

/// Time between two looks for chores that come with age, and before one is tried again.
const TICK: Duration = Duration::from_millis(250);
/// The time of notices that go together. One shard that does not answer must not hold up the
/// others.
const SHARED: Duration = Duration::from_secs(1);

/// Runs until the future is dropped. Does nothing on a member that does not lead.
pub(super) async fn run(service: KvService, controllers: Vec<String>, limits: Limits) {
    let local = Arc::new(Local::new(service.clone()));
    let builder = Client::builder(controllers).hello(Hello::server);
    let inside = Arc::downgrade(&local);
    let Ok(client) = builder.send_queue(limits.send_queue).build_inside(inside) else {
        return;
    };
    let notices = Gatherer::new(Notices(client.clone()));
    let janitor = Janitor {
        service,
        client,
        notices,
        turns: Semaphore::new(IN_FLIGHT),
    };
    let (mut begun, mut running) = (BTreeSet::new(), FuturesUnordered::new());
    loop {
        let (mut next, mut ended) = (pin!(janitor.next_chores()), Vec::new());
        let chores = loop {
            tokio::select! {
                biased;
                chores = &mut next => break chores,
                Some(chore) = running.next() => ended.push(chore),
            }
        };
        for chore in &ended {
            begun.remove(chore);
        }
        for chore in chores {
            if begun.insert(chore) {
                running.push(janitor.carry_out(chore));
            }
        }
    }
}

struct Janitor {
    service: KvService,
    client: Client,
    notices: Arc<Gatherer<Notices>>,
    /// Large transactions take turns, so that other keys wait for few slices.
    turns: Semaphore,
}

/// Sends the notices for one group in one entry, whatever their transactions are.
struct Notices(Client);

impl Carrier for Notices {
    type Destination = Option<GroupId>;
    /// Those of one transaction, and who is told which of them are confirmed.
    type Item = (Vec<Addressed>, oneshot::Sender<Vec<bool>>);

    fn fit(&self, _: Option<GroupId>, items: &VecDeque<Self::Item>) -> usize {
        let (mut count, mut bytes) = (0, 0);
        let fits = |(notices, _): &&Self::Item| {
            for (.., notice) in notices {
                if let Notice::Finish(part) = notice {
                    bytes += part.bytes();
                }
            }
            count += notices.len();
            count <= MAX_BATCH && bytes <= Threshold::SharedRunBytes.get()
        };
        items.iter().take_while(fits).count()
    }

    async fn send(&self, _: Option<GroupId>, items: Vec<Self::Item>) {
        let notices = items.iter().flat_map(|(own, _)| own.iter().cloned());
        let client = self.0.with_timeout(SHARED);
        let mut confirmed = client.tell_all(notices.collect()).await.into_iter();
        for (own, owner) in items {
            let _ = owner.send(confirmed.by_ref().take(own.len()).collect());
        }
    }
}

impl Janitor {
    async fn next_chores(&self) -> Vec<Chore> {
        let KvService {
            replica, wakeup, ..
        } = &self.service;
        while !replica.is_leader() {
            sleep(TICK).await;
        }
        let _ = timeout(TICK, wakeup.until_chores()).await;
        let query = Query::Chores(replica.log_time().unwrap_or(0));
        inspect(replica, query).await.unwrap_or_default()
    }

    async fn carry_out(&self, chore: Chore) -> Chore {
        let is_done = match chore {
            Chore::Finish(id) => self.finish_all(id).await,
            Chore::Abort(id) => self.tell(id.home, id, Notice::Abort).await,
            Chore::Proceed(id, shard) => self.proceed(id, shard).await,
            Chore::Ask(id, shard) => {
                self.client.call(id.home, Call::Ask(id)).await == Ok(Stepped::Over)
                    && self.tell(shard, id, Notice::Release).await
            }
        };
        if !is_done {
            sleep(TICK).await;
        }
        chore
    }

    /// Returns whether nothing is left of a transaction in a shard.
    async fn proceed(&self, id: TxnId, shard: ShardId) -> bool {
        let client = self.client.with_timeout(SHARED);
        let step = || async {
            let _turn = self.turns.acquire().await;
            client.call(shard, Call::Tell(id, Notice::Proceed)).await
        };
        // Mostly one is enough.
        let mut steps = FuturesUnordered::from_iter([step()]);
        loop {
            match steps.next().await {
                Some(Ok(Stepped::Stopped(_))) => {
                    steps.extend((steps.len()..IN_FLIGHT).map(|_| step()))
                }
                answer => return answer.is_some_and(|answer| answer.is_ok()),
            }
        }
    }

    async fn finish_all(&self, id: TxnId) -> bool {
        let parts: Option<Option<Parts>> = inspect(&self.service.replica, Query::Parts(id)).await;
        let Some(Some(parts)) = parts else {
            return false;
        };
        world::mark!("txn: its home begins to finish it");
        let mut groups = BTreeMap::<_, Vec<_>>::new();
        for (shard, part) in parts {
            let own = groups.entry(self.client.group_of(shard)).or_default();
            own.push((shard, id, Notice::Finish(part)));
        }
        let tell = |(group, notices)| self.tell_group(group, notices);
        let confirmed = join_all(groups.into_iter().map(tell)).await;
        !confirmed.contains(&false) && self.tell(id.home, id, Notice::Forget).await
    }

    /// Whether a shard has confirmed a notice from its log.
    async fn tell(&self, shard: ShardId, id: TxnId, notice: Notice) -> bool {
        let group = self.client.group_of(shard);
        self.tell_group(group, vec![(shard, id, notice)]).await
    }

    /// The same for all these shards, which seem to be of one group.
    async fn tell_group(&self, group: Option<GroupId>, notices: Vec<Addressed>) -> bool {
        let (done, confirmed) = oneshot::channel();
        self.notices.add(group, (notices.clone(), done));
        let mut confirmed = confirmed.await.unwrap_or_default().into_iter();
        let open = notices
            .into_iter()
            .filter(|_| confirmed.next() != Some(true));
        let open = Vec::from_iter(open).into_iter();
        let alone = open.map(|(shard, id, notice)| self.client.call(shard, Call::Tell(id, notice)));
        let answers = join_all(Vec::from_iter(alone)).await;
        answers.iter().all(|answer| *answer == Ok(Stepped::Done))
    }
}
