//! Logs the requests that are refused for lack of a right, at a bounded rate.

use std::collections::VecDeque;
use std::sync::Mutex;
use std::time::Duration;
use tracing::warn;
use world::clock::{Instant, now};
use world::sync::lock;

/// In this time each sender gets one line, so that a busy one does not hide the others.
const PERIOD: Duration = Duration::from_secs(1);
/// Most lines in that time.
const MAX_LINES: usize = 10;
/// Most bytes of a reason. A script can word its own.
const MAX_REASON: usize = 200;

#[derive(Default)]
pub(super) struct Denials(Mutex<Recent>);

#[derive(Default)]
struct Recent {
    /// The senders in the lines of the last period, oldest first.
    lines: VecDeque<(Instant, String)>,
    unlogged: u64,
}

impl Recent {
    /// If a denial is to be logged, the number of those before it that were not.
    fn admit(&mut self, by: &str, at: Instant) -> Option<u64> {
        self.lines.retain(|(logged, _)| at < *logged + PERIOD);
        if self.lines.len() == MAX_LINES || self.lines.iter().any(|(_, other)| other == by) {
            self.unlogged += 1;
            return None;
        }
        self.lines.push_back((at, by.to_owned()));
        Some(std::mem::take(&mut self.unlogged))
    }
}

impl Denials {
    pub(super) fn log(&self, by: &str, why: &str) {
        if let Some(unlogged) = lock(&self.0).admit(by, now()) {
            let why = super::rights::without_key(why);
            let why = &why[..why.floor_char_boundary(MAX_REASON)];
            warn!(target: "audit", by, why, unlogged, "a request is denied");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_sender_gets_a_line_a_second_and_all_get_ten() {
        world::testing::block_on_test(async {
            let (mut recent, start) = (Recent::default(), now());
            assert_eq!(recent.admit("a", start), Some(0));
            assert_eq!(recent.admit("a", start), None);
            assert_eq!(recent.admit("b", start), Some(1));
            let others = (0..20).filter_map(|n| recent.admit(&n.to_string(), start));
            assert_eq!(others.count(), 8);
            assert_eq!(recent.admit("a", start + PERIOD), Some(12));
        });
    }
}
