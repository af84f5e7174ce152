//! Lets only a few transactions with many keys run at a time. Side by side, hundreds of them would
//! share the groups evenly, and all run out of time together.

use super::patience::Patience;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use world::clock::{Duration, timeout};

/// The keys of those that run, and the most that one counts: a larger one works in slices.
const KEYS: (usize, usize) = (8 << 10, 2 << 10);

pub(super) struct Admission {
    keys: Arc<Semaphore>,
    commits: AtomicU64,
}

impl Default for Admission {
    fn default() -> Admission {
        Admission {
            keys: Arc::new(Semaphore::new(KEYS.0)),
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
        patience: &Patience,
    ) -> Option<OwnedSemaphorePermit> {
        let mut turn = pin!(
            self.keys
                .clone()
                .acquire_many_owned(keys.min(KEYS.1) as u32)
        );
        loop {
            let commits = self.commits.load(Relaxed);
            match timeout(period, &mut turn).await {
                Ok(turn) => return turn.ok(),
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
