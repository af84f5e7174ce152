//! A flush: adds a run to each part that the frozen overlay changes.

use super::StoreError;
use super::base::{Base, Part};
use super::filling::Filling;
use super::layer::Layer;
use super::runs::{Directory, Room, RunWriter, row_bytes};
use std::sync::Arc;

/// The parts of `base` with the changes of `layer`, in synced runs. Blocks.
pub(super) fn flush(
    directory: &Directory,
    base: &Base,
    layer: &Layer,
    part_bytes: u64,
) -> Result<Vec<Part>, StoreError> {
    let mut changes = layer.iter().peekable();
    if base.parts.is_empty() {
        let mut filling = Filling::new(directory, Room::All, part_bytes);
        for (key, value) in changes.filter_map(|((key, value), _)| Some((key, value?))) {
            filling.add(key, value)?;
        }
        return filling.finish();
    }
    let mut parts = base.parts.clone();
    while let Some(((first, _), _)) = changes.peek() {
        let number = base.part_of(first);
        let end = base.parts.get(number + 1).map(|next| &next.start[..]);
        let (part, mut run) = (&mut parts[number], RunWriter::create(directory, Room::All)?);
        while let Some(((key, value), hides)) =
            changes.next_if(|((key, _), _)| end.is_none_or(|end| *key < end))
        {
            let value = value.map(|value| &value[..]);
            run.add(key, value)?;
            part.live += value.map_or(0, |value| row_bytes(key.len(), value.len()));
            let hidden = hides.map_or(0, |value| row_bytes(key.len(), value as usize));
            part.live = part.live.saturating_sub(hidden);
        }
        part.runs.push(Arc::new(run.finish()?));
    }
    Ok(parts)
}
