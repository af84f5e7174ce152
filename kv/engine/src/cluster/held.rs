//! Ties locks to the life of their coordinator, so that a cancelled command does not leave its keys
//! locked. The leaders' timeouts are only for coordinators that are dead or out of reach.
//!
//! A coordinator sends every step that locks through [`HeldLocks`]. When it ends an attempt, or is
//! dropped:
//!
//! - The locks whose grants it has received are released.
//! - If a request for locks is unanswered, the session finds out its outcome, and a late grant is
//!   released.
//! - If its commit is unanswered, the record is aborted if it is still open. The locks are released
//!   only if the record is gone then.

use super::Cluster;
use super::cleanup::Cleanup;
use crate::failure::Failure;
use crate::write_handle::OnWithdrawal;
use ctrler_client::config::ShardId;
use futures_util::future::join_all;
use kv_wire::api::MAX_BATCH;
use kv_wire::step::{Step, StepReply};
use kv_wire::txn::{AddressedNotice, Call, Fact, Notice, TxnId};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use world::clock::{Duration, timeout};
use world::sync::{lock, spawn};

/// How long a caller waits for the release of its locks, which then goes on in the background.
const RELEASE_WAIT: Duration = Duration::from_millis(100);
/// How long a release is retried. A group that is out of reach for longer treats this process as
/// dead anyway.
const CLEANUP_TIMEOUT: Duration = Duration::from_secs(60);

/// The locks of one attempt.
struct Attempt {
    id: TxnId,
    shards: BTreeSet<ShardId>,
    /// A commit with changes may have been sent.
    may_commit: bool,
}

/// The locks that a coordinator holds. They are released when this is dropped.
pub(super) struct HeldLocks {
    cleanup: Cleanup,
    secret: u64,
    attempt: Mutex<Option<Attempt>>,
}

impl HeldLocks {
    pub(super) fn new(cluster: &Cluster, secret: u64) -> HeldLocks {
        HeldLocks {
            cleanup: Cleanup::new(cluster),
            secret,
            attempt: Mutex::default(),
        }
    }

    /// Sends a step within the timeout of `cluster`, and records the locks that it is granted.
    pub(super) async fn step(
        &self,
        cluster: &Cluster,
        shard: ShardId,
        step: Arc<Step>,
    ) -> Result<StepReply, Failure> {
        let answer = cluster.step(shard, step.clone()).await?;
        if let Some(mut granted) = Attempt::granted(shard, &step, &answer) {
            match &mut *lock(&self.attempt) {
                Some(attempt) => attempt.shards.append(&mut granted.shards),
                none => *none = Some(granted),
            }
        }
        Ok(answer)
    }

    /// Records that the commit is about to be sent. From now until [`HeldLocks::release`], the
    /// attempt may turn out to have committed.
    pub(super) fn may_commit(&self) {
        if let Some(attempt) = &mut *lock(&self.attempt) {
            attempt.may_commit = true;
        }
    }

    /// Forgets the locks of an attempt that has committed. The leader of its primary shard frees
    /// them.
    pub(super) fn committed(&self) {
        lock(&self.attempt).take();
    }

    /// Releases the locks of an attempt that will never commit.
    pub(super) async fn release(&self) {
        let Some(attempt) = lock(&self.attempt).take() else {
            return;
        };
        world::mark!("txn: an attempt gives up its locks");
        world::show!(&Fact::OutcomeReported(attempt.id, false));
        let released = spawn(attempt.release(self.cleanup.cluster().clone()));
        let _ = timeout(RELEASE_WAIT, released).await;
    }
}

impl Drop for HeldLocks {
    fn drop(&mut self) {
        world::show!(&Fact::CoordinatorEnded(self.secret));
        if let Some(attempt) = lock(&self.attempt).take() {
            if !attempt.may_commit {
                world::show!(&Fact::OutcomeReported(attempt.id, false));
            }
            let cluster = self.cleanup.cluster().clone();
            self.cleanup.run(attempt.end(cluster));
        }
    }
}

impl Attempt {
    /// Returns the locks that a step in the session of `shard` was granted, if any.
    fn granted(shard: ShardId, step: &Step, answer: &StepReply) -> Option<Attempt> {
        let (id, shards) = match (step, answer) {
            (Step::LockAll(_, claims), StepReply::GrantedAll(id, _)) => {
                (*id, claims.keys().copied().collect())
            }
            (_, StepReply::Granted(id, _)) | (Step::LockMore(id, _), StepReply::Done) => {
                (*id, [shard].into())
            }
            _ => return None,
        };
        Some(Attempt {
            id,
            shards,
            may_commit: false,
        })
    }

    /// Ends an attempt whose coordinator is gone.
    async fn end(self, cluster: Cluster) {
        world::mark!("txn: its coordinator is dropped with locks");
        // A release that races with a commit could drop the changes of some shards.
        if !self.may_commit || is_over_after_abort(&cluster, self.id).await {
            self.release(cluster).await;
        }
    }

    /// Aborts the record and releases the keys of all shards. That takes *notices*, which are
    /// idempotent messages without a session, and those of each group are sent together.
    async fn release(self, cluster: Cluster) {
        let (id, cluster) = (self.id, cluster.with_timeout(CLEANUP_TIMEOUT));
        let mut groups = BTreeMap::<_, Vec<AddressedNotice>>::new();
        for shard in self.shards {
            let notices = groups.entry(cluster.group_of(shard)).or_default();
            notices.extend((shard == id.primary).then_some((shard, id, Notice::Abort)));
            // The primary shard needs this too, for keys that it has locked after an earlier abort.
            notices.push((shard, id, Notice::Release));
        }
        let each = groups
            .values()
            .flat_map(|notices| notices.chunks(MAX_BATCH));
        join_all(Vec::from_iter(
            each.map(|notices| cluster.tell_all(notices.into())),
        ))
        .await;
    }
}

/// Aborts a transaction unless it has committed, and returns whether its record is gone then. If
/// so, a release is safe: a committed transaction keeps its record until all its shards have their
/// changes.
async fn is_over_after_abort(cluster: &Cluster, id: TxnId) -> bool {
    let cluster = cluster.with_timeout(CLEANUP_TIMEOUT);
    cluster
        .call(id.primary, Call::Tell(id, Notice::Abort))
        .await
        == Ok(StepReply::Done)
        && cluster.call(id.primary, Call::Ask(id)).await == Ok(StepReply::Over)
}

impl Cluster {
    /// Returns a callback that releases the locks of a step, in case they are granted after its
    /// caller has given up. `None` if the step asks for no locks.
    pub(super) fn release_if_late(
        &self,
        shard: ShardId,
        step: &Arc<Step>,
    ) -> Option<OnWithdrawal<StepReply>> {
        step.claims().next()?;
        let (cleanup, step) = (Cleanup::new(self), step.clone());
        Some(Box::new(move |answer| {
            let cluster = cleanup.cluster().clone();
            cleanup.run(async move {
                if let Ok(Ok(Ok(answer))) = timeout(CLEANUP_TIMEOUT, answer).await
                    && let Some(attempt) = Attempt::granted(shard, &step, &answer)
                {
                    world::mark!("txn: locks are granted after their request was given up");
                    attempt.release(cluster).await;
                }
            });
        }))
    }
}
