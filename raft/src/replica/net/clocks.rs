//! What a member knows of the others' clocks.
//!
//! Every batch of messages carries its sender's time of day. So a new leader knows that of a
//! majority from their votes, and no minority of clocks, the leader's included, can put it ahead.
//!
//! A member that does not lead also echoes the last time of day that it has had from the receiver.
//! As in NTP, that tells the receiver how old the sender's own time can be at most.

use raft_protocol::{Membership, NodeId};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;
use std::time::Duration;
use world::clock::Instant;
use world::sync::lock;

/// A report counts for this long. The clock may have been corrected since.
const FRESH: Duration = Duration::from_secs(2);

/// The bounds of a member's time of day minus the log time, in milliseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClockOffset {
    /// The lower bound.
    pub least: i64,
    /// The upper bound.
    pub most: i64,
}

/// The last time of day that a member has sent.
#[derive(Clone, Copy)]
struct Report {
    unix_ms: u64,
    arrived: Instant,
    /// Most milliseconds that it has been under way, if it has come with an echo.
    delay_ms: Option<u64>,
}

impl Report {
    /// Milliseconds since its arrival, while it counts.
    fn age_ms(&self, now: Instant) -> Option<u64> {
        let age = now.saturating_duration_since(self.arrived);
        (age <= FRESH).then_some(age.as_millis() as u64)
    }
}

/// What the other members' clocks have shown. Times are milliseconds since 1970.
#[derive(Default)]
pub(crate) struct Clocks(Mutex<Seen>);

#[derive(Default)]
struct Seen {
    reports: BTreeMap<NodeId, Report>,
    /// The last result, by this member's time of day then. Every write asks for it.
    known: Option<(u64, u64)>,
}

impl Clocks {
    /// Takes in the time of day of a member, which has been under way for at most `delay_ms`.
    pub(crate) fn report(&self, node: NodeId, unix_ms: u64, delay_ms: Option<u64>, now: Instant) {
        let report = Report {
            unix_ms,
            arrived: now,
            delay_ms,
        };
        let mut seen = lock(&self.0);
        if seen.reports.insert(node, report).is_none() {
            seen.reports.retain(|_, old| old.age_ms(now).is_some());
        }
    }

    /// The last time of day that a member has sent.
    pub(crate) fn last_of(&self, node: NodeId) -> Option<u64> {
        lock(&self.0).reports.get(&node).map(|last| last.unix_ms)
    }

    /// How far the clock of another member is ahead of the log time `log_ms`. `None`: it has not
    /// reported lately, or without an echo.
    pub(crate) fn offset(&self, node: NodeId, log_ms: u64, now: Instant) -> Option<ClockOffset> {
        let report = *lock(&self.0).reports.get(&node)?;
        let least = (report.unix_ms as i64).saturating_sub_unsigned(log_ms);
        let most = least.saturating_add_unsigned(report.delay_ms? + report.age_ms(now)?);
        Some(ClockOffset { least, most })
    }

    /// The latest time that a quorum has reached, when the clock of member `own` shows `unix_ms`.
    /// `None`: too few have reported.
    pub(crate) fn reached(
        &self,
        membership: &Membership,
        own: NodeId,
        unix_ms: u64,
        now: Instant,
    ) -> Option<u64> {
        let mut seen = lock(&self.0);
        if let Some((_, reached)) = seen.known.filter(|(at, _)| *at == unix_ms) {
            return Some(reached);
        }
        let others = seen.reports.iter().filter_map(|(node, report)| {
            Some((report.unix_ms.saturating_add(report.age_ms(now)?), *node))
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
            assert_eq!(clocks.reached(&membership, 1, 90_000, start), None);

            // The leader's clock is ahead, and so is that of a learner.
            clocks.report(4, 90_000, None, start);
            clocks.report(2, 1_000, None, start);
            let reached = clocks.reached(&membership, 1, 90_100, after(100));
            assert_eq!(reached, Some(1_100));

            // It is behind.
            clocks.report(3, 1_300, None, after(200));
            let reached = clocks.reached(&membership, 1, 5, after(200));
            assert_eq!(reached, Some(1_200));
            assert_eq!(clocks.reached(&membership, 1, 6, after(2_300)), None);
        });
    }

    #[test]
    fn an_offset_is_as_vague_as_its_report_may_be_old() {
        world::testing::block_on_test(async {
            let (clocks, start) = (Clocks::default(), world::clock::now());
            let after = |ms| start + Duration::from_millis(ms);
            clocks.report(2, 5_000, Some(30), start);
            clocks.report(3, 5_000, None, start);
            let (least, most) = (4_000, 4_130);
            let offset = clocks.offset(2, 1_000, after(100));
            assert_eq!(offset, Some(ClockOffset { least, most }));
            assert_eq!(clocks.offset(2, 1_000, after(2_100)), None);
            assert_eq!(clocks.offset(3, 1_000, after(100)), None);
        });
    }
}
