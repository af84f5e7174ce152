//! Keeps a crowd of tasks from delaying the other tasks of their thread.
//!
//! A runtime polls tasks in the order in which they were woken. With thousands of busy connections,
//! each step of Raft would wait for all of them, and writes that have begun would run out of time.
//! So only a few tasks of a [`RunQueue`] are runnable at once, and the others follow in order.

use crate::clock::{Duration, Instant, now};
use crate::sync::lock;
use std::collections::VecDeque;
use std::future::poll_fn;
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::{Context, Wake, Waker};

/// The most tasks of a queue that another task has to wait for.
const RUNNABLE: usize = 64;
/// A crowd tends to wake together, so its queue counts as crowded for so long after a wait.
const RECENT: Duration = Duration::from_secs(2);

/// Cheap to clone.
#[derive(Clone, Default)]
pub(crate) struct RunQueue(Arc<Mutex<Queue>>);

impl std::fmt::Debug for RunQueue {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} waiting", lock(&self.0).waiting.len())
    }
}

#[derive(Default)]
struct Queue {
    /// The number of tasks that are [`State::Runnable`].
    runnable: usize,
    waiting: VecDeque<Arc<Task>>,
    /// When a task has last had to wait.
    crowded_at: Option<Instant>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    Asleep,
    /// It was woken, and the runtime does not know that yet.
    Waiting,
    Runnable,
    Ended,
}

struct Task {
    queue: RunQueue,
    /// It changes only under the lock of the queue.
    state: Mutex<State>,
    waker: Waker,
}

impl Task {
    fn make_runnable(&self, mut queue: MutexGuard<'_, Queue>) {
        *lock(&self.state) = State::Runnable;
        queue.runnable += 1;
        drop(queue);
        self.waker.wake_by_ref();
    }

    /// If the task is runnable, the first one that waits takes its place. Returns whether one has.
    fn change(&self, next: impl FnOnce(State) -> State) -> bool {
        let (mut queue, mut state) = (lock(&self.queue.0), lock(&self.state));
        let before = *state;
        *state = next(before);
        drop(state);
        if before != State::Runnable {
            return false;
        }
        queue.runnable -= 1;
        while let Some(first) = queue.waiting.pop_front() {
            if *lock(&first.state) == State::Waiting {
                first.make_runnable(queue);
                return true;
            }
        }
        false
    }
}

impl Wake for Task {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        let mut queue = lock(&self.queue.0);
        if *lock(&self.state) != State::Asleep {
            return;
        } else if queue.runnable < RUNNABLE {
            return self.make_runnable(queue);
        }
        *lock(&self.state) = State::Waiting;
        queue.waiting.push_back(self.clone());
    }
}

/// A task is in its queue until this is dropped.
struct Member(Arc<Task>, Waker);

impl Drop for Member {
    fn drop(&mut self) {
        self.0.change(|_| State::Ended);
    }
}

impl RunQueue {
    /// Whether more tasks have lately had work than may be runnable.
    pub(crate) fn is_crowded(&self) -> bool {
        lock(&self.0)
            .crowded_at
            .is_some_and(|at| at.elapsed() < RECENT)
    }

    /// Runs a future in this queue. The result must be spawned as a task of its own.
    pub(crate) fn run<F: Future>(&self, future: F) -> impl Future<Output = F::Output> + use<F> {
        let (queue, mut future, mut member) = (self.clone(), Box::pin(future), None);
        poll_fn(move |cx| {
            let Member(task, waker) = member.get_or_insert_with(|| {
                let task = Arc::new(Task {
                    queue: queue.clone(),
                    state: State::Asleep.into(),
                    waker: cx.waker().clone(),
                });
                Member(task.clone(), task.into())
            });
            let is_crowded = task.change(|state| match state {
                State::Runnable => State::Asleep,
                other => other,
            });
            if is_crowded {
                lock(&queue.0).crowded_at = Some(now());
            }
            future.as_mut().poll(&mut Context::from_waker(waker))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::pin::Pin;
    use std::task::Poll;

    /// Stands for a runtime: the numbers of the tasks that it was told to poll.
    type Woken = Arc<Mutex<VecDeque<usize>>>;

    struct Numbered(usize, Woken);

    impl Wake for Numbered {
        fn wake(self: Arc<Self>) {
            lock(&self.1).push_back(self.0);
        }
    }

    #[test]
    fn few_of_a_crowd_are_runnable_and_all_run_in_order_although_some_end() {
        crate::testing::block_on_test(async { run_a_crowd() });
    }

    fn run_a_crowd() {
        let (queue, woken) = (RunQueue::default(), Woken::default());
        let poll = |number, task: &mut Pin<Box<dyn Future<Output = ()>>>| {
            let waker = Waker::from(Arc::new(Numbered(number, woken.clone())));
            let _ = task.as_mut().poll(&mut Context::from_waker(&waker));
        };
        let mut tasks = Vec::new();
        for number in 0..4 * RUNNABLE {
            let mut task: Pin<Box<dyn Future<Output = ()>>> = Box::pin(queue.run(poll_fn(|cx| {
                cx.waker().wake_by_ref();
                cx.waker().wake_by_ref();
                Poll::Pending
            })));
            poll(number, &mut task);
            tasks.push((number % 3 > 0).then_some(task));
        }
        assert!(!queue.is_crowded());
        let left = Vec::from_iter((0..tasks.len()).filter(|number| number % 3 > 0));
        let mut order = Vec::new();
        while order.len() < 2 * left.len() {
            let number = lock(&woken).pop_front().expect("a task is runnable");
            if let Some(task) = &mut tasks[number] {
                poll(number, task);
                order.push(number);
                let is_alive = |number: &&usize| tasks[**number].is_some();
                assert_eq!(lock(&woken).iter().filter(is_alive).count(), RUNNABLE);
            }
        }
        assert_eq!(order, left.repeat(2));
        assert!(queue.is_crowded());
    }
}
