//! A copy of the tree, into which mutants are put.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use walkdir::WalkDir;

/// The files and directories that are copied, from the root of the repository.
const COPIED: &[&str] = &[
    "Cargo.toml",
    "Cargo.lock",
    ".cargo",
    "README.md",
    "raft",
    "ctrler",
    "kv",
    "sim-tests",
];

/// It is kept between runs, so that cargo builds only what has changed.
pub(crate) struct Copy {
    /// Root of the repository that is copied.
    source: PathBuf,
    place: PathBuf,
}

impl Copy {
    /// A copy in the directory `place`. Nothing is copied yet.
    pub(crate) fn new(source: &Path, place: &Path) -> Copy {
        Copy {
            source: source.into(),
            place: place.into(),
        }
    }

    pub(crate) fn root(&self) -> PathBuf {
        self.place.join("tree")
    }

    /// Makes the copy equal to the tree, except for the `changed` texts, by their paths from its
    /// root. Errors name the file.
    pub(crate) fn bring_up(&self, changed: &BTreeMap<String, String>) -> Result<(), String> {
        let (source, root) = (&self.source, self.root());
        let changed = changed
            .iter()
            .map(|(file, text)| (source.join(file), text.as_str()));
        let changed = Vec::from_iter(changed);
        std::fs::create_dir_all(&root).map_err(|e| said(&root, e))?;
        (COPIED.iter()).try_for_each(|name| mirror(&source.join(name), &root.join(name), &changed))
    }
}

pub(crate) fn said(path: &Path, error: io::Error) -> String {
    format!("{}: {error}", path.display())
}

/// Makes `to` equal to `from`, except for the files in `changed`. Files that are already equal are
/// not written: cargo decides by their times what to build.
fn mirror(from: &Path, to: &Path, changed: &[(PathBuf, &str)]) -> Result<(), String> {
    // What a walk of `directory` finds, and the same path below `other`.
    let pairs = |directory: &Path, other: &Path| -> Vec<(PathBuf, PathBuf)> {
        // The fuzzers are built inside the tree.
        let entries = WalkDir::new(directory).into_iter();
        let entries = entries.filter_entry(|entry| entry.file_name() != "target");
        let entries = entries.flatten();
        let files = entries.filter(|entry| entry.file_type().is_file());
        let pair = |file: PathBuf| {
            let below = file.strip_prefix(directory).into_iter().flatten();
            let twin = other.iter().chain(below).collect();
            (file, twin)
        };
        files.map(|entry| pair(entry.into_path())).collect()
    };
    for (old, _) in pairs(to, from).iter().filter(|(_, file)| !file.exists()) {
        std::fs::remove_file(old).map_err(|e| said(old, e))?;
    }
    for (file, copy) in pairs(from, to) {
        let contents = match changed.iter().find(|(path, _)| *path == file) {
            Some((_, text)) => text.as_bytes().to_vec(),
            None => std::fs::read(&file).map_err(|e| said(&file, e))?,
        };
        if !std::fs::read(&copy).is_ok_and(|present| present == contents) {
            let made = copy.parent().map_or(Ok(()), std::fs::create_dir_all);
            let written = made.and_then(|()| std::fs::write(&copy, contents));
            written.map_err(|e| said(&copy, e))?;
        }
    }
    Ok(())
}
