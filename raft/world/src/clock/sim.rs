//! A clock per simulated node, derived from the simulation's single virtual clock.

use madsim::runtime::Handle;
use madsim::task::NodeId;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::future::{Future, poll_fn};
use std::ops::{Add, AddAssign, Sub};
use std::pin::{Pin, pin};
use std::task::{Context, Poll, Waker};
use std::time::Duration;
use tokio::time::error::Elapsed;

/// Time of the simulation's clock.
type True = std::time::Instant;

#[allow(
    clippy::disallowed_methods,
    reason = "intercepted: this is the simulation's clock"
)]
pub(crate) fn true_now() -> True {
    True::now()
}

/// A node's clock: what it showed at one moment, and its rate since then.
#[derive(Clone, Copy)]
struct Clock {
    /// The simulation's time at that moment.
    at: True,
    /// What this clock showed then.
    shown: True,
    /// Deviation of its rate in parts per million; negative: slow.
    ppm: i64,
}

const MILLION: i64 = 1_000_000;

impl Clock {
    fn fresh() -> Clock {
        let at = true_now();
        Clock {
            at,
            shown: at,
            ppm: 0,
        }
    }

    fn speed(&self) -> f64 {
        (MILLION + self.ppm) as f64 / MILLION as f64
    }

    fn shows(&self) -> True {
        self.shown + (true_now() - self.at).mul_f64(self.speed())
    }

    /// The simulation's time that passes while this clock advances by `duration`.
    fn takes(&self, duration: Duration) -> Duration {
        // A wait too long to convert is practically endless at any rate.
        Duration::try_from_secs_f64(duration.as_secs_f64() / self.speed()).unwrap_or(duration)
    }
}

thread_local! {
    static CLOCKS: RefCell<BTreeMap<NodeId, Clock>> = const { RefCell::new(BTreeMap::new()) };
    /// Whether any node's clock differs from the simulation's. Few runs change one; the others skip
    /// the lookup.
    static ANY: Cell<bool> = const { Cell::new(false) };
    /// By how many milliseconds the time of day of a node is ahead, if it is wrong.
    static AHEAD: RefCell<BTreeMap<NodeId, i64>> = const { RefCell::new(BTreeMap::new()) };
    /// For how long each node was suspended, if it was.
    static SUSPENDED: RefCell<BTreeMap<NodeId, Duration>> = const { RefCell::new(BTreeMap::new()) };
}

/// For how long the current node was suspended. Its monotonic clock stood still meanwhile.
pub fn suspended() -> Duration {
    SUSPENDED.with_borrow(|all| match all.is_empty() {
        true => Duration::ZERO,
        false => all
            .get(&madsim::plugin::node())
            .copied()
            .unwrap_or_default(),
    })
}

/// By how many milliseconds the time of day of the current node is ahead.
pub(super) fn ahead_ms() -> i64 {
    AHEAD.with_borrow(|ahead| {
        if ahead.is_empty() || Handle::try_current().is_err() {
            return 0;
        }
        ahead.get(&madsim::plugin::node()).copied().unwrap_or(0)
    })
}

/// The clock of the current node, if the harness has changed it.
fn own() -> Option<Clock> {
    if !ANY.get() || Handle::try_current().is_err() {
        return None;
    }
    CLOCKS.with(|c| c.borrow().get(&madsim::plugin::node()).copied())
}

/// Clock faults, for the harness.
pub mod inject {
    use super::{AHEAD, ANY, CLOCKS, Clock, MILLION, SUSPENDED};
    use madsim::task::NodeId;
    use std::time::Duration;

    fn change(node: NodeId, change: impl FnOnce(&mut Clock)) {
        CLOCKS.with(|c| {
            let mut clocks = c.borrow_mut();
            let clock = clocks.entry(node).or_insert_with(Clock::fresh);
            let now = Clock::fresh().at;
            (clock.shown, clock.at) = (clock.shows(), now);
            change(clock);
        });
        ANY.set(true);
    }

    /// Makes the node's clock run fast by `ppm` parts per million (negative: slow). Sleeps that
    /// have already begun are not affected.
    ///
    /// # Panics
    /// When the clock would stop or run backwards.
    pub fn set_rate_ppm(node: NodeId, ppm: i64) {
        assert!(ppm > -MILLION, "a monotonic clock must advance");
        change(node, |clock| clock.ppm = ppm);
    }

    /// Makes the node's clock jump forward. Sleeps that have begun do not end early, but a deadline
    /// compared afterwards may have passed.
    pub fn jump(node: NodeId, by: Duration) {
        change(node, |clock| clock.shown += by);
    }

    /// Sets the node's time of day ahead of the true one by `ms` (negative: behind). Its monotonic
    /// clock is not affected.
    pub fn set_time_of_day(node: NodeId, ms: i64) {
        AHEAD.with_borrow_mut(|ahead| ahead.insert(node, ms));
    }

    /// Lets the node wake from a suspension of this length, which only its time of day has counted.
    pub fn suspend(node: NodeId, length: Duration) {
        SUSPENDED.with_borrow_mut(|all| *all.entry(node).or_default() += length);
        AHEAD.with_borrow_mut(|ahead| *ahead.entry(node).or_default() += length.as_millis() as i64);
    }

    /// Resets all clocks to the simulation's time. To be called at the start of a run.
    pub fn clear() {
        CLOCKS.with(|c| c.borrow_mut().clear());
        AHEAD.take();
        SUSPENDED.take();
        ANY.set(false);
    }
}

/// A time of one node's clock. Times of different nodes cannot be compared.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Instant(True);

impl Instant {
    /// The current time of this node's clock.
    pub fn now() -> Instant {
        Instant(own().map_or_else(true_now, |clock| clock.shows()))
    }

    /// Time that has passed since this instant.
    pub fn elapsed(&self) -> Duration {
        Instant::now().saturating_duration_since(*self)
    }

    /// Time from `earlier` to this instant; zero when `earlier` is later.
    pub fn duration_since(&self, earlier: Instant) -> Duration {
        self.saturating_duration_since(earlier)
    }

    /// Same as [`Instant::duration_since`].
    pub fn saturating_duration_since(&self, earlier: Instant) -> Duration {
        self.0.saturating_duration_since(earlier.0)
    }

    /// The instant `duration` later; `None` when it cannot be represented.
    pub fn checked_add(&self, duration: Duration) -> Option<Instant> {
        self.0.checked_add(duration).map(Instant)
    }
}

impl Add<Duration> for Instant {
    type Output = Instant;
    fn add(self, duration: Duration) -> Instant {
        Instant(self.0 + duration)
    }
}

impl AddAssign<Duration> for Instant {
    fn add_assign(&mut self, duration: Duration) {
        self.0 += duration;
    }
}

impl Sub<Duration> for Instant {
    type Output = Instant;
    fn sub(self, duration: Duration) -> Instant {
        Instant(self.0 - duration)
    }
}

impl Sub for Instant {
    type Output = Duration;
    fn sub(self, earlier: Instant) -> Duration {
        self.saturating_duration_since(earlier)
    }
}

fn takes(duration: Duration) -> Duration {
    own().map_or(duration, |clock| clock.takes(duration))
}

/// The future of [`sleep`]. madsim's own sets another timer at every poll, and a task that waits
/// for several things polls it whenever one of them happens.
pub struct Sleep {
    inner: tokio::time::Sleep,
    /// The task that a timer will wake.
    waker: Option<Waker>,
}

impl Future for Sleep {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        let will_wake = |waker: &Waker| waker.will_wake(cx.waker());
        if !self.inner.is_elapsed() && self.waker.as_ref().is_some_and(will_wake) {
            return Poll::Pending;
        }
        self.waker = Some(cx.waker().clone());
        Pin::new(&mut self.inner).poll(cx)
    }
}

/// Sleeps for `duration` of this node's clock.
pub fn sleep(duration: Duration) -> Sleep {
    Sleep {
        inner: tokio::time::sleep(takes(duration)),
        waker: None,
    }
}

/// Sleeps until this node's clock shows `deadline`.
pub fn sleep_until(deadline: Instant) -> Sleep {
    sleep(deadline.saturating_duration_since(Instant::now()))
}

/// Runs a future for at most `duration` of this node's clock.
pub fn timeout<F: Future>(
    duration: Duration,
    future: F,
) -> impl Future<Output = Result<F::Output, Elapsed>> {
    let end = sleep(duration);
    async move {
        let (mut future, mut end) = (pin!(future), pin!(end));
        poll_fn(|cx| match future.as_mut().poll(cx) {
            Poll::Ready(output) => Poll::Ready(Ok(output)),
            Poll::Pending => end.as_mut().poll(cx).map(|()| Err(Elapsed)),
        })
        .await
    }
}
