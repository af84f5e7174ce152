//! The deadline of one transaction, which its coordinator consults before each request and wait.
//!
//! A small transaction has one timeout for all its steps. No timeout fits every size, so a large
//! one has the timeout for each step: its deadline moves on whenever it makes progress. A *step*
//! here is any one request or wait.

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use world::clock::{Duration, Instant, now};
use world::sync::lock;

/// The least time for each step of a large transaction. It outlasts a change of leader.
const MIN_STEP_TIME: Duration = Duration::from_secs(2);
/// The time limit of one execution of a large computation, and of a wait for other large
/// transactions.
pub const LONG_RUN: Duration = Duration::from_secs(60);
/// After this long, progress no longer extends the deadline, since the transaction may be starting
/// over again and again.
const LONGEST: Duration = Duration::from_secs(600);

/// A deadline that progress extends, once the transaction has turned out to be large.
pub(super) struct TxnDeadline {
    began: Instant,
    timeout: Duration,
    deadline: Mutex<Instant>,
    is_long: AtomicBool,
}

impl TxnDeadline {
    pub(super) fn new(timeout: Duration) -> Arc<TxnDeadline> {
        Arc::new(TxnDeadline {
            began: now(),
            timeout,
            deadline: Mutex::new(now() + timeout),
            is_long: AtomicBool::new(false),
        })
    }

    pub(super) fn elapsed(&self) -> Duration {
        self.began.elapsed()
    }

    /// When the next step must have ended.
    pub(super) fn deadline(&self) -> Instant {
        *lock(&self.deadline)
    }

    /// When a computation, or a wait for memory, must have ended.
    pub(super) fn long_deadline(&self) -> Instant {
        match self.may_go_on() {
            true => self.deadline().max(now() + LONG_RUN),
            false => self.deadline(),
        }
    }

    /// Whether the transaction is large, and its progress still extends the deadline.
    pub(super) fn may_go_on(&self) -> bool {
        self.is_long() && self.elapsed() < LONGEST
    }

    pub(super) fn is_long(&self) -> bool {
        self.is_long.load(Relaxed)
    }

    /// Marks the transaction as large. The first call yields, so that the transaction continues
    /// [on other threads](world::sync::apart) before it does any long work.
    pub(super) async fn lengthen(&self) {
        if !self.is_long.swap(true, Relaxed) {
            tokio::task::yield_now().await;
        }
    }

    /// The time for each step of a large transaction.
    pub(super) fn step(&self) -> Duration {
        self.timeout.max(MIN_STEP_TIME)
    }

    /// Records an answer from a lock queue. During the first [`LONG_RUN`] that counts as progress,
    /// because each waiter ahead may take seconds.
    pub(super) fn note_queued(&self) {
        if self.elapsed() < LONG_RUN {
            self.progress();
        }
    }

    /// Records that a step has succeeded, which gives a large transaction time for another.
    pub(super) fn progress(&self) {
        if self.may_go_on() {
            let mut deadline = lock(&self.deadline);
            *deadline = (*deadline).max(now() + self.step());
        }
    }
}
