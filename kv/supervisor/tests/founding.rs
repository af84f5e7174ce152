//! Searches every schedule of a founding within a bound. `--nocapture` shows the numbers of states,
//! and the schedules that break the obvious rules.

use crate::model::Counts;
use crate::model::Finding::{self, *};
use crate::rules::Variant;
use crate::search::{Bound, search};

/// Three empty machines with the list, and one wipe.
const THREE: Bound = Bound {
    variant: Variant::Real,
    machines: 3,
    alone: 0,
    is_founded: false,
    most: most(1, 0, 1),
};

const fn most(wipes: u8, restarts: u8, abandons: u8) -> Counts {
    Counts {
        wipes,
        restarts,
        abandons,
    }
}

/// Checks that no property is violated, and that the continuations have exactly these ends.
#[track_caller]
fn ends_in(bound: Bound, ends: &[Finding]) {
    let report = search(bound, None);
    println!("{} states: {bound:?}", report.states);
    for (finding, schedule) in &report.findings {
        assert!(ends.contains(finding), "{finding:?} after\n{schedule}");
    }
    assert_eq!(Vec::from_iter(report.findings.into_keys()), ends);
}

#[track_caller]
fn breaks(variant: Variant, bound: Bound, finding: Finding) {
    let report = search(Bound { variant, ..bound }, Some(finding));
    let schedule = (report.findings.get(&finding)).expect("the search finds the flaw");
    println!("{variant:?}: {finding:?} after\n{schedule}");
}

#[test]
fn three_machines_found_one_cluster_whenever_one_is_wiped() {
    let most = most(1, 0, 2);
    ends_in(Bound { most, ..THREE }, &[Whole]);
}

#[test]
fn three_machines_found_one_cluster_whenever_an_empty_one_restarts() {
    let most = most(0, 1, 2);
    ends_in(Bound { most, ..THREE }, &[Whole]);
}

#[test]
fn two_wipes_make_no_second_cluster() {
    let most = most(2, 0, 1);
    ends_in(Bound { most, ..THREE }, &[Whole]);
}

#[test]
fn a_fourth_machine_joins_only_a_cluster_that_will_serve() {
    let machines = 4;
    ends_in(Bound { machines, ..THREE }, &[Whole]);
}

#[test]
fn the_last_copy_of_a_cluster_prevents_another() {
    for machines in [3, 4] {
        let bound = Bound {
            machines,
            is_founded: true,
            most: most(4, 0, 0),
            ..THREE
        };
        ends_in(bound, &[Whole]);
    }
}

#[test]
fn one_machine_grows_to_three_unless_it_is_wiped_first() {
    ends_in(Bound { alone: 1, ..THREE }, &[Whole, OnlyCopyLost]);
}

#[test]
fn of_two_machines_that_ran_alone_one_exits() {
    let (alone, most) = (2, most(0, 0, 1));
    let without_wipes = Bound {
        alone,
        most,
        ..THREE
    };
    ends_in(without_wipes, &[Whole, Exited]);
    // After a wipe each cluster may have had a peer. Then neither exits, and both warn.
    let ends = [Whole, Exited, OnlyCopyLost, TwoClusters];
    ends_in(Bound { alone, ..THREE }, &ends);
}

#[test]
fn a_first_machine_without_the_list_founds_a_second_cluster() {
    breaks(Variant::OldLine, Bound { alone: 1, ..THREE }, SecondCluster);
}

#[test]
fn founding_after_a_timeout_or_with_a_majority_makes_a_second_cluster() {
    for (least, wipes) in [(1, 1), (2, 2)] {
        let bound = Bound {
            is_founded: true,
            most: most(wipes, 0, 0),
            ..THREE
        };
        breaks(Variant::FoundWith(least), bound, SecondCluster);
    }
}

#[test]
fn a_first_machine_that_founds_alone_loses_writes() {
    breaks(Variant::FirstAlone, THREE, LostWrites);
}

#[test]
fn opening_before_all_founders_are_members_abandons_a_cluster_that_has_served() {
    let bound = Bound {
        most: most(2, 0, 0),
        ..THREE
    };
    breaks(Variant::OpenEarly, bound, AbandonedAndServed);
}

#[test]
fn founders_that_do_not_compare_their_results_end_without_a_majority() {
    breaks(Variant::Unchecked, THREE, NoMajority);
}
