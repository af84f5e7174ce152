//! What a coordinator does for a large transaction: it waits for room, and stages its changes.
//! `kv/docs/internals.md` has the rules.

use super::{Coordinator, LockingMode, RENEW, before_the_commit, refusal, tell};
use crate::cluster::lock_queue::WaitPolicy;
use crate::cluster::txn_deadline::LONG_RUN;
use crate::failure::Failure;
use ctrler_client::config::ShardId;
use futures_util::future::{join_all, try_join_all};
use kv_redis::channels::Note;
use kv_redis::level::ORDERED_STAGED_MESSAGES;
use kv_wire::capacity::{UNADMITTED_KEYS, are_many};
use kv_wire::step::{Obstacle, Step, StepReply};
use kv_wire::txn::workspace::Workspace;
use kv_wire::txn::{Claim, Notice, Part, Parts, TxnId, check_claims, slices};
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use tokio::task::JoinHandle;
use world::clock::{now, sleep, timeout};

/// Signs of life between two that prolong the transaction.
const PROLONG: u32 = 20;

/// Keeps a record alive, however long its coordinator computes, until this is dropped.
pub(super) struct Heartbeat(JoinHandle<()>);

impl Drop for Heartbeat {
    fn drop(&mut self) {
        self.0.abort();
    }
}

impl Coordinator<'_> {
    pub(super) fn count_keys(&self) -> usize {
        self.claims.values().map(|claim| claim.keys.len()).sum()
    }

    /// Chooses how the present claims are locked, and judges their limits.
    pub(super) async fn choose_way(&mut self) -> Result<(), Failure> {
        if are_many(self.count_keys()) || check_claims(&self.claims).is_err() {
            self.way = LockingMode::Sliced;
        }
        if self.way == LockingMode::Sliced {
            self.patience.lengthen().await;
            let checked = self.cluster.capacity().check_claims(&self.claims);
            checked.map_err(Failure::Invalid)?;
        }
        Ok(())
    }

    /// Waits for its turn, if it has many keys and none yet. It holds no locks.
    pub(super) async fn be_admitted(&mut self) -> bool {
        let keys = self.count_keys();
        if keys <= UNADMITTED_KEYS || self.turn.is_some() {
            return true;
        }
        self.patience.lengthen().await;
        let period = match self.way {
            LockingMode::Sliced => LONG_RUN,
            LockingMode::Usual => self.patience.step(),
        };
        self.turn = (self
            .cluster
            .inner
            .admission
            .turn(keys, period, &self.patience))
        .await;
        self.patience.progress();
        self.turn.is_some()
    }

    /// Whether it had to be admitted, and is no round.
    pub(super) fn is_large_and_alone(&self) -> bool {
        self.turn.is_some() && !matches!(self.waits, WaitPolicy::AsRound(_))
    }

    /// Takes the memory for its keys. Only one that `waits` for it may hold no locks.
    pub(super) async fn reserve(&mut self, waits: bool) -> bool {
        if self.way != LockingMode::Sliced {
            return true;
        }
        self.memory = None;
        let (all, keys) = (self.cluster.inner.keys.clone(), self.count_keys() as u32);
        let left = self
            .patience
            .long_deadline()
            .saturating_duration_since(now());
        self.memory = match waits {
            true => timeout(left, all.acquire_many_owned(keys))
                .await
                .ok()
                .and_then(Result::ok),
            false => all.try_acquire_many_owned(keys).ok(),
        };
        self.memory.is_some()
    }

    /// From now on the record of the present attempt lives by itself.
    pub(in crate::cluster) fn keep_alive(&self) {
        let Some(id) = self.locking.id() else {
            return;
        };
        let (cluster, patience) = (self.cluster.clone(), self.patience.clone());
        let beats = async move {
            let send = |notice| world::sync::spawn(tell(cluster.clone(), id, notice));
            for beat in (1..=PROLONG).cycle() {
                send(Notice::Renew);
                if beat == PROLONG && patience.may_go_on() {
                    send(Notice::Prolong);
                }
                sleep(RENEW).await;
            }
        };
        self.pulse
            .get_or_init(|| Heartbeat(world::sync::spawn(beats)));
    }

    /// Sends a step that locks or stages a slice.
    pub(super) async fn send_slice(
        &self,
        shard: ShardId,
        step: Arc<Step>,
    ) -> Result<StepReply, Failure> {
        let cluster = self.cluster.until(self.patience.deadline());
        (self.held.step(&cluster, shard, step).await).map_err(before_the_commit)
    }

    /// Stages all changes. Returns what is left for the commit. Unless `is_cut`, each
    /// shard gets one slice.
    pub(super) async fn stage(
        &mut self,
        id: TxnId,
        scratch: Workspace<'static>,
        parts: Parts,
        is_cut: bool,
    ) -> Result<Parts, Failure> {
        let capacity = self.cluster.capacity();
        let bytes = parts.values().map(|part| part.bytes()).sum();
        let notes = parts.values().flat_map(|part| &part.notes);
        let longest = notes.map(Note::bytes).max().unwrap_or(0);
        (capacity.check_bytes(bytes))
            .and(kv_wire::capacity::Capacity::ENTRY.check_bytes(longest))
            .map_err(Failure::Invalid)?;
        if bytes > slices::AT_ONCE * kv_thresholds::Threshold::SliceBytes.get() {
            self.patience.lengthen().await;
            self.keep_alive();
        }
        let lacks_level = is_cut && parts.values().any(|part| slices::needs_level_5(part)) && {
            let level = &self.cluster.inner.level;
            let has_it = level.has_reached(ORDERED_STAGED_MESSAGES, self.cluster.timeout() / 4);
            !self.alive(has_it).await
        };
        let (adds, empty) = (scratch.adds, Arc::<Part>::default());
        let left = parts.keys().map(|shard| (*shard, empty.clone())).collect();
        let (stored, mut groups) = (scratch.stored_lens(), BTreeMap::<_, Vec<_>>::new());
        for (shard, part) in parts {
            let slices = match (Arc::unwrap_or_clone(part), is_cut) {
                (part, true) if lacks_level => slices::of_part_by_channel(part, stored),
                (part, true) => slices::of_part(part, stored),
                (part, false) => slices::whole(part),
            };
            let group = groups.entry(self.cluster.group_of(shard)).or_default();
            group.push((shard, slices));
        }
        drop(scratch);
        let groups = groups.into_values().map(slices::of_group).collect();
        self.stage_all((id, adds), groups).await?;
        Ok(left)
    }

    /// Sends the slices of all groups side by side.
    pub(super) async fn stage_all(
        &mut self,
        of: (TxnId, bool),
        groups: Vec<Vec<(ShardId, slices::Slice)>>,
    ) -> Result<(), Failure> {
        let each = Vec::from_iter(groups.into_iter().map(|own| self.stage_in(of, own)));
        self.alive(try_join_all(each)).await.map(drop)
    }

    /// Sends the slices of a group in their order.
    async fn stage_in(
        &self,
        (id, adds): (TxnId, bool),
        slices: Vec<(ShardId, slices::Slice)>,
    ) -> Result<(), Failure> {
        let mut steps = VecDeque::from(slices::steps(slices));
        while let Some(slices) = steps.pop_front() {
            let home = slices[0].0;
            let step = Arc::new(Step::Stage { id, slices, adds });
            match (self.send_slice(home, step.clone()).await?, &*step) {
                (StepReply::Done, _) => self.patience.progress(),
                // A session follows its own shard wherever that moves.
                (StepReply::Stopped(Obstacle::Split), Step::Stage { slices, .. })
                    if slices.iter().any(|(shard, _)| *shard != home) =>
                {
                    let each = slices.chunk_by(|a, b| a.0 == b.0).rev();
                    each.for_each(|own| steps.push_front(own.to_vec()));
                    continue;
                }
                (other, _) => return Err(refusal(other)),
            }
            world::mark!("staged: its coordinator hears that a slice is kept");
        }
        Ok(())
    }

    /// Waits, for a while, until the shards have applied a large transaction that is committed. Its
    /// caller's next command would run out of time at the locks.
    pub(super) async fn until_applied(&self) {
        let cluster = self
            .cluster
            .with_timeout(RENEW + 2 * self.patience.elapsed());
        // A group finishes its light shards in their order, so the last stands for them all.
        let (mut awaited, mut light) = (Vec::new(), BTreeMap::new());
        for own @ (shard, claim) in &self.claims {
            match slices::is_light(claim) {
                true => drop(light.insert(self.cluster.group_of(*shard), own)),
                false => awaited.push(own),
            }
        }
        // Unlike a wait, a look keeps no place in the line, which would stop that command too.
        let last = |(shard, claim): (&ShardId, &Claim)| {
            let last = claim.keys.keys().next_back();
            let last = Claim {
                keys: last.map(|key| (key.clone(), false)).into_iter().collect(),
                ..Claim::default()
            };
            let (cluster, shard) = (&cluster, *shard);
            async move { cluster.look(shard, None, &last, 0).await }
        };
        awaited.extend(light.into_values());
        join_all(Vec::from_iter(awaited.into_iter().map(last))).await;
    }
}
