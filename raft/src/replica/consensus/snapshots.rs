//! What the leader remembers about followers that lag: who needs a snapshot, and for whom the log
//! is kept.

use crate::log::Place;
use crate::store::Snapshot;
use raft_protocol::{Index, NodeId, Term};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use world::clock::{Instant, now};

/// How often the rate of a follower is measured.
const INTERVAL: Duration = Duration::from_secs(1);
/// The log is kept after a snapshot for a follower that has installed it, unless the follower makes
/// no progress for this long.
const STALLED: Duration = Duration::from_secs(5);
/// Clients are slowed down for a follower that receives a snapshot, unless it has not answered for
/// this long. (The answer to the last chunk may take long, because the whole snapshot becomes
/// durable first.)
const ANSWERED: Duration = Duration::from_secs(60);
/// Pause after the second failed transfer in a row. It doubles with each further failure. There is
/// none after the first one: the follower may have refused just because the log has already brought
/// it past the snapshot. But if it has no space, each attempt would copy the whole state for
/// nothing.
const FIRST_PAUSE: Duration = Duration::from_secs(1);
/// Longest pause between two failed transfers.
const MAX_PAUSE: Duration = Duration::from_secs(20);

/// Snapshot transfers, and the followers that lag.
#[derive(Default)]
pub(super) struct Snapshots {
    /// The snapshot that is sent at present.
    pub(super) taken: Option<Arc<Snapshot>>,
    /// A snapshot is being taken. It will cover at least this index.
    pub(super) requested: Option<Index>,
    /// Followers that wait for a transfer.
    pub(super) waiting: Vec<NodeId>,
    /// Running transfers, each with the term in which it began.
    pub(super) active: Vec<(NodeId, Term)>,
    /// The followers, while this node leads.
    members: BTreeMap<NodeId, Member>,
    /// Whether the log is longer than it would be without followers that lag.
    pub(super) log_is_kept: bool,
    /// The last index that the durable state covers.
    pub(super) durable: Index,
    /// For each follower that gets entries from disk: where the next read should start.
    pub(super) places: BTreeMap<NodeId, Place>,
    /// Followers whose last transfers failed: how many in a row, and when to try again.
    failed: BTreeMap<NodeId, (u32, Instant)>,
}

/// The progress of a follower.
struct Member {
    /// Last index that it has acknowledged. It needs the entries after this one.
    has: Index,
    /// When it last made progress, or was near the end of the log.
    since: Instant,
    /// It has installed a snapshot, and has not come near the end of the log since.
    installed: bool,
    /// Smoothed rate at which it acknowledges entries, per second.
    rate: f64,
    /// When the rate was last measured, and `has` at that time.
    measured: (Instant, Index),
}

impl Member {
    fn new(has: Index) -> Member {
        let since = now();
        Member {
            has,
            since,
            installed: false,
            rate: 0.0,
            measured: (since, has),
        }
    }

    /// Takes in that the follower has acknowledged the log through `acknowledged`. From index
    /// `near` on, it needs only entries that are kept anyway.
    fn has_acknowledged(&mut self, acknowledged: Index, near: Index) {
        if acknowledged > self.has {
            (self.has, self.since) = (acknowledged, now());
        }
        if self.has >= near {
            self.since = now();
        }
        self.installed &= self.has < near && self.since.elapsed() < STALLED;
        let (at, had) = self.measured;
        let elapsed = at.elapsed();
        if elapsed >= INTERVAL {
            let rate = (self.has - had) as f64 / elapsed.as_secs_f64();
            self.rate = (self.rate + rate) / 2.0;
            self.measured = (now(), self.has);
        }
    }
}

impl Snapshots {
    /// The follower needs a snapshot.
    pub(super) fn wanted_by(&mut self, to: NodeId) {
        self.waiting.push(to);
    }

    /// Whether a snapshot is on its way to a follower, or being taken for one.
    pub(super) fn is_sending(&self) -> bool {
        self.requested.is_some() || !self.active.is_empty()
    }

    /// A transfer has ended. `installed` is the index that the follower has applied, or `None` if
    /// it did not take the snapshot.
    pub(super) fn ended(&mut self, to: NodeId, installed: Option<Index>) {
        if let Some(has) = installed {
            self.failed.remove(&to);
            let mut member = Member::new(has);
            member.installed = true;
            self.members.insert(to, member);
            return;
        }
        let (times, until) = self.failed.entry(to).or_insert((0, now()));
        *times += 1;
        let pause = match *times {
            1 => Duration::ZERO,
            n => MAX_PAUSE.min(FIRST_PAUSE * (1 << (n - 2).min(8))),
        };
        *until = now() + pause;
    }

    /// Forgets all followers: this node does not lead any more.
    pub(super) fn stand_down(&mut self) {
        self.waiting.clear();
        self.failed.clear();
        self.members.clear();
        self.log_is_kept = false;
        self.places.clear();
    }

    /// Takes in the match index of each follower. `near` is an index close to the end of the log.
    pub(super) fn progress(&mut self, near: Index, matched: &[(NodeId, Index)]) {
        let is_member = |node: &NodeId| matched.iter().any(|(other, _)| other == node);
        self.members.retain(|node, _| is_member(node));
        for (node, acknowledged) in matched {
            let member = self.members.entry(*node);
            let member = member.or_insert_with(|| Member::new(*acknowledged));
            member.has_acknowledged(*acknowledged, near);
        }
    }

    /// Lowers `through`, the last index to remove from the log, to keep what followers still need.
    ///
    /// The log is kept for followers that have installed a snapshot: without it, they would need
    /// another snapshot, and another, as long as the load lasts. It is also kept for those that
    /// made progress, or were near the end of the log, within `timeout`.
    pub(super) fn keep_for_followers(&mut self, through: Index, timeout: Duration) -> Index {
        let waited = |m: &&Member| m.installed || m.since.elapsed() < timeout;
        let needed = self.members.values().filter(waited).map(|m| m.has).min();
        let least = needed.unwrap_or(through).min(through);
        self.log_is_kept = least < through;
        least
    }

    /// Whether a follower receives a snapshot or catches up after one. If some only catch up, the
    /// value is the rate at which the slowest acknowledges entries, per second; it is `Some(None)`
    /// during a transfer.
    ///
    /// The log begins after `base`. A follower that needs earlier entries does not count: it gets
    /// another snapshot however slowly the clients write. Nor does one that is not well.
    pub(super) fn catching_up(
        &self,
        receiver_heard: Option<Instant>,
        base: Index,
        is_well: impl Fn(NodeId) -> bool,
    ) -> Option<Option<f64>> {
        let answers = receiver_heard.is_some_and(|at| at.elapsed() < ANSWERED);
        if answers && self.taken.as_ref().is_some_and(|s| s.stamp.index >= base) {
            return Some(None);
        }
        let members = self.members.iter().filter(|(node, _)| is_well(**node));
        let members = members.map(|(_, member)| member);
        let installed = members.filter(|member| member.installed && member.has >= base);
        let rates = installed.map(|member| member.rate);
        rates.min_by(f64::total_cmp).map(Some)
    }

    /// Whether a transfer to this follower may begin now.
    pub(super) fn is_due(&self, to: NodeId) -> bool {
        self.failed
            .get(&to)
            .is_none_or(|(_, until)| *until <= now())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use world::clock::sleep;
    use world::testing::block_on_test;

    /// The first refusal may mean that the follower is already past the snapshot. Further ones may
    /// mean that it has no space, and then the whole state would be copied again and again.
    #[test]
    fn the_pause_grows_while_a_follower_takes_no_snapshot() {
        block_on_test(async {
            let mut snapshots = Snapshots::default();
            assert!(snapshots.is_due(2));
            snapshots.ended(2, None);
            assert!(snapshots.is_due(2), "at once");
            snapshots.ended(2, None);
            assert!(!snapshots.is_due(2) && snapshots.is_due(3));
            sleep(FIRST_PAUSE + FIRST_PAUSE / 5).await;
            assert!(snapshots.is_due(2));
            for _ in 0..100 {
                snapshots.ended(2, None);
            }
            let (_, until) = snapshots.failed[&2];
            let left = until.saturating_duration_since(now());
            assert!(left <= MAX_PAUSE && left > MAX_PAUSE / 2, "{left:?}");
            snapshots.ended(2, Some(9));
            assert!(snapshots.is_due(2));
            snapshots.ended(2, None);
            snapshots.ended(2, None);
            snapshots.stand_down();
            assert!(
                snapshots.is_due(2),
                "the next leadership begins without pauses"
            );
        });
    }

    /// The log is kept for a follower that has installed a snapshot until it comes near the end of
    /// the log. If it falls behind again, it is treated like any other.
    #[test]
    fn the_log_is_kept_after_a_snapshot_until_the_follower_is_near_its_end() {
        block_on_test(async {
            let mut snapshots = Snapshots::default();
            let keep = |snapshots: &mut Snapshots, through| {
                let removed = snapshots.keep_for_followers(through, Duration::ZERO);
                assert_eq!(snapshots.log_is_kept, removed < through);
                removed
            };
            snapshots.ended(2, Some(100));
            assert_eq!(keep(&mut snapshots, 300), 100);
            snapshots.progress(290, &[(2, 250), (3, 300)]);
            assert_eq!(keep(&mut snapshots, 300), 250);
            assert!(snapshots.catching_up(None, 250, |_| true).is_some());
            assert_eq!(snapshots.catching_up(None, 250, |node| node != 2), None);
            assert_eq!(
                snapshots.catching_up(None, 251, |_| true),
                None,
                "its log is gone"
            );
            snapshots.progress(290, &[(2, 290), (3, 300)]);
            assert_eq!(keep(&mut snapshots, 300), 300);

            // It falls behind again.
            snapshots.progress(900, &[(2, 290), (3, 900)]);
            assert_eq!(keep(&mut snapshots, 900), 900);
            assert_eq!(snapshots.catching_up(None, 0, |_| true), None);
        });
    }

    /// A follower that restarts, or is cut off for a moment, still finds the entries that it needs.
    /// The log is not kept for one that is gone for longer.
    #[test]
    fn who_lags_is_waited_for_until_a_timeout() {
        block_on_test(async {
            const TIMEOUT: Duration = Duration::from_millis(300);
            let mut snapshots = Snapshots::default();
            let members = |two, three| [(2, two), (3, three)];
            snapshots.progress(100, &members(100, 100));
            sleep(2 * TIMEOUT).await;

            // Follower 2 was near the end all the time, and stops only now.
            snapshots.progress(100, &members(100, 100));
            snapshots.progress(900, &members(100, 900));
            assert_eq!(snapshots.keep_for_followers(800, TIMEOUT), 100);
            assert_eq!(snapshots.keep_for_followers(800, Duration::ZERO), 800);
            assert_eq!(
                snapshots.catching_up(None, 0, |_| true),
                None,
                "clients are not slowed down for it"
            );
            sleep(TIMEOUT / 2).await;
            snapshots.progress(900, &members(101, 900));
            sleep(TIMEOUT / 2).await;
            snapshots.progress(900, &members(101, 900));
            assert_eq!(
                snapshots.keep_for_followers(800, TIMEOUT),
                101,
                "it makes progress"
            );
            sleep(TIMEOUT).await;
            snapshots.progress(900, &members(101, 900));
            assert_eq!(snapshots.keep_for_followers(800, TIMEOUT), 800);

            // It is not a member any more.
            snapshots.ended(2, Some(500));
            snapshots.progress(900, &members(500, 900)[1..]);
            assert_eq!(snapshots.keep_for_followers(800, TIMEOUT), 800);
        });
    }
}
