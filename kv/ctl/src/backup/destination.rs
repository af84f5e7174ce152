//! The directory that `backup` writes into.

use super::utc;
use std::fs::{self, DirBuilder};
use std::io::{self, ErrorKind};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::time::Duration;
use world::clock::{sleep, unix_ms};
use world::disk::Disk;

pub(crate) struct Destination {
    pub(crate) dir: PathBuf,
    pub(crate) disk: Disk,
    /// The directories that were made for it, the innermost first.
    made: Vec<PathBuf>,
}

impl Destination {
    /// Opens `dir`, and creates it if it is absent.
    pub(crate) fn open(dir: &Path) -> io::Result<Destination> {
        let (disk, made) = match Destination::create(dir)? {
            Some(new) => return Ok(new),
            None => (Disk::real(dir)?, Vec::new()),
        };
        let dir = dir.to_owned();
        Ok(Destination { dir, disk, made })
    }

    /// A new directory in `parent`, named by the time. If another backup has the name of this
    /// second, it waits for the next.
    pub(crate) async fn dated(parent: &Path) -> io::Result<Destination> {
        loop {
            let now = unix_ms().max(0) as u64;
            if let Some(new) = Destination::create(&parent.join(utc::compact(now)))? {
                return Ok(new);
            }
            sleep(Duration::from_millis(1000 - now % 1000)).await;
        }
    }

    /// Makes a directory that only its owner can read: it gets all data. `None`: it exists.
    fn create(dir: &Path) -> io::Result<Option<Destination>> {
        let whole = std::path::absolute(dir)?;
        let missing = whole.ancestors().take_while(|dir| !dir.exists());
        let made: Vec<PathBuf> = missing.map(Path::to_owned).collect();
        let Some(parent) = made.first().and_then(|dir| dir.parent()) else {
            return Ok(None);
        };
        let parent = Disk::real(parent)?;
        match DirBuilder::new().mode(0o700).create(dir) {
            Ok(()) => parent.sync_dir("")?,
            Err(error) if error.kind() == ErrorKind::AlreadyExists => return Ok(None),
            Err(error) => {
                let why = format!("cannot create directory {}: {error}", dir.display());
                return Err(io::Error::new(error.kind(), why));
            }
        }
        let (disk, dir) = (Disk::real(dir)?, dir.to_owned());
        Ok(Some(Destination { dir, disk, made }))
    }

    /// After a failure: removes what was made, unless it has a part of a backup.
    pub(crate) fn remove_if_unused(&self) {
        // With the lock, because another backup may have begun here.
        if self.disk.list("").is_ok_and(|names| names == ["LOCK"])
            && let Ok(_lock) = self.disk.lock()
        {
            let _ = self.disk.remove("LOCK");
        }
        let _ = self.made.iter().try_for_each(fs::remove_dir);
    }
}
