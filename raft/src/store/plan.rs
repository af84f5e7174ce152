//! Which parts are merged next. Pure.
//!
//! A merge of all runs of a part drops the rows that newer ones hide, and cuts the rest into parts
//! of the usual size. A merge of its newest runs only makes them fewer.

use super::base::Part;
use std::ops::Range;

/// A part with more runs is merged: each costs a filter in a lookup, and a block in a range.
const MANY_RUNS: usize = 9;
/// Flushes wait for the merge of a part with so many runs, unless the disk has no space for it.
const MAX_RUNS: usize = 12;

/// The sizes of a part.
#[derive(Clone, Debug)]
pub(super) struct Shape {
    /// See [`Part::live`].
    live: u64,
    /// The row bytes of each run, oldest first.
    runs: Vec<u64>,
    /// Rows and deletion markers of all runs.
    rows: u64,
    /// Length of all files.
    files: u64,
}

impl Shape {
    pub(super) fn of(part: &Part) -> Shape {
        Shape {
            live: part.live,
            runs: part.runs.iter().map(|run| run.row_bytes()).collect(),
            rows: part.runs.iter().map(|run| run.rows()).sum(),
            files: part.runs.iter().map(|run| run.entry.bytes).sum(),
        }
    }

    /// Row bytes of hidden rows and deletion markers.
    fn dead(&self) -> u64 {
        self.runs.iter().sum::<u64>().saturating_sub(self.live)
    }

    /// About the length of the file of `bytes` of its row bytes.
    fn on_disk(&self, bytes: u64) -> u64 {
        let all = self.runs.iter().sum::<u64>().max(1);
        (u128::from(bytes) * u128::from(self.files) / u128::from(all)) as u64
    }

    /// About the bytes that a merge of all runs writes.
    pub(super) fn merge_cost(&self) -> u64 {
        self.on_disk(self.live)
    }

    /// The oldest run of a merge that leaves fewer: the two newest take part, and each older one
    /// that is not larger than all after it.
    fn newest(&self) -> usize {
        let mut oldest = self.runs.len() - 2;
        while oldest > 0 && self.runs[oldest - 1] <= self.runs[oldest..].iter().sum() {
            oldest -= 1;
        }
        oldest
    }
}

/// What decides about merges.
#[derive(Clone, Copy, Debug)]
pub(super) struct Policy {
    /// Row bytes of a usual part. One of more than twice as many is split.
    pub(super) part_bytes: u64,
    /// Dead bytes may be up to the live ones divided by this.
    pub(super) dead_divisor: u64,
    /// So many dead bytes are not worth a merge.
    pub(super) slack: u64,
    /// Bytes that a merge may write.
    pub(super) room: u64,
}

/// A merge of the runs of neighbouring parts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Merge {
    pub(super) parts: Range<usize>,
    /// The runs before this one stay. Unless it is 0, there is one part.
    pub(super) oldest: usize,
}

/// Whether merges have fallen so far behind that they come before a flush.
pub(super) fn is_overdue(shapes: &[Shape], policy: Policy) -> bool {
    let live: u64 = shapes.iter().map(|shape| shape.live).sum();
    let dead: u64 = shapes.iter().map(Shape::dead).sum();
    let is_crowded = |shape: &Shape| shape.runs.len() >= MAX_RUNS;
    shapes.iter().any(is_crowded) || dead > live.saturating_add(policy.slack.saturating_mul(2))
}

/// The merges of the next job, in key order, of different parts. Together they write about one
/// part. None if none is due, or none fits.
pub(super) fn plan(shapes: &[Shape], policy: Policy) -> Vec<Merge> {
    let live: u64 = shapes.iter().map(|shape| shape.live).sum();
    let mut dead: u64 = shapes.iter().map(Shape::dead).sum();
    let (mut merges, mut written) = (Vec::<Merge>::new(), 0);
    let mut add = |parts: Range<usize>, oldest: usize| {
        let cost = |shape: &Shape| match oldest {
            0 => shape.merge_cost(),
            _ => shape.on_disk(shape.runs[oldest..].iter().sum()),
        };
        let cost: u64 = shapes[parts.clone()].iter().map(cost).sum();
        let meets = |other: &Merge| other.parts.start < parts.end && parts.start < other.parts.end;
        let fits = written + cost <= policy.room
            && (merges.is_empty() || written + cost <= policy.part_bytes)
            && !merges.iter().any(meets);
        if fits {
            written += cost;
            merges.push(Merge { parts, oldest });
        }
        fits
    };
    let is_large = |shape: &Shape| shape.live > 2 * policy.part_bytes && shape.rows > 1;

    let mut order: Vec<usize> = (0..shapes.len()).collect();
    order.sort_by_key(|at| std::cmp::Reverse(shapes[*at].runs.len()));
    for &at in order
        .iter()
        .filter(|at| shapes[**at].runs.len() > MANY_RUNS)
    {
        let shape = &shapes[at];
        if (shape.dead() > shape.live / 3 || is_large(shape)) && add(at..at + 1, 0) {
            dead -= shape.dead();
        } else {
            add(at..at + 1, shape.newest());
        }
    }
    // The highest share of dead bytes first: it frees the most for what it writes.
    order.sort_by_key(|at| {
        (u128::from(shapes[*at].live) << 20) / u128::from(shapes[*at].dead() + 1)
    });
    for &at in &order {
        let own = shapes[at].dead();
        let is_much = dead > policy.slack && dead > live / policy.dead_divisor;
        let is_half = own > policy.slack && own > shapes[at].live;
        if own > 0 && (is_much || is_half) && add(at..at + 1, 0) {
            dead -= own;
        }
    }
    for (at, shape) in shapes.iter().enumerate() {
        let mut sum = 0;
        let small = shapes[at..].iter().take_while(|next| {
            sum += next.live;
            sum < policy.part_bytes / 2
        });
        match small.count() {
            0 if is_large(shape) => add(at..at + 1, 0),
            0 | 1 => false,
            count => add(at..at + count, 0),
        };
    }
    merges.sort_by_key(|merge| merge.parts.start);
    merges
}

#[cfg(test)]
mod tests {
    use super::*;

    const POLICY: Policy = Policy {
        part_bytes: 1000,
        dead_divisor: 3,
        slack: 10,
        room: u64::MAX,
    };

    fn shape(live: u64, runs: &[u64]) -> Shape {
        Shape {
            live,
            runs: runs.to_vec(),
            rows: 100,
            files: runs.iter().sum(),
        }
    }

    fn planned(shapes: &[Shape], policy: Policy) -> Vec<(Range<usize>, usize)> {
        let merges = plan(shapes, policy).into_iter();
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
        assert!(!is_overdue(&shapes(1620), POLICY) && is_overdue(&shapes(1621), POLICY));
    }

    #[test]
    fn many_runs_of_new_rows_are_merged_without_the_large_old_one() {
        let runs = |count| [vec![1000], vec![10; count]].concat();
        assert_eq!(planned(&[shape(1080, &runs(8))], POLICY), []);
        assert_eq!(planned(&[shape(1090, &runs(9))], POLICY), [(0..1, 1)]);
        assert!(is_overdue(&[shape(1110, &runs(11))], POLICY));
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
}
