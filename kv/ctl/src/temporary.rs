//! Files and directories that last for one command. Only their owner can read them.

use std::fs::{self, DirBuilder, File, OpenOptions};
use std::io;
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

const PREFIX: &str = "kvctl-";
const SUFFIX: &str = ".tmp";
const INNER: &str = "data";

fn name_in(parent: &Path) -> PathBuf {
    parent.join(format!("{PREFIX}{:016x}{SUFFIX}", rand::random::<u64>()))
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

/// Removes the directories of commands that were killed: those whose locks nobody has.
pub(crate) fn remove_abandoned(parent: &Path) {
    for entry in fs::read_dir(parent).into_iter().flatten().flatten() {
        let name = entry.file_name().to_string_lossy().into_owned();
        // The inner directory is made after the lock is taken.
        if (name.starts_with(PREFIX) && name.ends_with(SUFFIX))
            && entry.file_type().is_ok_and(|kind| kind.is_dir())
            && entry.path().join(INNER).exists()
            && File::open(entry.path()).is_ok_and(|outer| outer.try_lock().is_ok())
        {
            let _ = fs::remove_dir_all(entry.path());
        }
    }
}

/// Is removed when it is dropped, or else by the next command that makes one beside it. It lies in
/// an outer directory, whose lock shows that it is in use.
pub(crate) struct Directory(pub(crate) PathBuf, File);

impl Directory {
    pub(crate) fn new(parent: &Path) -> io::Result<Directory> {
        remove_abandoned(parent);
        let make = |outer: PathBuf| {
            DirBuilder::new().mode(0o700).create(&outer)?;
            let own = Directory(outer.join(INNER), File::open(&outer)?);
            // On a file system without locks, nobody can take it for abandoned either.
            let _ = own.1.lock();
            fs::create_dir(&own.0).map(|()| own)
        };
        make(name_in(parent)).map_err(|error| explained(parent, &error))
    }
}

impl Drop for Directory {
    fn drop(&mut self) {
        let _ = self.0.parent().map(fs::remove_dir_all);
    }
}

#[test]
fn a_directory_is_removed_by_the_next_command_only_if_its_own_has_died() {
    let parent = Directory::new(&std::env::temp_dir()).expect("a directory");
    let abandoned = name_in(&parent.0).join(INNER);
    let used = Directory::new(&parent.0).expect("a directory");
    fs::create_dir_all(&abandoned).expect("a directory");
    drop(Directory::new(&parent.0));
    assert!(used.0.exists() && !abandoned.exists());
    assert_eq!(fs::read_dir(&parent.0).expect("its entries").count(), 1);
}
