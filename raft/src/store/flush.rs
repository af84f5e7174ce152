//! A flush: takes out the families that the frozen overlays have dropped, and adds a run to each
//! part that they change.

use super::base::{Base, Part, part_of};
use super::filling::Filling;
use super::frozen;
use super::layer::Layer;
use super::merge::Merging;
use super::runs::{Directory, Room, RunWriter, Span, row_bytes};
use super::{Family, StoreError};
use std::sync::Arc;

/// The parts of `base` with the changes of `layers`, the newest first, in synced runs. A merge
/// that is under way must not [meet](Merging::meets) a family that they drop. Blocks.
pub(super) fn flush(
    directory: &Directory,
    base: &Base,
    layers: &[Arc<Layer>],
    part_bytes: u64,
    mut merging: Option<&mut Merging>,
) -> Result<Vec<Part>, StoreError> {
    let mut changes = frozen::changes(layers).peekable();
    if base.parts.is_empty() {
        let mut filling = Filling::new(directory, Room::All, part_bytes);
        for (key, value) in changes.filter_map(|((key, value), _)| Some((key, value?))) {
            filling.add(key, value)?;
        }
        return filling.finish();
    }
    let mut parts = base.parts.clone();
    for (family, _) in layers.iter().flat_map(|layer| layer.dropped.iter()) {
        take_out(&mut parts, family)?;
    }
    while let Some(((first, _), _)) = changes.peek() {
        let number = part_of(&parts, first);
        let merge = (merging.as_deref_mut()).filter(|merge| merge.range(&parts).contains(&number));
        let cut = merge.as_ref().and_then(|merge| merge.cut_after(first));
        let next_part = parts.get(number + 1).map(|next| next.start.clone());
        let end = next_part.into_iter().chain(cut.clone()).min();
        let (part, mut run) = (&mut parts[number], RunWriter::create(directory, Room::All)?);
        let live = part.live;
        while let Some(((key, value), hides)) =
            changes.next_if(|((key, _), _)| end.as_deref().is_none_or(|end| *key < end))
        {
            let value = value.map(|value| &value[..]);
            run.add(key, value)?;
            part.live += value.map_or(0, |value| row_bytes(key.len(), value.len()));
            let hidden = hides.map_or(0, |value| row_bytes(key.len(), value as usize));
            part.live = part.live.saturating_sub(hidden);
        }
        let run = Arc::new(run.finish()?);
        if let Some(merge) = merge.filter(|_| cut.is_some()) {
            merge.carry(run.clone(), part.live as i64 - live as i64);
        }
        part.runs.push(run);
    }
    Ok(parts)
}

/// Removes the parts between the two at the ends of a family, unread. Those two get a hole, and are
/// read as far as that reaches: their dead bytes must stay exact.
fn take_out(parts: &mut Vec<Part>, family: Family) -> Result<(), StoreError> {
    let end = family.end();
    let (first, mut last) = (part_of(parts, family.start()), part_of(parts, &end));
    if last > first + 1 {
        world::mark!("store: parts are dropped unread");
        parts.drain(first + 1..last);
        last = first + 1;
    }
    for part in &mut parts[first..=last] {
        let mut hidden = 0;
        for row in part.read(0, Span::new(family.start(), &end)) {
            let (key, value) = row?;
            hidden += value.map_or(0, |value| row_bytes(key.len(), value.len()));
        }
        if hidden > 0 {
            part.live -= hidden;
            part.holes.insert(family, part.runs.len());
        }
    }
    Ok(())
}
