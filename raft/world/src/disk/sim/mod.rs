//! The simulated disk: loses unsynced data, tears writes, stalls, fails, fills up and rots.
//!
//! - A write is visible at once and durable after a sync of its file. A power failure keeps a
//!   random part of the unsynced writes. It decides per sector of 512 bytes: the sector has its
//!   synced content, or any content it had since, or (if the options say so) garbage. The file gets
//!   any length that it had since the last sync.
//! - A created, renamed or removed name is durable after a sync of its directory. Each unsynced
//!   change survives a power failure or not, independently. Syncing a file does not make its name
//!   durable.
//! - A failed sync drops the unsynced data, and the next sync succeeds. Linux behaves like this.
//! - Handles belong to an incarnation of the node that uses the disk. A power failure or the death
//!   of the process ends the incarnation and fences its handles: they return errors and change
//!   nothing.
//!
//! All randomness comes from the disk's own seed, in the order of the calls.

mod faults;
mod handle;
mod inode;
mod names;
mod rng;

pub use faults::DiskOp;
pub(super) use handle::{Mount, SimFile, SimLock};

use crate::sync::lock;
use faults::Faults;
use names::Names;
use rng::Rng;
use std::collections::VecDeque;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

/// The behavior of a simulated disk.
#[derive(Clone, Debug)]
pub struct SimDiskOptions {
    /// Range from which the latency of each job is drawn.
    pub latency: (Duration, Duration),
    /// Capacity in bytes. Writes beyond it fail with `StorageFull`.
    pub capacity: u64,
    /// The size that the file system reports. What it has beyond `capacity` belongs to other
    /// programs.
    pub size: Option<u64>,
    /// The system's cache has the bytes of this number of the latest reads, and no others. `None`:
    /// it has everything.
    pub cached_reads: Option<usize>,
    /// Whether only written pages of a file take space, as on most file systems. Otherwise a file
    /// takes its whole length.
    pub sparse: bool,
    /// Probability that, in a simulation, other tasks run between the operations of a job.
    pub split: f64,
    /// Probability that a job stalls: then its latency is drawn from `stalled`.
    pub stall: f64,
    /// Range from which the latency of a stalled job is drawn.
    pub stalled: (Duration, Duration),
    /// Probability that, after a power failure, an unsynced sector beyond the synced length holds
    /// garbage.
    pub garbage: f64,
    /// Probability that, after a power failure, a sector holds garbage that was being overwritten
    /// within the synced length: neither its old nor its new content.
    pub torn_overwrites: f64,
    /// Whether to keep the content that each page had before its last sync, for
    /// [`SimDisk::make_stale`]. Costs memory.
    pub keep_stale: bool,
}

impl Default for SimDiskOptions {
    fn default() -> Self {
        SimDiskOptions {
            latency: (Duration::from_micros(100), Duration::from_millis(4)),
            capacity: u64::MAX,
            size: None,
            cached_reads: None,
            sparse: false,
            split: 0.0,
            stall: 0.0,
            stalled: (Duration::from_millis(100), Duration::from_millis(500)),
            garbage: 0.05,
            torn_overwrites: 0.0,
            keep_stale: false,
        }
    }
}

/// Operations on a simulated disk since it was created.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SimDiskStats {
    /// Reads of files.
    pub reads: u64,
    /// Writes to files.
    pub writes: u64,
    /// Bytes written.
    pub bytes_written: u64,
    /// Syncs of files.
    pub syncs: u64,
    /// Syncs of directories.
    pub dir_syncs: u64,
    /// Operations that change something or make it durable: the ones that [`SimDisk::crash_at`]
    /// counts.
    pub changes: u64,
    /// Ended incarnations: power failures, killed processes, wipes and restores.
    pub incarnations: u64,
}

/// A copy of a disk's contents at one moment. Cheap, because pages are shared.
#[derive(Clone)]
pub struct Image(Arc<Names>);

impl std::fmt::Debug for Image {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Image({} names)", self.0.now.len())
    }
}

struct State {
    rng: Rng,
    options: SimDiskOptions,
    /// The present incarnation. Handles of earlier ones are fenced.
    epoch: u64,
    names: Names,
    /// The id of the guard that holds the directory's lock.
    locked: Option<u64>,
    next_lock: u64,
    faults: Faults,
    stats: SimDiskStats,
    crashed: bool,
    /// The files and bytes of the latest reads, for [`SimDiskOptions::cached_reads`].
    cached: VecDeque<(Arc<str>, Range<u64>)>,
}

impl State {
    fn power_fail(&mut self) {
        self.names.power_fail(&mut self.rng, &self.options);
        self.fence();
    }

    fn fence(&mut self) {
        self.epoch += 1;
        self.locked = None;
        self.stats.incarnations += 1;
    }

    fn used(&self) -> u64 {
        let sparse = self.options.sparse;
        let files = self.names.files();
        files.map(|(_, file)| lock(file).used(sparse)).sum()
    }
}

type OnCrash = Box<dyn FnMut() + Send>;

struct Inner {
    root: PathBuf,
    state: Mutex<State>,
    on_crash: Mutex<Option<OnCrash>>,
}

/// A simulated disk, from the harness's side. It outlives the node that uses it.
#[derive(Clone)]
pub struct SimDisk(Arc<Inner>);

impl std::fmt::Debug for SimDisk {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "SimDisk({})", self.0.root.display())
    }
}

impl SimDisk {
    /// An empty disk. `name` appears in paths; `seed` decides latencies and what a power failure
    /// keeps.
    pub fn new(name: &str, seed: u64, options: SimDiskOptions) -> SimDisk {
        SimDisk(Arc::new(Inner {
            root: PathBuf::from("/sim").join(name),
            state: Mutex::new(State {
                rng: Rng::new(seed),
                options,
                epoch: 0,
                names: Names::default(),
                locked: None,
                next_lock: 0,
                faults: Faults::default(),
                stats: SimDiskStats::default(),
                crashed: false,
                cached: VecDeque::new(),
            }),
            on_crash: Mutex::new(None),
        }))
    }

    fn state(&self) -> MutexGuard<'_, State> {
        lock(&self.0.state)
    }

    /// A handle for the node's present incarnation. It is fenced when the incarnation ends.
    pub fn disk(&self) -> super::Disk {
        super::Disk(super::Root::Sim(Mount::new(
            self.0.clone(),
            self.state().epoch,
        )))
    }

    /// Power failure: of the unsynced writes, names and lengths a random part survives, torn at 512
    /// bytes. Fences all handles.
    pub fn power_fail(&self) {
        self.state().power_fail();
    }

    /// The process dies but the machine stays up: everything written survives. Fences all handles.
    pub fn process_kill(&self) {
        self.state().fence();
    }

    /// Replaces the disk with an empty one. Fences all handles.
    pub fn wipe(&self) {
        let mut state = self.state();
        state.names = Names::default();
        state.fence();
    }

    /// A copy of the disk as it is now, unsynced writes included: a backup of a running machine.
    /// Taken after [`SimDisk::power_fail`], it is what the failure left.
    pub fn image(&self) -> Image {
        Image(Arc::new(self.state().names.frozen_copy()))
    }

    /// Restores the contents of an image. Fences all handles.
    pub fn restore(&self, image: &Image) {
        let mut state = self.state();
        state.names = image.0.frozen_copy();
        state.fence();
    }

    /// Bytes of capacity that all files take together.
    pub fn used(&self) -> u64 {
        self.state().used()
    }

    /// Names and lengths of all files.
    pub fn files(&self) -> Vec<(String, u64)> {
        self.state()
            .names
            .files()
            .map(|(name, file)| (name.clone(), lock(file).len()))
            .collect()
    }

    /// Names of the files that were written since their last sync.
    pub fn dirty_files(&self) -> Vec<String> {
        let state = self.state();
        let dirty = state
            .names
            .files()
            .filter(|(_, file)| lock(file).is_dirty());
        dirty.map(|(name, _)| name.clone()).collect()
    }

    /// A file's contents, as its user would read them. `None` when there is no such file.
    pub fn read(&self, name: &str) -> Option<Vec<u8>> {
        let state = self.state();
        let inode = lock(state.names.file(name)?);
        let mut contents = vec![0; inode.len() as usize];
        inode.read(&mut contents, 0);
        Some(contents)
    }

    /// Operations so far.
    pub fn stats(&self) -> SimDiskStats {
        self.state().stats
    }

    /// The present options.
    pub fn options(&self) -> SimDiskOptions {
        self.state().options.clone()
    }

    /// Replaces the options.
    pub fn set_options(&self, options: SimDiskOptions) {
        self.state().options = options;
    }
}
