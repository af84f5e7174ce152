//! For how long one leader has seen each server absent, sick or steady. It counts only time that it
//! has watched, so a leader that is new, or was paused or cut off, takes nobody for dead.

use crate::leadership::Leadership;
use crate::record::{Decision, Record};
use crate::survey::{Contact, DiskId, Group, Survey};
use std::collections::BTreeMap;
use std::time::Duration;

/// The time between two surveys.
pub const INTERVAL: Duration = Duration::from_secs(2);
/// A server that was well for so long is trusted. One that crashes again and again never is.
const STEADY: Duration = Duration::from_secs(60);
/// The least number of surveys that must have missed a server.
const MISSES: u32 = 5;
/// An empty disk has to stay at an address for so long.
const EMPTY: Duration = Duration::from_secs(30);
/// A copy may stand still for so long in any case: its last step syncs all of it.
const STILL: Duration = Duration::from_secs(20);

#[derive(Clone, Copy, Debug, Default)]
struct Counts {
    /// Time in which it was sick counts too: a disk may fill up, and then end its server.
    absent: Duration,
    misses: u32,
    /// Without a break, and until now.
    well: Duration,
    is_absent: bool,
    /// It is absent only in that it is of no use.
    is_sick: bool,
    /// See [`Survey::copied`], and for how long that has not changed.
    copied: Option<((u64, u64), Duration)>,
}

/// See the module.
#[derive(Clone, Debug, Default)]
pub struct Watch {
    counts: BTreeMap<DiskId, Counts>,
    leadership: Leadership,
}

impl Watch {
    /// That of a new leader, whose predecessor has found these spares steady.
    pub fn trusting(spares: impl IntoIterator<Item = DiskId>) -> Watch {
        let steady = Counts {
            well: STEADY,
            ..Counts::default()
        };
        Watch {
            counts: spares.into_iter().map(|disk| (disk, steady)).collect(),
            leadership: Leadership::default(),
        }
    }

    /// Takes in a survey that has come `elapsed` after the last one. The `record` is that whose
    /// [`requests`](crate::requests) are sent: a dry run has none, and admits nobody.
    pub fn observe(&mut self, survey: &Survey, record: Option<&Record>, elapsed: Duration) {
        let (time, before) = (elapsed.min(2 * INTERVAL), std::mem::take(&mut self.counts));
        self.leadership.observe(survey, time);
        let of = |disk| before.get(&disk).copied().unwrap_or_default();
        let well = |disk| match before.get(&disk).map(|old| old.well + time) {
            Some(well) if well >= STEADY => Counts {
                well,
                ..Counts::default()
            },
            well => Counts {
                well: well.unwrap_or_default(),
                is_absent: false,
                ..of(disk)
            },
        };
        let unsure = |disk| Counts {
            well: Duration::ZERO,
            is_absent: false,
            ..of(disk)
        };
        let is_outage = survey.is_outage();
        let absent = |disk| match before.get(&disk) {
            Some(old) if !is_outage => Counts {
                absent: old.absent + time,
                misses: old.misses + 1,
                well: Duration::ZERO,
                is_absent: true,
                ..Counts::default()
            },
            _ => Counts::default(),
        };
        for disk in survey.spares.iter().map(|spare| spare.server.disk) {
            self.counts.insert(disk, well(disk));
        }
        // One that was given to a group is missed until it is a member, unless it answers and the
        // group cannot admit it.
        for (id, copy) in record.iter().flat_map(|record| &record.copies) {
            let disk = copy.server.disk;
            if !self.counts.contains_key(&disk)
                || survey.groups.get(id).is_some_and(Group::is_at_rest)
            {
                self.counts.insert(disk, absent(disk));
            }
        }
        for (id, growth) in record.iter().flat_map(|record| record.growths()) {
            let can_admit = survey.groups.get(id).is_some_and(Group::can_admit);
            for disk in growth.servers.iter().map(|server| server.disk) {
                if !self.counts.contains_key(&disk) || can_admit {
                    self.counts.insert(disk, absent(disk));
                }
            }
        }
        for group in survey.groups.values() {
            for member in &group.members {
                let disk = member.server.disk;
                let mut counts = match &member.contact {
                    Contact::InStep => well(disk),
                    Contact::Heard if survey.is_odd_one_out(group, member) => Counts {
                        is_sick: true,
                        ..absent(disk)
                    },
                    Contact::Heard => unsure(disk),
                    // Its leader may hear it.
                    _ if group.leader.is_none() && !is_outage => unsure(disk),
                    _ => absent(disk),
                };
                let may_advance = !is_outage && group.margin() >= 0 && member.is_heard();
                let copied = survey.copied.get(&disk).filter(|_| may_advance);
                counts.copied = copied.map(|now| match of(disk).copied {
                    Some((before, still)) if before == *now => (before, still + time),
                    _ => (*now, Duration::ZERO),
                });
                self.counts.insert(disk, counts);
                if let Contact::Emptied(empty) = &member.contact {
                    self.counts.insert(empty.disk, well(empty.disk));
                }
            }
        }
    }

    /// Takes in a decision about `survey` that was committed.
    pub fn note(&mut self, survey: &Survey, decision: &Decision) {
        self.leadership.note(survey, decision);
    }

    /// Whether a member has lately lost its leadership, or has not taken it.
    pub(crate) fn backs_off(&self, disk: DiskId) -> bool {
        self.leadership.backs_off(disk)
    }

    /// Whether a server is absent or sick now, and was so for this long in all since it was last
    /// steady.
    pub(crate) fn is_gone(&self, disk: DiskId, after: Duration) -> bool {
        let is_gone = |of: &Counts| of.is_absent && of.absent >= after && of.misses >= MISSES;
        self.counts.get(&disk).is_some_and(is_gone)
    }

    /// Whether a member lacks committed entries, and has come no further for this long.
    pub(crate) fn stands_still(&self, disk: DiskId, after: Duration) -> bool {
        let copied = self.counts.get(&disk).and_then(|of| of.copied);
        copied.is_some_and(|(_, still)| still >= after.max(STILL))
    }

    /// For how long a server that is absent now has been so.
    pub fn absence(&self, disk: DiskId) -> Option<Duration> {
        let counts = self
            .counts
            .get(&disk)
            .filter(|of| of.is_absent && !of.is_sick);
        counts.map(|of| of.absent)
    }

    /// Whether a server has been well for a minute.
    pub fn is_steady(&self, disk: DiskId) -> bool {
        self.counts.get(&disk).is_some_and(|of| of.well >= STEADY)
    }

    /// Whether an empty disk at the address of a member is no passing mistake.
    pub(crate) fn has_stayed(&self, disk: DiskId) -> bool {
        self.counts.get(&disk).is_some_and(|of| of.well >= EMPTY)
    }
}
