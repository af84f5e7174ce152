//! Generation files: each is a redb database over checksummed blocks.

use super::StoreError;
use super::checksums::{ChecksummedFile, Damage};
use super::current::condemn;
use super::header::{self, Commit};
use super::layer::Layer;
use super::schema::{META, META_KEY, Meta, ROWS};
use super::throttled_file::ThrottledFile;
use redb::{Database, Durability, WriteTransaction};
use std::path::PathBuf;
use std::sync::Arc;
use world::disk::{Disk, Open};

/// One generation file on a disk, open or not.
#[derive(Clone)]
pub(super) struct Place {
    pub(super) disk: Disk,
    pub(super) number: u64,
    /// Damage that the file's backend met. redb may wrap it in an error that does not say so.
    damage: Damage,
}

/// An open generation. Cheap to clone.
#[derive(Clone)]
pub(super) struct Generation {
    pub(super) place: Place,
    pub(super) database: Arc<OpenDatabase>,
    pub(super) paged: ChecksummedFile,
    /// The commit at which it was opened.
    pub(super) commit: Commit,
}

/// A database whose closing, which is a commit of redb, is [guarded](Place::guarded).
pub(super) struct OpenDatabase(Option<Database>, Place);

impl std::ops::Deref for OpenDatabase {
    type Target = Database;

    fn deref(&self) -> &Database {
        self.0.as_ref().expect("open until dropped")
    }
}

impl Drop for OpenDatabase {
    fn drop(&mut self) {
        // Damage is noted on the disk, for the next start.
        let _ = self.1.guarded(|| {
            self.0 = None;
            Ok(())
        });
    }
}

impl Place {
    pub(super) fn new(disk: &Disk, number: u64) -> Place {
        Place {
            disk: disk.clone(),
            number,
            damage: Damage::default(),
        }
    }

    pub(super) fn name(&self) -> String {
        format!("state-{}.redb", self.number)
    }

    pub(super) fn path(&self) -> PathBuf {
        self.disk.path(&self.name())
    }

    /// Opens the database, or creates an empty one.
    pub(super) fn open(&self, cache_bytes: usize) -> Result<Generation, StoreError> {
        // A commit writes up to half of the cache.
        self.open_with(cache_bytes, cache_bytes / 2)
    }

    /// Like [`Place::open`], with a limit for the bytes that [`ThrottledFile`] holds back.
    pub(super) fn open_with(
        &self,
        cache_bytes: usize,
        max_held: usize,
    ) -> Result<Generation, StoreError> {
        let paged = ChecksummedFile::open_reporting(&self.disk, &self.name(), self.damage.clone())
            .map_err(|e| self.io(e))?;
        // An empty file becomes a database.
        let commit = match paged.blocks().map_err(|e| self.io(e))? {
            0 => Commit::Newest,
            _ => header::check(&paged).map_err(|e| self.io(e))?,
        };
        let database = self.guarded(|| {
            Database::builder()
                .set_cache_size(cache_bytes)
                .create_with_backend(ThrottledFile::new(paged.clone(), max_held))
                .map_err(|e| self.redb(e))
        })?;
        Ok(Generation {
            place: self.clone(),
            database: Arc::new(OpenDatabase(Some(database), self.clone())),
            paged,
            commit,
        })
    }

    /// Runs calls of redb on this file. redb panics on some contents that it does not expect, so a
    /// panic is damage.
    pub(super) fn guarded<T>(
        &self,
        calls: impl FnOnce() -> Result<T, StoreError>,
    ) -> Result<T, StoreError> {
        world::panic::contain(calls).unwrap_or_else(|panic| {
            let reason = format!("redb cannot continue with it: {panic}");
            if !self.damage.disk_failed() {
                self.damage.report(&reason);
            }
            Err(self.io(std::io::Error::other(reason)))
        })
    }

    /// An error when the file does not exist.
    pub(super) fn must_exist(&self) -> Result<(), StoreError> {
        let file = self.disk.open(&self.name(), Open::Read);
        file.map(drop).map_err(|e| self.io(e))
    }

    /// Length of the file.
    pub(super) fn bytes(&self) -> Result<u64, StoreError> {
        let file = self
            .disk
            .open(&self.name(), Open::Read)
            .map_err(|e| self.io(e))?;
        file.len().map_err(|e| self.io(e))
    }

    /// Removes the file, if it exists. The removal is not synced: the next start removes leftovers.
    pub(super) fn remove(&self) {
        let _ = self.disk.remove(&self.name());
    }

    /// Maps an error of redb. Like [`Place::io`] and [`Place::damaged`], it notes damage on the
    /// disk: a start does not read the whole file, so it may not find the damage again.
    pub(super) fn redb(&self, error: impl Into<redb::Error>) -> StoreError {
        self.noted(StoreError::from_redb(&self.path(), error.into()))
    }

    pub(super) fn io(&self, error: std::io::Error) -> StoreError {
        self.noted(StoreError::from_io(&self.path(), error))
    }

    pub(super) fn damaged(&self, reason: impl std::fmt::Display) -> StoreError {
        self.noted(StoreError::Damaged {
            path: self.path(),
            reason: reason.to_string(),
        })
    }

    fn noted(&self, error: StoreError) -> StoreError {
        let error = match (error, self.damage.get()) {
            (StoreError::Io { path, .. }, Some(reason)) => StoreError::Damaged { path, reason },
            (error, _) => error,
        };
        if let StoreError::Damaged { reason, .. } = &error {
            condemn(&self.disk, self.number, reason);
        }
        error
    }
}

/// Numbers of all generation files on the disk.
pub(super) fn generations(disk: &Disk) -> Result<Vec<u64>, StoreError> {
    let names = disk
        .list("")
        .map_err(|e| StoreError::from_io(&disk.path(""), e))?;
    Ok(numbered(names)
        .into_iter()
        .map(|(number, _)| number)
        .collect())
}

/// The generation files among these names, with their numbers.
pub(super) fn numbered(names: Vec<String>) -> Vec<(u64, String)> {
    let number = |name: &str| {
        let number = name.strip_prefix("state-")?.strip_suffix(".redb")?;
        number.parse().ok().filter(|number| *number < u64::MAX)
    };
    let all = names.into_iter();
    all.filter_map(|name| Some((number(&name)?, name)))
        .collect()
}

/// Commits the changes of a layer and the new stamp as one durable commit.
pub(super) fn commit_layer(
    generation: &Generation,
    layer: &Layer,
    meta: &Meta,
) -> Result<(), StoreError> {
    let place = &generation.place;
    place.guarded(|| write_layer(generation, layer, meta))
}

fn write_layer(generation: &Generation, layer: &Layer, meta: &Meta) -> Result<(), StoreError> {
    let place = &generation.place;
    let write = begin(generation, Durability::Immediate)?;
    {
        let mut rows = write.open_table(ROWS).map_err(|e| place.redb(e))?;
        for (key, change) in layer.iter() {
            match change {
                Some(value) => {
                    rows.insert(key, &value[..]).map_err(|e| place.redb(e))?;
                }
                None => {
                    rows.remove(key).map_err(|e| place.redb(e))?;
                }
            }
        }
    }
    put_meta(place, &write, meta)?;
    write.commit().map_err(|e| place.redb(e))
}

/// Begins a write transaction.
pub(super) fn begin(
    generation: &Generation,
    durability: Durability,
) -> Result<WriteTransaction, StoreError> {
    let place = &generation.place;
    let mut write = generation
        .database
        .begin_write()
        .map_err(|e| place.redb(e))?;
    write
        .set_durability(durability)
        .map_err(|e| place.redb(e))?;
    // Without it, an open after a kill would read the whole file. It also makes the commit
    // two-phase, which the checksummed blocks need (see `checksums`).
    write.set_quick_repair(matches!(durability, Durability::Immediate));
    Ok(write)
}

/// Replaces the stamp.
pub(super) fn put_meta(
    place: &Place,
    write: &WriteTransaction,
    meta: &Meta,
) -> Result<(), StoreError> {
    let bytes = postcard::to_stdvec(meta).expect("plain data encodes into memory");
    let mut table = write.open_table(META).map_err(|e| place.redb(e))?;
    table
        .insert(META_KEY, &bytes[..])
        .map_err(|e| place.redb(e))?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::super::current::condemned;
    use super::*;
    use redb::StorageBackend;
    use world::disk::{SimDisk, SimDiskOptions};

    #[test]
    fn a_panic_is_damage_unless_the_disk_has_failed() {
        for disk_fails in [false, true] {
            let sim = SimDisk::new("a", 1, SimDiskOptions::default());
            let place = Place::new(&sim.disk(), 1);
            let generation = place.open(1 << 20).unwrap();
            if disk_fails {
                let options = sim.options();
                sim.set_options(SimDiskOptions {
                    capacity: sim.used(),
                    ..sim.options()
                });
                generation.paged.write(1 << 30, &[1; 4096]).unwrap_err();
                sim.set_options(options);
            }
            let error = place.guarded::<()>(|| panic!("a page")).unwrap_err();
            assert!(error.to_string().contains("a page"), "{error}");
            assert_eq!(matches!(error, StoreError::Io { .. }), disk_fails);
            assert_eq!(condemned(&sim.disk(), 1).is_none(), disk_fails);
        }
    }
}
