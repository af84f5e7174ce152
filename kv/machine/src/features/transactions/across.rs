//! A write whose keys are in several shards of this group. It is one entry, and takes no locks.

use super::values::{read_keys_to_change, store_changes};
use crate::features::apply::Apply;
use crate::features::keys::budget::Failure;
use crate::features::keys::view::View;
use crate::features::keys::write::Allowance;
use kv_redis::collection::ROW_WORK;
use kv_redis::{Keyspace, Kind};
use kv_thresholds::Threshold;
use kv_wire::api::{MAX_FOUND_BYTES, Op, Outcome};
use kv_wire::execute::{failed, is_heavy};
use kv_wire::feed::TransactionId;
use kv_wire::txn::workspace::{MissingData, Workspace};
use kv_wire::txn::{Claims, Parts, check_keys};
use raft::store::StoreError;

/// The work of running a write again because it has lacked a page.
const RERUN_WORK: u64 = 256 << 10;

/// Executes a write whose keys are free, and in several shards that are served here.
pub(crate) fn run_across(
    apply: &mut Apply<'_>,
    claims: &Claims,
    ops: &[Op],
    allowance: &mut Allowance,
) -> Result<Vec<Outcome>, StoreError> {
    let (outcomes, parts) = match compute(apply, claims, ops, allowance) {
        Ok(computed) => computed,
        Err(failure) => return Ok(failed(ops.len(), 0, Outcome::TooLarge(failure.limit()?))),
    };
    let mut first = None;
    for (shard, part) in parts {
        let target = apply.target(shard);
        let id = *first.get_or_insert(TransactionId {
            shard,
            version: target.change,
        });
        store_changes(apply, target, id, &part, false, |_| true)?;
        apply.shards.observe_execute(apply.at, shard);
    }
    Ok(outcomes)
}

fn compute(
    apply: &Apply<'_>,
    claims: &Claims,
    ops: &[Op],
    allowance: &mut Allowance,
) -> Result<(Vec<Outcome>, Parts), Failure> {
    check_keys(claims.values().flat_map(|claim| claim.keys.keys())).map_err(Failure::TooLarge)?;
    let (mut workspace, mut left) = (Workspace::new(apply.shards.level()), MAX_FOUND_BYTES as u64);
    let block = Threshold::StringBlock.get();
    // The version of an absent key is never stored, and only a comparison looks at it.
    let any_absence = !ops.iter().any(|op| matches!(op, Op::Expect { .. }));
    workspace.reserve(claims.values().map(|claim| claim.keys.len()).sum());
    for (shard, claim) in claims {
        let target = apply.target(*shard);
        let mut shard_read = read_keys_to_change(
            apply,
            target,
            claim,
            if workspace.is_whole { left } else { 0 },
            &mut left,
            any_absence,
        )?;
        // A long string is read in blocks.
        for ((key, needed), state) in claim.keys.iter().zip(&mut shard_read.key_states) {
            let is_short = state.kind != Kind::String || state.len <= block as u64;
            if *needed && is_short && state.exists() && state.value.is_none() && !workspace.is_whole
            {
                state.value = View::of(apply.rows, target).get(key)?;
            }
        }
        workspace.add(*shard, claim, shard_read);
    }
    let light = Threshold::LightWork.get() as u64;
    loop {
        let mut execution = workspace.clone();
        execution.work = light.saturating_sub(allowance.work).max(1);
        let outcomes = execution.run(ops);
        allowance.work = light - execution.work;
        let missing = match execution.missing_data() {
            Some(MissingData::Pages(pages))
                if execution.work > ROW_WORK * execution.count_missing_pages() as u64 =>
            {
                pages
            }
            None => {
                allowance.count_copies(apply.shards.level(), execution.spent);
                let (outcomes, parts) = (allowance.judge(outcomes), execution.into_parts());
                return match is_heavy(&outcomes) || parts.values().any(|part| part.check().is_err())
                {
                    true => Err(Failure::heavy()),
                    false => Ok((outcomes, parts)),
                };
            }
            Some(_) => return Err(Failure::heavy()),
        };
        // Commands on strings count no work of their own, and run again too.
        allowance.work +=
            RERUN_WORK + 256 * (workspace.key_states().count() + 4 * execution.spent) as u64;
        for (shard, asked) in missing {
            let (mut view, mut pages) = (View::of(apply.rows, apply.target(shard)), Vec::new());
            for &number in &asked.numbers {
                let page = match workspace.has_blocks(&asked.key) {
                    true => view.block(&asked.key, None, number, block)?,
                    false => view.page(&asked.key, number)?,
                };
                pages.extend(page.map(|page| (number, page)));
            }
            workspace.supply(&asked, pages);
        }
    }
}
