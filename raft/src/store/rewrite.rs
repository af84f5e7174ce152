//! Copying a generation whose file has grown much larger than its rows.

use super::StoreError;
use super::base::Base;
use super::current::Current;
use super::filling::Filling;
use super::generation::Place;
use std::sync::atomic::{AtomicBool, Ordering};

/// Copies what `base` sees into the generation at `place`, in key order, and makes that one
/// current. `None` when cancelled, or when the disk has no space for both files and `reserve`
/// bytes, or half of the free ones if that is less. Blocks.
///
/// Nothing is flushed meanwhile, so both generations have the same stamp and the index in `CURRENT`
/// does not decrease.
pub(super) fn rewrite(
    base: &Base,
    place: Place,
    (reserve, cache_bytes): (u64, usize),
    cancel: &AtomicBool,
) -> Result<Option<Base>, StoreError> {
    let rewritten = match copy(base, place, (reserve, cache_bytes), cancel) {
        Ok(Some(rewritten)) => rewritten,
        Ok(None) => return Ok(None),
        // Not a failure: the old file stays in use, and the rewrite is tried again after more
        // flushes.
        Err(error) if error.is_full() => {
            world::mark!("store: no room for a rewrite");
            return Ok(None);
        }
        Err(error) => return Err(error),
    };
    if cancel.load(Ordering::Relaxed) {
        let place = rewritten.generation.place.clone();
        drop(rewritten);
        place.remove();
        return Ok(None);
    }
    // An error from here on stops the server, even if the disk is full: it is unknown which of the
    // two generations is current.
    Current::write(
        &base.generation.place.disk,
        rewritten.generation.place.number,
        base.stamp()?.0.index,
    )?;
    Ok(Some(rewritten))
}

/// Writes the copy. On any error, or when cancelled, its file is removed.
fn copy(
    base: &Base,
    place: Place,
    (reserve, cache_bytes): (u64, usize),
    cancel: &AtomicBool,
) -> Result<Option<Base>, StoreError> {
    let (stamp, expected) = base.stamp()?;
    // Only a rewrite frees space. If it insisted on more than is left, none would ever be freed.
    let reserve = place
        .disk
        .free()
        .map_or(reserve, |free| reserve.min(free / 2));
    let mut filling = Filling::create(place, (reserve, cache_bytes), expected.bytes)?;
    for row in base.range(&[], &[])? {
        let (key, value) = row?;
        filling.add(key, value)?;
        if cancel.load(Ordering::Relaxed) {
            return Ok(None);
        }
    }
    if filling.totals != expected {
        return Err(base.generation.place.damaged(format_args!(
            "its rows ({}) are not those of its stamp ({expected})",
            filling.totals
        )));
    }
    filling.finish(&stamp, cache_bytes).map(Some)
}
