//! Hears what the awaited keys hold, with one request per group.
//!
//! Each key has one follower at a time, which alone may forget it. That is the task of its group,
//! or of its shard while the group is being found.

use super::queues::{UNSEEN, WaitQueues};
use bytes::Bytes;
use ctrler_client::config::{GroupId, ShardId};
use futures_util::future::select;
use kv_engine::Cluster;
use kv_wire::question::{AwaitedKeyState, Interest, MAX_QUESTIONS, Poll};
use kv_wire::slot;
use kv_wire::step::StepReply;
use kv_wire::txn::Call;
use std::collections::{BTreeMap, BTreeSet};
use std::pin::pin;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use tokio::sync::Notify;
use world::clock::{Duration, now, sleep, timeout};
use world::sync::{lock, spawn};

/// Pause after a request that has failed.
pub(in crate::redis) const PAUSE: Duration = Duration::from_millis(100);
/// Pause before keys are named to another leader.
const SHORT_PAUSE: Duration = Duration::from_millis(10);
/// Time between two checks for keys that nobody waits for.
const SWEEP: Duration = Duration::from_secs(1);
/// Most bytes of the keys that one interest adds, or removes, beyond the first.
const INTEREST_BYTES: usize = 1 << 20;

/// What wakes the task of a group, and the keys that are new to it.
type Inbox = (Arc<Notify>, Vec<Bytes>);

pub(super) struct Following {
    pub(super) queues: Mutex<WaitQueues>,
    /// The one that the commands use. It knows best where the leaders are.
    commands: Cluster,
    groups: Mutex<BTreeMap<GroupId, Inbox>>,
    /// The keys of the shards whose group is being found.
    strays: Mutex<BTreeMap<ShardId, Vec<Bytes>>>,
}

/// The keys that one leader has of this server.
struct Set {
    group: GroupId,
    /// The shard that its requests are sent to.
    target_shard: ShardId,
    shards: u32,
    id: u64,
    /// The number of the last interest that the leader has confirmed.
    number: AtomicU64,
    keys: Mutex<BTreeSet<Bytes>>,
    /// The keys that have left the set, and of whose removal the leader has not heard yet.
    removed: Mutex<Vec<Bytes>>,
}

impl Following {
    pub(super) fn new(commands: Cluster) -> Arc<Following> {
        let time = 4 * kv_wire::feed::HOLD;
        Arc::new(Following {
            queues: Mutex::default(),
            commands: commands.with_timeout(time),
            groups: Mutex::default(),
            strays: Mutex::default(),
        })
    }

    /// Finds a follower for a key that has none. The cluster has `shards`.
    pub(super) fn assign(self: &Arc<Self>, key: Bytes, shards: u32) {
        if lock(&self.queues).forget(&key) {
            return;
        }
        let target_shard = slot::shard(&key, shards);
        match self.commands.group_of(target_shard) {
            None => self.stray(key, shards),
            Some(group) => {
                let begin = || {
                    let notify = Arc::<Notify>::default();
                    spawn(
                        self.clone()
                            .follow_group(group, target_shard, shards, notify.clone()),
                    );
                    (notify, Vec::new())
                };
                let mut groups = lock(&self.groups);
                let (notify, new) = groups.entry(group).or_insert_with(begin);
                new.push(key);
                notify.notify_one();
            }
        }
    }

    fn stray(self: &Arc<Self>, key: Bytes, shards: u32) {
        let shard = slot::shard(&key, shards);
        let begin = || {
            spawn(self.clone().find_group(shard, shards));
            Vec::new()
        };
        lock(&self.strays)
            .entry(shard)
            .or_insert_with(begin)
            .push(key);
    }

    /// Any request that a shard answers shows the client its group.
    fn find_group(self: Arc<Self>, shard: ShardId, shards: u32) -> world::Boxed<'static, ()> {
        Box::pin(async move {
            world::mark!("blocked: the shard of an awaited key is looked for");
            sleep(SHORT_PAUSE).await;
            let any = Call::Await(Bytes::new(), UNSEEN);
            if self.commands.call(shard, any).await.is_err() {
                sleep(PAUSE).await;
            }
            let keys = lock(&self.strays).remove(&shard).unwrap_or_default();
            keys.into_iter().for_each(|key| self.assign(key, shards));
        })
    }

    /// Ends when the leader has lost the set, or nobody waits. Its keys then find other followers.
    fn follow_group(
        self: Arc<Self>,
        group: GroupId,
        target_shard: ShardId,
        shards: u32,
        notify: Arc<Notify>,
    ) -> world::Boxed<'static, ()> {
        Box::pin(async move {
            let set = Set {
                group,
                target_shard,
                shards,
                id: world::random::random_u64(),
                number: AtomicU64::new(0),
                keys: Mutex::default(),
                removed: Mutex::default(),
            };
            let added = self.take_new(&set);
            if self.name_keys(&set, added).await.is_some() {
                select(
                    pin!(self.keep_naming(&set, &notify)),
                    pin!(self.keep_polling(&set)),
                )
                .await;
            }
            let keys = std::mem::take(&mut *lock(&set.keys));
            if !keys.is_empty() {
                world::mark!("blocked: the awaited keys are named anew");
                sleep(SHORT_PAUSE).await;
            }
            let new = lock(&self.groups).remove(&group).unwrap_or_default().1;
            keys.into_iter()
                .chain(new)
                .for_each(|key| self.assign(key, shards));
        })
    }

    fn take_new(&self, set: &Set) -> Vec<Bytes> {
        let new = lock(&self.groups)
            .get_mut(&set.group)
            .map(|(_, new)| std::mem::take(new));
        lock(&set.keys).extend(new.iter().flatten().cloned());
        new.unwrap_or_default()
    }

    /// `None`: the set is of no more use.
    async fn call(&self, set: &Set, call: Call) -> Option<StepReply> {
        match self.commands.call(set.target_shard, call).await {
            Ok(_) if self.commands.group_of(set.target_shard) != Some(set.group) => None,
            Ok(answer) => Some(answer),
            // The leader takes no more awaited keys. It is asked again, and others may be gone by
            // then.
            Err(failure) if failure.is_final() => {
                sleep(SWEEP).await;
                None
            }
            Err(_) => None,
        }
    }

    /// Tells the leader of the keys that have left the set, and then of these.
    async fn name_keys(&self, set: &Set, mut added: Vec<Bytes>) -> Option<()> {
        let mut removed = std::mem::take(&mut *lock(&set.removed));
        while !added.is_empty() || !removed.is_empty() {
            let number = set.number.load(Relaxed) + 1;
            let interest = Interest {
                id: set.id,
                number,
                removed: some_of(&mut removed),
                added: if removed.is_empty() {
                    some_of(&mut added)
                } else {
                    Vec::new()
                },
            };
            let answer = self.call(set, Call::Interest(interest)).await?;
            (answer == StepReply::Done).then(|| set.number.store(number, Relaxed))?;
        }
        Some(())
    }

    async fn keep_naming(&self, set: &Set, notify: &Notify) -> Option<()> {
        let mut swept = now();
        loop {
            let _ = timeout(SWEEP, notify.notified()).await;
            if swept.elapsed() >= SWEEP {
                swept = now();
                let (mut queues, mut keys) = (lock(&self.queues), lock(&set.keys));
                let unwanted = queues.unwanted().filter(|key| keys.remove(*key));
                let unwanted: Vec<Bytes> = unwanted.cloned().collect();
                unwanted.iter().for_each(|key| _ = queues.forget(key));
                lock(&set.removed).extend(unwanted);
            }
            self.name_keys(set, self.take_new(set)).await?;
            lock(&set.keys).first()?;
        }
    }

    async fn keep_polling(self: &Arc<Self>, set: &Set) -> Option<()> {
        let mut heard = 0;
        loop {
            let (id, number) = (set.id, set.number.load(Relaxed));
            let StepReply::Changed(last, states) = self
                .call(
                    set,
                    Call::Poll(Poll {
                        id,
                        number,
                        last_change: heard,
                    }),
                )
                .await?
            else {
                return None;
            };
            heard = last;
            for (key, state) in states {
                match state {
                    _ if !lock(&set.keys).contains(&key) => {}
                    AwaitedKeyState::Here(seen, elements) => {
                        lock(&self.queues).saw(&key, seen, elements)
                    }
                    AwaitedKeyState::Elsewhere => {
                        lock(&set.keys).remove(&key);
                        lock(&set.removed).push(key.clone());
                        self.stray(key, set.shards);
                    }
                }
            }
        }
    }
}

/// Takes as many keys as one interest may have.
fn some_of(keys: &mut Vec<Bytes>) -> Vec<Bytes> {
    let mut bytes = 0;
    let fits = |key: &&Bytes| {
        let fits = bytes <= INTEREST_BYTES;
        bytes += key.len();
        fits
    };
    let count = keys
        .iter()
        .rev()
        .take(MAX_QUESTIONS)
        .take_while(fits)
        .count();
    keys.split_off(keys.len() - count)
}
