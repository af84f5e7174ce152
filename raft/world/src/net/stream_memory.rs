//! Bounds the memory of the connections of stream ports.
//!
//! They have a budget of their own ([`Limits::stream_memory`]): their requests may be carried on
//! over connections with frames, which must not wait for the memory that those requests hold.
//!
//! ```text
//! ┌────────────────┬──────────────────┬──────────────────────────────────┐
//! │ 1/4            │ 1/4              │ 1/2                              │
//! │ pool: requests │ backlogs of all  │ the backlog of the connection    │
//! │ and replies    │ connections      │ that has the turn                │
//! └────────────────┴──────────────────┴──────────────────────────────────┘
//! ```
//!
//! A *backlog* is what was read from a client that sends on while its replies wait.
//!
//! A stream does not say how long a transaction or a pipeline will be, so connections hold memory
//! while they wait for more, and could wait for each other. The *turn* prevents that. One
//! connection has it at a time, first come, first served. That one waits for nothing: it may hold
//! its longest request or reply whatever the pool has, and half of the budget, or
//! [`Limits::large_memory`], as backlog or for a still longer one. It gives the turn up as soon as
//! the shared parts cover what it holds.

use super::Limits;
use super::budget::{Count, Share};
use super::pressure::{Limited, Pressure};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll};
use tokio::sync::{AcquireError, OwnedSemaphorePermit, Semaphore};

/// The backlogs and the turn of a server. Cheap to clone.
#[derive(Clone)]
pub(super) struct Backlogs {
    /// Bytes of the shared part that are free.
    free: Arc<AtomicUsize>,
    /// Bytes of backlog that come with the turn.
    with_turn: usize,
    turn: Arc<Semaphore>,
    /// Number of connections that wait for the turn.
    waiting: Arc<AtomicUsize>,
    pressure: Pressure,
}

impl Backlogs {
    pub(super) fn new(limits: &Limits, pressure: Pressure) -> Backlogs {
        Backlogs {
            free: Arc::new(AtomicUsize::new(limits.stream_memory() / 4)),
            with_turn: limits.longest_backlog(),
            turn: Arc::new(Semaphore::new(1)),
            waiting: Arc::default(),
            pressure,
        }
    }
}

type Acquiring = Pin<Box<dyn Future<Output = Result<OwnedSemaphorePermit, AcquireError>> + Send>>;

enum Turn {
    No,
    Awaited { turn: Acquiring, _count: Count },
    Held { _turn: OwnedSemaphorePermit },
}

/// The memory that one connection may hold. When it is idle it has none of the budget.
///
/// A task asks with the `poll_` methods for what it needs, and calls [`Memory::settle`] before it
/// sleeps.
pub struct Memory {
    share: Share,
    backlogs: Backlogs,
    /// Bytes that it has of the backlogs' shared part.
    shared: usize,
    turn: Turn,
    /// Bytes of the turn that a reply has.
    reply: usize,
    /// Those that a request or a transaction has so far. `None`: it may have none.
    request: Option<usize>,
    /// Whether it was told to wait since it last settled: for the pool, and for the turn.
    waits: (bool, bool),
}

impl Drop for Memory {
    fn drop(&mut self) {
        self.backlogs.free.fetch_add(self.shared, Ordering::Relaxed);
    }
}

impl Memory {
    pub(super) fn new(share: Share, backlogs: Backlogs) -> Memory {
        Memory {
            share,
            backlogs,
            shared: 0,
            turn: Turn::No,
            reply: 0,
            request: None,
            waits: (false, false),
        }
    }

    /// The most bytes of requests and replies that the connection may hold for now.
    pub fn most(&self) -> usize {
        let request = self.request.map_or(0, |_| self.backlogs.with_turn);
        self.share.most() + self.reply + request
    }

    /// Waits for the turn, and raises [`Memory::most`] for one long request or transaction. False:
    /// it is raised already.
    pub fn poll_enlarge(&mut self, cx: &mut Context<'_>) -> Poll<bool> {
        std::task::ready!(self.poll_turn(cx));
        let is_new = self.request.is_none();
        self.request.get_or_insert(0);
        Poll::Ready(is_new)
    }

    /// Whether the connection may hold `bytes` of requests and replies at once.
    pub fn try_hold(&mut self, bytes: usize) -> bool {
        self.share.try_grant(bytes) || (self.has_turn() && bytes <= self.most())
    }

    /// Waits until a connection that holds `held` bytes may hold `more`. False when that would be
    /// more than one connection ever gets.
    pub fn poll_hold(&mut self, held: usize, more: usize, cx: &mut Context<'_>) -> Poll<bool> {
        if held + more > self.most() {
            return Poll::Ready(false);
        }
        // A grant may have been asked for when less was needed.
        while !self.try_hold(held + more) {
            if self.share.poll_grant(held, more.max(1), cx) {
                continue;
            }
            // One that has nothing from the pool keeps nobody waiting.
            if self.share.has_grant() && self.poll_turn(cx).is_ready() {
                continue;
            }
            self.waits.0 = true;
            return Poll::Pending;
        }
        Poll::Ready(true)
    }

    /// The same for a reply, which may also have what the turn has beside a `backlog`.
    pub fn poll_reply(
        &mut self,
        (held, backlog): (usize, usize),
        more: usize,
        cx: &mut Context<'_>,
    ) -> Poll<bool> {
        if held + more > self.share.most() {
            if more + backlog > self.shared + self.backlogs.with_turn {
                return Poll::Ready(false);
            }
            std::task::ready!(self.poll_turn(cx));
            self.reply = more;
        }
        self.poll_hold(held, more, cx)
    }

    /// Waits until the connection may have a backlog of `bytes`. False when it never may.
    pub fn poll_backlog(&mut self, bytes: usize, cx: &mut Context<'_>) -> Poll<bool> {
        if self.share_backlog(bytes) {
            return Poll::Ready(true);
        }
        let waited = matches!(self.turn, Turn::Awaited { .. });
        let turn = self.poll_turn(cx);
        if turn.is_pending() && !waited {
            self.backlogs.pressure.note(Limited::Pipeline);
        }
        let taken = self.reply + self.request.unwrap_or(0);
        turn.map(|()| bytes + taken <= self.shared + self.backlogs.with_turn)
    }

    /// Gives back what a connection does not need that holds `held` bytes and a backlog of
    /// `backlog`. It leaves the queues in which it has not asked since the last call.
    pub fn settle(&mut self, held: usize, backlog: usize) {
        let (for_pool, for_turn) = std::mem::take(&mut self.waits);
        if !for_pool {
            self.share.stop_waiting();
        }
        self.share.trim(held);
        let beyond = held.saturating_sub(self.share.most());
        if beyond == 0 {
            self.reply = 0;
        }
        self.request = self.request.and(Some(beyond)).filter(|_| beyond > 0);
        if self.shared > backlog {
            let spare = self.shared - backlog;
            self.backlogs.free.fetch_add(spare, Ordering::Relaxed);
            self.shared = backlog;
        }
        let over = match self.turn {
            Turn::No => false,
            Turn::Awaited { .. } => !for_turn,
            Turn::Held { .. } => {
                beyond == 0 && self.share_backlog(backlog) && self.share.try_grant(held)
            }
        };
        if over {
            self.turn = Turn::No;
        }
    }

    /// Whether others wait for memory that this connection holds.
    pub fn is_contended(&self) -> bool {
        self.share.is_contended()
            || (self.has_turn() && self.backlogs.waiting.load(Ordering::Relaxed) > 0)
    }

    fn has_turn(&self) -> bool {
        matches!(self.turn, Turn::Held { .. })
    }

    /// Whether the shared part covers a backlog of `bytes`, after taking from it what is missing.
    fn share_backlog(&mut self, bytes: usize) -> bool {
        let more = bytes.saturating_sub(self.shared);
        let take = |free: usize| free.checked_sub(more);
        let free = &self.backlogs.free;
        let taken = free.fetch_update(Ordering::Relaxed, Ordering::Relaxed, take);
        if taken.is_ok() {
            self.shared += more;
        }
        taken.is_ok()
    }

    fn poll_turn(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        if let Turn::No = self.turn {
            // A task that has run for long must not be taken for one that waits.
            self.turn = match self.backlogs.turn.clone().try_acquire_owned() {
                Ok(_turn) => Turn::Held { _turn },
                Err(_) => Turn::Awaited {
                    turn: Box::pin(self.backlogs.turn.clone().acquire_owned()),
                    _count: Count::new(&self.backlogs.waiting),
                },
            };
        }
        if let Turn::Awaited { turn, .. } = &mut self.turn {
            // Nobody closes the semaphore.
            let Poll::Ready(Ok(_turn)) = turn.as_mut().poll(cx) else {
                self.waits.1 = true;
                return Poll::Pending;
            };
            self.turn = Turn::Held { _turn };
        }
        Poll::Ready(())
    }
}

#[cfg(test)]
mod tests {
    use super::super::budget::Budget;
    use super::*;
    use std::task::Waker;

    const MIB: usize = 1 << 20;

    fn connections<const N: usize>() -> [Memory; N] {
        let (limits, pressure) = (Limits::default(), Pressure::default());
        let budget = Budget::new(&limits, pressure.clone());
        let backlogs = Backlogs::new(&limits, pressure);
        [(); N].map(|()| Memory::new(budget.stream_share(), backlogs.clone()))
    }

    #[test]
    fn connections_that_hold_the_pool_and_need_more_take_turns() {
        crate::testing::block_on_test(async {
            let cx = &mut Context::from_waker(Waker::noop());
            let mut all = connections::<6>();
            for memory in &mut all {
                assert!(memory.try_hold(5 * MIB));
            }
            let [first, second, ..] = &mut all;
            assert_eq!(first.poll_hold(5 * MIB, 4 * MIB, cx), Poll::Ready(true));
            assert_eq!(second.poll_hold(5 * MIB, 4 * MIB, cx), Poll::Pending);
            assert!(first.is_contended());
            first.settle(0, 0);
            assert_eq!(second.poll_hold(5 * MIB, 4 * MIB, cx), Poll::Ready(true));
            assert_eq!(second.poll_hold(9 * MIB, 4 * MIB, cx), Poll::Ready(false));
        });
    }

    #[test]
    fn one_connection_at_a_time_holds_a_long_request() {
        crate::testing::block_on_test(async {
            let cx = &mut Context::from_waker(Waker::noop());
            let [mut first, mut second] = connections();
            assert_eq!(first.poll_hold(0, 60 * MIB, cx), Poll::Ready(false));
            assert_eq!(first.poll_enlarge(cx), Poll::Ready(true));
            assert_eq!(first.poll_hold(0, 60 * MIB, cx), Poll::Ready(true));
            first.settle(60 * MIB, 0);
            assert_eq!(first.poll_hold(60 * MIB, 60 * MIB, cx), Poll::Ready(false));
            assert_eq!(first.poll_enlarge(cx), Poll::Ready(false));
            assert_eq!(second.poll_enlarge(cx), Poll::Pending);
            first.settle(0, 0);
            assert_eq!(second.poll_enlarge(cx), Poll::Ready(true));
            assert_eq!(first.poll_hold(0, 60 * MIB, cx), Poll::Ready(false));
        });
    }

    #[test]
    fn every_backlog_reaches_its_limit_in_its_turn() {
        crate::testing::block_on_test(async {
            let cx = &mut Context::from_waker(Waker::noop());
            let [mut hog, mut first, mut second] = connections();
            assert_eq!(hog.poll_backlog(32 * MIB, cx), Poll::Ready(true));
            assert_eq!(first.poll_backlog(64 * MIB, cx), Poll::Ready(true));
            assert_eq!(first.poll_backlog(64 * MIB + 1, cx), Poll::Ready(false));
            assert_eq!(second.poll_backlog(1, cx), Poll::Pending);
            first.settle(0, MIB);
            assert_eq!(second.poll_backlog(1, cx), Poll::Pending);

            // The shared part covers the first one now.
            drop(hog);
            first.settle(0, MIB);
            assert_eq!(second.poll_backlog(64 * MIB, cx), Poll::Ready(true));
            assert_eq!(second.backlogs.pressure.count(Limited::Pipeline), 1);
        });
    }
}
