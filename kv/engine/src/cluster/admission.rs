//! Lets only a few transactions with many keys run at a time. Side by side, hundreds of them would
//! share the groups evenly, and all run out of time together.

use super::txn_deadline::TxnDeadline;
use kv_wire::capacity::are_many;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use world::clock::{Duration, timeout};

/// The keys of those that run, and the most that one counts: a larger one works in slices.
const KEYS: (usize, usize) = (8 << 10, 2 << 10);
/// Those of them that work in slices. They may take minutes, and leave a turn to the others.
const SLICED: usize = KEYS.0 / KEYS.1 - 1;

/// Lets a transaction run, until this is dropped.
pub(super) type Turn = (Option<OwnedSemaphorePermit>, OwnedSemaphorePermit);

pub(super) struct Admission {
    keys: Arc<Semaphore>,
    sliced: Arc<Semaphore>,
    commits: AtomicU64,
}

impl Default for Admission {
    fn default() -> Admission {
        Admission {
            keys: Arc::new(Semaphore::new(KEYS.0)),
            sliced: Arc::new(Semaphore::new(SLICED)),
            commits: AtomicU64::default(),
        }
    }
}

impl Admission {
    /// Waits for a turn, in the order of arrival. `None`: none of those ahead has committed for a
    /// whole `period`, so a group may be down.
    pub(super) async fn turn(
        &self,
        keys: usize,
        period: Duration,
        patience: &TxnDeadline,
    ) -> Option<Turn> {
        let mut turn = pin!(async {
            let sliced = match are_many(keys) {
                true => Some(self.sliced.clone().acquire_owned().await.ok()?),
                false => None,
            };
            let own = (self.keys.clone()).acquire_many_owned(keys.min(KEYS.1) as u32);
            Some((sliced, own.await.ok()?))
        });
        loop {
            let commits = self.commits.load(Relaxed);
            match timeout(period, &mut turn).await {
                Ok(turn) => return turn,
                Err(_) if self.commits.load(Relaxed) > commits && patience.may_go_on() => {}
                Err(_) => return None,
            }
        }
    }

    /// One that had its turn has committed.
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
            let patience = TxnDeadline::new(period);
            let at_once = |keys| admission.turn(keys, period, &patience).now_or_never();
            let large = Vec::from_iter((0..9).filter_map(|_| at_once(1_000_000)));
            assert_eq!(large.len(), 3);
            assert!(at_once(4_000).is_some_and(|turn| turn.is_some()));
        });
    }
}
