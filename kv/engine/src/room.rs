//! Memory for a reply that a coordinator has computed. One that finds none is thrown away, and its
//! command waits at the locks a second time.

use crate::cluster::Fits;
use kv_thresholds::Threshold;
use std::sync::{Arc, Mutex};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use world::sync::lock;

/// The pool has room for so many replies that are just long.
const REPLIES: usize = 1024;

/// The bytes that such replies of a port share.
pub fn pool() -> Arc<Semaphore> {
    Arc::new(Semaphore::new(REPLIES * Threshold::LongReply.get()))
}

/// What one command has of the [`pool`]. It never waits, because the command may hold locks.
pub struct Room {
    /// A reply of up to so many bytes needs nothing of the pool.
    pub own: usize,
    pool: Option<Arc<Semaphore>>,
    held: Mutex<Option<OwnedSemaphorePermit>>,
}

impl Room {
    /// Without a pool, a reply may have only `own` bytes.
    pub fn new(own: usize, pool: Option<&Arc<Semaphore>>) -> Arc<Room> {
        let (pool, held) = (pool.cloned(), Mutex::default());
        Arc::new(Room { own, pool, held })
    }

    /// Whether a reply may be kept. It takes the place of that of an earlier run.
    pub fn fits(&self, bytes: usize) -> bool {
        let mut held = lock(&self.held);
        *held = None;
        if bytes <= self.own {
            return true;
        }
        let take = |bytes| self.pool.clone()?.try_acquire_many_owned(bytes).ok();
        *held = u32::try_from(bytes).ok().and_then(take);
        held.is_some()
    }

    /// The same, as a function.
    pub(crate) fn judge(self: &Arc<Self>) -> Fits {
        let room = self.clone();
        Arc::new(move |bytes| room.fits(bytes))
    }

    /// The memory of the last reply, if that is from the pool.
    pub fn take(&self) -> Option<OwnedSemaphorePermit> {
        lock(&self.held).take()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_last_run_of_a_command_counts_and_a_short_reply_always_fits() {
        let pool = pool();
        let (all, [one, other]) = (
            pool.available_permits(),
            [9, 9].map(|own| Room::new(own, Some(&pool))),
        );
        assert!(!one.fits(all + 1) && one.fits(all) && one.fits(all));
        assert!(!other.fits(all / 2) && other.fits(9));
        assert!(one.fits(1) && other.fits(all / 2));
        let held = other.take();
        assert_eq!(pool.available_permits(), all / 2);
        drop(held);
        assert_eq!(pool.available_permits(), all);
    }
}
