//! A real directory that is only read: changes are kept in memory, and vanish with the last handle.
//!
//! It is for a rehearsal of what a start does, or, without a real directory, for a few small files
//! that need not last. All that is written takes memory, without a limit of its own.

use super::real::{self, RealFile};
use super::{Open, Usage, explain, parent};
use crate::sync::lock;
use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

/// Bytes of a file that are copied to memory when one of them changes.
const PAGE: u64 = 4096;
/// The free bytes that a disk in memory reports: more than anybody needs, and safe to add to.
const UNLIMITED: u64 = 1 << 50;

pub(super) struct Overlay {
    pub(super) root: PathBuf,
    /// Whether `root` is a real directory. Otherwise it is only a name for errors.
    is_backed: bool,
    /// The names that were opened or changed. `None`: removed.
    files: Mutex<BTreeMap<String, Option<Arc<Contents>>>>,
    /// The directories that were created.
    dirs: Mutex<BTreeSet<String>>,
}

/// What a file holds, under whatever name.
struct Contents {
    /// The real file below the changes.
    origin: Option<PathBuf>,
    changes: Mutex<Changes>,
}

#[derive(Default)]
struct Changes {
    len: u64,
    /// So many bytes of the real file were never cut off.
    kept: u64,
    pages: BTreeMap<u64, Vec<u8>>,
}

impl Overlay {
    pub(super) fn new(root: PathBuf) -> Overlay {
        Overlay {
            root,
            is_backed: true,
            files: Mutex::default(),
            dirs: Mutex::default(),
        }
    }

    /// One without a real directory below it.
    pub(super) fn empty() -> Overlay {
        Overlay {
            is_backed: false,
            ..Overlay::new("(memory)".into())
        }
    }

    pub(super) fn usage(&self) -> io::Result<Usage> {
        let (size, free) = (None, UNLIMITED);
        match self.is_backed {
            true => real::usage(&self.root),
            false => Ok(Usage { size, free }),
        }
    }

    fn exists_below(&self, name: &str) -> io::Result<bool> {
        match self.is_backed {
            true => real::exists(&real::join(&self.root, name)),
            false => Ok(name.is_empty()),
        }
    }

    fn list_below(&self, dir: &str) -> io::Result<Vec<String>> {
        match self.is_backed {
            true => real::list(&real::join(&self.root, dir)),
            false if dir.is_empty() => Ok(Vec::new()),
            false => Err(self.error(ErrorKind::NotFound, "list", dir)),
        }
    }

    fn find(&self, name: &str) -> io::Result<Option<Arc<Contents>>> {
        let mut files = lock(&self.files);
        if let Some(known) = files.get(name) {
            return Ok(known.clone());
        } else if !self.is_backed {
            return Ok(None);
        }
        let path = real::join(&self.root, name);
        let len = match RealFile::open(&path, Open::Read) {
            Ok(file) => file.len()?,
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(error),
        };
        let contents = Arc::new(Contents {
            origin: Some(path),
            changes: Mutex::new(Changes {
                len,
                kept: len,
                pages: BTreeMap::new(),
            }),
        });
        files.insert(name.to_owned(), Some(contents.clone()));
        Ok(Some(contents))
    }

    fn error(&self, kind: ErrorKind, operation: &str, name: &str) -> io::Error {
        explain(kind.into(), operation, &real::join(&self.root, name))
    }

    pub(super) fn open(&self, name: &str, how: Open) -> io::Result<OverlayFile> {
        let contents = match (self.find(name)?, how) {
            (Some(_), Open::CreateNew) => {
                return Err(self.error(ErrorKind::AlreadyExists, "open", name));
            }
            (Some(contents), _) => contents,
            (None, Open::Read | Open::Write) => {
                return Err(self.error(ErrorKind::NotFound, "open", name));
            }
            (None, Open::Create | Open::CreateNew) => {
                let contents = Arc::new(Contents {
                    origin: None,
                    changes: Mutex::default(),
                });
                lock(&self.files).insert(name.to_owned(), Some(contents.clone()));
                contents
            }
        };
        let origin = contents.origin.as_ref();
        Ok(OverlayFile {
            path: real::join(&self.root, name),
            below: origin
                .map(|at| RealFile::open(at, Open::Read))
                .transpose()?,
            contents,
        })
    }

    pub(super) fn create_dir(&self, mut name: &str) -> io::Result<()> {
        while !name.is_empty() {
            if !self.exists(name)? {
                lock(&self.dirs).insert(name.to_owned());
            }
            name = parent(name);
        }
        Ok(())
    }

    pub(super) fn list(&self, dir: &str) -> io::Result<Vec<String>> {
        let (files, dirs) = (lock(&self.files), lock(&self.dirs));
        let mut names: BTreeSet<String> = match self.list_below(dir) {
            Err(error) if error.kind() == ErrorKind::NotFound && dirs.contains(dir) => [].into(),
            listed => listed?.into_iter().collect(),
        };
        let files = files.iter().map(|(name, file)| (name, file.is_some()));
        let changed = files.chain(dirs.iter().map(|name| (name, true)));
        for (name, exists) in changed.filter(|(name, _)| parent(name) == dir) {
            let last = name.rsplit('/').next().unwrap_or(name);
            match exists {
                true => names.insert(last.to_owned()),
                false => names.remove(last),
            };
        }
        Ok(names.into_iter().collect())
    }

    pub(super) fn exists(&self, name: &str) -> io::Result<bool> {
        if let Some(known) = lock(&self.files).get(name) {
            return Ok(known.is_some());
        }
        Ok(lock(&self.dirs).contains(name) || self.exists_below(name)?)
    }

    pub(super) fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        let contents = self.take(from, "rename")?;
        lock(&self.files).insert(to.to_owned(), Some(contents));
        Ok(())
    }

    pub(super) fn remove(&self, name: &str) -> io::Result<()> {
        self.take(name, "remove").map(drop)
    }

    fn take(&self, name: &str, operation: &str) -> io::Result<Arc<Contents>> {
        let contents = self.find(name)?;
        let contents = contents.ok_or_else(|| self.error(ErrorKind::NotFound, operation, name))?;
        lock(&self.files).insert(name.to_owned(), None);
        Ok(contents)
    }

    /// Takes the real lock, if its file exists. Otherwise nobody holds it.
    pub(super) fn lock(&self, name: &str) -> io::Result<Option<std::fs::File>> {
        let path = real::join(&self.root, name);
        self.exists_below(name)?
            .then(|| real::lock(&path))
            .transpose()
    }
}

pub(super) struct OverlayFile {
    path: PathBuf,
    below: Option<RealFile>,
    contents: Arc<Contents>,
}

/// The pages that `len` bytes from `offset` on lie in: number, offset in it, range of the bytes.
fn pieces(offset: u64, len: usize) -> impl Iterator<Item = (u64, usize, std::ops::Range<usize>)> {
    let end = offset + len as u64;
    (offset / PAGE..end.div_ceil(PAGE)).map(move |number| {
        let (from, to) = (offset.max(number * PAGE), end.min((number + 1) * PAGE));
        let range = (from - offset) as usize..(to - offset) as usize;
        (number, (from - number * PAGE) as usize, range)
    })
}

impl OverlayFile {
    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    /// Reads the real file, and zeros after its first `kept` bytes.
    fn read_below(&self, buf: &mut [u8], offset: u64, kept: u64) -> io::Result<()> {
        let real = kept.saturating_sub(offset).min(buf.len() as u64);
        let (real, zeros) = buf.split_at_mut(real as usize);
        zeros.fill(0);
        match &self.below {
            Some(file) => file.read_exact_at(real, offset),
            None => Ok(()),
        }
    }

    pub(super) fn read_exact_at(&self, buf: &mut [u8], offset: u64) -> io::Result<()> {
        let changes = lock(&self.contents.changes);
        if !buf.is_empty() && offset.saturating_add(buf.len() as u64) > changes.len {
            return Err(explain(ErrorKind::UnexpectedEof.into(), "read", &self.path));
        }
        self.read_below(buf, offset, changes.kept)?;
        for (number, at, range) in pieces(offset, buf.len()) {
            if let Some(page) = changes.pages.get(&number) {
                buf[range.clone()].copy_from_slice(&page[at..at + range.len()]);
            }
        }
        Ok(())
    }

    pub(super) fn write_all_at(&self, buf: &[u8], offset: u64) -> io::Result<()> {
        let mut changes = lock(&self.contents.changes);
        for (number, at, range) in pieces(offset, buf.len()) {
            let mut page = match changes.pages.remove(&number) {
                Some(page) => page,
                None => {
                    let mut page = vec![0; PAGE as usize];
                    self.read_below(&mut page, number * PAGE, changes.kept)?;
                    page
                }
            };
            page[at..at + range.len()].copy_from_slice(&buf[range.clone()]);
            changes.pages.insert(number, page);
            changes.len = changes.len.max(offset + range.end as u64);
        }
        Ok(())
    }

    pub(super) fn len(&self) -> u64 {
        lock(&self.contents.changes).len
    }

    pub(super) fn set_len(&self, len: u64) -> io::Result<()> {
        let mut changes = lock(&self.contents.changes);
        changes.len = len;
        changes.kept = changes.kept.min(len);
        changes.pages.split_off(&len.div_ceil(PAGE));
        if let Some(last) = changes.pages.get_mut(&(len / PAGE)) {
            last[(len % PAGE) as usize..].fill(0);
        }
        Ok(())
    }
}
