//! Which parts are merged next. Pure.
//!
//! A merge of all runs of a part drops the rows that newer ones hide, and cuts the rest into parts
//! of the usual size. A merge of its newest runs only makes them fewer.
//!
//! One job reads a bounded number of bytes: those of several *short* merges, or one step of a
//! *long* one. One long merge is under way at a time.

use super::base::Part;
use std::ops::Range;
use std::sync::atomic::Ordering::Relaxed;

/// A part with more runs is merged: each costs a filter in a lookup, and a block in a range.
const MANY_RUNS: usize = 9;
/// With so many runs in a part, merges have a [`backlog`].
const MAX_RUNS: usize = 12;
/// If the oldest run is so many times the newest, [`MANY_RUNS`] runs that only double in size do
/// not span the part, and the newest of them would be written again and again. Older runs then join
/// a merge at twice the size.
const DEEP_RATIO: u64 = 4096;
/// Most merges of one job. Each opens several files, and syncs one.
const MAX_MERGES: usize = 32;
/// A read takes about as long to pass a deletion marker as a merge takes for so many bytes.
pub(super) const MARKER_COST: u64 = 256;
/// Each run from [`MAX_RUNS`] on adds so many jobs to the [`backlog`].
const JOBS_PER_RUN: u64 = 4;
/// Each so many runs in the parts of a long merge add one job to the [`backlog`].
const RUNS_PER_STEP: usize = 4;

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
    /// See [`Part::passed_markers`].
    passed_markers: u64,
}

impl Shape {
    pub(super) fn of(part: &Part) -> Shape {
        Shape {
            live: part.live,
            runs: part.runs.iter().map(|run| run.row_bytes()).collect(),
            rows: part.runs.iter().map(|run| run.rows()).sum(),
            files: part.runs.iter().map(|run| run.file_bytes).sum(),
            passed_markers: part.passed_markers.load(Relaxed),
        }
    }

    /// Row bytes of the runs from number `oldest` on.
    fn bytes_from(&self, oldest: usize) -> u64 {
        self.runs[oldest..].iter().sum()
    }

    /// Row bytes of hidden rows and deletion markers.
    fn dead(&self) -> u64 {
        self.bytes_from(0).saturating_sub(self.live)
    }

    /// About the length of the file of `bytes` of its row bytes.
    fn on_disk(&self, bytes: u64) -> u64 {
        let all = self.bytes_from(0).max(1);
        (u128::from(bytes) * u128::from(self.files) / u128::from(all)) as u64
    }

    /// About the bytes that a merge of all runs writes.
    pub(super) fn merge_cost(&self) -> u64 {
        self.on_disk(self.live)
    }

    /// The oldest run of a merge that leaves fewer: the two newest take part, and each older one
    /// that is not larger than all after it, as long as they have at `most` so many row bytes.
    fn newest(&self, most: u64) -> usize {
        let mut oldest = self.runs.len() - 2;
        let is_deep = self.runs[0] / DEEP_RATIO > self.runs[oldest + 1];
        let factor = if is_deep { 2 } else { 1 };
        while oldest > 0
            && self.runs[oldest - 1] <= factor * self.bytes_from(oldest)
            && self.bytes_from(oldest - 1) <= most
        {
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
    /// Row bytes that one job reads.
    pub(super) step_bytes: u64,
}

/// A merge of the runs of neighbouring parts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Merge {
    pub(super) parts: Range<usize>,
    /// The runs before this one stay. Unless it is 0, there is one part.
    pub(super) oldest: usize,
}

impl Merge {
    /// The row bytes that it reads.
    pub(super) fn read_bytes(&self, shapes: &[Shape]) -> u64 {
        let own = shapes[self.parts.clone()].iter();
        own.map(|shape| shape.bytes_from(self.oldest)).sum()
    }
}

/// How many jobs of merges have to run between two flushes, so that merges catch up. `busy` are the
/// parts of a long merge.
pub(super) fn backlog(shapes: &[Shape], policy: Policy, busy: Option<&Range<usize>>) -> u64 {
    let live: u64 = shapes.iter().map(|shape| shape.live).sum();
    let dead: u64 = shapes.iter().map(Shape::dead).sum();
    let is_busy = |number: &usize| busy.is_some_and(|busy| busy.contains(number));
    let runs = |number: usize| shapes[number].runs.len();
    let most_runs = (0..shapes.len()).filter(|at| !is_busy(at)).map(runs).max();
    let by_runs = most_runs.unwrap_or(0).saturating_sub(MAX_RUNS - 1);
    // Each further eighth of the dead bytes that are allowed counts like a further run.
    let allowed = live.saturating_add(policy.slack.saturating_mul(2));
    let by_dead = dead.saturating_sub(allowed).div_ceil(allowed / 8 + 1);
    let overdue = by_dead.max(by_runs as u64).saturating_mul(JOBS_PER_RUN);
    // A long merge must end, although flushes keep adding runs to its parts.
    let busy_runs: usize = (0..shapes.len()).filter(is_busy).map(runs).sum();
    overdue.max((busy_runs / RUNS_PER_STEP) as u64)
}

/// The merges of the next job, in key order, of different parts: short ones, or a single long one.
/// While the `busy` parts are in a long merge, they are short ones of other parts. None if none is
/// due, or none fits.
pub(super) fn plan(shapes: &[Shape], policy: Policy, busy: Option<&Range<usize>>) -> Vec<Merge> {
    let live: u64 = shapes.iter().map(|shape| shape.live).sum();
    let mut dead: u64 = shapes.iter().map(Shape::dead).sum();
    let (mut merges, mut written, mut read) = (Vec::<Merge>::new(), 0, 0);
    let mut add = |parts: Range<usize>, oldest: usize| {
        let cost = |shape: &Shape| match oldest {
            0 => shape.merge_cost(),
            _ => shape.on_disk(shape.bytes_from(oldest)),
        };
        let cost: u64 = shapes[parts.clone()].iter().map(cost).sum();
        let merge = Merge { parts, oldest };
        let (own, input) = (&merge.parts, merge.read_bytes(shapes));
        let meets = |other: &Range<usize>| other.start < own.end && own.start < other.end;
        let is_short = read + input <= policy.step_bytes && merges.len() < MAX_MERGES;
        let fits = written + cost <= policy.room
            && (merges.is_empty() || written + cost <= policy.part_bytes)
            && (is_short || merges.is_empty() && busy.is_none())
            && !(merges.iter().map(|other| &other.parts).chain(busy)).any(meets);
        if fits {
            (written, read) = (written + cost, read + input);
            merges.push(merge);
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
            // A long merge may have to wait for its turn. Fewer runs are merged meanwhile, but as
            // late as possible, because they will be written again.
            let is_added = add(at..at + 1, shape.newest(u64::MAX));
            if !is_added && shape.runs.len() >= MAX_RUNS {
                add(at..at + 1, shape.newest(policy.step_bytes));
            }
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
        let passed = shapes[at].passed_markers.saturating_mul(MARKER_COST);
        let slows_reads = passed > policy.slack.max(shapes[at].bytes_from(0));
        if own > 0 && (is_much || is_half || slows_reads) && add(at..at + 1, 0) {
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
mod model;
#[cfg(test)]
mod tests;
