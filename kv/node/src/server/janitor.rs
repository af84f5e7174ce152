//! The leader's [chores](Chore): it finishes committed transactions, and ends abandoned ones.

use super::service::KvService;
use ctrler_client::config::{GroupId, ShardId};
use futures_util::StreamExt;
use futures_util::future::join_all;
use futures_util::stream::FuturesUnordered;
use kv_engine::batcher::{BatchSender, Batcher};
use kv_engine::{BatchLeaderQueue, Cluster};
use kv_machine::inspect::inspect;
use kv_machine::query::Query;
use kv_machine::txn::Chore;
use kv_thresholds::Threshold;
use kv_wire::api::MAX_BATCH;
use kv_wire::step::StepReply;
use kv_wire::txn::slices::IN_FLIGHT;
use kv_wire::txn::{AddressedNotice, Call, Notice, Parts, TxnId};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Semaphore, oneshot};
use world::clock::{now, sleep, timeout};

/// Time between two checks for chores that come with age, and before one is tried again.
const TICK: Duration = Duration::from_millis(250);
/// The time of notices that go together. One shard that does not answer must not hold up the
/// others.
const SHARED: Duration = Duration::from_secs(1);

/// Runs until the future is dropped. Does nothing on a member that does not lead.
pub(super) async fn run(service: KvService, client: Cluster) {
    let notices = Batcher::new(Notices(client.clone()));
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
        for (chore, shards) in by_transaction(chores) {
            if begun.insert(chore) {
                running.push(janitor.execute(chore, shards));
            }
        }
    }
}

/// Makes one chore, which names the primary shard, of those that differ only in their shards.
fn by_transaction(chores: Vec<Chore>) -> BTreeMap<Chore, Vec<ShardId>> {
    let mut all = BTreeMap::<_, Vec<_>>::new();
    for chore in chores {
        let (chore, shard) = match chore {
            Chore::Ask(id, shard) => (Chore::Ask(id, id.primary), shard),
            Chore::Proceed(id, shard) => (Chore::Proceed(id, id.primary), shard),
            Chore::Finish(id) | Chore::Abort(id) => (chore, id.primary),
        };
        all.entry(chore).or_default().push(shard);
    }
    all
}

struct Janitor {
    service: KvService,
    client: Cluster,
    notices: Arc<Batcher<Notices>>,
    /// Large transactions take turns, so that other keys wait for few slices.
    turns: Semaphore,
}

/// Sends the notices for one group in one entry, whatever their transactions are.
struct Notices(Cluster);

impl BatchSender for Notices {
    type Destination = Option<GroupId>;
    /// The notices of one transaction, and the sender that reports which of them are confirmed.
    type Item = (Vec<AddressedNotice>, oneshot::Sender<Vec<bool>>);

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
        let notices = items.iter().flat_map(|(of_txn, _)| of_txn.iter().cloned());
        let client = self.0.with_timeout(SHARED);
        let mut confirmed = client.tell_all(notices.collect()).await.into_iter();
        for (of_txn, owner) in items {
            let _ = owner.send(confirmed.by_ref().take(of_txn.len()).collect());
        }
    }
}

impl Janitor {
    async fn next_chores(&self) -> Vec<Chore> {
        let KvService {
            replica, shared, ..
        } = &self.service;
        if !replica.is_leader() {
            while !replica.is_leader() {
                sleep(TICK).await;
            }
            return self.orphans().await;
        }
        let _ = timeout(TICK, shared.until_chores()).await;
        let query = Query::Chores(replica.log_time().unwrap_or(0));
        inspect(replica, query).await.unwrap_or_default()
    }

    /// The chores that abort the open transaction batches of earlier leaders. They would keep their
    /// keys until they are missed.
    async fn orphans(&self) -> Vec<Chore> {
        let all = (self.service.replica).read_typed(Query::Chores(u64::MAX / 2), SHARED);
        let all = all.await.ok().and_then(|(all, _)| all.try_into().ok());
        let mut all: Vec<Chore> = all.unwrap_or_default();
        all.retain(
            |chore| matches!(chore, Chore::Abort(id) if BatchLeaderQueue::is_txn_batch(*id)),
        );
        all
    }

    async fn execute(&self, chore: Chore, shards: Vec<ShardId>) -> Chore {
        let is_done = match chore {
            Chore::Finish(id) => self.finish_all(id).await,
            Chore::Abort(id) => self.tell(id.primary, id, Notice::Abort).await,
            Chore::Proceed(id, _) => self.proceed_all(id).await,
            Chore::Ask(id, _) => {
                let releases = shards.into_iter().map(|shard| (shard, id, Notice::Release));
                self.client.call(id.primary, Call::Ask(id)).await == Ok(StepReply::Over)
                    && self.tell_each(releases.collect()).await
            }
        };
        if !is_done {
            sleep(TICK).await;
        }
        chore
    }

    /// Returns whether nothing is left of a transaction in the shards that know its outcome.
    async fn proceed_all(&self, id: TxnId) -> bool {
        let replica = &self.service.replica;
        while replica.is_leader()
            && let Some(packs) = inspect::<Vec<Vec<ShardId>>>(replica, Query::Remains(id)).await
        {
            if packs.is_empty() {
                return true;
            }
            let each = Vec::from_iter(packs.iter().map(|pack| self.proceed_in(id, pack)));
            if join_all(each).await.contains(&false) {
                break;
            }
        }
        false
    }

    /// Returns whether these shards have advanced.
    async fn proceed_in(&self, id: TxnId, shards: &[ShardId]) -> bool {
        if let [shard] = shards {
            return self.proceed(id, *shard).await;
        }
        world::mark!("staged: several shards proceed in one entry");
        let _turn = self.turns.acquire().await;
        let notices = shards.iter().map(|shard| (*shard, id, Notice::Proceed));
        let (client, call) = (
            self.client.with_timeout(SHARED),
            Call::TellAll(notices.collect()),
        );
        matches!(
            client.call(shards[0], call).await,
            Ok(StepReply::Confirmed(_))
        )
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
                Some(Ok(StepReply::Stopped(_))) => {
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
        let finishes = parts
            .iter()
            .map(|(shard, part)| (*shard, id, Notice::Finish(part.clone())));
        let is_confirmed = self.tell_each(finishes.collect()).await;
        if is_confirmed {
            let own_group = Some(self.service.group);
            let others = parts
                .iter()
                .filter(|(shard, _)| self.client.group_of(**shard) != own_group);
            let changes = others.flat_map(|(_, part)| &part.changes);
            self.service
                .families
                .note(changes.map(|(key, _)| key), now());
        }
        is_confirmed && self.tell(id.primary, id, Notice::Forget).await
    }

    /// Whether all shards have confirmed their notices. Those of a group share entries.
    async fn tell_each(&self, notices: Vec<AddressedNotice>) -> bool {
        // Before its first request, the client knows the group of no shard.
        if self.client.config().await.is_err() {
            return false;
        }
        let mut groups = BTreeMap::<_, Vec<_>>::new();
        for notice in notices {
            let of_group = groups.entry(self.client.group_of(notice.0)).or_default();
            of_group.push(notice);
        }
        let mut each = Vec::new();
        for (group, of_group) in &groups {
            let tell = |notices: &[AddressedNotice]| self.tell_group(*group, notices.to_vec());
            each.extend(of_group.chunks(MAX_BATCH).map(tell));
        }
        let confirmed = join_all(each).await;
        !confirmed.contains(&false)
    }

    /// Whether a shard has confirmed a notice from its log.
    async fn tell(&self, shard: ShardId, id: TxnId, notice: Notice) -> bool {
        let group = self.client.group_of(shard);
        self.tell_group(group, vec![(shard, id, notice)]).await
    }

    /// Sends notices to shards that seem to be of one group, and returns whether all have confirmed
    /// them. A notice that the shared entry does not confirm is sent again by itself.
    async fn tell_group(&self, group: Option<GroupId>, notices: Vec<AddressedNotice>) -> bool {
        let (done, confirmed) = oneshot::channel();
        self.notices.add(group, (notices.clone(), done));
        let mut confirmed = confirmed.await.unwrap_or_default().into_iter();
        let open = notices
            .into_iter()
            .filter(|_| confirmed.next() != Some(true));
        let open = Vec::from_iter(open).into_iter();
        let alone = open.map(|(shard, id, notice)| self.client.call(shard, Call::Tell(id, notice)));
        let answers = join_all(Vec::from_iter(alone)).await;
        answers.iter().all(|answer| *answer == Ok(StepReply::Done))
    }
}
