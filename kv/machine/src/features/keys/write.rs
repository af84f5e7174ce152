//! Executes the operations of a client's write: all of them, or none.

use super::Keys;
use super::budget::Failure;
use super::changes::Changes;
use crate::features::feeds::Feeds;
use crate::features::feeds::report::Report;
use crate::formats::row::encoded_len;
use crate::formats::state::Counters;
use crate::formats::target::Target;
use bytes::Bytes;
use ctrler_client::config::ShardId;
use kv_redis::level::COUNTED_COPIES;
use kv_thresholds::Threshold;
use kv_wire::api::{Op, Outcome};
use kv_wire::execute::{self, Atomic};
use kv_wire::slot;
use raft::store::{Rows, StoreError};

pub use kv_wire::execute::MAX_ACTUAL;

/// Checks that every key belongs to the shard. `shards` is the number of all shards.
///
/// # Errors
/// The reason names the shard of the first key that belongs to another.
pub fn check_shard(ops: &[Op], shard: ShardId, shards: u32) -> Result<(), String> {
    for key in ops.iter().flat_map(Op::key_list) {
        let of = slot::shard(key, shards);
        if of != shard {
            return Err(format!("a key of shard {of} in a write to shard {shard}"));
        }
    }
    Ok(())
}

/// What the writes of one log entry have used, and may still use.
#[derive(Debug, Default)]
pub struct Allowance {
    /// Their work so far.
    pub(crate) work: u64,
    /// Bytes that their session can still keep of the outcomes. `None`: it need not keep them.
    pub(crate) room: Option<usize>,
}

impl Allowance {
    /// Counts the long values that a write has read or made against the writes after it, from level
    /// 6 on. Otherwise one entry of short commands such as `COPY` could make gigabytes.
    pub(crate) fn count_copies(&mut self, level: u32, bytes: usize) {
        if level >= COUNTED_COPIES && bytes > Threshold::StringBlock.usual() {
            self.work += 2 * bytes as u64;
        }
    }

    /// Whether no further write may begin in this entry.
    pub(crate) fn is_spent(&self, level: u32) -> bool {
        level >= COUNTED_COPIES && self.work >= Threshold::LightWork.get() as u64
    }

    /// The outcomes of a write that is not stored yet, or its failure if they could not be kept.
    pub(crate) fn judge(&self, outcomes: Vec<Outcome>) -> Vec<Outcome> {
        match self.room.is_some_and(|room| encoded_len(&outcomes) >= room) {
            true => vec![Outcome::TooLarge(execute::HEAVY.to_owned())],
            false => outcomes,
        }
    }
}

/// The result of a write.
#[derive(Debug)]
pub struct Executed {
    /// One outcome per operation.
    pub outcomes: Vec<Outcome>,
    /// A key expires earlier than before.
    pub expires: bool,
}

/// Executes operations that have passed `kv_wire::api::check_write`. Each sees the effects of
/// those before it. If one fails, nothing is changed, and the outcome of all others is `Aborted`.
///
/// # Errors
/// The disk failed, or its data are damaged.
pub fn execute(
    rows: &mut Rows,
    target: Target,
    counters: &mut Counters,
    report: &mut Report<'_>,
    ops: &[Op],
    allowance: &mut Allowance,
) -> Result<Executed, StoreError> {
    let mut changes = Changes::new(rows, target).heard_by(report.subscribers);
    *changes.work() = allowance.work;
    let outcomes = allowance.judge(execute::all(&mut changes, ops)?);
    allowance.work = *changes.work();
    allowance.count_copies(target.level, changes.copied());
    let expires = !outcomes.iter().any(Outcome::fails) && changes.store(counters, report)?;
    Ok(Executed { outcomes, expires })
}

impl Atomic for Changes<'_> {
    type Fatal = StoreError;

    fn limit(failure: Failure) -> Result<String, StoreError> {
        failure.limit()
    }

    fn is_unchanged(&mut self, key: &Bytes, version: Option<u64>) -> Result<bool, Failure> {
        Changes::is_unchanged(self, key, version)
    }
}

/// Whether a write deletes all keys of its shard.
pub fn is_flush(ops: &[Op]) -> bool {
    matches!(ops, [op] if op.is_flush())
}

impl Keys {
    /// Executes operations on a shard that is served here, and whose keys are free. It leaves the
    /// new size of the shard to [`Keys::store_sizes`].
    pub(crate) fn write(
        &mut self,
        feeds: &mut Feeds,
        rows: &mut Rows,
        target: Target,
        ops: &[Op],
        allowance: &mut Allowance,
    ) -> Result<Vec<Outcome>, StoreError> {
        self.changing_unstored(feeds, rows, target, |rows, counters, report| {
            let Executed { outcomes, expires } =
                execute(rows, target, counters, report, ops, allowance)?;
            Ok((outcomes, expires))
        })
    }
}
