//! Admission control for transactions with many keys: only a few run at a time in each process.
//! Side by side, hundreds of them would share the groups evenly, and all run out of time together.
//!
//! A coordinator asks for admission before it takes its first lock, and keeps the permit through
//! all its attempts.

use super::txn_deadline::TxnDeadline;
use kv_wire::capacity::are_many;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use world::clock::{Duration, timeout};

/// The keys that all admitted transactions may have together.
const TOTAL_KEYS: usize = 8 << 10;
/// The most keys that one transaction counts for. Its further keys are not counted, since a large
/// one works on them slice by slice.
const MAX_COUNTED_KEYS: usize = 2 << 10;
/// The most admitted transactions that lock in *slices*, because one log entry cannot take their
/// keys. They may take minutes, so they leave room for at least one other.
const MAX_SLICED: usize = TOTAL_KEYS / MAX_COUNTED_KEYS - 1;

/// Lets a transaction run until this is dropped. The members are its place among the sliced
/// transactions, if it is one, and the permits for its keys.
pub(super) type AdmissionPermit = (Option<OwnedSemaphorePermit>, OwnedSemaphorePermit);

/// The queue in which the large transactions of one process wait for admission.
pub(super) struct Admission {
    keys: Arc<Semaphore>,
    sliced: Arc<Semaphore>,
    /// Counts the commits of admitted transactions, by which waiters see that the queue moves.
    commits: AtomicU64,
}

impl Default for Admission {
    fn default() -> Admission {
        Admission {
            keys: Arc::new(Semaphore::new(TOTAL_KEYS)),
            sliced: Arc::new(Semaphore::new(MAX_SLICED)),
            commits: AtomicU64::default(),
        }
    }
}

impl Admission {
    /// Waits for admission, in the order of arrival. `None` means that no admitted transaction has
    /// committed for a whole `period`, so a group may be down, or that the waiter's own time is
    /// over.
    pub(super) async fn admit(
        &self,
        keys: usize,
        period: Duration,
        txn_deadline: &TxnDeadline,
    ) -> Option<AdmissionPermit> {
        let mut turn = pin!(async {
            let sliced = match are_many(keys) {
                true => Some(self.sliced.clone().acquire_owned().await.ok()?),
                false => None,
            };
            let key_permits =
                (self.keys.clone()).acquire_many_owned(keys.min(MAX_COUNTED_KEYS) as u32);
            Some((sliced, key_permits.await.ok()?))
        });
        loop {
            let commits = self.commits.load(Relaxed);
            match timeout(period, &mut turn).await {
                Ok(turn) => return turn,
                Err(_) if self.commits.load(Relaxed) > commits && txn_deadline.may_go_on() => {}
                Err(_) => return None,
            }
        }
    }

    /// Records that an admitted transaction has committed.
    pub(super) fn note_commit(&self) {
        self.commits.fetch_add(1, Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt;

    #[test]
    fn very_large_transactions_leave_a_turn_to_the_others() {
        world::testing::block_on_test(async {
            let (admission, period) = (Admission::default(), Duration::from_secs(1));
            let txn_deadline = TxnDeadline::new(period);
            let at_once = |keys| admission.admit(keys, period, &txn_deadline).now_or_never();
            let large = Vec::from_iter((0..9).filter_map(|_| at_once(1_000_000)));
            assert_eq!(large.len(), 3);
            assert!(at_once(4_000).is_some_and(|turn| turn.is_some()));
        });
    }
}
