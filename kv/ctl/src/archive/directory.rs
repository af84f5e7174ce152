//! A directory as the store of an archive.
//!
//! An object is written and synced under a temporary name, and then linked to its own. A link fails
//! if the name is taken, also on NFS.

use bytes::Bytes;
use kv_admin::archive::{Entry, MAX_OBJECT, Store};
use kv_admin::backup::BackupError;
use std::fs::{self, DirBuilder, File};
use std::io::{self, ErrorKind, Read, Write};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::time::Duration;
use world::Boxed;
use world::disk::Disk;

/// The folder of the temporary names.
const TEMPORARY: &str = "tmp";
/// A file there of this age is from a process that has died.
const ABANDONED: Duration = Duration::from_secs(3600);

/// A directory. It is made with its first object, and only its owner can read it.
pub struct Directory(PathBuf);

impl Directory {
    /// Touches nothing.
    pub fn new(path: impl Into<PathBuf>) -> Directory {
        Directory(path.into())
    }

    /// Does blocking work with the root and the path of a name.
    fn job<T: Send + 'static>(
        &self,
        name: &str,
        work: impl FnOnce(&Path, &Path) -> io::Result<T> + Send + 'static,
    ) -> Boxed<'_, Result<T, BackupError>> {
        let (root, path) = (self.0.clone(), self.0.join(name));
        let work = move || work(&root, &path).map_err(|error| failure(&path, &error));
        Box::pin(async { Disk::overlay(&self.0).job(work).await })
    }
}

/// Tells the errors that can pass from the others.
fn failure(path: &Path, error: &io::Error) -> BackupError {
    let why = format!("{}: {error}", path.display());
    match error.kind() {
        ErrorKind::Unsupported | ErrorKind::CrossesDevices => {
            BackupError::Unusable(format!("{why}. Expected one file system with hard links"))
        }
        ErrorKind::PermissionDenied
        | ErrorKind::NotADirectory
        | ErrorKind::InvalidFilename
        | ErrorKind::ReadOnlyFilesystem => BackupError::Refused(why),
        _ => BackupError::Unavailable(why),
    }
}

/// `None`: it has been removed meanwhile.
fn entry(file: &fs::DirEntry) -> Option<Entry> {
    let name = file.file_name().to_string_lossy().into_owned();
    let bytes = match found(fs::metadata(file.path())) {
        Ok(metadata) => metadata?.len(),
        // One file that cannot be read must not hide the others.
        Err(_) => 0,
    };
    Some(Entry { name, bytes })
}

fn found<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        result => result.map(Some),
    }
}

/// Makes a directory and those above it, durably.
fn make(dir: &Path) -> io::Result<()> {
    let dir = std::path::absolute(dir)?;
    let Some(parent) = dir.parent().filter(|_| !dir.exists()) else {
        return Ok(());
    };
    make(parent)?;
    DirBuilder::new().recursive(true).mode(0o700).create(&dir)?;
    File::open(parent)?.sync_all()
}

fn create(root: &Path, path: &Path, bytes: &[u8]) -> io::Result<bool> {
    let (temporaries, folder) = (root.join(TEMPORARY), path.parent().unwrap_or(root));
    // Without a temporary file, for which a full disk has no room.
    if path.exists() {
        return File::open(folder)?.sync_all().map(|()| false);
    }
    for new in [&temporaries, folder]
        .into_iter()
        .filter(|dir| !dir.exists())
    {
        make(new)?;
        // Root may read the archive of another user, who must then be able to list the leases.
        let owner = fs::metadata(root)?;
        let _ = std::os::unix::fs::chown(new, Some(owner.uid()), Some(owner.gid()));
    }
    for entry in fs::read_dir(&temporaries)?.flatten() {
        let written = entry.metadata().and_then(|file| file.modified());
        let is_old = written.is_ok_and(|at| at.elapsed().is_ok_and(|age| age > ABANDONED));
        if is_old && entry.path().extension().is_some_and(|end| end == "object") {
            let _ = fs::remove_file(entry.path());
        }
    }
    let temporary = temporaries.join(format!("{:032x}.object", world::random::random_u128()));
    let opened = File::options()
        .write(true)
        .create_new(true)
        .mode(0o600)
        .open(&temporary);
    let linked = opened.and_then(|mut file| {
        file.write_all(bytes)?;
        file.sync_data()?;
        fs::hard_link(&temporary, path)
    });
    let _ = fs::remove_file(&temporary);
    let is_new = match linked {
        Err(error) if error.kind() == ErrorKind::AlreadyExists => false,
        linked => linked.map(|()| true)?,
    };
    // Also if it was there: the call that has made it may have failed here.
    File::open(folder)?.sync_all().map(|()| is_new)
}

impl Store for Directory {
    fn url(&self) -> String {
        self.0
            .display()
            .to_string()
            .trim_end_matches('/')
            .to_owned()
    }

    fn free(&self) -> Boxed<'_, Option<u64>> {
        let free = self.job("", |root, _| Disk::real(root)?.free());
        Box::pin(async { free.await.ok() })
    }

    fn create<'a>(&'a self, name: &'a str, bytes: Bytes) -> Boxed<'a, Result<bool, BackupError>> {
        self.job(name, move |root, path| create(root, path, &bytes))
    }

    fn get<'a>(&'a self, name: &'a str) -> Boxed<'a, Result<Option<Bytes>, BackupError>> {
        self.job(name, |_, path| {
            let Some(file) = found(File::open(path))?.filter(|_| !path.is_dir()) else {
                return Ok(None);
            };
            let mut bytes = Vec::new();
            file.take(MAX_OBJECT as u64).read_to_end(&mut bytes)?;
            Ok(Some(bytes.into()))
        })
    }

    fn list<'a>(
        &'a self,
        folder: &'a str,
        _: &'a str,
    ) -> Boxed<'a, Result<Vec<Entry>, BackupError>> {
        self.job(folder, |_, path| {
            let entries = found(fs::read_dir(path))?.into_iter().flatten();
            let entries = entries.map(|file| file.map(|file| entry(&file)));
            entries.filter_map(Result::transpose).collect()
        })
    }

    fn delete<'a>(&'a self, name: &'a str) -> Boxed<'a, Result<(), BackupError>> {
        self.job(name, |_, path| found(fs::remove_file(path)).map(drop))
    }
}

#[cfg(target_os = "linux")]
#[test]
fn a_file_system_without_hard_links_is_unusable_and_a_full_one_is_not() {
    let of = |code| failure(Path::new("cuts/1"), &io::Error::from_raw_os_error(code));
    // EOPNOTSUPP, ENOSYS and EXDEV; then ENOSPC and EIO.
    for code in [95, 38, 18] {
        assert!(matches!(of(code), BackupError::Unusable(_)), "{code}");
    }
    for code in [28, 5] {
        assert!(matches!(of(code), BackupError::Unavailable(_)), "{code}");
    }
}
