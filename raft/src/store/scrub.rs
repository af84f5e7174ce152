//! The scrub: reads all runs slowly, to find damage before a read needs the block.

use super::StoreError;
use super::base::Base;
use super::cold::Reach;

/// Bytes that one step verifies.
const STEP_BYTES: usize = 1 << 20;

/// How far a pass has got. It takes the runs in the order of their ids, which merges do not change.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Pass {
    run: u64,
    block: usize,
}

/// Does one step of a pass and returns how far the pass has got. Blocks.
pub(super) fn scrub(base: &Base, pass: Pass) -> Result<Pass, StoreError> {
    let mut runs: Vec<_> = base.runs().filter(|run| run.entry.id >= pass.run).collect();
    runs.sort_by_key(|run| run.entry.id);
    let mut bytes = 0;
    for run in runs {
        let id = run.entry.id;
        let first = if id == pass.run { pass.block } else { 0 };
        for block in first..run.blocks() {
            if bytes >= STEP_BYTES {
                return Ok(Pass { run: id, block });
            }
            bytes += run.block(block, Reach::Disk)?.len();
        }
        run.verify_index()?;
    }
    Ok(Pass::default())
}
