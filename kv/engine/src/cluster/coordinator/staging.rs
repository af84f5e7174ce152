//! What a coordinator does only for a large transaction.
//!
//! Before it locks, such a transaction waits for admission and for memory. While it runs, a
//! background task renews its record. And if its changes are too large for the commit's log entry,
//! it first *stages* them: the shards store them in slices, invisibly, and apply them after the
//! commit. `kv/docs/internals.md` has the rules.

use super::{
    Coordinator, HEARTBEAT_INTERVAL, LockingMode, before_the_commit, refusal, send_heartbeat,
};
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

/// Every so many heartbeats, one also extends the time that the transaction may last in all.
const PROLONG_EVERY: u32 = 20;

/// A task that renews a transaction's record until this is dropped, however long the coordinator
/// computes.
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

    /// Switches to sliced locking if the present claims are too large for one log entry, and then
    /// checks them against the coordinator's limits.
    pub(super) async fn choose_locking_mode(&mut self) -> Result<(), Failure> {
        if are_many(self.count_keys()) || check_claims(&self.claims).is_err() {
            self.locking_mode = LockingMode::Sliced;
        }
        if self.locking_mode == LockingMode::Sliced {
            self.txn_deadline.lengthen().await;
            let checked = self.cluster.capacity().check_claims(&self.claims);
            checked.map_err(Failure::Invalid)?;
        }
        Ok(())
    }

    /// Waits for admission, if the transaction has many keys and is not admitted yet. It must hold
    /// no locks. `false` means that it has waited in vain.
    pub(super) async fn await_admission(&mut self) -> bool {
        let keys = self.count_keys();
        if keys <= UNADMITTED_KEYS || self.admission_permit.is_some() {
            return true;
        }
        self.txn_deadline.lengthen().await;
        let period = match self.locking_mode {
            LockingMode::Sliced => LONG_RUN,
            LockingMode::Usual => self.txn_deadline.step(),
        };
        self.admission_permit =
            (self
                .cluster
                .inner
                .admission
                .admit(keys, period, &self.txn_deadline))
            .await;
        self.txn_deadline.progress();
        self.admission_permit.is_some()
    }

    /// Whether the transaction needed admission, and is not a transaction batch.
    pub(super) fn is_large_and_alone(&self) -> bool {
        self.admission_permit.is_some() && !matches!(self.wait_policy, WaitPolicy::AsBatch(_))
    }

    /// Reserves memory for the keys of a sliced transaction, and returns whether it has it.
    /// `may_wait` must be `false` while the transaction holds locks.
    pub(super) async fn reserve(&mut self, may_wait: bool) -> bool {
        if self.locking_mode != LockingMode::Sliced {
            return true;
        }
        // The old reservation is given back first, because the new one covers all keys.
        self.key_permits = None;
        let (semaphore, keys) = (
            self.cluster.inner.key_permits.clone(),
            self.count_keys() as u32,
        );
        let left = self
            .txn_deadline
            .long_deadline()
            .saturating_duration_since(now());
        self.key_permits = match may_wait {
            true => timeout(left, semaphore.acquire_many_owned(keys))
                .await
                .ok()
                .and_then(Result::ok),
            false => semaphore.try_acquire_many_owned(keys).ok(),
        };
        self.key_permits.is_some()
    }

    /// Starts the [`Heartbeat`] of the present attempt, unless it runs already.
    pub(in crate::cluster) fn start_heartbeat(&self) {
        let Some(id) = self.locking.id() else {
            return;
        };
        let (cluster, txn_deadline) = (self.cluster.clone(), self.txn_deadline.clone());
        let beats = async move {
            let send = |notice| world::sync::spawn(send_heartbeat(cluster.clone(), id, notice));
            for beat in (1..=PROLONG_EVERY).cycle() {
                send(Notice::Renew);
                if beat == PROLONG_EVERY && txn_deadline.may_go_on() {
                    send(Notice::Prolong);
                }
                sleep(HEARTBEAT_INTERVAL).await;
            }
        };
        self.heartbeat
            .get_or_init(|| Heartbeat(world::sync::spawn(beats)));
    }

    /// Sends a step that locks or stages a slice.
    pub(super) async fn send_slice(
        &self,
        shard: ShardId,
        step: Arc<Step>,
    ) -> Result<StepReply, Failure> {
        let cluster = self.cluster.until(self.txn_deadline.deadline());
        (self.held.step(&cluster, shard, step).await).map_err(before_the_commit)
    }

    /// Stages all changes, and returns what is left for the commit: an empty *part*, or write set,
    /// for each shard. With `is_cut` the changes are cut into slices, and otherwise each shard gets
    /// one slice.
    pub(super) async fn stage(
        &mut self,
        id: TxnId,
        workspace: Workspace<'static>,
        parts: Parts,
        is_cut: bool,
    ) -> Result<Parts, Failure> {
        let capacity = self.cluster.capacity();
        let bytes = parts.values().map(|part| part.bytes()).sum();
        let notes = parts.values().flat_map(|part| &part.notes);
        let longest = notes.map(Note::bytes).max().unwrap_or(0);
        // A message cannot be cut, so each must fit into one log entry.
        (capacity.check_bytes(bytes))
            .and(kv_wire::capacity::Capacity::ENTRY.check_bytes(longest))
            .map_err(Failure::Invalid)?;
        if bytes > slices::AT_ONCE * kv_thresholds::Threshold::SliceBytes.get() {
            self.txn_deadline.lengthen().await;
            self.start_heartbeat();
        }
        // Only newer groups can stage messages in the order in which they were published. For older
        // ones they are sorted by channel.
        let lacks_level = is_cut && parts.values().any(|part| slices::needs_level_5(part)) && {
            let level = &self.cluster.inner.level;
            let has_it = level.has_reached(ORDERED_STAGED_MESSAGES, self.cluster.timeout() / 4);
            !self.while_renewing(has_it).await
        };
        // `adds`: the transaction does more than move data or change TTLs.
        let (adds, empty) = (workspace.adds, Arc::<Part>::default());
        let empty_parts = parts.keys().map(|shard| (*shard, empty.clone())).collect();
        let (stored, mut groups) = (workspace.stored_lens(), BTreeMap::<_, Vec<_>>::new());
        for (shard, part) in parts {
            let slices = match (Arc::unwrap_or_clone(part), is_cut) {
                (part, true) if lacks_level => slices::of_part_by_channel(part, stored),
                (part, true) => slices::of_part(part, stored),
                (part, false) => slices::whole(part),
            };
            let group = groups.entry(self.cluster.group_of(shard)).or_default();
            group.push((shard, slices));
        }
        // Free the workspace's memory before the round trips.
        drop(workspace);
        let groups = groups.into_values().map(slices::of_group).collect();
        self.stage_all(id, adds, groups).await?;
        Ok(empty_parts)
    }

    /// Stages the slices of all groups in parallel. `adds` says that the transaction does more than
    /// move data or change TTLs.
    pub(super) async fn stage_all(
        &mut self,
        id: TxnId,
        adds: bool,
        groups: Vec<Vec<(ShardId, slices::Slice)>>,
    ) -> Result<(), Failure> {
        let each = Vec::from_iter(
            groups
                .into_iter()
                .map(|slices| self.stage_in_group(id, adds, slices)),
        );
        self.while_renewing(try_join_all(each)).await.map(drop)
    }

    /// Stages the slices of one group in their order.
    async fn stage_in_group(
        &self,
        id: TxnId,
        adds: bool,
        slices: Vec<(ShardId, slices::Slice)>,
    ) -> Result<(), Failure> {
        let mut steps = VecDeque::from(slices::steps(slices));
        while let Some(slices) = steps.pop_front() {
            let session_shard = slices[0].0;
            let step = Arc::new(Step::Stage { id, slices, adds });
            match (self.send_slice(session_shard, step.clone()).await?, &*step) {
                (StepReply::Done, _) => self.txn_deadline.progress(),
                // The step's shards are no longer in one group, and it has staged nothing. Send it
                // again shard by shard, since a session follows its own shard wherever that moves.
                (StepReply::Stopped(Obstacle::Split), Step::Stage { slices, .. })
                    if slices.iter().any(|(shard, _)| *shard != session_shard) =>
                {
                    let each = slices.chunk_by(|a, b| a.0 == b.0).rev();
                    each.for_each(|shard_slices| steps.push_front(shard_slices.to_vec()));
                    continue;
                }
                (other, _) => return Err(refusal(other)),
            }
            world::mark!("staged: its coordinator hears that a slice is kept");
        }
        Ok(())
    }

    /// Waits, for a limited time, until the shards have applied a large committed transaction.
    /// Otherwise the caller's next command would run out of time at the remaining locks.
    pub(super) async fn until_applied(&self) {
        let cluster = self
            .cluster
            .with_timeout(HEARTBEAT_INTERVAL + 2 * self.txn_deadline.elapsed());
        // A *light* shard has so few keys that it shares requests with others. A group finishes
        // those in their order, so the last stands for them all.
        let (mut awaited, mut light) = (Vec::new(), BTreeMap::new());
        for entry @ (shard, claim) in &self.claims {
            match slices::is_light(claim) {
                true => drop(light.insert(self.cluster.group_of(*shard), entry)),
                false => awaited.push(entry),
            }
        }
        // Keys are freed in their order, and a read waits until its key is free. So this reads the
        // last key, with no lock holder and without its value. Unlike a poll, a read takes no place
        // in the lock queue, which would hold up the caller's next command too.
        let last = |(shard, claim): (&ShardId, &Claim)| {
            let last = claim.keys.keys().next_back();
            let last = Claim {
                keys: last.map(|key| (key.clone(), false)).into_iter().collect(),
                ..Claim::default()
            };
            let (cluster, shard) = (&cluster, *shard);
            async move { cluster.read_keys(shard, None, &last, 0).await }
        };
        awaited.extend(light.into_values());
        join_all(Vec::from_iter(awaited.into_iter().map(last))).await;
    }
}
