//! A disk: one directory tree of files, on the real file system or simulated ([`SimDisk`]).
//!
//! Operations block. Call them inside [`Disk::job`], which runs them on a thread of the blocking
//! pool in production, and inline with a drawn latency in simulation. Contents are durable after
//! [`File::sync_data`], names after [`Disk::sync_dir`]; the [crate's
//! page](crate#what-a-sync-guarantees) has the exact guarantees. Every error names the operation
//! and the path and keeps its [`io::ErrorKind`].

mod overlay;
mod real;
mod sim;

pub use sim::{DiskOp, Image, SimDisk, SimDiskOptions, SimDiskStats};

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The file on which [`Disk::lock`] takes its lock.
const LOCK_FILE: &str = "LOCK";

/// A handle on a disk. Cheap to clone.
///
/// Names of files are paths relative to the disk's root, separated by `/`, without `.` and `..`.
#[derive(Clone)]
pub struct Disk(Root);

#[derive(Clone)]
enum Root {
    Real(Arc<Path>),
    Sim(sim::Mount),
    Overlay(Arc<overlay::Overlay>),
}

/// An open file, read and written at explicit offsets. Cheap to clone.
#[derive(Clone)]
pub struct File(Opened);

#[derive(Clone)]
enum Opened {
    Real(Arc<real::RealFile>),
    Sim(sim::SimFile),
    Overlay(Arc<overlay::OverlayFile>),
}

/// The bytes of a file system that this process may use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Usage {
    /// With those that are in use, by any program. `None`: there is no limit.
    pub size: Option<u64>,
    /// Those that are not in use.
    pub free: u64,
}

/// How to open a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Open {
    /// The file must exist; it is opened for reading.
    Read,
    /// The file must exist; it is opened for reading and writing.
    Write,
    /// The file must not exist; it is created for reading and writing.
    CreateNew,
    /// Creates the file when absent and keeps its contents when present; for reading and writing.
    Create,
}

/// Adds the operation and the path to an error and keeps its kind.
fn explain(error: io::Error, operation: &str, path: &Path) -> io::Error {
    io::Error::new(
        error.kind(),
        format!("{operation} {}: {error}", path.display()),
    )
}

/// Refuses names that could lead out of the disk's directory.
fn check_name(name: &str, may_be_root: bool) -> io::Result<()> {
    let refuse = |why: &str| {
        Err(io::Error::new(
            io::ErrorKind::InvalidInput,
            format!("file name {name:?} {why}"),
        ))
    };
    if name.is_empty() {
        return if may_be_root {
            Ok(())
        } else {
            refuse("is empty")
        };
    }
    for part in name.split('/') {
        if part.is_empty() || part == "." || part == ".." || part.contains('\0') {
            return refuse("must be relative, without empty parts, \".\" or \"..\"");
        }
    }
    Ok(())
}

/// The directory that contains `name`; "" is the root.
fn parent(name: &str) -> &str {
    name.rsplit_once('/').map_or("", |(dir, _)| dir)
}

impl Disk {
    /// The real directory `root`, which is created when absent.
    pub fn real(root: impl Into<PathBuf>) -> io::Result<Disk> {
        let root = root.into();
        real::create_root(&root)?;
        Ok(Disk(Root::Real(root.into())))
    }

    /// A real directory that is never changed, nor created: changes are kept in memory, all of
    /// them, and only this handle and its clones see them.
    pub fn overlay(root: impl Into<PathBuf>) -> Disk {
        Disk(Root::Overlay(Arc::new(overlay::Overlay::new(root.into()))))
    }

    /// An empty disk in memory, which vanishes with the last clone of this handle.
    pub fn in_memory() -> Disk {
        Disk(Root::Overlay(Arc::new(overlay::Overlay::empty())))
    }

    /// The full path of `name`, as errors show it.
    pub fn path(&self, name: &str) -> PathBuf {
        match &self.0 {
            Root::Real(root) => real::join(root, name),
            Root::Sim(mount) => mount.path(name),
            Root::Overlay(overlay) => real::join(&overlay.root, name),
        }
    }

    /// Runs blocking disk work without blocking the runtime.
    ///
    /// In production the work runs on a thread of the blocking pool. It runs to its end even if the
    /// future is dropped.
    ///
    /// On a simulated disk the future sleeps for a part of the drawn latency, does the work inline,
    /// and sleeps for the rest. So a crash can hit both states: requested but not durable, and
    /// durable but not yet reported. A future dropped during the first sleep never does the work,
    /// as when the machine dies. See also [`SimDiskOptions::split`].
    pub async fn job<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> T {
        match &self.0 {
            Root::Real(_) | Root::Overlay(_) => real::job(work).await,
            Root::Sim(mount) => {
                let (before, after) = mount.draw_latency();
                tokio::time::sleep(before).await;
                #[cfg(madsim)]
                if mount.draw_split() {
                    return Box::pin(crate::interleave::run(work, after)).await;
                }
                let done = work();
                tokio::time::sleep(after).await;
                done
            }
        }
    }

    /// Like [`Disk::job`], and tells how long the disk took. That is without the wait for a thread
    /// and for the runtime, which a busy processor prolongs.
    pub async fn timed_job<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> (T, std::time::Duration) {
        let asked = crate::clock::now();
        let timed = self.job(move || {
            let began = crate::clock::now();
            (work(), began.elapsed())
        });
        let (done, took) = timed.await;
        match self.0 {
            Root::Real(_) | Root::Overlay(_) => (done, took),
            Root::Sim(_) => (done, asked.elapsed()),
        }
    }

    /// Like [`Disk::timed_job`] for short reads, of which many run side by side.
    pub async fn read_job(&self, work: impl FnOnce() + Send + 'static) -> std::time::Duration {
        if let Root::Sim(_) = self.0 {
            return self.timed_job(work).await.1;
        }
        let timed = move || {
            let began = crate::clock::now();
            work();
            began.elapsed()
        };
        crate::sync::aside_waiting(timed).await
    }

    /// Opens a file. A file that this creates is durable after `sync_dir` of its directory.
    pub fn open(&self, name: &str, how: Open) -> io::Result<File> {
        check_name(name, false)?;
        Ok(File(match &self.0 {
            Root::Real(root) => Opened::Real(Arc::new(real::RealFile::open(
                &real::join(root, name),
                how,
            )?)),
            Root::Sim(mount) => Opened::Sim(mount.open(name, how)?),
            Root::Overlay(overlay) => Opened::Overlay(Arc::new(overlay.open(name, how)?)),
        }))
    }

    /// Creates a directory and its parents. Succeeds when the directory exists.
    pub fn create_dir(&self, name: &str) -> io::Result<()> {
        check_name(name, true)?;
        match &self.0 {
            Root::Real(root) => real::create_dir(root, name),
            Root::Sim(mount) => mount.create_dir(name),
            Root::Overlay(overlay) => overlay.create_dir(name),
        }
    }

    /// The sorted names of a directory's entries, without its path. `NotFound` when it does not
    /// exist.
    pub fn list(&self, dir: &str) -> io::Result<Vec<String>> {
        check_name(dir, true)?;
        match &self.0 {
            Root::Real(root) => real::list(&real::join(root, dir)),
            Root::Sim(mount) => mount.list(dir),
            Root::Overlay(overlay) => overlay.list(dir),
        }
    }

    /// Whether a file or directory of this name exists.
    pub fn exists(&self, name: &str) -> io::Result<bool> {
        check_name(name, true)?;
        match &self.0 {
            Root::Real(root) => real::exists(&real::join(root, name)),
            Root::Sim(mount) => mount.exists(name),
            Root::Overlay(overlay) => overlay.exists(name),
        }
    }

    /// The size of the file system, and its free space.
    pub fn usage(&self) -> io::Result<Usage> {
        match &self.0 {
            Root::Real(root) => real::usage(root),
            Root::Sim(mount) => mount.usage(),
            Root::Overlay(overlay) => overlay.usage(),
        }
    }

    /// Free space for this process, in bytes.
    pub fn free(&self) -> io::Result<u64> {
        Ok(self.usage()?.free)
    }

    /// Renames a file atomically and replaces an existing one. Durable after `sync_dir` of the
    /// directory, or of both when they differ.
    pub fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        check_name(from, false)?;
        check_name(to, false)?;
        match &self.0 {
            Root::Real(root) => real::rename(&real::join(root, from), &real::join(root, to)),
            Root::Sim(mount) => mount.rename(from, to),
            Root::Overlay(overlay) => overlay.rename(from, to),
        }
    }

    /// Removes a file. Durable after `sync_dir` of its directory.
    pub fn remove(&self, name: &str) -> io::Result<()> {
        check_name(name, false)?;
        match &self.0 {
            Root::Real(root) => real::remove(&real::join(root, name)),
            Root::Sim(mount) => mount.remove(name),
            Root::Overlay(overlay) => overlay.remove(name),
        }
    }

    /// Makes the creations, renames and removals in a directory durable. "" is the root.
    pub fn sync_dir(&self, dir: &str) -> io::Result<()> {
        check_name(dir, true)?;
        match &self.0 {
            Root::Real(root) => real::sync_dir(&real::join(root, dir)),
            Root::Sim(mount) => mount.sync_dir(dir),
            Root::Overlay(_) => Ok(()),
        }
    }

    /// Reads a whole file. `InvalidData` when it has more than `limit` bytes.
    pub fn read(&self, name: &str, limit: usize) -> io::Result<Vec<u8>> {
        let file = self.open(name, Open::Read)?;
        let len = file.len()?;
        if len > limit as u64 {
            let path = self.path(name);
            return Err(io::Error::new(
                io::ErrorKind::InvalidData,
                format!(
                    "read {}: {len} bytes, more than the {limit} expected",
                    path.display()
                ),
            ));
        }
        let mut contents = vec![0; len as usize];
        file.read_exact_at(&mut contents, 0)?;
        Ok(contents)
    }

    /// Replaces a small file atomically and durably: writes and syncs a temporary file, renames it,
    /// syncs the directory. After a crash the file has its old or its new contents.
    pub fn write_atomic(&self, name: &str, contents: &[u8]) -> io::Result<()> {
        check_name(name, false)?;
        let temporary = format!("{name}.tmp");
        let file = self.open(&temporary, Open::Create)?;
        file.set_len(0)?;
        file.write_all_at(contents, 0)?;
        file.sync_data()?;
        self.rename(&temporary, name)?;
        self.sync_dir(parent(name))
    }

    /// Takes the exclusive lock of this directory, on its file `LOCK`. The lock is held until the
    /// guard is dropped or the process ends. `WouldBlock` when another process holds it.
    pub fn lock(&self) -> io::Result<DirLock> {
        Ok(DirLock(match &self.0 {
            Root::Real(root) => Held::Real {
                _file: real::lock(&real::join(root, LOCK_FILE))?,
            },
            Root::Sim(mount) => Held::Sim {
                _lock: mount.lock()?,
            },
            Root::Overlay(overlay) => Held::Overlay {
                _file: overlay.lock(LOCK_FILE)?,
            },
        }))
    }
}

impl std::fmt::Debug for Disk {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Disk({})", self.path("").display())
    }
}

/// The guard of [`Disk::lock`].
pub struct DirLock(#[expect(dead_code, reason = "held for its Drop")] Held);

enum Held {
    Real { _file: std::fs::File },
    Sim { _lock: sim::SimLock },
    Overlay { _file: Option<std::fs::File> },
}

impl std::fmt::Debug for DirLock {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("DirLock")
    }
}

impl File {
    /// Fills `buf` from `offset`. `UnexpectedEof` when the file ends before that.
    pub fn read_exact_at(&self, buf: &mut [u8], offset: u64) -> io::Result<()> {
        match &self.0 {
            Opened::Real(file) => file.read_exact_at(buf, offset),
            Opened::Sim(file) => file.read_exact_at(buf, offset),
            Opened::Overlay(file) => file.read_exact_at(buf, offset),
        }
    }

    /// Like [`File::read_exact_at`], but fails with `WouldBlock` rather than wait for the device,
    /// when the bytes are not in the system's cache. Where the system cannot tell, it waits.
    pub fn read_cached_at(&self, buf: &mut [u8], offset: u64) -> io::Result<()> {
        match &self.0 {
            Opened::Real(file) => file.read_cached_at(buf, offset),
            Opened::Sim(file) => file.read_cached_at(buf, offset),
            Opened::Overlay(file) => file.read_exact_at(buf, offset),
        }
    }

    /// Writes all of `buf` at `offset` and grows the file as needed. After an error any part of it
    /// may be written.
    pub fn write_all_at(&self, buf: &[u8], offset: u64) -> io::Result<()> {
        match &self.0 {
            Opened::Real(file) => file.write_all_at(buf, offset),
            Opened::Sim(file) => file.write_all_at(buf, offset),
            Opened::Overlay(file) => file.write_all_at(buf, offset),
        }
    }

    /// The file's length in bytes.
    pub fn len(&self) -> io::Result<u64> {
        match &self.0 {
            Opened::Real(file) => file.len(),
            Opened::Sim(file) => file.len(),
            Opened::Overlay(file) => Ok(file.len()),
        }
    }

    /// Whether the file has no bytes.
    pub fn is_empty(&self) -> io::Result<bool> {
        Ok(self.len()? == 0)
    }

    /// Truncates the file, or extends it with zeros.
    pub fn set_len(&self, len: u64) -> io::Result<()> {
        match &self.0 {
            Opened::Real(file) => file.set_len(len),
            Opened::Sim(file) => file.set_len(len),
            Opened::Overlay(file) => file.set_len(len),
        }
    }

    /// Asks the kernel to drop its cached pages of this file, so that reads return what the disk
    /// has.
    ///
    /// To be called after a failed write or sync: a page that the kernel could not write may remain
    /// readable and be marked clean. This is advice without a guarantee. Only Linux follows it.
    pub fn forget(&self) {
        match &self.0 {
            Opened::Real(file) => file.forget(),
            Opened::Sim(file) => file.forget(),
            Opened::Overlay(_) => {}
        }
    }

    /// Makes all writes to this file durable (fdatasync). After an error, nothing written since the
    /// last successful sync is known to be durable, and syncing again does not help.
    pub fn sync_data(&self) -> io::Result<()> {
        match &self.0 {
            Opened::Real(file) => file.sync_data(),
            Opened::Sim(file) => file.sync_data(),
            Opened::Overlay(_) => Ok(()),
        }
    }
}

impl std::fmt::Debug for File {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match &self.0 {
            Opened::Real(file) => write!(f, "File({})", file.path().display()),
            Opened::Sim(file) => write!(f, "File({})", file.path().display()),
            Opened::Overlay(file) => write!(f, "File({})", file.path().display()),
        }
    }
}
