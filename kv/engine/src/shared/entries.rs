//! The writes of all connections for one group share a log entry, a session number and a timer.
//!
//! The step is repeated under its number like any other, and an unknown outcome reaches everybody
//! in it. It is not taken back before its time is over, since a late copy of it could still arrive.
//! Only a share with more than the usual time is left out of further copies when its client is
//! gone. On the cluster port a step has no number, unless it has a pop.
//!
//! Shares that [copy](Work::Copies) stored values have entries of their own, so that other writes
//! neither wait for their admission nor raise their limit.

use super::{Recipient, TimeClass};
use crate::batcher::{BatchSender, Batcher};
use crate::cluster::Cluster;
use crate::failure::Failure;
use crate::local::OwnGroup;
use crate::overload;
use crate::pops;
use crate::route::RetryReason;
use crate::timeouts::LEAST_TIME;
use crate::write_session::RevocableStep;
use ctrler_client::config::ShardId;
use futures_util::future::join_all;
use kv_redis::Words;
use kv_thresholds::Threshold;
use kv_wire::api::{MAX_BATCH, Op};
use kv_wire::step::{
    AtomicWrite, MAX_RUN, Obstacle, SHARED_RUNS, Share, ShareResult, Step, StepReply, WriteResult,
};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::pin::pin;
use std::sync::{Arc, Mutex};
use tokio::sync::oneshot;
use world::admission::{Refusal, Request, Work};
use world::clock::{Duration, Instant, now, timeout};
use world::sync::lock;

/// After this long, stop sending other shards' writes through this shard's session. It may be
/// stuck.
const SLOW: Duration = Duration::from_millis(100);

/// The results of the first writes of a share. With a stop, the others: they have had no effect.
pub(crate) type ShareOutcome = (Vec<WriteResult>, Option<(RetryReason, Vec<AtomicWrite>)>);

struct Owner {
    deadline: Instant,
    done: oneshot::Sender<Result<ShareOutcome, Failure>>,
}

impl Owner {
    fn tell(self, carried: Result<ShareOutcome, Failure>) {
        let _ = self.done.send(carried);
    }
}

struct Item {
    share: Share,
    /// One of its shards.
    shard: ShardId,
    owner: Owner,
}

struct Sender {
    own: Option<Arc<dyn OwnGroup>>,
    cluster: Cluster,
    /// The homes whose last step was slow, and has had no answer.
    slow: Mutex<BTreeSet<ShardId>>,
    /// Most shares in an entry of copies, once one has ended early. Each share that an entry does
    /// not reach costs its owner a round trip, so thousands of them would cost more than the
    /// copies.
    most_copies: Mutex<BTreeMap<Recipient, usize>>,
}

/// What the shares of one entry have in common.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Destination {
    to: Recipient,
    time: TimeClass,
    /// [`Work::Writes`] or [`Work::Copies`].
    work: Work,
}

/// The number of the writes that are [`Work::Copies`].
fn count_copies(writes: &[AtomicWrite]) -> usize {
    let copies = |AtomicWrite(ops): &&AtomicWrite| overload::copies(ops);
    writes.iter().filter(copies).count()
}

#[derive(Clone)]
pub(crate) struct Entries {
    gatherer: Arc<Batcher<Sender>>,
    /// The timeout of an ordinary command, which bounds [`TimeClass::Usual`].
    timeout: Duration,
}

impl Entries {
    pub(crate) fn new(own: Option<Arc<dyn OwnGroup>>, cluster: Cluster) -> Entries {
        let timeout = cluster.timeout();
        let gatherer = Batcher::new(Sender {
            own,
            cluster,
            slow: Mutex::default(),
            most_copies: Mutex::default(),
        });
        Entries { gatherer, timeout }
    }

    /// Carries out a share, of which `shard` is one shard. A connection has one at a time.
    pub(crate) async fn carry(
        &self,
        to: (Recipient, ShardId),
        share: Share,
        deadline: Instant,
    ) -> Result<ShareOutcome, Failure> {
        let carried = self.add(to, share, deadline).await;
        carried.unwrap_or_else(|_| Err(Failure::server_stops()))
    }

    /// Queues a share as [`Entries::carry`] does, and returns the receiver of its result.
    pub(crate) fn add(
        &self,
        (to, shard): (Recipient, ShardId),
        share: Share,
        deadline: Instant,
    ) -> oneshot::Receiver<Result<ShareOutcome, Failure>> {
        let (done, carried) = oneshot::channel();
        let time = TimeClass::of(deadline, self.timeout);
        let work = match count_copies(share.writes()) {
            0 => Work::Writes,
            _ => Work::Copies,
        };
        let owner = Owner { deadline, done };
        let item = Item {
            share,
            shard,
            owner,
        };
        self.gatherer.add(Destination { to, time, work }, item);
        carried
    }
}

impl BatchSender for Sender {
    type Destination = Destination;
    type Item = Item;

    fn fit(&self, Destination { to, work, .. }: Destination, items: &VecDeque<Item>) -> usize {
        let (mut writes, mut ops, mut pops, mut bytes) = (0, 0, 0, 0);
        let fits = |Item { share, .. }: &&Item| {
            let all = || share.writes().iter().flat_map(|write| &write.0);
            writes += share.writes().len().max(1);
            ops += all().count() + share.effects().map_or(0, |effects| effects.seen.len());
            // The session keeps their replies, and has room for few long ones.
            pops += all()
                .filter_map(Op::words)
                .filter(|w| Words::returns_elements(w))
                .count();
            bytes += share.bytes();
            writes <= SHARED_RUNS * MAX_RUN
                && ops <= SHARED_RUNS * MAX_BATCH
                && pops <= SHARED_RUNS * Threshold::RunPops.get()
                && bytes <= Threshold::SharedRunBytes.get()
        };
        let most = match work {
            Work::Copies => lock(&self.most_copies).get(&to).copied(),
            _ => None,
        };
        let first = items.iter().take(most.unwrap_or(usize::MAX));
        first.take_while(fits).count()
    }

    async fn send(&self, destination: Destination, mut items: Vec<Item>) {
        let Destination { to, time, work } = destination;
        let request = self.request(destination, &items);
        let permit = match self.cluster.gate().enter(request).await {
            Ok(permit) => permit,
            Err(refusal) => {
                let tell = |item: Item| item.owner.tell(Err(refusal.into()));
                return items.into_iter().for_each(tell);
            }
        };
        let is_revocable = time != TimeClass::Usual;
        items.retain(|item| !item.owner.done.is_closed());
        // The entry has the time of its most hurried owner.
        let margin = self.cluster.margin();
        let is_late = |item: &mut Item| item.owner.deadline < now() + margin;
        for item in items.extract_if(.., is_late) {
            let commands = item.share.writes().len().max(1);
            self.cluster.gate().note_refusal(work, commands);
            item.owner.tell(Err(Refusal::Overloaded.into()));
        }
        if items.is_empty() {
            return;
        }
        let home = {
            let (slow, mut shards) = (lock(&self.slow), items.iter().map(|item| item.shard));
            shards
                .find(|shard| !slow.contains(shard))
                .unwrap_or(items[0].shard)
        };
        // After a change of leader only a session has the outcome of a pop.
        let is_pop = |AtomicWrite(ops): &AtomicWrite| pops::followed(ops).is_some();
        let has_pop =
            |item: &&Item| to == Recipient::Here && item.share.writes().iter().any(is_pop);
        let (to, home) = match items.iter().find(has_pop).map(|item| item.shard) {
            Some(shard) if self.is_own(shard).await => {
                (Recipient::Group(self.own().group()), shard)
            }
            Some(_) => {
                let tell = |Item { share, owner, .. }| {
                    let unsent = (RetryReason::Unshared, share.writes().to_vec());
                    owner.tell(Ok((Vec::new(), Some(unsent))))
                };
                return items.into_iter().for_each(tell);
            }
            None => (to, home),
        };
        let split = |item: Item| (item.share, item.owner);
        let (shares, mut owners): (Vec<_>, Vec<_>) = items.into_iter().map(split).unzip();
        if shares.len() > 1 {
            world::mark!("write: several connections share an entry");
        }
        let lengths: Vec<usize> = shares.iter().map(|share| share.writes().len()).collect();
        let step = Arc::new(Step::Shared(shares));
        let first = owners.iter().map(|owner| owner.deadline).min();
        let left = first.map_or(Duration::ZERO, |at| at.saturating_duration_since(now()));
        let revocable = owners.iter().filter(|_| is_revocable);
        let alive = Vec::from_iter(revocable.map(|_| Arc::new(())));
        let wanted = alive.iter().map(Arc::downgrade).collect();
        let departures = (owners.iter_mut().zip(alive)).map(|(owner, alive)| async move {
            owner.done.closed().await;
            drop(alive);
        });
        let answer = match to {
            Recipient::Here => self.own().propose(home, step.clone(), left).await,
            Recipient::Group(_) => tokio::select! {
                biased;
                // An empty step takes its number.
                _ = join_all(departures), if is_revocable => return,
                answer = self.send_numbered(home, RevocableStep { step: step.clone(), wanted }, left) => answer,
            },
        };
        // An entry ends early after writes that have had much to do. The rest is offered again.
        permit.finish(match &answer {
            Ok(StepReply::Shared(all)) => {
                if work == Work::Copies {
                    self.resize_copies(destination.to, all, &lengths);
                }
                let done = |(written, obstacle): &ShareResult| {
                    written.len() + usize::from(*obstacle == Some(Obstacle::Heavy))
                };
                request.weight * all.iter().map(done).sum::<usize>() / request.commands
            }
            Ok(_) => request.weight,
            Err(_) => 0,
        });
        let (results, late) = match answer {
            Ok(StepReply::Shared(all)) => (all, None),
            Err(unknown @ Failure::Unknown(..)) => {
                let tell = |owner: Owner| owner.tell(Err(unknown.clone()));
                return owners.into_iter().for_each(tell);
            }
            Err(Failure::Unavailable(why)) => (Vec::new(), Some(why)),
            _ => (Vec::new(), None),
        };
        let (mut results, mut writes) = (results.into_iter(), step.writes());
        for (owner, length) in owners.into_iter().zip(lengths) {
            let (written, stop) = match results.next() {
                Some((written, Some(obstacle))) => (written, Some(obstacle.into())),
                Some((written, None)) if written.len() < length.max(1) => {
                    (written, Some(RetryReason::Unreached))
                }
                Some((written, None)) => (written, None),
                None => (Vec::new(), Some(RetryReason::Unshared)),
            };
            let left = writes.by_ref().take(length).skip(written.len());
            let left: Vec<AtomicWrite> = left.cloned().collect();
            let is_late = |_: &&String| owner.deadline <= now() + LEAST_TIME;
            match late.as_ref().filter(is_late) {
                Some(why) => owner.tell(Err(Failure::unavailable(why))),
                None => owner.tell(Ok((written, stop.map(|stop| (stop, left))))),
            }
        }
    }
}

impl Sender {
    /// What an entry asks of the gate.
    fn request(&self, Destination { to, work, .. }: Destination, items: &[Item]) -> Request {
        let shares = || items.iter().map(|item| &item.share);
        let commands = shares().map(|share| share.writes().len().max(1)).sum();
        let deadline = items.iter().map(|item| item.owner.deadline).min();
        let (class, timeout) = (to.class(work), self.cluster.timeout());
        let weight = match work {
            Work::Copies => shares().map(Share::writes).map(count_copies).sum(),
            _ => overload::write_weight(commands, shares().map(Share::bytes).sum()),
        };
        Request {
            weight,
            ..overload::request(class, commands, timeout, deadline.unwrap_or_else(now))
        }
    }

    /// Lets the next entries of copies have twice as many shares as one has got through. `lengths`
    /// are the numbers of the writes in its shares.
    fn resize_copies(&self, to: Recipient, all: &[ShareResult], lengths: &[usize]) {
        let is_cut = |((written, obstacle), length): (&ShareResult, &usize)| {
            obstacle.is_none() && written.len() < *length
        };
        let mut most = lock(&self.most_copies);
        if let Some(reached) = all.iter().zip(lengths).position(is_cut) {
            most.insert(to, (2 * reached).max(2));
        } else if let Some(most) = most.get_mut(&to) {
            *most = (2 * all.len()).max(*most);
        }
    }

    /// Whether this server's group seems to have a shard. Nothing else on the cluster port keeps
    /// the configuration of the engine fresh.
    async fn is_own(&self, shard: ShardId) -> bool {
        if self.cluster.group_of(shard) == Some(self.own().group()) {
            return true;
        }
        self.cluster.refresh();
        self.own().serves(shard).await
    }

    fn own(&self) -> &dyn OwnGroup {
        self.own
            .as_deref()
            .expect("only a server has a cluster port")
    }

    async fn send_numbered(
        &self,
        home: ShardId,
        step: RevocableStep,
        left: Duration,
    ) -> Result<StepReply, Failure> {
        let cluster = self.cluster.with_timeout(left);
        let mut stepping = pin!(cluster.revocable_step(home, step));
        let answer = match timeout(SLOW, &mut stepping).await {
            Ok(answer) => answer,
            Err(_) => {
                lock(&self.slow).insert(home);
                stepping.await
            }
        };
        if answer.is_ok() {
            lock(&self.slow).remove(&home);
        }
        answer
    }
}
