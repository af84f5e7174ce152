//! A state file: a redb database with a table of rows and one for their stamp.

use super::header;
use crate::store::checksums::{ChecksummedFile, Damage};
use crate::store::current::former_name;
use crate::store::stamp::Meta;
use crate::store::{Stamp, StoreError, Totals};
use redb::{ReadableDatabase, ReadableTable, TableDefinition};
use std::path::PathBuf;
use world::codec::try_decode;
use world::disk::{Disk, Open};

const ROWS: TableDefinition<'static, &'static [u8], &'static [u8]> = TableDefinition::new("rows");
/// Holds an encoded [`Meta`] under [`META_KEY`].
const META: TableDefinition<'static, &'static str, &'static [u8]> = TableDefinition::new("meta");
const META_KEY: &str = "state";

/// Bytes of redb's page cache.
const CACHE_BYTES: usize = 8 << 20;

/// One state file on a disk, open or not.
pub(super) struct Place {
    disk: Disk,
    name: String,
    /// Damage that the file's backend met. redb may wrap it in an error that does not say so.
    damage: Damage,
}

/// An open state file. Its closing, which is a commit of redb, is [guarded](Place::guarded).
pub(super) struct Database<'a>(Option<redb::Database>, &'a Place);

impl Place {
    pub(super) fn new(disk: &Disk, generation: u64) -> Place {
        Place {
            disk: disk.clone(),
            name: former_name(generation),
            damage: Damage::default(),
        }
    }

    pub(super) fn path(&self) -> PathBuf {
        self.disk.path(&self.name)
    }

    pub(super) fn open_existing(&self) -> Result<Database<'_>, StoreError> {
        let file = self.disk.open(&self.name, Open::Read);
        file.map_err(|e| self.io(e))?;
        self.open()
    }

    /// Opens the database, or creates an empty one.
    fn open(&self) -> Result<Database<'_>, StoreError> {
        let file = ChecksummedFile::open_reporting(&self.disk, &self.name, self.damage.clone());
        let file = file.map_err(|e| self.io(e))?;
        if file.blocks().map_err(|e| self.io(e))? > 0 {
            header::check(&file).map_err(|e| self.io(e))?;
        }
        let database = self.guarded(|| {
            let mut builder = redb::Database::builder();
            let opened = builder
                .set_cache_size(CACHE_BYTES)
                .create_with_backend(file);
            opened.map_err(|e| self.redb(e))
        })?;
        Ok(Database(Some(database), self))
    }

    /// Runs calls of redb on this file. redb panics on some contents that it does not expect, so a
    /// panic is damage.
    fn guarded<T>(&self, calls: impl FnOnce() -> Result<T, StoreError>) -> Result<T, StoreError> {
        world::panic::contain(calls).unwrap_or_else(|panic| {
            let reason = format!("redb cannot continue with it: {panic}");
            if !self.damage.disk_failed() {
                self.damage.report(&reason);
            }
            Err(self.io(std::io::Error::other(reason)))
        })
    }

    /// Maps an error of redb: damaged contents to `Damaged`, all else to `Io`.
    fn redb(&self, error: impl Into<redb::Error>) -> StoreError {
        use redb::Error;
        match error.into() {
            Error::Io(source) => self.io(source),
            // An intact header of another version does not reach redb.
            error @ (Error::Corrupted(_)
            | Error::UpgradeRequired(_)
            | Error::TableTypeMismatch { .. }
            | Error::TableIsMultimap(_)
            | Error::TableIsNotMultimap(_)
            | Error::TypeDefinitionChanged { .. }
            | Error::TableDoesNotExist(_)) => self.damaged(error),
            other => self.io(std::io::Error::other(other.to_string())),
        }
    }

    pub(super) fn io(&self, error: std::io::Error) -> StoreError {
        match self.damage.get() {
            Some(reason) => self.damaged(reason),
            None => StoreError::from_io(&self.path(), error),
        }
    }

    pub(super) fn damaged(&self, reason: impl std::fmt::Display) -> StoreError {
        StoreError::Damaged {
            path: self.path(),
            reason: reason.to_string(),
        }
    }
}

impl Database<'_> {
    fn inner(&self) -> &redb::Database {
        self.0.as_ref().expect("open until dropped")
    }

    /// The stamp that was committed with the rows.
    pub(super) fn stamp(&self) -> Result<(Stamp, Totals), StoreError> {
        let place = self.1;
        let found = place.guarded(|| {
            let read = self.inner().begin_read().map_err(|e| place.redb(e))?;
            let table = read.open_table(META).map_err(|e| place.redb(e))?;
            let found = table.get(META_KEY).map_err(|e| place.redb(e))?;
            Ok(found.map(|bytes| bytes.value().to_vec()))
        })?;
        let bytes = found.ok_or_else(|| place.damaged("it has no stamp"))?;
        if let Some(&variant @ Meta::VARIANTS..0x80) = bytes.first() {
            return Err(StoreError::unknown_format(&place.path(), variant + 1));
        }
        let meta: Meta = try_decode(&bytes)
            .map_err(|e| place.damaged(format_args!("its stamp does not decode: {e}")))?;
        Ok(meta.split())
    }

    /// Shows all rows to `visit`, in key order.
    pub(super) fn for_each_row(
        &self,
        mut visit: impl FnMut(&[u8], &[u8]) -> Result<(), StoreError>,
    ) -> Result<(), StoreError> {
        let place = self.1;
        place.guarded(|| {
            let read = self.inner().begin_read().map_err(|e| place.redb(e))?;
            let table = read.open_table(ROWS).map_err(|e| place.redb(e))?;
            for row in table.iter().map_err(|e| place.redb(e))? {
                let (key, value) = row.map_err(|e| place.redb(e))?;
                visit(key.value(), value.value())?;
            }
            Ok(())
        })
    }
}

impl Drop for Database<'_> {
    fn drop(&mut self) {
        let _ = self.1.guarded(|| {
            self.0 = None;
            Ok(())
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use redb::StorageBackend;
    use world::disk::{SimDisk, SimDiskOptions};

    #[test]
    fn a_panic_is_damage_unless_the_disk_has_failed() {
        for disk_fails in [false, true] {
            let options = SimDiskOptions {
                capacity: 1 << 20,
                ..SimDiskOptions::default()
            };
            let disk = SimDisk::new("a", 1, options).disk();
            let place = Place::new(&disk, 1);
            let file = ChecksummedFile::open_reporting(&disk, &place.name, place.damage.clone());
            if disk_fails {
                file.unwrap().write(1 << 30, &[1; 4096]).unwrap_err();
            }
            let error = place.guarded::<()>(|| panic!("a page")).unwrap_err();
            assert!(error.to_string().contains("a page"), "{error}");
            assert_eq!(matches!(error, StoreError::Io { .. }), disk_fails);
        }
    }
}
