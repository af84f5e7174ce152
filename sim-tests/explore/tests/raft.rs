//! Every state of the consensus core within small bounds. For deeper ones:
//! `cargo explore raft --help`.

use explore::raft::{Bound, Raft};
use explore::search::{Limits, Model, Report, Spent, breadth_first};
use world::clock::Duration;

/// Visits the nearest states within `bound`. None violates an invariant.
fn nearest_states(bound: Bound, states: usize) -> Report {
    let limits = Limits {
        time: Duration::MAX,
        states,
    };
    let report = breadth_first(&mut Raft::new(bound), limits, |_| {});
    println!("{bound:?}\n  {report}");
    if let Some((way, what)) = &report.broken {
        panic!("{what}\n{bound:?}\n{}", Raft::transcript(bound, way));
    }
    report
}

/// Visits every state within `bound`. None violates an invariant, and there are at least
/// `at_least`.
fn every_state(bound: Bound, at_least: usize) {
    let report = nearest_states(bound, 20_000_000);
    assert!(report.exhausted, "not every state was visited: {report}");
    assert!(
        report.states >= at_least,
        "too few states were visited: {report}"
    );
}

#[test]
#[ignore = "long tier"]
fn elections_with_a_crash_and_a_slow_disk() {
    let bound = Bound {
        terms: 2,
        crashes: 1,
        lags: 1,
        ..Bound::default()
    };
    every_state(bound, 300_000);
}

#[test]
#[ignore = "long tier"]
fn three_terms() {
    let bound = Bound {
        terms: 3,
        ..Bound::default()
    };
    every_state(bound, 1_000_000);
}

#[test]
#[ignore = "long tier"]
fn pre_votes_and_two_leaders() {
    let bound = Bound {
        terms: 2,
        pre_votes: true,
        ..Bound::default()
    };
    every_state(bound, 400_000);
}

#[test]
fn a_command_and_two_leaders() {
    let bound = Bound {
        terms: 2,
        entries: 1,
        ..Bound::default()
    };
    every_state(bound, 200_000);
}

#[test]
#[ignore = "long tier"]
fn a_read_and_two_leaders() {
    let bound = Bound {
        terms: 2,
        reads: 1,
        ..Bound::default()
    };
    every_state(bound, 500_000);
}

#[test]
fn a_leader_hands_over() {
    let bound = Bound {
        terms: 2,
        transfers: 1,
        lags: 1,
        ..Bound::default()
    };
    every_state(bound, 150_000);
}

#[test]
#[ignore = "long tier"]
fn members_change_under_one_leader() {
    let bound = Bound {
        changes: 1,
        finish: 50,
        crashes: 1,
        lags: 1,
        ..Bound::default()
    };
    every_state(bound, 400_000);
}

/// All states would take minutes: see `sim-tests/docs/exhaustive.md`. The bugs that the kill
/// matrix puts back are among the nearest.
#[test]
#[ignore = "long tier"]
fn members_change_between_two_leaders() {
    let bound = Bound {
        terms: 2,
        changes: 1,
        finish: 50,
        crashes: 1,
        whole_appends: true,
        ..Bound::default()
    };
    let report = nearest_states(bound, 400_000);
    assert!(report.states >= 400_000, "too few states: {report}");
}

/// Node 1 leads, another node may replace it, and a client reads at any node.
fn a_read() -> Bound {
    Bound {
        led: true,
        terms: 2,
        reads: 1,
        ..Bound::default()
    }
}

/// The same, and node 1 has a lease whose time may pass.
fn a_lease() -> Bound {
    Bound {
        leases: true,
        waits: 1,
        ..a_read()
    }
}

#[test]
fn a_follower_confirms_its_own_read() {
    every_state(a_read(), 10_000);
}

/// If such a follower were a quorum with its leader, a stale read would be among these states.
#[test]
#[ignore = "long tier"]
fn a_learner_or_one_of_five_reads() {
    let learner = Bound {
        changes: 1,
        whole_appends: true,
        ..a_read()
    };
    assert!(nearest_states(learner, 900_000).depth >= 8);
    let five = Bound {
        nodes: 5,
        ..a_read()
    };
    assert!(nearest_states(five, 1_400_000).depth >= 12);
}

#[test]
fn a_lease_and_two_leaders() {
    every_state(a_lease(), 100_000);
}

#[test]
fn clocks_that_run_apart_give_a_stale_read_only_with_leases() {
    let free = Bound {
        free_clocks: true,
        waits: 2,
        ..a_lease()
    };
    let limits = Limits {
        time: Duration::MAX,
        states: 100_000,
    };
    let report = breadth_first(&mut Raft::new(free), limits, |_| {});
    let (_, what) = report.broken.as_ref().expect("a lease outlasts its grants");
    assert!(what.ends_with("(not linearizable)"), "{what}");
    let without = Bound {
        leases: false,
        ..free
    };
    every_state(without, 10_000);
    let unused = Bound {
        quorum_reads: true,
        ..free
    };
    assert!(nearest_states(unused, 100_000).depth > report.depth);
}

#[test]
#[ignore = "long tier"]
fn a_lease_with_a_crash_or_a_transfer() {
    every_state(
        Bound {
            crashes: 1,
            ..a_lease()
        },
        700_000,
    );
    every_state(
        Bound {
            transfers: 1,
            ..a_lease()
        },
        250_000,
    );
}

/// If a member voted, campaigned or restarted in spite of its grant, a stale read would be among
/// these states.
#[test]
#[ignore = "long tier"]
fn a_lease_is_renewed() {
    let bound = Bound {
        beats: 1,
        crashes: 1,
        ..a_lease()
    };
    assert!(nearest_states(bound, 2_000_000).depth >= 11);
}

#[test]
#[ignore = "long tier"]
fn a_lease_while_members_change() {
    let bound = Bound {
        changes: 1,
        finish: 200,
        whole_appends: true,
        ..a_lease()
    };
    assert!(nearest_states(bound, 1_000_000).states >= 1_000_000);
}

/// A model to test the search itself: positions on a line on which 6 is missing. One jump over a
/// position is allowed, there or elsewhere.
struct Line {
    wanted: u8,
}

#[derive(Clone)]
struct LogPosition(u8, Spent);

impl std::hash::Hash for LogPosition {
    fn hash<H: std::hash::Hasher>(&self, hasher: &mut H) {
        self.0.hash(hasher);
    }
}

impl Model for Line {
    type State = LogPosition;

    fn start(&mut self) -> LogPosition {
        LogPosition(0, [0; 8])
    }

    fn spent(&self, state: &LogPosition) -> Spent {
        state.1
    }

    fn next(
        &mut self,
        &LogPosition(at, spent): &LogPosition,
        into: &mut Vec<Result<LogPosition, String>>,
    ) {
        let jump = spent[0] == 0;
        let steps = [(true, 1, 0), (jump, 2, 1)];
        for (possible, far, cost) in steps {
            let next = LogPosition(at + far, [spent[0] + cost, 0, 0, 0, 0, 0, 0, 0]);
            if possible && next.0 != 6 && next.0 <= 9 {
                into.push(if next.0 == self.wanted {
                    Err("found".to_owned())
                } else {
                    Ok(next)
                });
            }
        }
    }
}

const ALL: Limits = Limits {
    time: Duration::MAX,
    states: 1000,
};

#[test]
fn a_state_that_was_met_is_met_again_when_less_was_spent_on_it() {
    // The search first reaches 5 by a path that has used the jump.
    let report = breadth_first(&mut Line { wanted: 9 }, ALL, |_| {});
    let (way, _) = report.broken.expect("the jump leads over the gap");
    assert_eq!(way, [0; 8]);
}

#[test]
fn a_search_that_finds_nothing_says_whether_it_saw_everything() {
    let report = breadth_first(&mut Line { wanted: 99 }, ALL, |_| {});
    assert!(report.exhausted && report.broken.is_none(), "{report}");
    let few = Limits { states: 3, ..ALL };
    let report = breadth_first(&mut Line { wanted: 99 }, few, |_| {});
    assert!(!report.exhausted, "{report}");
}
