//! The time of one transaction. A small one has its timeout for all its steps, and a large one for
//! each of them, since no timeout fits every size.

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use world::clock::{Duration, Instant, now};
use world::sync::lock;

/// The least time of each step. It outlasts a change of leader.
const STEP: Duration = Duration::from_secs(2);
/// The time of one run of a large computation, and of a wait for other large transactions.
pub const LONG_RUN: Duration = Duration::from_secs(60);
/// No progress counts after this long: the transaction may be starting over and over.
const LONGEST: Duration = Duration::from_secs(600);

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

    /// The same for a computation, or a wait for memory.
    pub(super) fn long_deadline(&self) -> Instant {
        match self.may_go_on() {
            true => self.deadline().max(now() + LONG_RUN),
            false => self.deadline(),
        }
    }

    /// Whether it is large, and its progress still counts.
    pub(super) fn may_go_on(&self) -> bool {
        self.is_long() && self.elapsed() < LONGEST
    }

    pub(super) fn is_long(&self) -> bool {
        self.is_long.load(Relaxed)
    }

    /// The transaction has turned out large. It goes on [apart](world::sync::apart).
    pub(super) async fn lengthen(&self) {
        if !self.is_long.swap(true, Relaxed) {
            tokio::task::yield_now().await;
        }
    }

    /// The time of each step of a large one.
    pub(super) fn step(&self) -> Duration {
        self.timeout.max(STEP)
    }

    /// A shard has answered while it waits for locks. Each one ahead of it may take seconds.
    pub(super) fn stands_in_line(&self) {
        if self.elapsed() < LONG_RUN {
            self.progress();
        }
    }

    /// A step has ended well.
    pub(super) fn progress(&self) {
        if self.may_go_on() {
            let mut deadline = lock(&self.deadline);
            *deadline = (*deadline).max(now() + self.step());
        }
    }
}
