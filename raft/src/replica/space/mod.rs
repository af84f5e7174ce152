//! Free space on the disks of the group, and what follows from it.
//!
//! Two thresholds apply to a disk. Below the first one it is *short*: the log is kept short and the
//! state is flushed early. Below the second one it is *nearly full*: commands that make the state
//! grow are refused, and what is left is kept for votes, deletions and restarts.

pub(super) mod disk_watch;

use crate::store::Shortage;
use raft_protocol::NodeId;
use std::collections::BTreeMap;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use world::clock::{Instant, now};
use world::log_backoff::LogBackoff;
use world::sync::lock;

/// On a short disk, a limit is at most the free bytes divided by this.
const SHARE: u64 = 8;
/// But it is at least the bytes below which a disk is nearly full, divided by this. So several such
/// limits fit into them.
const LEAST_SHARE: u64 = 8;
/// Bytes that a byte of a command takes in the state, at most: its row, and the older one that
/// stays until a merge. (It takes another byte in the log.)
const STATE_COST: u64 = 2;
/// What another member reported about its disk counts for this long. It may be gone forever since.
/// (A connected follower answers every heartbeat, and so repeats its report.) A member reports a
/// measurement of its own for no longer either.
const REPORT_VALID: Duration = Duration::from_secs(3);

/// What is known of the free space on this member's disk, and on those of the others.
pub(crate) struct Space {
    /// The disk is short with less than this free, bytes.
    short_below: u64,
    /// The disk is nearly full with less than this free, bytes.
    full_below: u64,
    /// Bytes free when last measured.
    free: AtomicU64,
    /// When that was.
    measured: Mutex<Instant>,
    /// Bytes that the next flush will take.
    unflushed: AtomicU64,
    /// Free bytes that only a merge may use.
    withheld: AtomicU64,
    reports: Mutex<Reports>,
    /// Members with a short disk: the free bytes they reported, and when.
    peers: Mutex<BTreeMap<NodeId, (u64, Instant)>>,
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
    /// Assumes an empty disk until the first measurement. Both thresholds are in bytes.
    pub(crate) fn new(short_below: u64, full_below: u64) -> Space {
        Space {
            short_below,
            full_below,
            free: AtomicU64::new(u64::MAX),
            measured: Mutex::new(now()),
            unflushed: AtomicU64::new(0),
            withheld: AtomicU64::new(0),
            reports: Mutex::default(),
            peers: Mutex::default(),
        }
    }

    /// Bytes free when last measured.
    pub(crate) fn free(&self) -> u64 {
        self.free.load(Ordering::Relaxed)
    }

    /// Takes in how many free bytes only a merge may use.
    pub(crate) fn withhold(&self, bytes: u64) {
        self.withheld.store(bytes, Ordering::Relaxed);
    }

    /// The free bytes that are not withheld.
    fn usable(&self) -> u64 {
        let withheld = self.withheld.load(Ordering::Relaxed);
        self.free().saturating_sub(withheld)
    }

    /// Whether the last measurement may be reported at `now`. A disk that hangs is not measured any
    /// more, and its member must not keep the others from writing forever.
    pub(crate) fn is_recent(&self, now: Instant) -> bool {
        now.saturating_duration_since(*lock(&self.measured)) < REPORT_VALID
    }

    /// Takes in how many bytes of rows are applied and not flushed.
    pub(crate) fn unflushed(&self, bytes: usize) {
        let cost = STATE_COST * bytes as u64;
        self.unflushed.store(cost, Ordering::Relaxed);
    }

    /// What [`Space::unflushed`] was last told.
    pub(crate) fn unflushed_rows(&self) -> usize {
        (self.unflushed.load(Ordering::Relaxed) / STATE_COST) as usize
    }

    /// Bytes that will be free after everything that is applied is flushed.
    pub(crate) fn left(&self) -> u64 {
        let unflushed = self.unflushed.load(Ordering::Relaxed);
        self.usable().saturating_sub(unflushed)
    }

    /// Whether the disk is short.
    pub(crate) fn is_short(&self) -> bool {
        self.usable() < self.short_below
    }

    /// How short the disk is for the store, which should begin to save space before the disk is
    /// nearly full: at twice that threshold.
    pub(crate) fn shortage(&self) -> Shortage {
        match self.usable() {
            free if free >= self.short_below => Shortage::None,
            free if free >= 2 * self.full_below => Shortage::Short,
            _ => Shortage::NearlyFull,
        }
    }

    /// A limit in bytes: `usual`, or less if the disk is short. With lower limits the state is
    /// flushed, and the log behind it removed, before they fill the disk.
    pub(crate) fn within(&self, usual: usize) -> usize {
        match self.is_short() {
            true => usual.min(self.share()),
            false => usual,
        }
    }

    /// The part of the free bytes that one thing may take at a time; at least 1.
    pub(crate) fn share(&self) -> usize {
        let share = (self.usable() / SHARE).max(self.full_below / LEAST_SHARE);
        usize::try_from(share).unwrap_or(usize::MAX).max(1)
    }

    /// Takes in what another member reports about its disk: the free bytes if it is short.
    pub(crate) fn peer_reports(&self, node: NodeId, short: Option<u64>) {
        let mut peers = lock(&self.peers);
        match short {
            Some(free) => {
                peers.insert(node, (free, now()));
            }
            None => {
                peers.remove(&node);
            }
        }
    }

    /// Another member whose disk will be nearly full after `in_flight` bytes of commands, if there
    /// is one.
    pub(crate) fn full_peer(&self, in_flight: usize, now: Instant) -> Option<FullDisk> {
        let peers = lock(&self.peers);
        let full = peers.iter().find(|(_, (free, at))| {
            now.saturating_duration_since(*at) < REPORT_VALID
                && self.leaves_too_little(*free, in_flight)
        });
        full.map(|(node, (free, _))| {
            world::mark!("space: another member's disk is nearly full");
            FullDisk {
                node: *node,
                free: *free,
            }
        })
    }

    /// Whether this disk will be nearly full after `in_flight` bytes of commands. Each byte of them
    /// goes to the log and then to the state.
    pub(crate) fn is_full(&self, in_flight: usize) -> bool {
        self.leaves_too_little(self.left(), in_flight)
    }

    /// Converts `bytes` of rows that arrive one after the other into bytes of commands that take as
    /// much space. Such rows cost less, because the log is compacted while they arrive.
    pub(crate) fn as_commands(bytes: u64) -> usize {
        let commands = bytes.saturating_mul(STATE_COST) / (1 + STATE_COST);
        usize::try_from(commands).unwrap_or(usize::MAX)
    }

    fn leaves_too_little(&self, left: u64, in_flight: usize) -> bool {
        let taken = (in_flight as u64).saturating_mul(1 + STATE_COST);
        left.saturating_sub(taken) < self.full_below
    }

    /// Takes in a measurement. The result says what to log about it.
    pub(crate) fn note(&self, free: u64) -> Report {
        let now = now();
        self.free.store(free, Ordering::Relaxed);
        *lock(&self.measured) = now;
        lock(&self.reports).next(free, self.short_below, now)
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
        let space = Space::new(SHORT, FULL);
        let full = |node, free| Some(FullDisk { node, free });
        assert_eq!(space.full_peer(0, now()), None);
        space.peer_reports(2, Some(FULL - 1));
        space.peer_reports(3, None);
        assert_eq!(space.full_peer(0, now()), full(2, FULL - 1));
        assert_eq!(space.full_peer(0, now() + REPORT_VALID), None);
        space.peer_reports(3, Some(FULL + 10));
        space.peer_reports(2, None);

        // Each byte of a command takes one byte in the log and two in the state.
        assert_eq!(space.full_peer(3, now()), None);
        assert_eq!(space.full_peer(4, now()), full(3, FULL + 10));
        space.peer_reports(3, None);
        assert_eq!(space.full_peer(4, now()), None);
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
        let space = Space::new(SHORT, FULL);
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
        let space = Space::new(SHORT, FULL);
        space.note(SHORT + FULL);
        assert!(!space.is_short() && !space.is_full(0));
        space.withhold(SHORT);
        assert!(space.is_short() && !space.is_full(0) && space.is_full(1));
    }

    #[test]
    fn limits_are_lower_only_on_a_short_disk() {
        let space = Space::new(SHORT, FULL);
        assert_eq!(space.within(48 << 20), 48 << 20, "not measured yet");
        for (free, limit) in [
            (SHORT, 48 << 20),
            (SHORT - 8, (8 << 20) - 1),
            (24 << 20, 3 << 20),
            (0, 1 << 20),
        ] {
            let _ = space.note(free);
            assert_eq!(space.is_short(), free < SHORT);
            assert_eq!(space.within(48 << 20), limit, "{free}");
        }
        assert_eq!(space.within(1000), 1000, "never more than the usual limit");
    }

    #[test]
    fn a_disk_is_nearly_full_before_its_last_bytes_are_taken() {
        let space = Space::new(SHORT, FULL);
        assert!(!space.is_full(usize::MAX / 4), "not measured yet");
        let full = |free, in_flight| {
            let _ = space.note(free);
            space.is_full(in_flight)
        };
        assert!(!full(8 << 20, 0));
        assert!(full((8 << 20) - 1, 0));
        // Each byte of a command takes one byte in the log and two in the state.
        assert!(!full(11 << 20, 1 << 20));
        assert!(full(11 << 20, (1 << 20) + 1));
    }
}
