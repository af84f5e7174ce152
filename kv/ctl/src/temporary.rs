//! Files and directories that last for one command. Only their owner can read them.

use std::fs::{self, DirBuilder, File, OpenOptions};
use std::io;
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

fn name_in(parent: &Path) -> PathBuf {
    parent.join(format!("kvctl-{:016x}.tmp", rand::random::<u64>()))
}

fn explained(parent: &Path, error: &io::Error) -> io::Error {
    io::Error::new(
        error.kind(),
        format!(
            "cannot keep temporary data in {}: {error}",
            parent.display()
        ),
    )
}

/// A file without a name, on the file system of `TMPDIR`.
pub(crate) fn file() -> io::Result<File> {
    let (parent, mut options) = (std::env::temp_dir(), OpenOptions::new());
    let path = name_in(&parent);
    let file = options
        .read(true)
        .write(true)
        .create_new(true)
        .mode(0o600)
        .open(&path);
    let file = file.map_err(|error| explained(&parent, &error))?;
    fs::remove_file(path).map(|()| file)
}

/// Is removed when it is dropped.
pub(crate) struct Directory(pub(crate) PathBuf);

impl Directory {
    pub(crate) fn new(parent: &Path) -> io::Result<Directory> {
        let path = name_in(parent);
        let made = DirBuilder::new().mode(0o700).create(&path);
        made.map(|()| Directory(path))
            .map_err(|error| explained(parent, &error))
    }
}

impl Drop for Directory {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.0);
    }
}
