//! The writes of all connections for one group share a log entry, a session number and a timer.
//!
//! The step is repeated under its number like any other, and an unknown outcome reaches everybody
//! in it. It is not taken back before its time is over, since a late copy of it could still arrive.
//! Only the blocking pop of a client that is gone is left out of its further copies. On the cluster
//! port a step has no number, unless it has a pop.

use super::{PATIENT, To};
use crate::cluster::Cluster;
use crate::failure::Failure;
use crate::gather::{Carrier, Gatherer};
use crate::local::OwnGroup;
use crate::pops;
use crate::route::Stop;
use crate::router::Novelty;
use crate::stream::Revocable;
use crate::timeouts::LEAST_TIME;
use ctrler_client::config::ShardId;
use futures_util::future::join_all;
use kv_redis::Words;
use kv_thresholds::Threshold;
use kv_wire::api::{MAX_BATCH, Op};
use kv_wire::step::{Batch, MAX_RUN, Ran, SHARED_RUNS, Share, Step, Stepped, Written};
use std::collections::{BTreeSet, VecDeque};
use std::pin::pin;
use std::sync::{Arc, Mutex, Weak};
use tokio::sync::oneshot;
use world::clock::{Duration, Instant, now, timeout};
use world::sync::lock;

/// After this long, stop sending other shards' writes through this shard's session. It may be
/// stuck.
const SLOW: Duration = Duration::from_millis(100);

/// The results of the first writes of a share. With a stop, the others: they have had no effect.
pub(crate) type Carried = (Vec<Written>, Option<(Stop, Vec<Batch>)>);

struct Owner {
    deadline: Instant,
    done: oneshot::Sender<Result<Carried, Failure>>,
    /// Of a blocking pop. It lives as long as its command.
    wanted: Option<Weak<()>>,
}

impl Owner {
    fn tell(self, carried: Result<Carried, Failure>) {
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
}

#[derive(Clone)]
pub(crate) struct Entries(Arc<Gatherer<Sender>>);

impl Entries {
    pub(crate) fn new(own: Option<Arc<dyn OwnGroup>>, cluster: Cluster) -> Entries {
        let slow = Mutex::default();
        Entries(Gatherer::new(Sender { own, cluster, slow }))
    }

    /// Carries out a share, of which `shard` is one shard. A connection has one at a time.
    pub(crate) async fn carry(
        &self,
        to: (To, ShardId),
        share: Share,
        deadline: Instant,
    ) -> Result<Carried, Failure> {
        // A step has the time of its most hurried owner, which is too little for a blocking pop.
        let wanted = (deadline > now() + PATIENT).then(|| Arc::new(()));
        let carried = self.add(to, share, deadline, wanted.as_ref().map(Arc::downgrade));
        carried
            .await
            .unwrap_or_else(|_| Err(Failure::server_stops()))
    }

    /// The same without a future. `wanted`: it is a blocking pop, and lives as long as this.
    pub(crate) fn add(
        &self,
        (to, shard): (To, ShardId),
        share: Share,
        deadline: Instant,
        wanted: Option<Weak<()>>,
    ) -> oneshot::Receiver<Result<Carried, Failure>> {
        let ((done, carried), is_patient) = (oneshot::channel(), wanted.is_some());
        let owner = Owner {
            deadline,
            done,
            wanted,
        };
        let item = Item {
            share,
            shard,
            owner,
        };
        self.0.add((to, is_patient), item);
        carried
    }
}

impl Carrier for Sender {
    type Destination = (To, bool);
    type Item = Item;

    fn fit(&self, (to, _): (To, bool), items: &VecDeque<Item>) -> usize {
        let runs = if self.has_level_4(to, items[0].shard) {
            SHARED_RUNS
        } else {
            1
        };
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
            writes <= runs * MAX_RUN
                && ops <= runs * MAX_BATCH
                && pops <= SHARED_RUNS * Threshold::RunPops.get()
                && bytes <= Threshold::SharedRunBytes.get()
        };
        items.iter().take_while(fits).count()
    }

    async fn send(&self, (to, are_pops): (To, bool), mut items: Vec<Item>) {
        items.retain(|item| !(are_pops && item.owner.done.is_closed()));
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
        let pops_here = |item: &&Item| {
            let is_pop = |Batch(ops): &Batch| pops::followed(ops).is_some();
            (to == To::Here && item.share.writes().iter().any(is_pop))
                && self.cluster.group_of(item.shard) == Some(self.own().group())
        };
        let (to, home) = match items.iter().find(pops_here) {
            Some(item) => (To::Group(self.own().group()), item.shard),
            None => (to, home),
        };
        let split = |item: Item| (item.share, item.owner);
        let (shares, mut owners): (Vec<_>, Vec<_>) = items.into_iter().map(split).unzip();
        if shares.len() > 1 {
            world::mark!("write: several connections share an entry");
        }
        // Level 3 has only runs, which end at the first obstacle. Effects then have no result.
        let lengths: Vec<usize> = shares.iter().map(|share| share.writes().len()).collect();
        let step = Arc::new(match self.has_level_4(to, home) {
            true => Step::Shared(shares),
            false => Step::Run(shares.iter().flat_map(Share::writes).cloned().collect()),
        });
        let first = owners.iter().map(|owner| owner.deadline).min();
        let left = first.map_or(Duration::ZERO, |at| at.saturating_duration_since(now()));
        let wanted = owners
            .iter()
            .map_while(|owner| owner.wanted.clone())
            .collect();
        let answer = match to {
            To::Here => self.own().propose(home, step.clone(), left).await,
            To::Group(_) => tokio::select! {
                biased;
                answer = self.send_numbered(home, Revocable { step: step.clone(), wanted }, left) => answer,
                // An empty step takes its number.
                _ = join_all(owners.iter_mut().map(|owner| owner.done.closed())), if are_pops => return,
            },
        };
        let (results, late) = match answer {
            Ok(Stepped::Shared(all)) => (all, None),
            Ok(Stepped::Ran(written, obstacle)) => (divide((written, obstacle), &lengths), None),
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
                    (written, Some(Stop::Unreached))
                }
                Some((written, None)) => (written, None),
                None => (Vec::new(), Some(Stop::Unshared)),
            };
            let left = writes.by_ref().take(length).skip(written.len());
            let left: Vec<Batch> = left.cloned().collect();
            let is_late = |_: &&String| owner.deadline <= now() + LEAST_TIME;
            match late.as_ref().filter(is_late) {
                Some(why) => owner.tell(Err(Failure::unavailable(why))),
                None => owner.tell(Ok((written, stop.map(|stop| (stop, left))))),
            }
        }
    }
}

impl Sender {
    fn has_level_4(&self, to: To, shard: ShardId) -> bool {
        match to {
            To::Here => self.own().level() >= 4,
            To::Group(_) => self.cluster.may_have(shard, Novelty::Level4),
        }
    }

    fn own(&self) -> &dyn OwnGroup {
        self.own
            .as_deref()
            .expect("only a server has a cluster port")
    }

    async fn send_numbered(
        &self,
        home: ShardId,
        step: Revocable,
        left: Duration,
    ) -> Result<Stepped, Failure> {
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

/// The results of one run, for the runs of these lengths that it was made of.
fn divide((written, mut obstacle): Ran, lengths: &[usize]) -> Vec<Ran> {
    let mut written = written.into_iter();
    let own = |length: &usize| {
        let own: Vec<Written> = written.by_ref().take(*length).collect();
        let obstacle = obstacle.take_if(|_| own.len() < *length);
        (own, obstacle)
    };
    lengths.iter().map(own).collect()
}
