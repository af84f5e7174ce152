//! Predicts which [polls of streams](kv_redis::polls) will find nothing.
//!
//! The dry run of such a poll saves a log entry, but that of any other poll wastes a round trip. So
//! a poll is sent as a write until it has found nothing several times in a row. It is then *quiet*,
//! and gets dry runs until one of its writes finds something. A wrong prediction changes no reply.

use kv_redis::polls::SEEN_LATELY;
use std::collections::BTreeMap;
use std::sync::Mutex;
use world::clock::{Instant, now};
use world::sync::lock;

/// Most polls that a server remembers. Beyond, it forgets all, and they begin with writes again.
const MAX_POLLS: usize = 16 << 10;
/// A poll is quiet after this many writes that have found nothing. One is not enough: a busy worker
/// often finds its stream empty between two entries.
const EMPTY_WRITES: u8 = 2;

/// The latest writes of one poll, which have all found nothing.
struct EmptyWrites {
    count: u8,
    /// When the last one had its reply.
    last: Instant,
}

/// The polls of this server's connections whose last write has found nothing, by their ids.
#[derive(Default)]
pub(super) struct QuietPolls(Mutex<BTreeMap<u64, EmptyWrites>>);

impl QuietPolls {
    /// Whether a poll is quiet, and has noted its consumer as seen lately.
    ///
    /// The monotonic clock measures that. A dry run judges by this server's time of day, and if
    /// that is behind, it would neither find entries idle nor the consumer due to be seen.
    pub(super) fn is_quiet(&self, id: u64) -> bool {
        let polls = lock(&self.0);
        let writes = polls.get(&id);
        writes.is_some_and(|it| it.count >= EMPTY_WRITES && it.last.elapsed() < SEEN_LATELY)
    }

    /// Records the result of a poll that was sent as a write.
    pub(super) fn record_write(&self, id: u64, has_found_nothing: bool) {
        let mut polls = lock(&self.0);
        let earlier = polls.remove(&id).map_or(0, |writes| writes.count);
        if has_found_nothing {
            if polls.len() >= MAX_POLLS {
                polls.clear();
            }
            let (count, last) = (earlier.saturating_add(1), now());
            polls.insert(id, EmptyWrites { count, last });
        }
    }
}
