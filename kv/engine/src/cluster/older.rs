//! The [adapter](crate::older) for the steps and calls that only newer groups take.
//!
//! Callers send the newest form. It is rewritten here, or fails with [`Failure::TooNew`]: at once,
//! if its group has refused the like lately.

use super::Cluster;
use crate::failure::Failure;
use crate::older;
use crate::router::Novelty;
use ctrler_client::config::ShardId;
use kv_wire::step::{Step, Stepped};
use kv_wire::txn::{Call, Parts, TxnId};

/// What a request needs of its group.
pub(super) enum Needs {
    Nothing,
    /// Its sender has another way.
    Novelty(Novelty),
    /// It is a part of a large write, which is lost without it. So it is always tried.
    Slices,
}

impl From<&Step> for Needs {
    fn from(step: &Step) -> Needs {
        match step {
            Step::Shared(_) | Step::LockAll(..) | Step::CommitAll { .. } | Step::Flush(..) => {
                Needs::Novelty(Novelty::Level4)
            }
            Step::LockMore(..) | Step::Stage { .. } => Needs::Slices,
            _ => Needs::Nothing,
        }
    }
}

impl From<&Call> for Needs {
    fn from(call: &Call) -> Needs {
        match call {
            Call::TellAll(_) => Needs::Novelty(Novelty::Level4),
            Call::Questions(_) | Call::Interest(_) | Call::Poll(_) => {
                Needs::Novelty(Novelty::Questions)
            }
            Call::NumberedQueue(_) => Needs::Novelty(Novelty::Tickets),
            Call::Blocks(_) => Needs::Slices,
            _ => Needs::Nothing,
        }
    }
}

impl Cluster {
    /// Whether the group of a shard may have something: it has not refused that lately. It is for
    /// those who plan their requests by that.
    pub fn may_have(&self, shard: ShardId, novelty: Novelty) -> bool {
        (self.group_of(shard)).is_none_or(|group| self.inner.router.may_have(group, novelty))
    }

    /// Sends a request for a shard, unless that is in vain.
    pub(super) async fn adapted<T>(
        &self,
        shard: ShardId,
        needs: Needs,
        request: impl Future<Output = Result<T, Failure>>,
    ) -> Result<T, Failure> {
        let novelty = match needs {
            Needs::Nothing => None,
            Needs::Novelty(novelty) if !self.may_have(shard, novelty) => {
                return Err(older::malformed(
                    "its group has just refused such a request",
                ));
            }
            Needs::Novelty(novelty) => Some(novelty),
            Needs::Slices => Some(Novelty::Level4),
        };
        let result = request.await;
        if let (Err(Failure::TooNew(_)), Some(novelty)) = (&result, novelty)
            && let Some(group) = self.group_of(shard)
        {
            self.inner.router.lacks(group, novelty);
        }
        result
    }

    /// Sends [`Step::CommitAll`], or the commit of level 3.
    pub(super) async fn commit(
        &self,
        id: TxnId,
        parts: Parts,
        adds: bool,
    ) -> Result<Stepped, Failure> {
        let (deadline, own) = (world::clock::now() + self.timeout, parts.clone());
        let all = Step::CommitAll {
            id,
            parts: own,
            adds,
        };
        match self.step(id.home, all.into()).await {
            Err(Failure::TooNew(_)) => {
                let older = Step::Commit(id, parts);
                self.until(deadline).step(id.home, older.into()).await
            }
            answer => answer,
        }
    }
}
