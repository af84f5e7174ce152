//! The scrub: reads all runs slowly, to find damage before a read needs the block.
//!
//! The file `SCRUB` says how far a long pass has got, so that a start goes on from there. It is
//! neither synced nor checked: a pass may begin anywhere, and the next one begins at the start.

use super::StoreError;
use super::base::Base;
use std::time::Duration;
use world::codec::{decode_start, encode};
use world::disk::{Disk, Open};

const SCRUB: &str = "SCRUB";
/// The most bytes of `SCRUB`.
const MAX_BYTES: usize = 64;
/// Least bytes that one step verifies.
const STEP_BYTES: u64 = 1 << 20;
/// Steps are so long that a pass takes at most this time.
const LONGEST_PASS: Duration = Duration::from_hours(5 * 24);
/// The position is stored after so many steps of a pass.
const STORED_STEPS: u32 = 64;

/// How far a pass has got. It takes the runs in the order of their ids, which merges do not change.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Pass {
    run: u64,
    /// The page of the run's index whose blocks are next.
    page: usize,
    /// The steps since the position was stored.
    steps: u32,
    /// The file has a position.
    is_stored: bool,
}

impl Pass {
    /// Where the last process has stopped. Blocks.
    pub(super) fn read(disk: &Disk) -> Pass {
        let stored = disk.read(SCRUB, MAX_BYTES).ok();
        let (run, page) = (stored.as_deref().and_then(decode_start)).unwrap_or_default();
        Pass {
            run,
            page,
            steps: 0,
            is_stored: stored.is_some(),
        }
    }

    /// The pass after one more step, which has ended here.
    fn moved_to(self, disk: &Disk, run: u64, page: usize) -> Pass {
        let steps = (self.steps + 1) % STORED_STEPS;
        if steps == 0 {
            let file = disk.open(SCRUB, Open::Create);
            let _ = file.and_then(|file| file.write_all_at(&encode(&(run, page)), 0));
        }
        Pass {
            run,
            page,
            steps,
            is_stored: self.is_stored || steps == 0,
        }
    }
}

/// The bytes of a step, in files of so many `bytes` and with a step after each `pause`.
fn step_bytes(bytes: u64, pause: Duration) -> u64 {
    STEP_BYTES.max((bytes as f64 * pause.div_duration_f64(LONGEST_PASS)) as u64)
}

/// Does one step of a pass and returns how far the pass has got. Blocks.
pub(super) fn scrub(
    disk: &Disk,
    base: &Base,
    pass: Pass,
    pause: Duration,
) -> Result<Pass, StoreError> {
    let mut runs: Vec<_> = base.runs().filter(|run| run.entry.id >= pass.run).collect();
    runs.sort_by_key(|run| run.entry.id);
    let (mut bytes, most) = (0, step_bytes(base.bytes(), pause));
    for run in runs {
        let id = run.entry.id;
        let first = if id == pass.run { pass.page } else { 0 };
        for page in first..run.index_pages() {
            if bytes >= most {
                return Ok(pass.moved_to(disk, id, page));
            }
            bytes += run.verify_blocks(page)?;
        }
        run.verify_index()?;
    }
    if pass.is_stored {
        let _ = disk.remove(SCRUB);
    }
    Ok(Pass::default())
}

#[cfg(test)]
mod tests {
    use super::*;
    use world::disk::SimDisk;

    #[test]
    fn a_pass_over_500_gb_takes_less_than_a_week() {
        let (bytes, pause) = (
            500_000_000_000,
            crate::store::StoreOptions::default().scrub_pause,
        );
        let steps = bytes / step_bytes(bytes, pause);
        assert!(pause * (steps as u32) < Duration::from_hours(6 * 24));
    }

    #[test]
    fn a_start_goes_on_near_the_place_where_a_long_pass_has_stopped() {
        let disk = SimDisk::new("a", 1, Default::default()).disk();
        let steps = 1..=STORED_STEPS as usize + 9;
        steps.fold(Pass::read(&disk), |pass, page| {
            pass.moved_to(&disk, 7, page)
        });
        let Pass { run, page, .. } = Pass::read(&disk);
        assert_eq!((run, page), (7, STORED_STEPS as usize));
        scrub(&disk, &Base::default(), Pass::read(&disk), Duration::ZERO).unwrap();
        assert_eq!(Pass::read(&disk), Pass::default());
    }
}
