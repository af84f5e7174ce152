//! Admission control: work begins only while it can be expected to finish in time.
//!
//! Each [`Class`] of work has a limit of its own, so a group that is down, or a flood of scripts,
//! leaves room for other work. The limit follows Little's law: a class may have as much under way
//! as it has finished within the last [`Request::target`]. So what is admitted takes about that
//! long, however much is offered, and the limit doubles with each round trip while work is quicker.
//!
//! Other work needs several steps through the queues that plain reads and writes fill. So while
//! any of it waits, these have a fraction of their limit, and all steps together take about a
//! target.
//!
//! The rest waits, and has had no effect yet. Flows take turns, and each is served in its order.
//! While more waits than can be served in time, the newest of a flow goes first (adaptive LIFO).
//! Some of it will be refused in any order, and so the admitted work has all of its time left.

use crate::clock::{Duration, Instant, now, timeout};
use crate::log_backoff::LogBackoff;
use crate::run_queue::RunQueue;
use crate::sync::lock;
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Waker};

/// The number of the steps that work other than plain reads and writes takes, about.
const STEPS: usize = 4;

/// A kind of work with limits of its own.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Work {
    /// Reads that share a query.
    Reads,
    /// Writes that one group carries out by itself.
    Writes,
    /// Those of them that copy or combine stored values.
    Copies,
    /// Scripts and transactions that need more than that.
    Transactions,
    /// Those of them that compute for long, or fetch much.
    Computations,
    /// Searches that read much of an index.
    Searches,
}

impl Work {
    /// All kinds, with their names in metrics.
    pub const ALL: [(Work, &'static str); 6] = [
        (Work::Reads, "reads"),
        (Work::Writes, "writes"),
        (Work::Copies, "copies"),
        (Work::Transactions, "transactions"),
        (Work::Computations, "computations"),
        (Work::Searches, "searches"),
    ];

    /// Whether it takes one entry or query, and its size is known before.
    fn is_plain(self) -> bool {
        matches!(self, Work::Reads | Work::Writes)
    }
}

/// Work that shares a limit: its kind, and a number for the groups that it needs.
pub type Class = (Work, u64);

/// Work that asks to begin.
#[derive(Clone, Copy)]
pub struct Request {
    /// The limit that it counts against.
    pub class: Class,
    /// Who it is for, such as a hash of a client's address.
    pub flow: u64,
    /// The number of its commands.
    pub commands: usize,
    /// Its share of the limit.
    pub weight: usize,
    /// The lowest limit of its class.
    pub least: usize,
    /// The time that admitted work should take.
    pub target: Duration,
    /// It is refused after so long if its class finishes other work meanwhile.
    pub patience: Duration,
    /// It waits until a target before then if its class finishes nothing, as during a failover.
    pub deadline: Instant,
}

/// Why work may not begin.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// More is offered than gets done.
    #[error("the server is overloaded")]
    Overloaded,
    /// The work ahead of it has not finished.
    #[error("earlier commands for the same groups have had no answer in time")]
    Stalled,
}

/// The commands of one kind of work.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    /// Those that were admitted since the start.
    pub admitted: u64,
    /// Those that wait now.
    pub waiting: u64,
    /// Those that were refused as [`Refusal::Overloaded`] since the start.
    pub refused: u64,
    /// Those that were refused as [`Refusal::Stalled`] since the start.
    pub stalled: u64,
}

/// The limits of one server. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct Gate {
    state: Arc<Mutex<State>>,
    /// The connections that share a thread with Raft.
    pub(crate) run_queue: RunQueue,
}

#[derive(Default)]
struct State {
    queues: BTreeMap<Class, Queue>,
    counts: [Counts; Work::ALL.len()],
    arrivals: u64,
    warnings: LogBackoff,
}

impl State {
    /// The number by which the limit of a kind of work is divided now.
    fn divisor(&self, work: Work) -> usize {
        let mut others = Work::ALL.iter().filter(|(other, _)| !other.is_plain());
        let yields =
            work.is_plain() && others.any(|(other, _)| self.counts[*other as usize].waiting > 0);
        if yields { STEPS } else { 1 }
    }
}

impl std::fmt::Debug for State {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.counts.fmt(f)
    }
}

/// A waiter's flow, and the number of its arrival.
type Place = (u64, u64);

struct Queue {
    least: usize,
    target: Duration,
    /// The weight that is under way.
    admitted: usize,
    /// The weight that was finished within a target before `finished_at`, as a moving sum.
    finished: f64,
    finished_at: Instant,
    /// The weight and the task of each waiter.
    waiting: BTreeMap<Place, (usize, Waker)>,
    /// The sum of their weights.
    waiting_weight: usize,
    /// The flow that was served last.
    last_flow: u64,
    /// When work was last refused as [`Refusal::Overloaded`], and the patience that it had.
    refused: Option<(Instant, Duration)>,
}

impl Queue {
    fn recently_finished(&self) -> f64 {
        let age = self.finished_at.elapsed().as_secs_f64() / self.target.as_secs_f64();
        self.finished * (1.0 - age).max(0.0)
    }

    /// The last request may exceed the limit, so that none is too large.
    fn has_room(&self, divisor: usize) -> bool {
        self.admitted < self.least
            || self.admitted < self.recently_finished() as usize / divisor + self.least / 2
    }

    fn is_unused(&self) -> bool {
        self.admitted == 0 && self.waiting.is_empty() && self.recently_finished() == 0.0
    }

    /// Whether it refuses work, and could not serve all its waiters within their patience.
    fn is_overloaded(&self) -> bool {
        self.refused.is_some_and(|(at, patience)| {
            let served = self.recently_finished() * patience.div_duration_f64(self.target);
            at.elapsed() < patience && self.waiting_weight as f64 > served
        })
    }

    fn next_waiter(&self) -> Option<Place> {
        let later = self.waiting.range((self.last_flow, u64::MAX)..);
        let (&oldest, _) = later.chain(&self.waiting).next()?;
        if !self.is_overloaded() {
            return Some(oldest);
        }
        let mut flow = self.waiting.range(oldest..=(oldest.0, u64::MAX));
        flow.next_back().map(|(newest, _)| *newest)
    }

    fn remove_waiter(&mut self, place: Place) -> Option<(usize, Waker)> {
        let waiter = self.waiting.remove(&place)?;
        self.waiting_weight -= waiter.0;
        Some(waiter)
    }

    fn admit_waiters(&mut self, divisor: usize) {
        while !self.waiting.is_empty()
            && self.has_room(divisor)
            && let Some(place) = self.next_waiter()
            && let Some((weight, task)) = self.remove_waiter(place)
        {
            (self.admitted, self.last_flow) = (self.admitted + weight, place.0);
            task.wake();
        }
    }
}

impl Gate {
    /// What has come of the commands of one kind.
    pub fn counts(&self, work: Work) -> Counts {
        lock(&self.state).counts[work as usize]
    }

    /// Counts commands that were admitted, and then refused because too little time was left.
    pub fn note_refusal(&self, work: Work, commands: usize) {
        lock(&self.state).counts[work as usize].refused += commands as u64;
    }

    /// Whether work waits to be admitted, or connections for the processor.
    pub fn has_waiters(&self) -> bool {
        let counts = lock(&self.state).counts;
        counts.iter().any(|counts| counts.waiting > 0) || self.run_queue.is_crowded()
    }

    /// Whether it has lately refused work as [`Refusal::Overloaded`].
    pub fn is_refusing(&self) -> bool {
        let is_recent = |(at, patience): (Instant, Duration)| at.elapsed() < patience;
        let state = lock(&self.state);
        (state.queues.values()).any(|queue| queue.refused.is_some_and(is_recent))
    }

    /// Waits until work may begin.
    ///
    /// # Errors
    /// It may not, and the refusal says why.
    pub async fn enter(&self, request: Request) -> Result<Permit, Refusal> {
        let mut permit = self.line_up(&request);
        if permit.place.is_some() {
            // Boxed, so that the futures of work that never waits are small.
            Box::pin(permit.wait(&request)).await?;
        }
        Ok(permit)
    }

    fn line_up(&self, request: &Request) -> Permit {
        let state = &mut *lock(&self.state);
        if !state.queues.contains_key(&request.class) {
            state.queues.retain(|_, queue| !queue.is_unused());
        }
        let divisor = state.divisor(request.class.0);
        let queue = state.queues.entry(request.class).or_insert_with(|| Queue {
            least: request.least,
            target: request.target,
            admitted: 0,
            finished: 0.0,
            finished_at: now(),
            waiting: BTreeMap::new(),
            waiting_weight: 0,
            last_flow: 0,
            refused: None,
        });
        let counts = &mut state.counts[request.class.0 as usize];
        let place = (!queue.waiting.is_empty() || !queue.has_room(divisor)).then(|| {
            state.arrivals += 1;
            (request.flow, state.arrivals)
        });
        let (weight, commands) = (request.weight.max(1), request.commands as u64);
        match place {
            Some(place) => {
                queue.waiting.insert(place, (weight, Waker::noop().clone()));
                queue.waiting_weight += weight;
                counts.waiting += commands;
            }
            None => {
                queue.admitted += weight;
                counts.admitted += commands;
            }
        }
        Permit {
            gate: self.clone(),
            class: request.class,
            weight,
            commands,
            place,
            finished: 0,
        }
    }
}

/// Work is under way until this is dropped.
pub struct Permit {
    gate: Gate,
    class: Class,
    weight: usize,
    commands: u64,
    /// Until its owner has seen that it is admitted.
    place: Option<Place>,
    finished: usize,
}

impl Permit {
    /// Ends work of which so much weight has succeeded. Only that raises the limit.
    pub fn finish(mut self, weight: usize) {
        self.finished = weight.min(self.weight);
    }

    async fn wait(&mut self, request: &Request) -> Result<(), Refusal> {
        crate::mark!("admission: work waits");
        let since = now();
        let left = || request.deadline.saturating_duration_since(now());
        let first = request.patience.min(left());
        if timeout(first, poll_fn(|cx| self.poll(cx))).await.is_ok() {
            return Ok(());
        } else if self.refuse_if_overloaded(since) {
            return Err(Refusal::Overloaded);
        }
        // Work that began with less than its target would hardly finish.
        let rest = left().saturating_sub(request.target);
        if timeout(rest, poll_fn(|cx| self.poll(cx))).await.is_ok() {
            return Ok(());
        }
        lock(&self.gate.state).counts[self.class.0 as usize].stalled += self.commands;
        Err(Refusal::Stalled)
    }

    fn poll(&mut self, cx: &Context<'_>) -> Poll<()> {
        let state = &mut *lock(&self.gate.state);
        let queue = state.queues.get_mut(&self.class).zip(self.place);
        if let Some((_, task)) = queue.and_then(|(queue, place)| queue.waiting.get_mut(&place)) {
            task.clone_from(cx.waker());
            return Poll::Pending;
        }
        let counts = &mut state.counts[self.class.0 as usize];
        counts.waiting -= self.commands;
        counts.admitted += self.commands;
        self.place = None;
        Poll::Ready(())
    }

    /// Whether its class has finished work in the second half of its wait. Work that has only
    /// finished just before an outage shows no overload.
    fn refuse_if_overloaded(&self, since: Instant) -> bool {
        let mut state = lock(&self.gate.state);
        let is_moving = |queue: &&mut Queue| queue.finished_at >= since + since.elapsed() / 2;
        let Some(queue) = state.queues.get_mut(&self.class).filter(is_moving) else {
            return false;
        };
        queue.refused = Some((now(), since.elapsed()));
        let (work, name) = Work::ALL[self.class.0 as usize];
        state.counts[work as usize].refused += self.commands;
        let (refused, is_due) = (
            state.counts[work as usize].refused,
            state.warnings.is_due(now()),
        );
        drop(state);
        if is_due {
            tracing::warn!(refused, "the server is overloaded, and refuses {name}");
        }
        true
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        let state = &mut *lock(&self.gate.state);
        if self.place.is_some() {
            state.counts[self.class.0 as usize].waiting -= self.commands;
        }
        let divisor = state.divisor(self.class.0);
        let Some(queue) = state.queues.get_mut(&self.class) else {
            return;
        };
        if (self.place).is_none_or(|place| queue.remove_waiter(place).is_none()) {
            queue.admitted -= self.weight;
        }
        if self.finished > 0 {
            queue.finished = queue.recently_finished() + self.finished as f64;
            queue.finished_at = now();
        }
        queue.admit_waiters(divisor);
    }
}

#[cfg(all(test, madsim))]
#[path = "admission_tests.rs"]
mod tests;
