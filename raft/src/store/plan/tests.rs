//! Which merges are planned for some shapes of parts.

use super::*;

const POLICY: Policy = Policy {
    part_bytes: 1000,
    dead_divisor: 3,
    slack: 10,
    room: u64::MAX,
    step_bytes: u64::MAX,
};

fn shape(live: u64, runs: &[u64]) -> Shape {
    Shape {
        live,
        runs: runs.to_vec(),
        rows: 100,
        files: runs.iter().sum(),
        passed_markers: 0,
    }
}

fn planned(shapes: &[Shape], policy: Policy) -> Vec<(Range<usize>, usize)> {
    let merges = plan(shapes, policy, None).into_iter();
    merges.map(|merge| (merge.parts, merge.oldest)).collect()
}

#[test]
fn the_part_with_most_dead_bytes_is_merged_when_a_third_is_dead() {
    let shapes = |dead| [shape(900, &[900, 200]), shape(900, &[900, dead])];
    assert_eq!(planned(&shapes(400), POLICY), []);
    assert_eq!(planned(&shapes(401), POLICY), [(1..2, 0)]);
    let no_room = Policy {
        room: 899,
        ..POLICY
    };
    assert_eq!(planned(&shapes(401), no_room), []);
    let backlogs = [1620, 1621, 2000].map(|dead| backlog(&shapes(dead), POLICY, None));
    assert_eq!(backlogs, [0, 4, 8]);
}

#[test]
fn many_runs_of_new_rows_are_merged_without_the_large_old_one() {
    let runs = |count| [vec![1000], vec![10; count]].concat();
    assert_eq!(planned(&[shape(1080, &runs(8))], POLICY), []);
    assert_eq!(planned(&[shape(1090, &runs(9))], POLICY), [(0..1, 1)]);
    let of = |count: usize| backlog(&[shape(1110, &runs(count))], POLICY, None);
    assert_eq!([10, 11, 12, 13].map(of), [0, 4, 8, 12]);
}

#[test]
fn large_parts_are_split_and_small_neighbours_joined() {
    let of = |sizes: [u64; 3]| sizes.map(|live| shape(live, &[live]));
    assert_eq!(planned(&of([2000, 250, 250]), POLICY), []);
    assert_eq!(planned(&of([2001, 250, 250]), POLICY), [(0..1, 0)]);
    assert_eq!(planned(&of([2000, 250, 249]), POLICY), [(1..3, 0)]);
    assert_eq!(planned(&of([100, 200, 100]), POLICY), [(0..3, 0)]);
    let one_row = Shape {
        rows: 1,
        ..shape(9000, &[9000])
    };
    assert_eq!(planned(&[one_row], POLICY), []);
}

#[test]
fn beside_a_long_merge_only_short_ones_of_other_parts_are_planned() {
    let policy = Policy {
        step_bytes: 50,
        ..POLICY
    };
    let shapes = [
        shape(600, &[60; 10]),
        shape(640, &[[300; 2], [5; 2], [5; 2], [5; 2], [5; 2]].concat()),
    ];
    assert_eq!(planned(&shapes, policy), [(0..1, 0)]);
    let beside = |busy| {
        Vec::from_iter(
            plan(&shapes, policy, Some(&busy))
                .iter()
                .map(|one| one.oldest),
        )
    };
    assert_eq!((beside(0..1), beside(1..2)), (vec![2], vec![]));
}

#[test]
fn a_part_is_merged_once_its_markers_have_cost_reads_as_much() {
    let passed = |passed_markers| {
        let marked = Shape {
            passed_markers,
            ..shape(900, &[990, 34])
        };
        planned(&[marked], POLICY)
    };
    assert_eq!((passed(4), passed(5)), (vec![], vec![(0..1, 0)]));
}
