//! Gathers what many tasks have for one destination, and sends it in one request.
//!
//! One request is under way at a time, and all that comes meanwhile goes into the next. So a lone
//! item waits for nothing, and the more there are, the fewer requests each one costs. A crowd
//! sends the next request early, so that the server has work while the last one is synced.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex};
use tokio::sync::oneshot;
use world::clock::{Duration, sleep};
use world::sync::{lock, spawn};

/// After this long the next request leaves although the last is not answered.
const OVERLAP: Duration = Duration::from_millis(20);

/// So it does once it has this many items, and as many as the last.
const CROWD: usize = 16;

/// Sends items, and tells their owners what has come of them.
pub trait BatchSender: Send + Sync + 'static {
    /// Where a request goes.
    type Destination: Copy + Ord + Send + Sync;
    /// What one task has for it.
    type Item: Send;

    /// How many of the first items fit into one request.
    fn fit(&self, to: Self::Destination, items: &VecDeque<Self::Item>) -> usize;

    /// Sends one request.
    fn send(
        &self,
        to: Self::Destination,
        items: Vec<Self::Item>,
    ) -> impl Future<Output = ()> + Send;
}

/// Its callers bound the items: each waits for its own.
pub struct Batcher<C: BatchSender> {
    carrier: C,
    /// A destination has a queue while its task runs.
    queues: Mutex<BTreeMap<C::Destination, Queue<C::Item>>>,
}

/// Ends when the next request is to leave early.
type Crowded = oneshot::Receiver<()>;

struct Queue<T> {
    items: VecDeque<T>,
    /// How many items make the next request leave early, and what tells the task so.
    early: Option<(usize, oneshot::Sender<()>)>,
}

impl<C: BatchSender> Batcher<C> {
    /// Nothing waits yet.
    pub fn new(carrier: C) -> Arc<Batcher<C>> {
        let queues = Mutex::default();
        Arc::new(Batcher { carrier, queues })
    }

    /// Lets an item go with the next request.
    pub fn add(self: &Arc<Self>, to: C::Destination, item: C::Item) {
        let begin = || {
            spawn(self.clone().work_off(to));
            let (items, early) = (VecDeque::new(), None);
            Queue { items, early }
        };
        let mut queues = lock(&self.queues);
        let Queue { items, early } = queues.entry(to).or_insert_with(begin);
        items.push_back(item);
        if let Some((_, task)) = early.take_if(|(enough, _)| items.len() >= *enough) {
            let _ = task.send(());
        }
    }

    async fn work_off(self: Arc<Self>, to: C::Destination) {
        // What has woken the first owner may have woken many.
        tokio::task::yield_now().await;
        while let Some((items, crowded)) = self.take(to) {
            let own = self.clone();
            let sent = spawn(async move { own.carrier.send(to, items).await });
            if let Some(crowded) = crowded {
                tokio::select! {
                    biased;
                    _ = sent => {}
                    _ = crowded => {}
                    () = sleep(OVERLAP) => {}
                }
            }
        }
    }

    /// The items of the next request. If no others are left, also what tells of a crowd. Without
    /// any items, the task ends.
    fn take(&self, to: C::Destination) -> Option<(Vec<C::Item>, Option<Crowded>)> {
        let mut queues = lock(&self.queues);
        let Queue { items, early } = queues.get_mut(&to)?;
        if items.is_empty() {
            queues.remove(&to);
            return None;
        }
        let count = self.carrier.fit(to, items).max(1);
        let (task, crowded) = oneshot::channel();
        *early = Some((count.max(CROWD), task));
        let taken = items.drain(..count).collect();
        Some((taken, items.is_empty().then_some(crowded)))
    }
}
