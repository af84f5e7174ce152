//! The former format of the state, which df87bec and bd3f6d6 read: one redb database over
//! [checksummed blocks](super::checksums). A start converts it to runs, and [`downgrade`] writes it
//! again.
//!
//! Either way the new state is complete and synced before `CURRENT` names it, and the other one is
//! removed after that. So a start after a power failure finds one of them, whole.

mod database;
mod header;

use super::base::Base;
use super::current::{CURRENT, Current, former_name};
use super::files::{leftovers, remove};
use super::filling::Filling;
use super::runs::{Directory, Room};
use super::stamp::Meta;
use super::sums::Sums;
use super::{Rows, Stamp, StoreError, StoreOptions, Totals};
use database::Place;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use world::clock::now;
use world::disk::Disk;

/// Time between two reports of a conversion's progress.
const REPORT: Duration = Duration::from_secs(5);

/// What the state covers, if it has the former format. Converts nothing. Blocks.
pub(crate) fn former_stamp(disk: &Disk) -> Result<Option<Stamp>, StoreError> {
    match Current::read(disk)? {
        Some(Ok(Current::V1 { generation, .. })) if generation > 0 => {
            let place = Place::new(disk, generation);
            Ok(Some(place.open_existing()?.stamp()?.0))
        }
        _ => Ok(None),
    }
}

/// Replaces a state file, which covered `index` when it became current, by runs. Blocks.
pub(super) fn convert(
    directory: &Directory,
    options: &StoreOptions,
    generation: u64,
    index: u64,
) -> Result<Base, StoreError> {
    let (disk, place) = (&directory.disk, Place::new(&directory.disk, generation));
    let database = place.open_existing()?;
    let (stamp, expected) = database.stamp()?;
    if stamp.index < index {
        let covers = stamp.index;
        let reason = format_args!("it covers index {covers}, and covered {index} before");
        return Err(place.damaged(reason));
    }
    let free = directory.free()?;
    let part_bytes = options.part_bytes_on(expected.bytes, free.saturating_add(expected.bytes));
    let mut filling = Filling::new(directory, Room::Leaving(0), part_bytes);
    let (mut sums, mut reported) = (Sums::default(), now());
    let copied = database.for_each_row(|key, value| {
        sums.add(key, value);
        if reported.elapsed() >= REPORT {
            let (done, all) = (sums.all.rows, expected.rows);
            tracing::info!("converting the state file: {done} of {all} rows");
            reported = now();
        }
        filling.add(key, value)
    });
    let parts = copied.and_then(|()| filling.finish());
    let parts = parts.map_err(|error| explain_space(error, &place, expected, free))?;
    let totals = sums.all;
    if totals != expected {
        let reason = format_args!("its rows ({totals}) are not those of its stamp ({expected})");
        return Err(place.damaged(reason));
    }
    drop(database);
    let base = Base { stamp, sums, parts };
    base.commit(directory, &Base::default())?;
    remove(disk, &[former_name(generation)])?;
    world::mark!("store: a state of the former format is converted");
    tracing::info!(rows = totals.rows, "the state file is converted to runs");
    Ok(base)
}

/// Says how much space a conversion needs, if it has failed for lack of it.
fn explain_space(error: StoreError, place: &Place, totals: Totals, free: u64) -> StoreError {
    if !error.is_full() {
        return error;
    }
    let needed = totals.bytes + totals.bytes / 32 + 8 * totals.rows;
    let why = format!(
        "its conversion needs up to {needed} free bytes, and {free} were too few: make space, or \
         start the earlier release again; the state is unchanged"
    );
    StoreError::from_io(
        &place.path(),
        io::Error::new(io::ErrorKind::StorageFull, why),
    )
}

/// Writes the state of a stopped member in the former format, if `check` accepts its rows. False if
/// it has that format already. After an error a start finds the same state as before. Blocks.
///
/// The caller holds the [lock](Disk::lock) of the directory.
pub fn downgrade(
    disk: &Disk,
    check: impl FnOnce(&Rows) -> Result<(), StoreError>,
) -> Result<bool, StoreError> {
    convert_back(disk, Box::new(check))
}

type Check<'a> = Box<dyn FnOnce(&Rows) -> Result<(), StoreError> + 'a>;

/// Not generic, so the caller does not compile redb's trees again.
fn convert_back(disk: &Disk, check: Check) -> Result<bool, StoreError> {
    let failed = |e| StoreError::from_io(&disk.path(""), e);
    let lost = |reason: String| StoreError::Damaged {
        path: disk.path(CURRENT),
        reason,
    };
    let current = Current::read(disk)?.unwrap_or(Ok(Current::FRESH));
    let current = current.map_err(lost)?;
    if let Some(reason) = current.condemned(disk) {
        return Err(lost(reason));
    }
    // As at a start.
    disk.sync_dir("").map_err(failed)?;
    remove(disk, &leftovers(disk).map_err(failed)?)?;
    let (manifest, families) = match current {
        Current::V1 { .. } => return Ok(false),
        Current::V2(manifest) => (manifest, None),
        Current::V3(manifest, families) => (manifest, Some(families)),
    };
    let directory = Directory::new(disk, &StoreOptions::default());
    let base = Arc::new(Base::load(&directory, manifest, families)?);
    check(&Rows::new(base.clone()))?;
    let (generation, index) = (1, base.stamp.index);
    let (place, meta) = (
        Place::new(disk, generation),
        Meta::new(base.stamp.clone(), base.sums.all),
    );
    if let Err(error) = place.create(base.rows_from(&[]), &meta) {
        remove(disk, &[former_name(generation)])?;
        return Err(error);
    }
    Current::V1 { generation, index }.write(disk)?;
    drop((base, directory));
    remove(disk, &leftovers(disk).map_err(failed)?)?;
    Ok(true)
}
