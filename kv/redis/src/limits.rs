//! What pairs of indices mean in a value, and the limit of a value's length.

use crate::level::SIZES_IN_ERRORS;
use crate::{Keyspace, Reply};
use std::ops::Range;

/// The error for a string that would have `len` bytes, if that is more than a keyspace takes.
pub(crate) fn too_long(db: &impl Keyspace, len: u64) -> Option<Reply> {
    let words = "string exceeds maximum allowed size (proto-max-bulk-len)";
    let limit = db.longest();
    (len > limit as u64).then(|| match db.level() {
        ..SIZES_IN_ERRORS => Reply::error(words),
        _ => Reply::error(format_args!(
            "{words}: {len} bytes, and the limit is {limit}"
        )),
    })
}

/// What follows the limit in a refusal: the size that was counted until then. Below level 4 the
/// words of a refusal are those of a release.
pub fn size_seen(size: usize, level: u32) -> String {
    match level {
        ..SIZES_IN_ERRORS => String::new(),
        _ => format!(" (at least {size} bytes)"),
    }
}

/// The first and the last of the bytes that a pair of indices means; `None`: none.
pub(crate) fn range(start: i64, end: i64, len: usize) -> Option<(usize, usize)> {
    match start < 0 && end < 0 && start > end {
        true => None,
        false => clamped(start, end, len),
    }
}

/// The same where two ends from behind in the wrong order may both mean the first one.
pub(crate) fn clamped(start: i64, end: i64, len: usize) -> Option<(usize, usize)> {
    let len = len as i64;
    let from_end = |index: i64| {
        if index < 0 {
            (len + index).max(0)
        } else {
            index
        }
    };
    let (start, end) = (from_end(start), from_end(end).min(len - 1));
    (start <= end && len > 0).then_some((start as usize, end as usize))
}

/// The positions in a collection that a pair of indices means, ends included.
pub(crate) fn positions(start: i64, end: i64, len: u64) -> Range<u64> {
    let len = len as i64;
    let from_end = |index: i64| if index < 0 { len + index } else { index };
    let start = from_end(start).clamp(0, len);
    start as u64..from_end(end).saturating_add(1).clamp(start, len) as u64
}

/// At most `count` positions of a range behind the first `skipped`, from its end if `reverse`.
pub(crate) fn window(all: Range<u64>, skipped: u64, count: u64, reverse: bool) -> Range<u64> {
    let skipped = skipped.min(all.end - all.start);
    let count = count.min(all.end - all.start - skipped);
    match reverse {
        false => all.start + skipped..all.start + skipped + count,
        true => all.end - skipped - count..all.end - skipped,
    }
}
