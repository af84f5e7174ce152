//! Runs, for the target `runs` of `sim-tests/fuzz`.

use super::cold::Reach;
use super::runs::{Directory, Room, Run, RunEntry, RunWriter, Span};
use super::totals::HashedKey;
use super::{StoreError, StoreOptions};
use world::disk::Disk;

/// Writes a run of rows that are in key order, and returns its id.
pub fn write_run(disk: &Disk, rows: &[(&[u8], Option<&[u8]>)]) -> Result<u64, StoreError> {
    let directory = Directory::new(disk, &StoreOptions::default());
    let mut writer = RunWriter::create(&directory, Room::All)?;
    for (key, value) in rows {
        writer.add(key, *value)?;
    }
    let run = writer.finish()?;
    run.set_listed(true);
    Ok(run.entry.id)
}

/// Opens a run and reads it in every way. Returns its number of rows.
pub fn read_run(disk: &Disk, id: u64, index_at: u64, bytes: u64) -> Result<usize, StoreError> {
    let entry = RunEntry {
        id,
        index_at,
        bytes,
    };
    let run = Run::open(&Directory::new(disk, &StoreOptions::default()), entry)?;
    let _ = (0..run.index_pages()).try_for_each(|page| run.verify_blocks(page).map(drop));
    let _ = run.get(HashedKey::new(b"key"), Reach::Cache);
    let rows: Vec<_> = run.read(Span::default()).collect::<Result<_, _>>()?;
    for ((key, _), backwards) in rows
        .iter()
        .step_by(rows.len() / 4 + 1)
        .zip([true, false].repeat(2))
    {
        run.get(HashedKey::new(key), Reach::Disk)?;
        for span in [Span::new(key, &[]), Span::new(&[], key)] {
            let mut rows = run.read(Span { backwards, ..span }).take(4);
            rows.try_for_each(|row| row.map(drop))?;
        }
    }
    run.verify_index().map(|()| rows.len())
}
