//! The time of day that the clocks of a majority have reached.
//!
//! Every batch of messages carries its sender's time of day. So a new leader knows that of a
//! majority from their votes, and no minority of clocks, the leader's included, can put it ahead.

use raft_protocol::{Membership, NodeId};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;
use std::time::Duration;
use world::clock::Instant;
use world::sync::lock;

/// A report counts for this long. The clock may have been corrected since.
const FRESH: Duration = Duration::from_secs(2);

/// What the other members' clocks have shown. Times are milliseconds since 1970.
#[derive(Default)]
pub(crate) struct Clocks(Mutex<Seen>);

#[derive(Default)]
struct Seen {
    /// The last report of each, and when it arrived.
    reports: BTreeMap<NodeId, (u64, Instant)>,
    /// The last result, by this member's time of day then. Every write asks for it.
    known: Option<(u64, u64)>,
}

impl Clocks {
    /// Takes in the time of day of a member.
    pub(crate) fn report(&self, node: NodeId, unix_ms: u64, now: Instant) {
        let mut seen = lock(&self.0);
        if seen.reports.insert(node, (unix_ms, now)).is_none() {
            let is_fresh = |at| now.saturating_duration_since(at) <= FRESH;
            seen.reports.retain(|_, (_, at)| is_fresh(*at));
        }
    }

    /// The latest time that a quorum has reached, when the clock of member `own` shows `unix_ms`.
    /// `None`: too few have reported.
    pub(crate) fn reached(
        &self,
        membership: &Membership,
        (own, unix_ms): (NodeId, u64),
        now: Instant,
    ) -> Option<u64> {
        let mut seen = lock(&self.0);
        if let Some((_, reached)) = seen.known.filter(|(at, _)| *at == unix_ms) {
            return Some(reached);
        }
        let others = seen.reports.iter().filter_map(|(node, (shown, at))| {
            let age = now.saturating_duration_since(*at);
            (age <= FRESH).then(|| (shown.saturating_add(age.as_millis() as u64), *node))
        });
        let mut clocks: Vec<(u64, NodeId)> = others.chain([(unix_ms, own)]).collect();
        clocks.sort_unstable();
        let mut nodes = BTreeSet::new();
        let (reached, _) = clocks.into_iter().rev().find(|(_, node)| {
            nodes.insert(*node);
            membership.is_quorum(&nodes)
        })?;
        seen.known = Some((unix_ms, reached));
        Some(reached)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_minority_of_clocks_cannot_put_the_time_ahead() {
        world::testing::block_on_test(async {
            let membership = Membership {
                voters: [(1, 1), (2, 2), (3, 3)].into(),
                learners: [(4, 4)].into(),
                ..Membership::default()
            };
            let (clocks, start) = (Clocks::default(), world::clock::now());
            let after = |ms| start + Duration::from_millis(ms);
            assert_eq!(clocks.reached(&membership, (1, 90_000), start), None);

            // The leader's clock is ahead, and so is that of a learner.
            clocks.report(4, 90_000, start);
            clocks.report(2, 1_000, start);
            let reached = clocks.reached(&membership, (1, 90_100), after(100));
            assert_eq!(reached, Some(1_100));

            // It is behind.
            clocks.report(3, 1_300, after(200));
            let reached = clocks.reached(&membership, (1, 5), after(200));
            assert_eq!(reached, Some(1_200));
            assert_eq!(clocks.reached(&membership, (1, 6), after(2_300)), None);
        });
    }
}
