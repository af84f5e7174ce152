//! Group commit: the writes of all connections for one group share a log entry, a sequence number
//! and a timer.
//!
//! Each connection adds one *share*: a run of writes, or the effects of scripts. The shares that
//! wait become one *step*: a request that is numbered in the session of one of their shards, and
//! becomes one log entry. It is retried under that number, and an unknown outcome reaches everybody
//! in it. The step is not taken back before its time is over, since a late copy of it could still
//! arrive. Only a share with more than the usual time is *revocable*: it is left out of further
//! copies when its client is gone. On the cluster port a step has no sequence number, unless it has
//! a [pop](crate::pops).
//!
//! Shares that [copy](Work::Copies) stored values have entries of their own. So other writes do not
//! wait until these are admitted, and quick writes do not raise the admission limit of slow ones.
//!
//! A run may have reads between its writes. The session stores their replies, and has little room.
//! So an entry gets only as many reads as would have fitted lately.

use super::{Recipient, ShardAddress, TimeClass};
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
use kv_wire::execute::reply_bytes;
use kv_wire::step::{
    AtomicWrite, MAX_RUN, Obstacle, SHARED_RUNS, Share, ShareResult, Step, StepReply, WriteResult,
    lone_read,
};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::pin::pin;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use tokio::sync::oneshot;
use world::admission::{Refusal, Request, Work};
use world::clock::{Duration, Instant, now, timeout};
use world::sync::lock;

/// After this long, stop sending other shards' writes through this shard's session. It may be
/// stuck.
const SLOW: Duration = Duration::from_millis(100);
/// The bytes that the replies to the reads of one entry are expected to have at most. That is half
/// of what a session stores for an entry.
const READ_BYTES: usize = 32 << 10;

/// The results of the first writes of a share. If the entry has not executed the whole share, the
/// second member has the retry reason and the remaining writes, which have had no effect.
pub(crate) type ShareOutcome = (Vec<WriteResult>, Option<(RetryReason, Vec<AtomicWrite>)>);

/// The caller that waits for the result of a share.
struct Owner {
    deadline: Instant,
    done: oneshot::Sender<Result<ShareOutcome, Failure>>,
}

impl Owner {
    fn reply(self, outcome: Result<ShareOutcome, Failure>) {
        let _ = self.done.send(outcome);
    }
}

/// A share that waits for an entry.
struct Item {
    share: Share,
    /// One of the share's shards. It is a candidate for the entry's session shard.
    shard: ShardId,
    owner: Owner,
}

struct Sender {
    own_group: Option<Arc<dyn OwnGroup>>,
    cluster: Cluster,
    /// The shards in whose sessions the last step was slow, and has had no answer.
    slow: Mutex<BTreeSet<ShardId>>,
    /// Most shares in an entry of copies, once such an entry has ended early. Each share that an
    /// entry does not reach costs its owner a round trip, so thousands of them would cost more than
    /// the copies.
    most_copies: Mutex<BTreeMap<Recipient, usize>>,
    /// The bytes that the reply to a read in an entry is expected to have.
    reply_bytes: AtomicUsize,
}

/// What the shares of one entry have in common.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Destination {
    to: Recipient,
    time: TimeClass,
    /// [`Work::Writes`] or [`Work::Copies`].
    work: Work,
}

/// How many of the writes are [`Work::Copies`].
fn count_copies(writes: &[AtomicWrite]) -> usize {
    let copies = |AtomicWrite(ops): &&AtomicWrite| overload::copies(ops);
    writes.iter().filter(copies).count()
}

/// The queues of shares that wait for a log entry. Clones use the same queues.
#[derive(Clone)]
pub(crate) struct Entries {
    batcher: Arc<Batcher<Sender>>,
    /// The timeout of an ordinary command, which bounds [`TimeClass::Usual`].
    timeout: Duration,
}

impl Entries {
    pub(crate) fn new(own_group: Option<Arc<dyn OwnGroup>>, cluster: Cluster) -> Entries {
        let timeout = cluster.timeout();
        let batcher = Batcher::new(Sender {
            own_group,
            cluster,
            slow: Mutex::default(),
            most_copies: Mutex::default(),
            reply_bytes: AtomicUsize::new(0),
        });
        Entries { batcher, timeout }
    }

    /// Executes a share in the next entry, and waits for its result. A connection has one share at
    /// a time.
    pub(crate) async fn execute(
        &self,
        address: ShardAddress,
        share: Share,
        deadline: Instant,
    ) -> Result<ShareOutcome, Failure> {
        let outcome = self.add(address, share, deadline).await;
        outcome.unwrap_or_else(|_| Err(Failure::server_stops()))
    }

    /// Queues a share for its group's next log entry, and returns the receiver of its result.
    pub(crate) fn add(
        &self,
        address: ShardAddress,
        share: Share,
        deadline: Instant,
    ) -> oneshot::Receiver<Result<ShareOutcome, Failure>> {
        let ShardAddress { to, shard } = address;
        let (done, receiver) = oneshot::channel();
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
        self.batcher.add(Destination { to, time, work }, item);
        receiver
    }
}

impl BatchSender for Sender {
    type Destination = Destination;
    type Item = Item;

    fn fit(&self, Destination { to, work, .. }: Destination, items: &VecDeque<Item>) -> usize {
        let (mut writes, mut ops, mut pops, mut bytes) = (0, 0, 0, 0);
        let (mut reads, reply_bytes) = (0, self.reply_bytes.load(Relaxed));
        let fits = |Item { share, .. }: &&Item| {
            let share_ops = || share.writes().iter().flat_map(|write| &write.0);
            writes += share.writes().len().max(1);
            ops +=
                share_ops().count() + share.effects().map_or(0, |effects| effects.read_set.len());
            // The session stores the replies of pops, and can hold only a few long ones.
            pops += share_ops()
                .filter_map(Op::words)
                .filter(|w| Words::returns_elements(w))
                .count();
            bytes += share.bytes();
            reads += share
                .writes()
                .iter()
                .filter(|write| lone_read(&write.0).is_some())
                .count();
            writes <= SHARED_RUNS * MAX_RUN
                && reads * reply_bytes <= READ_BYTES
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

    fn overlaps(&self) -> bool {
        self.cluster.has_zone()
    }

    async fn send(&self, destination: Destination, mut items: Vec<Item>) {
        let Destination { to, time, work } = destination;
        // Admission control is asked once for the whole entry.
        let request = self.request(destination, &items);
        let permit = match self.cluster.gate().enter(request).await {
            Ok(permit) => permit,
            Err(refusal) => {
                let tell = |item: Item| item.owner.reply(Err(refusal.into()));
                return items.into_iter().for_each(tell);
            }
        };
        let is_revocable = time != TimeClass::Usual;
        items.retain(|item| !item.owner.done.is_closed());
        // The entry has the earliest deadline of its owners. So a share with too little time is
        // refused now, or it could leave all of them with an unknown outcome.
        let margin = self.cluster.margin();
        let is_late = |item: &mut Item| item.owner.deadline < now() + margin;
        for item in items.extract_if(.., is_late) {
            let commands = item.share.writes().len().max(1);
            self.cluster.gate().note_refusal(work, commands);
            item.owner.reply(Err(Refusal::Overloaded.into()));
        }
        if items.is_empty() {
            return;
        }
        // The step goes in the session of one of its shards, and if possible not a stuck one.
        let session_shard = {
            let (slow, mut shards) = (lock(&self.slow), items.iter().map(|item| item.shard));
            shards
                .find(|shard| !slow.contains(shard))
                .unwrap_or(items[0].shard)
        };
        // After a change of leader only a session has the outcome of a pop. So on the cluster port,
        // an entry with a pop goes in a session too, if this group has the pop's shard.
        let is_pop = |AtomicWrite(ops): &AtomicWrite| pops::followed(ops).is_some();
        let has_pop =
            |item: &&Item| to == Recipient::Here && item.share.writes().iter().any(is_pop);
        let (to, session_shard) = match items.iter().find(has_pop).map(|item| item.shard) {
            Some(shard) if self.is_own_shard(shard).await => {
                (Recipient::Group(self.own_group().group()), shard)
            }
            Some(_) => {
                let tell = |Item { share, owner, .. }| {
                    let unsent = (RetryReason::Unshared, share.writes().to_vec());
                    owner.reply(Ok((Vec::new(), Some(unsent))))
                };
                return items.into_iter().for_each(tell);
            }
            None => (to, session_shard),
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
        // A revocable share is wanted while its token in `alive` lives, and the token is dropped
        // when the share's owner goes away.
        let revocable = owners.iter().filter(|_| is_revocable);
        let alive = Vec::from_iter(revocable.map(|_| Arc::new(())));
        let wanted = alive.iter().map(Arc::downgrade).collect();
        let departures = (owners.iter_mut().zip(alive)).map(|(owner, alive)| async move {
            owner.done.closed().await;
            drop(alive);
        });
        let answer = match to {
            Recipient::Here => {
                self.own_group()
                    .propose(session_shard, step.clone(), left)
                    .await
            }
            Recipient::Group(_) => tokio::select! {
                biased;
                // All owners are gone. An empty step will use up the sequence number.
                _ = join_all(departures), if is_revocable => return,
                answer = self.send_numbered(session_shard, RevocableStep { step: step.clone(), wanted }, left) => answer,
            },
        };
        // An entry ends early after writes that had much to do, and the rest is offered again. So
        // only the part that was executed counts as finished work.
        permit.finish(match &answer {
            Ok(StepReply::Shared(share_results)) => {
                if work == Work::Copies {
                    self.resize_copies(destination.to, share_results, &lengths);
                }
                self.note_replies(step.shares(), share_results);
                let done = |(written, obstacle): &ShareResult| {
                    written.len() + usize::from(*obstacle == Some(Obstacle::Heavy))
                };
                request.weight * share_results.iter().map(done).sum::<usize>() / request.commands
            }
            Ok(_) => request.weight,
            Err(_) => 0,
        });
        // Any failure but an unknown outcome means that no share has had an effect.
        let (results, late) = match answer {
            Ok(StepReply::Shared(share_results)) => (share_results, None),
            Err(unknown @ Failure::Unknown(..)) => {
                let tell = |owner: Owner| owner.reply(Err(unknown.clone()));
                return owners.into_iter().for_each(tell);
            }
            Err(Failure::Unavailable(why)) => (Vec::new(), Some(why)),
            _ => (Vec::new(), None),
        };
        // Each owner gets its results, and gets back the writes that it has to retry.
        let (mut results, mut writes) = (results.into_iter(), step.writes());
        for (owner, length) in owners.into_iter().zip(lengths) {
            let (written, reason) = match results.next() {
                Some((written, Some(obstacle))) => (written, Some(obstacle.into())),
                Some((written, None)) if written.len() < length.max(1) => {
                    (written, Some(RetryReason::Unreached))
                }
                Some((written, None)) => (written, None),
                None => (Vec::new(), Some(RetryReason::Unshared)),
            };
            let left = writes.by_ref().take(length).skip(written.len());
            let left: Vec<AtomicWrite> = left.cloned().collect();
            // After a timeout, only the owners that still have time retry.
            let is_late = |_: &&String| owner.deadline <= now() + LEAST_TIME;
            match late.as_ref().filter(is_late) {
                Some(why) => owner.reply(Err(Failure::unavailable(why))),
                None => owner.reply(Ok((written, reason.map(|reason| (reason, left))))),
            }
        }
    }
}

impl Sender {
    /// The request that an entry of these shares makes to admission control.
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

    /// Adapts the size of the next entries of copies: they may have twice as many shares as this
    /// one has got through. `lengths` has the number of writes in each of its shares.
    fn resize_copies(&self, to: Recipient, share_results: &[ShareResult], lengths: &[usize]) {
        let is_cut = |((written, obstacle), length): (&ShareResult, &usize)| {
            obstacle.is_none() && written.len() < *length
        };
        let mut most = lock(&self.most_copies);
        if let Some(reached) = share_results.iter().zip(lengths).position(is_cut) {
            most.insert(to, (2 * reached).max(2));
        } else if let Some(most) = most.get_mut(&to) {
            *most = (2 * share_results.len()).max(*most);
        }
    }

    /// Adapts the expected size of a read's reply to those of an entry. It rises at once, and falls
    /// slowly.
    fn note_replies(&self, shares: &[Share], share_results: &[ShareResult]) {
        let (mut reads, mut bytes) = (0_usize, 0_usize);
        for (share, (written, _)) in shares.iter().zip(share_results) {
            for (AtomicWrite(ops), result) in share.writes().iter().zip(written) {
                if let (Some(_), Ok(outcomes)) = (lone_read(ops), result) {
                    (reads, bytes) = (reads + 1, bytes + reply_bytes(outcomes));
                }
            }
        }
        if let Some(mean) = bytes.checked_div(reads) {
            world::mark!("read: it goes into the entry of the writes beside it");
            let earlier = self.reply_bytes.load(Relaxed);
            self.reply_bytes.store(mean.max(earlier * 3 / 4), Relaxed);
        }
    }

    /// Whether this server's group seems to have a shard. If the cached configuration disagrees,
    /// this refreshes it: nothing else on the cluster port does.
    async fn is_own_shard(&self, shard: ShardId) -> bool {
        if self.cluster.group_of(shard) == Some(self.own_group().group()) {
            return true;
        }
        self.cluster.refresh();
        self.own_group().serves(shard).await
    }

    fn own_group(&self) -> &dyn OwnGroup {
        self.own_group
            .as_deref()
            .expect("only a server has a cluster port")
    }

    /// Sends a step in the session of a shard, and marks that shard as slow if the answer takes
    /// long.
    async fn send_numbered(
        &self,
        session_shard: ShardId,
        step: RevocableStep,
        left: Duration,
    ) -> Result<StepReply, Failure> {
        let cluster = self.cluster.with_timeout(left);
        let mut stepping = pin!(cluster.revocable_step(session_shard, step));
        let answer = match timeout(SLOW, &mut stepping).await {
            Ok(answer) => answer,
            Err(_) => {
                lock(&self.slow).insert(session_shard);
                stepping.await
            }
        };
        if answer.is_ok() {
            lock(&self.slow).remove(&session_shard);
        }
        answer
    }
}
