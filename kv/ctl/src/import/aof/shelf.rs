//! The keys of a replay that are not in memory, in a temporary file.

use super::super::queue::Stop;
use super::super::record::{Change, Record};
use bytes::Bytes;
use kv_redis::database::{self, COUNT};
use kv_redis::op::Lifetime;
use redb::backends::FileBackend;
use redb::{ReadableTable, Table, TableDefinition};
use std::fmt::Display;

/// Bytes of the file that stay in memory.
const CACHE: usize = 64 << 20;

/// The number of a [place](Shelf::places), and a name.
type Key = (u64, &'static [u8]);
/// Whether it is a string, its deadline, and its value or payload.
type Row<'a> = (bool, Option<i64>, &'a [u8]);

pub(super) struct Shelf<'a> {
    rows: Table<'a, Key, Row<'static>>,
    /// Where the keys of each database are. A flush leaves its rows behind.
    places: [u64; COUNT as usize],
    /// Of all values that were put, the replaced ones too.
    pub bytes: u64,
}

fn failed(error: impl Display) -> Stop {
    let place = std::env::temp_dir();
    Stop::no(format!(
        "the temporary file in {} fails: {error}; TMPDIR chooses its place",
        place.display()
    ))
}

/// Does some work with an empty shelf.
pub(super) fn with(work: impl FnOnce(Shelf<'_>) -> Result<(), Stop>) -> Result<(), Stop> {
    let file = crate::temporary::file().map_err(failed)?;
    let base = redb::Builder::new()
        .set_cache_size(CACHE)
        .create_with_backend(FileBackend::new(file))
        .map_err(failed)?;
    // It is never committed, and so never synced.
    let transaction = base.begin_write().map_err(failed)?;
    let rows = transaction
        .open_table(TableDefinition::new("keys"))
        .map_err(failed)?;
    work(Shelf {
        rows,
        places: std::array::from_fn(|at| at as u64),
        bytes: 0,
    })
}

fn change(row: Row<'_>) -> Change {
    let (is_string, deadline, value) = row;
    let (value, lifetime) = (
        Bytes::copy_from_slice(value),
        deadline.map_or(Lifetime::Unlimited, Lifetime::Until),
    );
    match is_string {
        true => Change::Set(value, lifetime),
        false => Change::Restore(value, lifetime),
    }
}

impl Shelf<'_> {
    fn key<'k>(&self, key: &'k [u8]) -> Result<(u64, &'k [u8]), Stop> {
        let (number, name) = database::split(key);
        let place = self.places.get(usize::from(number));
        place
            .map(|place| (*place, name))
            .ok_or_else(|| Stop::no("a key begins like those of Holdfast itself"))
    }

    pub fn get(&self, key: &[u8]) -> Result<Change, Stop> {
        let row = self.rows.get(self.key(key)?).map_err(failed)?;
        Ok(row.map_or(Change::Delete, |row| change(row.value())))
    }

    /// Of its lifetime, only a deadline is kept.
    pub fn put(&mut self, Record { key, change, .. }: &Record) -> Result<(), Stop> {
        let deadline = |lifetime: &Lifetime| match lifetime {
            Lifetime::Until(at) => Some(*at),
            _ => None,
        };
        let place = self.key(key)?;
        let row = match change {
            Change::Set(value, lifetime) => (true, deadline(lifetime), &value[..]),
            Change::Restore(payload, lifetime) => (false, deadline(lifetime), &payload[..]),
            Change::Expire(_) | Change::Delete => {
                return self.rows.remove(place).map(drop).map_err(failed);
            }
        };
        self.bytes += (key.len() + row.2.len()) as u64;
        self.rows.insert(place, row).map(drop).map_err(failed)
    }

    pub fn flush(&mut self, number: u8) {
        self.places[usize::from(number)] = self.places.iter().max().map_or(0, |last| last + 1);
    }

    pub fn swap(&mut self, one: u8, other: u8) {
        self.places.swap(one.into(), other.into());
    }

    /// Visits each key with its database.
    pub fn each(&self, mut visit: impl FnMut(u8, Bytes, Change)) -> Result<(), Stop> {
        for (number, place) in (0..).zip(self.places) {
            for row in self
                .rows
                .range((place, &[][..])..(place + 1, &[][..]))
                .map_err(failed)?
            {
                let (key, row) = row.map_err(failed)?;
                visit(
                    number,
                    Bytes::copy_from_slice(key.value().1),
                    change(row.value()),
                );
            }
        }
        Ok(())
    }
}
