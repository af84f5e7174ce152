//! What a member knows of the disks of its group: its own by the [`Ledger`], the others by their
//! reports.

pub(super) mod disk_watch;

use crate::space::policy::STATE_COST;
use crate::space::{Claim, Ledger, Policy};
use crate::store::Shortage;
use raft_protocol::NodeId;
use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::Duration;
use world::clock::{Instant, now};
use world::log_backoff::LogBackoff;
use world::sync::lock;

/// What another member reported about its free space counts for this long. It may be gone forever
/// since. (A connected follower answers every heartbeat, and so repeats its report.) A member
/// reports a measurement of its own for no longer either.
const REPORT_VALID: Duration = Duration::from_secs(3);

/// The disks of the group.
pub(crate) struct Space {
    pub(crate) ledger: Ledger,
    policy: Policy,
    /// When this member's disk last answered.
    measured: Mutex<Instant>,
    reports: Mutex<Reports>,
    peers: Mutex<BTreeMap<NodeId, Peer>>,
}

/// The last report of another member.
struct Peer {
    /// Its free bytes, if its disk is short.
    short: Option<u64>,
    capacity: Option<u64>,
    at: Instant,
}

/// A disk that is nearly full.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FullDisk {
    /// The member that it belongs to.
    pub node: NodeId,
    /// Its free bytes, less those that applied and not yet flushed rows will take.
    pub free: u64,
}

/// What to log after a measurement.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Report {
    Nothing,
    /// The disk is short.
    Short,
    /// The disk was short and has enough space again.
    Over,
}

/// Decides when to log that the disk is short.
#[derive(Debug, Default)]
struct Reports(LogBackoff);

impl Reports {
    /// The shortage ends only an eighth above the threshold. Otherwise each write might begin and
    /// end it.
    fn next(&mut self, free: u64, short_below: u64, at: Instant) -> Report {
        match self.0.was_said() {
            false if free >= short_below => Report::Nothing,
            true if free >= short_below + short_below / 8 => {
                self.0.over();
                Report::Over
            }
            _ if self.0.is_due(at) => Report::Short,
            _ => Report::Nothing,
        }
    }
}

impl Space {
    pub(crate) fn new(ledger: Ledger, policy: Policy) -> Space {
        Space {
            ledger,
            policy,
            measured: Mutex::new(now()),
            reports: Mutex::default(),
            peers: Mutex::default(),
        }
    }

    /// Bytes free when last measured.
    pub(crate) fn free(&self) -> u64 {
        self.ledger.free()
    }

    /// The free bytes besides those for a merge. Limits that decide about flushes go by them.
    fn usable(&self) -> u64 {
        let merge = self.ledger.reserved(Claim::Merge);
        self.free().saturating_sub(merge)
    }

    /// Whether the last measurement may be reported at `now`. A disk that hangs is not measured any
    /// more, and its member must not keep the others from writing forever.
    pub(crate) fn is_recent(&self, now: Instant) -> bool {
        now.saturating_duration_since(*lock(&self.measured)) < REPORT_VALID
    }

    /// Reserves space for `bytes` of rows that are applied and not flushed.
    pub(crate) fn unflushed(&self, bytes: usize) {
        self.ledger.reserve(Claim::Flush, STATE_COST * bytes as u64);
    }

    /// What [`Space::unflushed`] was last told.
    pub(crate) fn unflushed_rows(&self) -> usize {
        (self.ledger.reserved(Claim::Flush) / STATE_COST) as usize
    }

    /// Free bytes that nothing has reserved.
    pub(crate) fn left(&self) -> u64 {
        self.ledger.available(Claim::Write)
    }

    pub(crate) fn is_short(&self) -> bool {
        self.shortage() != Shortage::None
    }

    pub(crate) fn shortage(&self) -> Shortage {
        self.policy.shortage(self.usable())
    }

    /// A limit in bytes: `usual`, or less if the disk is short. With lower limits the state is
    /// flushed, and the log behind it removed, before they fill the disk.
    pub(crate) fn within(&self, usual: usize) -> usize {
        match self.is_short() {
            true => usual.min(self.share()),
            false => usual,
        }
    }

    /// See [`Policy::share`].
    pub(crate) fn share(&self) -> usize {
        self.policy.share(self.usable())
    }

    /// The [capacity](Policy::capacity) of this disk, if it has a limit.
    pub(crate) fn capacity(&self) -> Option<u64> {
        self.ledger.size().map(|size| self.policy.capacity(size))
    }

    /// That of another member's disk, if it has reported one lately.
    pub(crate) fn capacity_of(&self, node: NodeId, now: Instant) -> Option<u64> {
        let peers = lock(&self.peers);
        peers.get(&node).filter(|peer| peer.counts(now))?.capacity
    }

    /// Takes in what another member reports about its disk: the free bytes if it is short.
    pub(crate) fn peer_reports(&self, node: NodeId, short: Option<u64>, capacity: Option<u64>) {
        let at = now();
        let peer = Peer {
            short,
            capacity,
            at,
        };
        let mut peers = lock(&self.peers);
        if peers.insert(node, peer).is_none() {
            peers.retain(|_, peer| peer.counts(at));
        }
    }

    /// The free bytes of another member's disk, if it has lately reported that as short.
    pub(crate) fn short_of(&self, node: NodeId, now: Instant) -> Option<u64> {
        let peers = lock(&self.peers);
        peers.get(&node).filter(|peer| peer.counts(now))?.short
    }

    /// Whether another member's disk takes `in_flight` bytes of commands. `None`: it has not
    /// reported lately.
    pub(crate) fn has_room(&self, node: NodeId, in_flight: usize, now: Instant) -> Option<bool> {
        let peers = lock(&self.peers);
        let short = peers.get(&node).filter(|peer| peer.counts(now))?.short;
        Some(short.is_none_or(|free| !self.policy.refuses(free, in_flight)))
    }

    /// The other members whose disks will be nearly full after `in_flight` bytes of commands.
    pub(crate) fn full_peers(&self, in_flight: usize, now: impl Fn() -> Instant) -> Vec<FullDisk> {
        let full = |(&node, peer): (&NodeId, &Peer)| {
            let free = peer.short.filter(|_| peer.counts(now()))?;
            self.policy.refuses(free, in_flight).then(|| {
                world::mark!("space: another member's disk is nearly full");
                FullDisk { node, free }
            })
        };
        lock(&self.peers).iter().filter_map(full).collect()
    }

    /// The free bytes below which a disk is nearly full.
    pub(crate) fn floor(&self) -> u64 {
        self.policy.floor
    }

    /// The [share](Policy::share) of a disk that is nearly full.
    pub(crate) fn least_share(&self) -> usize {
        self.policy.share(0)
    }

    /// Whether this disk will be nearly full after `in_flight` bytes of commands.
    pub(crate) fn is_full(&self, in_flight: usize) -> bool {
        self.policy.refuses(self.left(), in_flight)
    }

    /// Converts `bytes` of rows that arrive one after the other into bytes of commands that take as
    /// much space. Such rows cost less, because the log is compacted while they arrive.
    pub(crate) fn as_commands(bytes: u64) -> usize {
        let commands = bytes.saturating_mul(STATE_COST) / (1 + STATE_COST);
        usize::try_from(commands).unwrap_or(usize::MAX)
    }

    /// Takes in that the disk was measured. The result says what to log about it.
    pub(crate) fn measured(&self) -> Report {
        let now = now();
        *lock(&self.measured) = now;
        lock(&self.reports).next(self.free(), self.policy.short, now)
    }

    #[cfg(test)]
    pub(crate) fn note(&self, free: u64) {
        self.ledger.pretend(free);
        self.measured();
    }
}

impl Peer {
    fn counts(&self, now: Instant) -> bool {
        now.saturating_duration_since(self.at) < REPORT_VALID
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::replica::test_fixtures::{disk, options, shared};
    use world::clock::sleep;
    use world::testing::block_on_test;

    const SHORT: u64 = 64 << 20;
    const FULL: u64 = 8 << 20;

    fn space() -> Space {
        let (short, floor) = (SHORT, FULL);
        Space::new(Ledger::from(&disk("a").disk()), Policy { short, floor })
    }

    /// Once when the shortage begins, then at growing intervals, and once when it is over.
    #[test]
    fn a_short_disk_is_logged_at_growing_intervals() {
        let (mut reports, begin) = (Reports::default(), now());
        let mut at = |minutes: u64, free: u64| {
            let at = begin + Duration::from_secs(60 * minutes);
            reports.next(free, SHORT, at)
        };
        assert_eq!(at(0, SHORT), Report::Nothing);
        let minutes = (0..=24 * 60).filter(|m| at(*m, SHORT - 1) == Report::Short);
        let minutes: Vec<u64> = minutes.collect();
        assert_eq!(minutes, [0, 10, 30, 70, 150, 310, 630, 1270]);
        assert_eq!(at(1441, SHORT), Report::Nothing, "not enough to end it");
        assert_eq!(at(1442, SHORT + SHORT / 8), Report::Over);
        assert_eq!(at(1443, SHORT), Report::Nothing);
        assert_eq!(at(1444, SHORT - 1), Report::Short, "it begins again");
    }

    /// A member that is gone forever must not keep the others from writing.
    #[test]
    fn a_full_disk_of_another_member_counts_while_it_is_reported() {
        let space = space();
        let full = |node, free| [FullDisk { node, free }];
        assert_eq!(space.full_peers(0, now), []);
        space.peer_reports(2, Some(FULL - 1), None);
        space.peer_reports(3, None, None);
        assert_eq!(space.full_peers(0, now), full(2, FULL - 1));
        assert_eq!(space.full_peers(0, || now() + REPORT_VALID), []);
        space.peer_reports(3, Some(FULL + 10), None);
        space.peer_reports(2, None, None);

        // Each byte of a command takes one byte in the log and two in the state.
        assert_eq!(space.full_peers(3, now), []);
        assert_eq!(space.full_peers(4, now), full(3, FULL + 10));
        space.peer_reports(3, None, None);
        assert_eq!(space.full_peers(4, now), []);
    }

    /// Nor must a member whose disk hangs, and which still talks. Found by campaign seed 1420879.
    #[test]
    fn a_full_disk_is_reported_while_it_is_measured() {
        block_on_test(async {
            let options = options(BTreeMap::new());
            let (shared, _ends) = shared(&disk("a"), options, &Default::default());
            // The time counts from the measurement, not from the start.
            let moment = Duration::from_millis(2);
            sleep(moment).await;
            let last = now() + REPORT_VALID - moment;
            shared.space.note(1000);
            assert!(shared.short_disk(last).is_some_and(|disk| disk.full));
            assert!(shared.short_disk(now() + REPORT_VALID).is_none());
        });
    }

    #[test]
    fn rows_that_are_not_flushed_count_as_written() {
        let space = space();
        space.note(FULL + 10);
        assert!(!space.is_full(3));
        assert!(space.is_full(4));
        space.unflushed(5);
        assert!(!space.is_full(0));
        assert!(space.is_full(1));
        assert_eq!(space.left(), FULL);
    }

    #[test]
    fn the_space_for_a_merge_is_not_given_to_writes() {
        let space = space();
        space.note(SHORT + FULL);
        assert!(!space.is_short() && !space.is_full(0));
        space.ledger.reserve(Claim::Merge, SHORT);
        assert!(space.is_short() && !space.is_full(0) && space.is_full(1));
    }

    #[test]
    fn limits_are_lower_only_on_a_short_disk() {
        let space = space();
        assert_eq!(space.within(48 << 20), 48 << 20, "not measured yet");
        for (free, limit) in [
            (SHORT, 48 << 20),
            (SHORT - 8, (8 << 20) - 1),
            (24 << 20, 3 << 20),
            (0, 1 << 20),
        ] {
            space.note(free);
            assert_eq!(space.is_short(), free < SHORT);
            assert_eq!(space.within(48 << 20), limit, "{free}");
        }
        assert_eq!(space.within(1000), 1000, "never more than the usual limit");
    }

    #[test]
    fn a_disk_is_nearly_full_before_its_last_bytes_are_taken() {
        let space = space();
        assert!(!space.is_full(usize::MAX / 4), "not measured yet");
        let full = |free, in_flight| {
            space.note(free);
            space.is_full(in_flight)
        };
        assert!(!full(8 << 20, 0));
        assert!(full((8 << 20) - 1, 0));
        // Each byte of a command takes one byte in the log and two in the state.
        assert!(!full(11 << 20, 1 << 20));
        assert!(full(11 << 20, (1 << 20) + 1));
    }
}
