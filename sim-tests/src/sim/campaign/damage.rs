//! Damage to the files of a disk.
//!
//! Never damages what a log cannot tell from a torn write: bytes of the last record, a block that
//! contains any of them, or the newest segment while older ones exist. A member that lost its last
//! promise in this way might break it, and nothing on its disk would show that.

use crate::campaign::fault::{Fault, Part};
use world::disk::SimDisk;
use world::random::random_u64;

const BLOCK: u64 = 4096;
/// Records begin at multiples of this size, after the two headers of a segment.
const SECTOR: usize = 512;
const RECORDS: usize = 8192;
/// Where redb's header is in a state file of the former format.
const HEADER: std::ops::Range<u64> = 3 * BLOCK..3 * BLOCK + 320;
/// The first bytes of a record.
const MAGIC: &[u8] = b"BTCH";

/// Applies the fault to the disk. False when there was nothing that may be damaged.
pub fn damage(disk: &SimDisk, fault: &Fault) -> bool {
    match fault {
        Fault::EmptyDisk(_) => {
            disk.wipe();
            true
        }
        Fault::Rot { part, at, .. } => pick(disk, *part, *at, 1).is_some_and(|(name, len)| {
            // Among all bytes of a state, those without our checksum would hardly ever be hit.
            let aims = name.ends_with(".redb") && len >= HEADER.end && (at >> 11) % 3 == 0;
            let bytes = if aims { HEADER } else { 0..len };
            let offset = bytes.start + (at >> 16) % (bytes.end - bytes.start);
            can_be_told(disk, &name, offset + 1) && disk.flip_bit(&name, offset, (at >> 8) as u8)
        }),
        Fault::WrongBlock {
            part, at, stale, ..
        } => pick(disk, *part, *at, 2 * BLOCK).is_some_and(|(name, len)| {
            let blocks = len / BLOCK;
            let from = (at >> 16) % blocks;
            let to = match stale {
                true => from,
                false => (from + 1) % blocks,
            };
            can_be_told(disk, &name, (to + 1) * BLOCK)
                && match stale {
                    true => disk.make_stale(&name, to),
                    false => disk.misdirect(&name, from, to),
                }
        }),
        Fault::LostFile {
            part, at, empty, ..
        } => pick(disk, *part, *at, 1).is_some_and(|(name, len)| match empty {
            true => disk.truncate(&name, 0),
            false => {
                (is_only_segment(disk, &name) || can_be_told(disk, &name, len))
                    && disk.delete(&name)
            }
        }),
        _ => false,
    }
}

/// Flips a bit in a quarter of the blocks that may be damaged, except the headers of each file.
/// False when that hit none.
pub fn decay(disk: &SimDisk, part: Part) -> bool {
    let mut any = false;
    for (name, len) in disk.files().iter().filter(|(name, _)| is_in(part, name)) {
        let first = if name.ends_with(".run") {
            0
        } else {
            RECORDS as u64
        };
        let blocks = (first..*len).step_by(BLOCK as usize);
        let hit = blocks.filter(|_| random_u64().is_multiple_of(4));
        for block in hit.take_while(|block| can_be_told(disk, name, block + BLOCK)) {
            any |= disk.flip_bit(
                name,
                block + random_u64() % BLOCK.min(len - block),
                random_u64() as u8,
            );
        }
    }
    any
}

fn is_in(part: Part, name: &str) -> bool {
    match part {
        Part::Log => name.starts_with("log/"),
        Part::State => name.contains("state-"),
        Part::Any => true,
    }
}

fn is_only_segment(disk: &SimDisk, name: &str) -> bool {
    let files = disk.files();
    let mut segments = files.iter().filter(|(n, _)| n.ends_with(".seg"));
    segments.all(|(n, _)| n == name)
}

/// Whether a later record proves that the first `end` bytes of a file were complete once.
fn can_be_told(disk: &SimDisk, name: &str, end: u64) -> bool {
    let segments = disk.files().into_iter().map(|(name, _)| name);
    let mut segments: Vec<String> = segments.filter(|n| n.ends_with(".seg")).collect();
    segments.sort();
    let last = segments.iter().rev().find_map(|segment| {
        let bytes = disk.read(segment)?;
        let mut sectors = bytes.get(RECORDS..)?.chunks(SECTOR);
        let last = sectors.rposition(|sector| sector.starts_with(MAGIC))?;
        Some((segment, (RECORDS + last * SECTOR) as u64))
    });
    match last {
        // An unused segment behind this one is proof too, and a log without any segment is noticed.
        Some((segment, begins)) if segment == name => end <= begins,
        _ => true,
    }
}

/// A file of this part with at least `least` bytes, chosen by `at`; and its length.
fn pick(disk: &SimDisk, part: Part, at: u64, least: u64) -> Option<(String, u64)> {
    let files = disk.files();
    let fitting: Vec<_> = files
        .into_iter()
        .filter(|(name, len)| *len >= least && is_in(part, name))
        .collect();
    let index = (at % fitting.len().max(1) as u64) as usize;
    fitting.into_iter().nth(index)
}
