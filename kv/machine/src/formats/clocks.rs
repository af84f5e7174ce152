//! The members' clocks, by which a group learns how long an outage has lasted. From level 6 on.
//!
//! The log time stands still while no leader commits anything. So the state has the *offset* of
//! each voter: its clock minus the log time. An offset is constant while the group serves, and an
//! outage raises it by its length. Only offsets of one member are compared, so clocks may differ.
//!
//! An outage must never be overestimated. So the highest possible offset is stored, and the lowest
//! possible one is compared with it.

use super::row::row;
use raft::protocol::NodeId;
use raft::replica::ClockOffset;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// A leader logs the offsets anew when one has changed by more milliseconds than this.
pub const DRIFT_MS: i64 = 250;
/// An outage counts as so many milliseconds shorter, for the drift that was not logged yet.
pub const MARGIN_MS: i64 = 2 * DRIFT_MS;

/// The offset of each voter, as a leader sees it. `None`: that voter was not heard lately.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Readings(pub BTreeMap<NodeId, Option<ClockOffset>>);

impl Readings {
    fn heard(&self) -> impl Iterator<Item = (NodeId, ClockOffset)> {
        let all = self.0.iter();
        all.filter_map(|(node, offset)| Some((*node, (*offset)?)))
    }

    /// Whether a majority of the voters was heard.
    pub fn has_majority(&self) -> bool {
        self.heard().count() > self.0.len() / 2
    }

    /// Whether they tell something that the `logged` ones do not.
    pub fn differ_from(&self, logged: &Readings) -> bool {
        self.heard().any(|(node, now)| match logged.0.get(&node) {
            Some(Some(old)) => {
                now.least.saturating_sub(old.most) > DRIFT_MS
                    || old.most.saturating_sub(now.most) > DRIFT_MS
            }
            _ => true,
        })
    }
}

/// What a group stores about clocks.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ClocksRow {
    /// The term of the last readings.
    pub(crate) term: u64,
    /// The highest offset that each voter may have had then.
    pub(crate) offsets: BTreeMap<NodeId, i64>,
    /// The log time at which the last outage has ended.
    pub(crate) resumed_ms: Option<u64>,
}

row!(ClocksRow, "the row of the clocks");

impl ClocksRow {
    /// Takes in the readings of the leader of a term. Returns the milliseconds of the outage before
    /// that term, if they are its first: what a majority of the clocks has gained on the log.
    pub(crate) fn update(&mut self, term: u64, readings: &Readings) -> u64 {
        let compared = |bound: fn(ClockOffset) -> i64| {
            let gain = |(node, now)| Some(bound(now).saturating_sub(*self.offsets.get(&node)?));
            let mut gains = Vec::from_iter(readings.heard().filter_map(gain));
            gains.sort_unstable_by(|a, b| b.cmp(a));
            gains
        };
        let of_majority = compared(|now| now.least).get(readings.0.len() / 2).copied();
        let outage = of_majority.filter(|_| term > self.term).unwrap_or(0);
        // The clock of an absent voter has gained as much as a right one among the others.
        let highest = compared(|now| now.most).first().map(|gain| *gain.max(&0));
        let stored = |(node, now): (&NodeId, &Option<ClockOffset>)| match now {
            Some(now) => Some((*node, now.most)),
            None => Some((*node, self.offsets.get(node)?.saturating_add(highest?))),
        };
        self.offsets = readings.0.iter().filter_map(stored).collect();
        self.term = term;
        outage.saturating_sub(MARGIN_MS).max(0) as u64
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::formats::{keys, row::Row};

    const HOUR: i64 = 3_600_000;
    const ABSENT: i64 = i64::MIN;

    fn readings(offsets: [i64; 3]) -> Readings {
        let exact = |ms| ClockOffset {
            least: ms,
            most: ms,
        };
        let heard = offsets.map(|ms| (ms != ABSENT).then(|| exact(ms)));
        Readings((1..).zip(heard).collect())
    }

    /// The outage that the last of these terms and offsets finds, without the margin.
    fn outage(log: &[(u64, [i64; 3])]) -> i64 {
        let mut row = ClocksRow::default();
        let each = log
            .iter()
            .map(|(term, of)| row.update(*term, &readings(*of)));
        match Vec::from_iter(each).pop() {
            None | Some(0) => 0,
            Some(ms) => ms as i64 + MARGIN_MS,
        }
    }

    #[test]
    fn an_outage_is_what_a_majority_of_clocks_has_gained() {
        let first = (1, [0, -HOUR, 5]);
        assert_eq!(outage(&[first, (2, [9000, 9000 - HOUR, 9005])]), 9000);
        assert_eq!(outage(&[first, (2, [HOUR, 9000 - HOUR, 9005])]), 9000);
        assert_eq!(outage(&[first, (2, [-HOUR, 9000 - HOUR, 9005])]), 9000);
        assert_eq!(outage(&[first, (2, [HOUR, ABSENT, 9005])]), 9000);
        assert_eq!(outage(&[first, (2, [HOUR, -HOUR, 5])]), 0);
    }

    #[test]
    fn only_the_first_readings_of_a_term_count_and_only_beside_stored_ones() {
        assert_eq!(outage(&[(1, [HOUR; 3])]), 0);
        assert_eq!(outage(&[(1, [0; 3]), (1, [HOUR; 3])]), 0);
        assert_eq!(outage(&[(1, [0; 3]), (2, [HOUR; 3]), (3, [HOUR; 3])]), 0);
        let unknown = [(1, [0, 0, ABSENT]), (2, [HOUR, ABSENT, HOUR])];
        assert_eq!(outage(&unknown), 0);
    }

    #[test]
    fn a_voter_that_has_missed_an_outage_does_not_count_it_again() {
        let missed = [(1, [0; 3]), (2, [60_000, 60_000, ABSENT])];
        for returned in [[69_000, ABSENT, 69_000], [HOUR, ABSENT, 69_000]] {
            assert_eq!(outage(&[missed[0], missed[1], (3, returned)]), 9000);
        }
    }

    #[test]
    fn the_delay_of_a_reading_never_lengthens_an_outage() {
        let vague = |least, most| Readings([(1, Some(ClockOffset { least, most }))].into());
        let mut row = ClocksRow::default();
        row.update(1, &vague(-4000, 0));
        assert_eq!(row.update(2, &vague(0, 4000)), 0);
        assert_eq!(row.update(3, &vague(9000, 9000)), 5000 - MARGIN_MS as u64);
    }

    #[test]
    fn golden_row_of_the_clocks() {
        let row = ClocksRow {
            term: 7,
            offsets: [(1, -2), (3, 300)].into(),
            resumed_ms: Some(300),
        };
        let golden = [0, 7, 2, 1, 3, 3, 0xd8, 4, 1, 0xac, 2];
        assert_eq!(keys::CLOCKS, [0x0b]);
        assert_eq!(row.to_row(), golden);
        assert_eq!(ClocksRow::from_row(&golden).ok(), Some(row));
    }

    #[test]
    fn readings_are_logged_again_when_a_clock_is_new_or_has_moved() {
        let logged = readings([0, 0, ABSENT]);
        assert!(!readings([DRIFT_MS, -DRIFT_MS, ABSENT]).differ_from(&logged));
        assert!(!readings([0, ABSENT, ABSENT]).differ_from(&logged));
        for changed in [[0, 0, 0], [1000, 0, ABSENT], [0, -1000, ABSENT]] {
            assert!(readings(changed).differ_from(&logged), "{changed:?}");
        }
    }
}
