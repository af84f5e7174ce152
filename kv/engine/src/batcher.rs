//! Adaptive batching: collects what many tasks have for one destination, and sends it in one
//! request. Shared entries, shared queries and forwarded jobs are all built on [`Batcher`]. A
//! *batch* here is the items of one request, and an item's *owner* is the task that has added it.
//!
//! Normally one request is in flight, and all that arrives meanwhile goes into the next. So a lone
//! item waits for nothing, and the more items there are, the fewer requests each one costs. A crowd
//! of items sends the next request early, so that the server has work while it syncs the last one.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex};
use tokio::sync::oneshot;
use world::clock::{Duration, sleep};
use world::sync::{lock, spawn};

/// After this long, the next request leaves although the last one is not answered.
const OVERLAP: Duration = Duration::from_millis(20);

/// The next request also leaves early once it has this many items, and as many as the last one.
const CROWD: usize = 16;

/// Sends the batches of a [`Batcher`], and hands each item's result to its owner.
pub trait BatchSender: Send + Sync + 'static {
    /// Where a request goes. Only items with equal destinations share one.
    type Destination: Copy + Ord + Send + Sync;
    /// What one task adds to a request.
    type Item: Send;

    /// How many of the first items fit into one request. The batcher takes at least one.
    fn fit(&self, to: Self::Destination, items: &VecDeque<Self::Item>) -> usize;

    /// Sends one request. The future ends when it is answered.
    fn send(
        &self,
        to: Self::Destination,
        items: Vec<Self::Item>,
    ) -> impl Future<Output = ()> + Send;
}

/// Queues items by destination, and sends them in batches. The queues have no limit of their own:
/// each caller waits for the result of its item, which bounds them.
pub struct Batcher<C: BatchSender> {
    sender: C,
    /// A destination has a queue while its task runs.
    queues: Mutex<BTreeMap<C::Destination, Queue<C::Item>>>,
}

/// Completes when so many items wait that the next request should leave early.
type CrowdSignal = oneshot::Receiver<()>;

struct Queue<T> {
    items: VecDeque<T>,
    /// How many items make the next request leave early, and the signal that tells the task so.
    early: Option<(usize, oneshot::Sender<()>)>,
}

impl<C: BatchSender> Batcher<C> {
    pub fn new(sender: C) -> Arc<Batcher<C>> {
        let queues = Mutex::default();
        Arc::new(Batcher { sender, queues })
    }

    /// Queues an item for the next request to a destination, and starts that destination's task if
    /// it has none.
    pub fn add(self: &Arc<Self>, to: C::Destination, item: C::Item) {
        let begin = || {
            spawn(self.clone().drain_queue(to));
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

    /// The task of one destination: sends requests until its queue is empty.
    async fn drain_queue(self: Arc<Self>, to: C::Destination) {
        // Whatever woke the first owner may have woken many, so they get a chance to add their
        // items.
        tokio::task::yield_now().await;
        while let Some((items, crowded)) = self.take(to) {
            let batcher = self.clone();
            let sent = spawn(async move { batcher.sender.send(to, items).await });
            // If items were left over, the next request leaves at once.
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

    /// Takes the items of the next request. If that empties the queue, it also returns the signal
    /// for a crowd. `None`: the queue was empty and is removed, so the task must end.
    fn take(&self, to: C::Destination) -> Option<(Vec<C::Item>, Option<CrowdSignal>)> {
        let mut queues = lock(&self.queues);
        let Queue { items, early } = queues.get_mut(&to)?;
        if items.is_empty() {
            queues.remove(&to);
            return None;
        }
        let count = self.sender.fit(to, items).max(1);
        let (task, crowded) = oneshot::channel();
        *early = Some((count.max(CROWD), task));
        let taken = items.drain(..count).collect();
        Some((taken, items.is_empty().then_some(crowded)))
    }
}
