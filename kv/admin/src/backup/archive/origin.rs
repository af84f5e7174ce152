//! Whether a stored cut is of this cluster, or of a clone with the same id. Pure.
//!
//! A cut has the stamp of its hold, and a group never goes back to a lower stamp. So a cut above
//! the stamps of its groups is a clone's. One of an archiver that the groups have since replaced
//! proves nothing, but such an archiver cannot go on: if further cuts of it come, it is a clone's.

use super::Index;
use ctrler_client::config::GroupId;
use kv_machine::archive::Stamp;
use std::collections::BTreeMap;
use std::time::Duration;
use world::clock::Instant;

/// An archiver that has stored nothing for so many of its intervals has ended.
const QUIET: u64 = 3;
/// One that is replaced may still store the cut that it has under way, and no further one.
const LATE_CUTS: u64 = 1;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Origin {
    Own,
    Foreign,
    /// It will show whether its archiver goes on.
    Open,
}

/// What an archiver has seen of its cluster's stamps, and of the newest cuts.
#[derive(Default)]
pub(super) struct Witness {
    /// The highest step that a group has shown of each archiver.
    steps: BTreeMap<u128, u64>,
    watched: Option<Watched>,
}

/// Cuts of an archiver of which no group knows.
struct Watched {
    archiver: u128,
    /// The first number that was seen, and the last.
    numbers: (u64, u64),
    /// When the last was first seen.
    since: Instant,
}

/// What the judgment needs of a cut.
pub(super) struct Claim {
    number: u64,
    stamp: Option<Stamp>,
    groups: Vec<GroupId>,
    every_ms: u64,
    age_ms: u64,
}

impl Claim {
    pub(super) fn of(cut: &Index, unix_ms: u64) -> Claim {
        Claim {
            number: cut.number,
            stamp: cut.stamp.map(Stamp::from),
            groups: cut.manifest.parts.iter().map(|part| part.group).collect(),
            every_ms: cut.every_ms,
            age_ms: unix_ms.saturating_sub(cut.time_ms()),
        }
    }
}

impl Witness {
    /// Judges the newest cut by the stamps that the groups have had after it was read.
    pub(super) fn judge(
        &mut self,
        cut: &Claim,
        stamps: &BTreeMap<GroupId, Stamp>,
        now: Instant,
    ) -> Origin {
        for stamp in stamps.values() {
            let step = self.steps.entry(stamp.archiver).or_default();
            *step = stamp.step.max(*step);
        }
        let Some(stamp) = cut.stamp else {
            return Origin::Own;
        };
        let highest = cut.groups.iter().filter_map(|id| stamps.get(id)).max();
        if self.steps.get(&stamp.archiver) >= Some(&stamp.step) {
            return Origin::Own;
        } else if highest.is_some_and(|highest| *highest < stamp) {
            return Origin::Foreign;
        }
        self.watched.take_if(|own| own.archiver != stamp.archiver);
        let watched = self.watched.get_or_insert(Watched {
            archiver: stamp.archiver,
            numbers: (cut.number, cut.number),
            since: now,
        });
        if watched.numbers.1 != cut.number {
            (watched.numbers.1, watched.since) = (cut.number, now);
        }
        let quiet = Duration::from_millis(cut.age_ms).max(now - watched.since);
        match cut.number > watched.numbers.0 + LATE_CUTS {
            true => Origin::Foreign,
            false if quiet >= Duration::from_millis(QUIET * cut.every_ms) => Origin::Own,
            false => Origin::Open,
        }
    }
}

#[test]
fn a_cut_is_foreign_if_it_is_ahead_of_its_groups_or_its_replaced_archiver_goes_on() {
    use Origin::{Foreign, Open, Own};
    let start = world::testing::block_on_test(async { world::clock::now() });
    // Each check: the second, the cut's number and stamp, the group's stamp, and the verdict.
    for looks in [
        &[(0, 7, (5, 9), (5, 9), Own)][..],
        &[(0, 7, (5, 9), (5, 8), Foreign)],
        &[(0, 7, (6, 1), (5, 9), Foreign)],
        &[(0, 1, (6, 1), (0, 0), Foreign)],
        &[(0, 7, (5, 7), (5, 9), Own), (1, 8, (5, 9), (6, 1), Own)],
        &[(0, 7, (5, 7), (5, 8), Own), (1, 8, (5, 9), (6, 1), Open)],
        &[(0, 7, (5, 9), (6, 0), Open), (30, 7, (5, 9), (6, 0), Own)],
        &[
            (0, 7, (5, 1), (6, 1), Open),
            (20, 8, (5, 3), (6, 1), Open),
            (40, 8, (5, 3), (6, 1), Open),
            (45, 9, (5, 5), (6, 1), Foreign),
        ],
    ] {
        let mut witness = Witness::default();
        for &(second, number, of_cut, of_group, verdict) in looks {
            let stamp = |(archiver, step)| Stamp { archiver, step };
            let cut = Claim {
                number,
                stamp: Some(stamp(of_cut)),
                groups: vec![1],
                every_ms: 10_000,
                age_ms: 0,
            };
            let (stamps, now) = ([(1, stamp(of_group))], start + Duration::from_secs(second));
            assert_eq!(
                witness.judge(&cut, &stamps.into(), now),
                verdict,
                "{looks:?}"
            );
        }
    }
}
