//! Writes rows in key order into new parts, each of one run.

use super::StoreError;
use super::base::Part;
use super::runs::{Directory, Room, RunWriter, row_bytes};
use bytes::Bytes;
use std::sync::Arc;

/// Parts that are being written. Dropping the value removes their files.
pub(super) struct Filling {
    directory: Directory,
    room: Room,
    /// A part ends at the row that is nearest to this many [`row_bytes`].
    part_bytes: u64,
    parts: Vec<Part>,
    /// The last part: its first key, and its run.
    open: Option<(Bytes, RunWriter)>,
}

impl Filling {
    pub(super) fn new(directory: &Directory, room: Room, part_bytes: u64) -> Filling {
        Filling {
            directory: directory.clone(),
            room,
            part_bytes,
            parts: Vec::new(),
            open: None,
        }
    }

    /// Adds a row whose key is above all before.
    pub(super) fn add(&mut self, key: &[u8], value: &[u8]) -> Result<(), StoreError> {
        let half = row_bytes(key.len(), value.len()) / 2;
        if (self.open.as_ref()).is_some_and(|(_, run)| run.row_bytes() + half >= self.part_bytes) {
            self.end_part()?;
        }
        let (_, run) = match &mut self.open {
            Some(open) => open,
            none => {
                let run = RunWriter::create(&self.directory, self.room)?;
                none.insert((Bytes::copy_from_slice(key), run))
            }
        };
        run.add(key, Some(value))
    }

    /// The first key of each part so far.
    pub(super) fn starts(&self) -> impl Iterator<Item = &Bytes> {
        let open = self.open.iter().map(|(start, _)| start);
        self.parts.iter().map(|part| &part.start).chain(open)
    }

    /// Bytes of the files so far.
    pub(super) fn file_bytes(&self) -> u64 {
        let complete = self.parts.iter().flat_map(|part| &part.runs);
        let open = self.open.as_ref().map_or(0, |(_, run)| run.file_bytes());
        complete.map(|run| run.file_bytes).sum::<u64>() + open
    }

    /// The parts, with synced runs. None if there was no row.
    pub(super) fn finish(mut self) -> Result<Vec<Part>, StoreError> {
        self.end_part()?;
        Ok(self.parts)
    }

    fn end_part(&mut self) -> Result<(), StoreError> {
        if let Some((start, run)) = self.open.take() {
            self.parts.push(Part {
                start,
                live: run.row_bytes(),
                runs: vec![Arc::new(run.finish()?)],
                ..Part::default()
            });
        }
        Ok(())
    }
}
