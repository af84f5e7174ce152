//! Checksummed files, for the state files of earlier releases: a storage backend for redb that
//! verifies a checksum per 4 KiB block on every read. (redb itself does not verify what it reads.)
//!
//! ```text
//! | head | sums 0a | sums 0b | 1018 blocks | sums 1a | sums 1b | 1018 blocks | …
//! ```
//!
//! `layout.rs` has the bytes.
//!
//! # Order of writes and syncs
//!
//! Blocks are written at once. Their checksums stay in memory until a sync, which writes the
//! changed pages of checksums and then syncs the file, so that one sync makes both durable. The two
//! pages of checksums of a group take turns, so the previous one survives a torn write of the next.
//!
//! # After a crash
//!
//! The newest intact page of checksums counts. Whatever reached the disk, it matches every block
//! except those written since the last sync. So a mismatch is either damage or a block that was
//! never synced.
//!
//! The user must not read blocks that were never synced. redb does not, provided that its durable
//! commits are two-phase (`set_quick_repair` or `set_two_phase_commit`): it writes pages
//! copy-on-write, syncs, and only then refers to them from its header. After a one-phase commit it
//! would read torn pages to check the commit, and this backend would report damage. redb rewrites
//! only its header in place, which is block 0. The header has checksums of its own and is not
//! verified here.
//!
//! Checksums are stored apart from their blocks, so a write that the drive acknowledged but never
//! did is detected too.
//!
//! # Limits
//!
//! redb's creation of a database is not atomic, and redb refuses a file whose creation was
//! interrupted. Finish the creation before anything durable refers to the file.

mod layout;

use layout::{PER_GROUP, Page, Sums};
use redb::BackendError;
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::io;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError, RwLock};
use world::disk::{Disk, File, Open};
use world::sync::lock;

/// Bytes of a block, the unit that is verified.
pub const BLOCK: usize = 4096;

/// The first blocks are not verified: redb's header has checksums of its own.
const UNVERIFIED: u64 = 1;

/// Reports damage from the backend to the owner of the database. redb wraps the backend's errors,
/// so they do not always say what happened.
#[derive(Clone, Debug, Default)]
pub struct Damage {
    found: Arc<Mutex<Option<String>>>,
    disk_failed: Arc<AtomicBool>,
}

impl Damage {
    /// The first damage found, if any.
    pub fn get(&self) -> Option<String> {
        lock(&self.found).clone()
    }

    /// Whether the operating system has failed an operation. Whatever redb does after that says
    /// nothing about the contents.
    pub(super) fn disk_failed(&self) -> bool {
        self.disk_failed.load(Ordering::Relaxed)
    }

    /// Notes the error of an operation, if it is one of the operating system.
    fn watch<T>(&self, done: io::Result<T>) -> io::Result<T> {
        done.inspect_err(|error| {
            let failed = error.kind() != io::ErrorKind::InvalidData;
            self.disk_failed.fetch_or(failed, Ordering::Relaxed);
        })
    }

    /// Notes damage, unless some was noted before.
    pub(super) fn report(&self, what: &str) {
        lock(&self.found).get_or_insert_with(|| what.to_string());
    }
}

/// The checksums of one group of blocks.
struct Group {
    /// Number of the newest page of checksums on disk. 0: there is none.
    number: u64,
    /// `sums` differs from the newest page on disk.
    unwritten: bool,
    sums: Box<Sums>,
}

struct Shared {
    file: File,
    path: PathBuf,
    id: u64,
    damage: Damage,
    /// Loaded on demand. Never dropped, because the numbers must increase.
    groups: RwLock<BTreeMap<u64, Group>>,
    /// Held while the file is being changed. Keeps the first failure, after which nothing is
    /// changed.
    changing: Mutex<Option<String>>,
}

/// The backend of one redb database file. Cheap to clone.
#[derive(Clone)]
pub struct ChecksummedFile(Arc<Shared>);

impl std::fmt::Debug for ChecksummedFile {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "ChecksummedFile({})", self.0.path.display())
    }
}

impl ChecksummedFile {
    /// Opens or creates the file `name`.
    pub fn open(disk: &Disk, name: &str) -> io::Result<ChecksummedFile> {
        ChecksummedFile::open_reporting(disk, name, Damage::default())
    }

    /// Opens or creates the file `name`. Damage is also reported to `damage`.
    pub fn open_reporting(disk: &Disk, name: &str, damage: Damage) -> io::Result<ChecksummedFile> {
        let file = disk.open(name, Open::Create)?;
        let path = disk.path(name);
        let len = file.len()?;
        let mut head = [0; BLOCK];
        if len >= BLOCK as u64 {
            file.read_exact_at(&mut head, 0)?;
        }
        let id = match layout::decode_head(&head) {
            Ok(id) => id,
            Err(error) if error.kind() == io::ErrorKind::Unsupported => return Err(error),
            // An interrupted creation: it syncs the first page before it writes another.
            Err(_) if len <= BLOCK as u64 => create(disk, name, &file)?,
            Err(error) => {
                let what = format!("{}: {error}", path.display());
                damage.report(&what);
                return Err(io::Error::new(error.kind(), what));
            }
        };
        // What a killed process left may not be durable yet. It must be before the next sync
        // overwrites the older page of checksums of a group, or a crash could then lose both pages.
        file.sync_data().inspect_err(|_| file.forget())?;
        Ok(ChecksummedFile(Arc::new(Shared {
            file,
            path,
            id,
            damage,
            groups: RwLock::default(),
            changing: Mutex::new(None),
        })))
    }

    /// Where this file's damage is reported.
    pub fn damage(&self) -> Damage {
        self.0.damage.clone()
    }

    /// Number of blocks in the file.
    pub fn blocks(&self) -> io::Result<u64> {
        Ok(layout::blocks_in(self.0.damage.watch(self.0.file.len())?))
    }
}

fn create(disk: &Disk, name: &str, file: &File) -> io::Result<u64> {
    let id = world::random::random_u64();
    file.set_len(0)?;
    file.write_all_at(&layout::encode_head(id), 0)?;
    file.sync_data()?;
    disk.sync_dir(name.rsplit_once('/').map_or("", |(dir, _)| dir))?;
    Ok(id)
}

/// Cuts a range of blocks at the borders of groups. Yields (first block, its byte range in the
/// buffer).
fn pieces(first: u64, blocks: u64) -> impl Iterator<Item = (u64, std::ops::Range<usize>)> {
    let mut block = first;
    std::iter::from_fn(move || {
        let end = first + blocks;
        if block == end {
            return None;
        }
        let piece_end = (block / PER_GROUP + 1).saturating_mul(PER_GROUP).min(end);
        let at = |block: u64| ((block - first) as usize) * BLOCK;
        let piece = (block, at(block)..at(piece_end));
        block = piece_end;
        Some(piece)
    })
}

impl Shared {
    fn damaged(&self, what: String) -> io::Error {
        let what = format!("{}: {what}", self.path.display());
        self.damage.report(&what);
        io::Error::new(io::ErrorKind::InvalidData, what)
    }

    /// Reads the checksums of a group from the disk.
    fn load(&self, group: u64) -> io::Result<Group> {
        let mut pages = [0; 2 * BLOCK];
        let at = layout::sums_offset(group, 0);
        // A file that ends before this offset has no checksums of the group yet.
        let there = self.file.len()?.saturating_sub(at).min(pages.len() as u64) as usize;
        self.file.read_exact_at(&mut pages[..there], at)?;
        let (even, odd) = pages.split_at(BLOCK);
        let found = [even, odd].map(|page| layout::decode_sums(self.id, group, page));
        // A crash can tear only one of the two pages.
        let zero = |page: &[u8]| page.iter().all(|b| *b == 0);
        if found.iter().all(Option::is_none) && !zero(even) && !zero(odd) {
            return Err(self.damaged(format!(
                "both pages of checksums of group {group} are damaged"
            )));
        }
        let newest = found
            .into_iter()
            .flatten()
            .max_by_key(|(number, _)| *number);
        let (number, sums) = newest.unwrap_or((0, Box::new([0; PER_GROUP as usize])));
        Ok(Group {
            number,
            unwritten: false,
            sums,
        })
    }

    /// Calls `with` on a group, and loads the group first if needed.
    fn with_group<T>(&self, group: u64, with: impl FnOnce(&mut Group) -> T) -> io::Result<T> {
        let mut groups = self.groups.write().unwrap_or_else(PoisonError::into_inner);
        let group = match groups.entry(group) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(unknown) => unknown.insert(self.load(group)?),
        };
        Ok(with(group))
    }

    /// Checksums of `count` blocks from `first` on, all in one group.
    fn sums(&self, first: u64, count: usize) -> io::Result<Vec<u32>> {
        let (group, at) = (first / PER_GROUP, (first % PER_GROUP) as usize);
        {
            let groups = self.groups.read().unwrap_or_else(PoisonError::into_inner);
            if let Some(group) = groups.get(&group) {
                return Ok(group.sums[at..at + count].to_vec());
            }
        }
        self.with_group(group, |group| group.sums[at..at + count].to_vec())
    }

    /// `None` when the content matches; otherwise the expected checksum and the actual one.
    fn mismatch(&self, block: u64, content: &[u8], expected: u32) -> Option<(u32, u32)> {
        if block < UNVERIFIED || (expected == 0 && content.iter().all(|b| *b == 0)) {
            return None;
        }
        let actual = layout::sum(self.id, block, content);
        (actual != expected).then_some((expected, actual))
    }

    /// Reads and verifies whole blocks.
    fn read_blocks(&self, first: u64, out: &mut [u8]) -> io::Result<()> {
        for (block, range) in pieces(first, (out.len() / BLOCK) as u64) {
            let out = &mut out[range];
            let sums = self.sums(block, out.len() / BLOCK)?;
            match self.file.read_exact_at(out, layout::block_offset(block)) {
                Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => {
                    return Err(self.damaged(format!("it ends before block {block} does")));
                }
                read => read?,
            }
            for ((block, content), expected) in (block..).zip(out.as_chunks::<BLOCK>().0).zip(sums)
            {
                if let Some((expected, actual)) = self.mismatch(block, content, expected) {
                    return Err(self.damaged(format!(
                        "block {block} is damaged: its checksum is {actual:08x}, expected {expected:08x}"
                    )));
                }
            }
        }
        Ok(())
    }

    /// Writes whole blocks. The caller holds `changing`.
    fn write_blocks(&self, first: u64, data: &[u8]) -> io::Result<()> {
        for (block, range) in pieces(first, (data.len() / BLOCK) as u64) {
            let data = &data[range];
            let sums: Vec<u32> = (block..)
                .zip(data.as_chunks::<BLOCK>().0)
                .map(|(block, content)| {
                    if block < UNVERIFIED {
                        0
                    } else {
                        layout::sum(self.id, block, content)
                    }
                })
                .collect();
            self.with_group(block / PER_GROUP, |group| {
                let at = (block % PER_GROUP) as usize;
                group.sums[at..at + sums.len()].copy_from_slice(&sums);
                group.unwritten = true;
            })?;
            self.file.write_all_at(data, layout::block_offset(block))?;
        }
        Ok(())
    }

    /// Writes any range of bytes. Blocks that it covers in part are read first.
    fn write(&self, offset: u64, data: &[u8]) -> io::Result<()> {
        let (first, start) = (offset / BLOCK as u64, (offset % BLOCK as u64) as usize);
        let end = start + data.len();
        if start == 0 && end.is_multiple_of(BLOCK) {
            return self.write_blocks(first, data);
        }
        let present = layout::blocks_in(self.file.len()?).saturating_sub(first);
        let mut whole = vec![0; end.next_multiple_of(BLOCK)];
        let known = (whole.len() / BLOCK).min(present as usize) * BLOCK;
        self.read_blocks(first, &mut whole[..known])?;
        whole[start..end].copy_from_slice(data);
        self.write_blocks(first, &whole)
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        if !len.is_multiple_of(BLOCK as u64) {
            return Err(io::Error::new(
                io::ErrorKind::InvalidInput,
                "the length must be a multiple of 4096",
            ));
        }
        let (before, after) = (layout::blocks_in(self.file.len()?), len / BLOCK as u64);
        let mut block = after;
        while block < before {
            let next = ((block / PER_GROUP + 1) * PER_GROUP).min(before);
            self.with_group(block / PER_GROUP, |group| {
                let at = (block % PER_GROUP) as usize;
                group.sums[at..at + (next - block) as usize].fill(0);
                group.unwritten = true;
            })?;
            block = next;
        }
        self.file.set_len(layout::file_len(after))
    }

    /// Writes the changed pages of checksums and syncs the file. The caller holds `changing`.
    fn sync(&self) -> io::Result<()> {
        let blocks = layout::blocks_in(self.file.len()?);
        // The pages are encoded first and written without the lock on `groups`, so that readers do
        // not wait for the disk. `changing` is held, so the checksums cannot change meanwhile.
        let mut pages: Vec<(u64, Page)> = Vec::new();
        let mut groups = self.groups.write().unwrap_or_else(PoisonError::into_inner);
        for (at, group) in groups.iter_mut().filter(|(_, group)| group.unwritten) {
            // A group beyond the end of the file is not written. It keeps its number for when the
            // file grows again.
            if at * PER_GROUP < blocks {
                group.number += 1;
                let page = layout::encode_sums(self.id, *at, group.number, &group.sums);
                pages.push((layout::sums_offset(*at, group.number), page));
                group.unwritten = false;
            }
        }
        drop(groups);
        for (offset, page) in &pages {
            self.file.write_all_at(page, *offset)?;
        }
        self.file.sync_data()
    }

    /// Runs a change unless an earlier one failed. After a failed write or sync the contents of the
    /// disk are unknown, and a later sync may still return Ok. The kernel's copy in memory is
    /// dropped too, so that the next start reads what the disk really holds.
    fn change(&self, change: impl FnOnce() -> io::Result<()>) -> io::Result<()> {
        let mut failed = lock(&self.changing);
        if let Some(why) = &*failed {
            return Err(io::Error::other(format!("an earlier change failed: {why}")));
        }
        let done = self.damage.watch(change());
        if let Err(error) = &done {
            *failed = Some(error.to_string());
            self.file.forget();
        }
        done
    }
}

impl redb::StorageBackend for ChecksummedFile {
    fn len(&self) -> Result<u64, BackendError> {
        Ok(self.blocks()? * BLOCK as u64)
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        let (first, start) = (offset / BLOCK as u64, (offset % BLOCK as u64) as usize);
        let end = start + out.len();
        if start == 0 && end.is_multiple_of(BLOCK) {
            return Ok(self.0.damage.watch(self.0.read_blocks(first, out))?);
        }
        let mut whole = vec![0; end.next_multiple_of(BLOCK)];
        self.0.damage.watch(self.0.read_blocks(first, &mut whole))?;
        out.copy_from_slice(&whole[start..end]);
        Ok(())
    }

    fn set_len(&self, len: u64) -> Result<(), BackendError> {
        Ok(self.0.change(|| self.0.set_len(len))?)
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        Ok(self.0.change(|| self.0.sync())?)
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        Ok(self.0.change(|| self.0.write(offset, data))?)
    }
}
