//! A model of loading a state that no test could write. It follows [`plan`] and [`backlog`].
//!
//! New keys arrive at a fixed rate, evenly over the key space. A job takes the bytes that it reads
//! and writes, divided by the speed of the disk. Files and syncs are free. Writers stall when the
//! overlays are full: the model leaves out that a leader slows them down before.

use super::*;
use crate::store::StoreOptions;
use world::rng::Rng;

const MB: u64 = 1_000_000;
/// The bytes of a flush with `--memory 512M`, and the bytes per second of writers and of the disk.
const FLUSH: u64 = 15 * MB;
const WRITES: u64 = 5 * MB;
const DISK: u64 = 250 * MB;

/// A merge that takes several jobs.
struct Long {
    merge: Merge,
    /// The runs that its first part had when it began.
    runs: usize,
    left: u64,
}

#[derive(Default)]
struct Model {
    shapes: Vec<Shape>,
    long: Option<Long>,
    jobs_since_flush: u64,
    /// The bytes that have arrived since the last flush began, also those of stalled writers.
    arrived: u64,
    written: u64,
    longest_stall_ms: u64,
    most_runs: usize,
}

fn shape(runs: Vec<u64>) -> Shape {
    let live = runs.iter().sum();
    Shape {
        live,
        runs,
        rows: live,
        files: live,
        passed_markers: 0,
    }
}

impl Model {
    fn live(&self) -> u64 {
        self.shapes.iter().map(|shape| shape.live).sum()
    }

    /// The disk reads and writes so many bytes, while an overlay of `frozen` bytes is in memory.
    fn spend(&mut self, read: u64, written: u64, frozen: u64) {
        self.written += written;
        self.arrived += (read + written) * WRITES / DISK;
        let waiting = (self.arrived + frozen).saturating_sub(2 * FLUSH);
        self.longest_stall_ms = self.longest_stall_ms.max(waiting * 1000 / WRITES);
    }

    fn flush(&mut self, rng: &mut Rng) {
        let (bytes, live) = (self.arrived.clamp(FLUSH, 2 * FLUSH), self.live());
        for part in &mut self.shapes {
            let mean = (bytes as f64 * part.live as f64 / live as f64) as u64;
            let own = mean * 7 / 8 + rng.below(mean / 4 + 1);
            *part = shape([&part.runs[..], &[own]].concat());
        }
        (self.arrived, self.jobs_since_flush) = (0, 0);
        self.spend(0, bytes, bytes);
    }

    /// Ends a merge of the first so many `runs` of a part. The later ones stay on top.
    fn end(&mut self, Merge { parts, oldest }: Merge, runs: usize, part_bytes: u64) {
        let all = self.shapes[parts.clone()]
            .iter()
            .flat_map(|part| &part.runs);
        let mut stack = Vec::from_iter(all.copied());
        let end = if parts.len() > 1 { stack.len() } else { runs };
        let merged: u64 = stack[oldest..end].iter().sum();
        stack.splice(oldest..end, [merged]);
        let pieces = if oldest == 0 { merged / part_bytes } else { 0 }.max(1);
        let piece = shape(stack.iter().map(|run| run / pieces).collect());
        let moved = |at: usize| (at + pieces as usize).saturating_sub(parts.len());
        if let Some(Long { merge, .. }) = &mut self.long
            && merge.parts.start >= parts.end
        {
            merge.parts = moved(merge.parts.start)..moved(merge.parts.end);
        }
        self.shapes.splice(parts, vec![piece; pieces as usize]);
    }

    /// Runs the next job, which the store would choose.
    fn job(&mut self, rng: &mut Rng) {
        let options = StoreOptions {
            overlay_bytes: FLUSH as usize,
            ..StoreOptions::default()
        };
        let policy = Policy {
            part_bytes: options.part_bytes_on(self.live(), u64::MAX),
            dead_divisor: 3,
            slack: options.merge_min_bytes,
            room: u64::MAX,
            step_bytes: options.merge_step_bytes(),
        };
        let busy = self.long.as_ref().map(|long| long.merge.parts.clone());
        let idle =
            (0..self.shapes.len()).filter(|at| busy.as_ref().is_none_or(|b| !b.contains(at)));
        let most_runs =
            idle.map(|at| self.shapes[at].runs.len()).sum::<usize>() / self.shapes.len();
        self.most_runs = self.most_runs.max(most_runs);
        let owed = backlog(&self.shapes, policy, busy.as_ref());
        let mut merges = match busy.is_some() && self.jobs_since_flush.is_multiple_of(2) {
            true => Vec::new(),
            false => plan(&self.shapes, policy, busy.as_ref()),
        };
        let is_due = self.arrived >= FLUSH && self.jobs_since_flush >= owed;
        if is_due || merges.is_empty() && busy.is_none() {
            return self.flush(rng);
        }
        self.jobs_since_flush += 1;
        let is_long = |merge: &mut Merge| merge.read_bytes(&self.shapes) > policy.step_bytes;
        if let Some(merge) = merges.pop_if(is_long) {
            let runs = self.shapes[merge.parts.start].runs.len();
            let left = merge.read_bytes(&self.shapes);
            self.long = Some(Long { merge, runs, left });
        }
        let is_short = !merges.is_empty();
        for merge in merges.into_iter().rev() {
            let (bytes, first) = (merge.read_bytes(&self.shapes), merge.parts.start);
            self.spend(bytes, bytes, 0);
            self.end(merge, self.shapes[first].runs.len(), policy.part_bytes);
        }
        if let Some(long) = self.long.as_mut().filter(|_| !is_short) {
            let bytes = long.left.min(policy.step_bytes);
            long.left -= bytes;
            self.spend(bytes, bytes, 0);
        }
        if let Some(long) = self.long.take_if(|long| long.left == 0) {
            self.end(long.merge, long.runs, policy.part_bytes);
        }
    }
}

/// Loads so many GB, and checks the stalls, the runs of a part, and the bytes written per byte.
fn load(gigabytes: u64, most_amplification: u64) {
    let (mut model, mut rng) = (Model::default(), Rng::new(1));
    model.shapes.push(shape(vec![FLUSH]));
    while model.live() < gigabytes * 1000 * MB {
        model.job(&mut rng);
    }
    let amplification = model.written as f64 / model.live() as f64 + 1.0;
    println!(
        "{gigabytes} GB in {} parts: {amplification:.1} bytes written per byte, with the log; \
         longest stall {} ms; at most {} runs in the average part",
        model.shapes.len(),
        model.longest_stall_ms,
        model.most_runs
    );
    assert!(model.longest_stall_ms < 1000 && model.most_runs <= 2 * MAX_RUNS);
    assert!(amplification < most_amplification as f64);
}

#[test]
fn loading_16_gb_stalls_no_writer() {
    load(16, 6);
}

#[test]
fn loading_500_gb_stalls_no_writer() {
    load(500, 12);
}
