//! The former format of the state, which releases 0.1.0 and 0.2.0 wrote: one redb database over
//! [checksummed blocks](super::checksums). A start converts it to runs.
//!
//! The new state is complete and synced before `CURRENT` names it, and the former one is
//! removed after that. So a start after a power failure finds one of them, whole.

mod database;
mod header;

use super::base::Base;
use super::current::{Current, former_name};
use super::files::remove;
use super::filling::Filling;
use super::runs::{Directory, Room};
use super::sums::Sums;
use super::{Stamp, StoreError, StoreOptions, Totals};
use database::Place;
use std::io;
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
