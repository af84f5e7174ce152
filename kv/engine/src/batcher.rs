//! Adaptive batching: collects what many tasks have for one destination, and sends it in one
//! request. Shared entries, shared queries and forwarded jobs are all built on [`Batcher`]. A
//! *batch* here is the items of one request, and an item's *owner* is the task that has added it.
//!
//! Normally one request is in flight, and all that arrives meanwhile goes into the next. So a lone
//! item waits for nothing, and the more items there are, the fewer requests each one costs. A crowd
//! of items sends the next request early, so that the server has work while it syncs the last one.
//!
//! Between zones a request spends most of its time on the network, and a few clients would wait for
//! each other's round trips. There requests [*overlap*](BatchSender::overlaps): while few items are
//! in flight, the next request leaves a fraction of the destination's latency after the last one.
//! An item never joins a request that has left.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex};
use tokio::sync::oneshot;
use world::clock::{Duration, Instant, now, sleep};
use world::sync::{lock, spawn};

/// After this long, the next request leaves although the last one is not answered.
const LONGEST_WAIT: Duration = Duration::from_millis(20);

/// The next request also leaves early once it has this many items, and as many as the last one.
const CROWD: usize = 16;

/// Requests overlap only while at most this many items are in flight, which also limits the
/// requests that do. More clients than that gain more from sharing requests.
const MAX_OVERLAPPED: usize = 16;

/// Overlapping requests are apart by the destination's latency divided by this.
const SPACING_PARTS: u32 = 10;

/// Requests do not overlap at a lower latency, at which the processor is the bottleneck.
const LEAST_LATENCY: Duration = Duration::from_micros(500);

/// The latency of a destination is the least of so many recent requests.
const LATENCIES: usize = 4;

/// With this many destinations, the latencies of those without a request in flight are forgotten.
const MAX_DESTINATIONS: usize = 4096;

/// Sends the batches of a [`Batcher`], and hands each item's result to its owner.
pub trait BatchSender: Send + Sync + 'static {
    /// Where a request goes. Only items with equal destinations share one.
    type Destination: Copy + Ord + Send + Sync;
    /// What one task adds to a request.
    type Item: Send;

    /// How many of the first items fit into one request. The batcher takes at least one.
    fn fit(&self, to: Self::Destination, items: &VecDeque<Self::Item>) -> usize;

    /// Whether a few items may leave without waiting for the request in flight. That pays if
    /// requests may cross zones. Elsewhere their time is that of a sync or of the processor, and
    /// further requests would only wait for the same.
    fn overlaps(&self) -> bool {
        false
    }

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
    /// Empty unless requests overlap.
    traffic: Mutex<BTreeMap<C::Destination, Traffic>>,
}

struct Queue<T> {
    items: VecDeque<T>,
    early: Option<EarlyStart>,
}

/// When the arrival of an item makes the next request leave before the last one is answered.
struct EarlyStart {
    /// When so many items wait.
    crowd: usize,
    /// From this time on. The task has a timer too, but its steps are as long as a round trip.
    from: Option<Instant>,
    /// Tells the destination's task.
    signal: oneshot::Sender<()>,
}

/// The items of one request, and what the next request waits for.
struct Batch<T> {
    items: Vec<T>,
    /// The signal of [`EarlyStart`]. `None`: items were left over, and leave at once.
    early: Option<oneshot::Receiver<()>>,
    /// The longest wait for the answer.
    wait: Duration,
}

/// The recent requests to one destination.
#[derive(Default)]
struct Traffic {
    /// The number of items in flight.
    in_flight: usize,
    /// The latencies of the last requests, the newest first.
    latencies: [Option<Duration>; LATENCIES],
}

impl Traffic {
    /// Counts a request that leaves. Returns the time after which the next one may overlap it.
    fn begin(&mut self, items: usize) -> Option<Duration> {
        self.in_flight += items;
        let latency = self.latencies.into_iter().flatten().min()?;
        let overlaps = self.in_flight <= MAX_OVERLAPPED && latency >= LEAST_LATENCY;
        overlaps.then(|| (latency / SPACING_PARTS).min(LONGEST_WAIT))
    }

    fn end(&mut self, items: usize, latency: Duration) {
        self.in_flight -= items;
        self.latencies.rotate_right(1);
        self.latencies[0] = Some(latency);
    }
}

impl<C: BatchSender> Batcher<C> {
    pub fn new(sender: C) -> Arc<Batcher<C>> {
        Arc::new(Batcher {
            sender,
            queues: Mutex::default(),
            traffic: Mutex::default(),
        })
    }

    pub fn sender(&self) -> &C {
        &self.sender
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
        let is_due = |early: &mut EarlyStart| {
            items.len() >= early.crowd || early.from.is_some_and(|from| from <= now())
        };
        if let Some(early) = early.take_if(is_due) {
            let _ = early.signal.send(());
        }
    }

    /// The task of one destination: sends requests until its queue is empty.
    async fn drain_queue(self: Arc<Self>, to: C::Destination) {
        // Whatever woke the first owner may have woken many, so they get a chance to add their
        // items.
        tokio::task::yield_now().await;
        let overlaps = self.sender.overlaps();
        while let Some(Batch { items, early, wait }) = self.take(to, overlaps) {
            let batcher = self.clone();
            let sent = spawn(async move {
                let (count, began) = (items.len(), overlaps.then(now));
                batcher.sender.send(to, items).await;
                if let Some(began) = began
                    && let Some(traffic) = lock(&batcher.traffic).get_mut(&to)
                {
                    traffic.end(count, began.elapsed());
                }
            });
            if let Some(early) = early {
                tokio::select! {
                    biased;
                    _ = sent => {}
                    _ = early => {}
                    () = sleep(wait) => {}
                }
            }
        }
    }

    /// Takes the items of the next request. `None`: the queue was empty and is removed, so the task
    /// must end.
    fn take(&self, to: C::Destination, overlaps: bool) -> Option<Batch<C::Item>> {
        let mut queues = lock(&self.queues);
        let Queue { items, early } = queues.get_mut(&to)?;
        if items.is_empty() {
            queues.remove(&to);
            return None;
        }
        let count = self.sender.fit(to, items).max(1);
        let spacing = overlaps.then(|| self.begin_request(to, count)).flatten();
        let (signal, signalled) = oneshot::channel();
        *early = Some(EarlyStart {
            crowd: count.max(CROWD),
            from: spacing.map(|spacing| now() + spacing),
            signal,
        });
        let taken = items.drain(..count).collect();
        Some(Batch {
            items: taken,
            early: items.is_empty().then_some(signalled),
            wait: spacing.unwrap_or(LONGEST_WAIT),
        })
    }

    /// See [`Traffic::begin`].
    fn begin_request(&self, to: C::Destination, items: usize) -> Option<Duration> {
        let mut all = lock(&self.traffic);
        if all.len() >= MAX_DESTINATIONS {
            all.retain(|_, traffic| traffic.in_flight > 0);
        }
        all.entry(to).or_default().begin(items)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TRIP: Duration = Duration::from_millis(2);

    /// A destination whose requests have had these latencies.
    fn after(latencies: &[Duration]) -> Traffic {
        let mut traffic = Traffic::default();
        for latency in latencies {
            traffic.begin(1);
            traffic.end(1, *latency);
        }
        traffic
    }

    #[test]
    fn requests_overlap_by_the_least_recent_latency_unless_that_is_short() {
        let (quick, spacing) = (LEAST_LATENCY / 2, Some(TRIP / SPACING_PARTS));
        assert_eq!(after(&[]).begin(1), None);
        assert_eq!(after(&[TRIP, 50 * TRIP]).begin(1), spacing);
        assert_eq!(after(&[quick, TRIP, TRIP, TRIP]).begin(1), None);
        assert_eq!(after(&[quick, TRIP, TRIP, TRIP, TRIP]).begin(1), spacing);
    }

    #[test]
    fn requests_do_not_overlap_while_many_items_are_in_flight() {
        let mut traffic = after(&[TRIP]);
        assert!(traffic.begin(MAX_OVERLAPPED).is_some());
        assert!(traffic.begin(1).is_none());
        traffic.end(MAX_OVERLAPPED, TRIP);
        assert!(traffic.begin(1).is_some());
    }
}
