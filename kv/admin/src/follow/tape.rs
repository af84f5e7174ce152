//! Bytes on a disk that are appended at one end, read by their offsets, and deleted at the other.
//!
//! They are in segments, each named by its first offset. A segment has records: a length (u32), a
//! checksum (u64) that depends on the offset, and the bytes. Only the last segment can be torn.

use bytes::{BufMut, Bytes};
use std::io;
use std::sync::Mutex;
use std::time::Duration;
use tokio::sync::Notify;
use world::clock::{Instant, now};
use world::disk::{Disk, File, Open};
use world::sync::lock;
use xxhash_rust::xxh3::xxh3_64_with_seed;

const HEADER: usize = 12;
/// Most bytes of a record.
const RECORD_BYTES: usize = 64 << 10;
/// Most bytes of one read.
const READ_BYTES: usize = 256 << 10;
/// An append syncs if the last sync is this old.
const SYNC: Duration = Duration::from_secs(1);

pub(super) struct Tape {
    disk: Disk,
    /// A directory, and the beginning of the segments' names.
    prefix: (String, String),
    segment_bytes: u64,
    state: Mutex<State>,
    grown: Notify,
}

struct State {
    /// The first offset of each segment.
    starts: Vec<u64>,
    end: u64,
    /// The last segment, and its length.
    tail: Option<(File, u64)>,
    synced: Instant,
}

/// Where a reader is.
#[derive(Clone, Copy)]
pub(super) struct Cursor {
    /// That of the next byte that it wants.
    pub offset: u64,
    /// Its segment, the place of a record there, and that record's offset.
    at: Option<(u64, u64, u64)>,
}

impl Cursor {
    pub fn at(offset: u64) -> Cursor {
        Cursor { offset, at: None }
    }
}

/// The sound records at the beginning of some bytes, of which the first has this offset.
fn records(mut bytes: &[u8], mut offset: u64) -> impl Iterator<Item = &[u8]> {
    std::iter::from_fn(move || {
        let (len, rest) = bytes.split_first_chunk()?;
        let (sum, rest) = rest.split_first_chunk()?;
        let (record, rest) = rest.split_at_checked(u32::from_le_bytes(*len) as usize)?;
        (xxh3_64_with_seed(record, offset) == u64::from_le_bytes(*sum)).then_some(())?;
        (bytes, offset) = (rest, offset + record.len() as u64);
        Some(record)
    })
}

impl Tape {
    /// An empty one that begins at an offset.
    pub fn new(disk: Disk, prefix: (String, String), start: u64, segment_bytes: u64) -> Tape {
        let state = State {
            starts: Vec::new(),
            end: start,
            tail: None,
            synced: now(),
        };
        Tape {
            disk,
            prefix,
            segment_bytes,
            state: state.into(),
            grown: Notify::new(),
        }
    }

    fn name(&self, start: u64) -> String {
        format!("{}/{}{start:016x}", self.prefix.0, self.prefix.1)
    }

    /// Takes in the segments among the files of its directory.
    pub async fn recover(&self, files: &[String]) -> io::Result<()> {
        let start =
            |name: &String| u64::from_str_radix(name.strip_prefix(&self.prefix.1)?, 16).ok();
        let starts = Vec::from_iter(files.iter().filter_map(start));
        let Some(&last) = starts.last() else {
            return Ok(());
        };
        let (disk, name) = (self.disk.clone(), self.name(last));
        let cut = move || {
            let (file, bytes) = (
                disk.open(&name, Open::Write)?,
                disk.read(&name, usize::MAX)?,
            );
            let add = |(len, end), record: &[u8]| {
                (
                    len + (HEADER + record.len()) as u64,
                    end + record.len() as u64,
                )
            };
            let (len, end) = records(&bytes, last).fold((0, last), add);
            file.set_len(len).map(|()| ((file, len), end))
        };
        let (tail, end) = self.disk.job(cut).await?;
        let mut state = lock(&self.state);
        (state.starts, state.end, state.tail) = (starts, end, Some(tail));
        Ok(())
    }

    /// The offsets that it has.
    pub fn range(&self) -> std::ops::Range<u64> {
        let state = lock(&self.state);
        state.starts.first().copied().unwrap_or(state.end)..state.end
    }

    /// Returns whether that has begun a segment. It must not be called again if it was dropped.
    pub async fn append(&self, bytes: Bytes) -> io::Result<bool> {
        let (end, tail, is_due) = {
            let state = lock(&self.state);
            (
                state.end,
                state.tail.clone(),
                state.synced.elapsed() >= SYNC,
            )
        };
        let is_new = tail
            .as_ref()
            .is_none_or(|(_, len)| *len >= self.segment_bytes);
        let (disk, dir, name, added) = (
            self.disk.clone(),
            self.prefix.0.clone(),
            self.name(end),
            bytes.len(),
        );
        let write = move || {
            let (file, len) = match tail {
                Some(tail) if !is_new => tail,
                full => {
                    full.map_or(Ok(()), |(file, _)| file.sync_data())?;
                    let file = disk.open(&name, Open::Create)?;
                    disk.sync_dir(&dir).map(|()| (file, 0))?
                }
            };
            let mut out = Vec::with_capacity(bytes.len() + HEADER);
            for (record, offset) in bytes
                .chunks(RECORD_BYTES)
                .zip((end..).step_by(RECORD_BYTES))
            {
                out.extend((record.len() as u32).to_le_bytes());
                out.extend(xxh3_64_with_seed(record, offset).to_le_bytes());
                out.extend_from_slice(record);
            }
            file.write_all_at(&out, len)?;
            if is_due {
                file.sync_data()?;
            }
            io::Result::Ok((file, len + out.len() as u64))
        };
        let tail = self.disk.job(write).await?;
        let mut state = lock(&self.state);
        state.starts.extend(is_new.then_some(end));
        (state.end, state.tail) = (end + added as u64, Some(tail));
        if is_due {
            state.synced = now();
        }
        self.grown.notify_one();
        Ok(is_new)
    }

    pub async fn sync(&self) -> io::Result<()> {
        let tail = lock(&self.state).tail.clone();
        self.disk
            .job(move || tail.map_or(Ok(()), |(file, _)| file.sync_data()))
            .await
    }

    /// Waits until it has the byte at an offset. For one reader.
    pub async fn reaches(&self, offset: u64) {
        while self.range().end <= offset {
            self.grown.notified().await;
        }
    }

    /// Appends some further bytes to `out`. Returns whether there were any.
    pub async fn read(
        &self,
        cursor: &mut Cursor,
        out: &mut (impl BufMut + Send),
    ) -> io::Result<bool> {
        let wanted = cursor.offset;
        while cursor.offset == wanted {
            let (start, end) = {
                let state = lock(&self.state);
                (
                    state
                        .starts
                        .iter()
                        .rfind(|start| **start <= wanted)
                        .copied(),
                    state.end,
                )
            };
            if wanted >= end {
                return Ok(false);
            }
            let damaged = || {
                io::Error::new(
                    io::ErrorKind::InvalidData,
                    format!("byte {wanted} is damaged"),
                )
            };
            let start = start.ok_or_else(damaged)?;
            let (_, mut place, mut offset) = cursor
                .at
                .filter(|at| at.0 == start)
                .unwrap_or((start, 0, start));
            let (disk, name, before) = (self.disk.clone(), self.name(start), offset);
            let read = move || {
                let file = disk.open(&name, Open::Read)?;
                let mut bytes =
                    vec![0; file.len()?.saturating_sub(place).min(READ_BYTES as u64) as usize];
                file.read_exact_at(&mut bytes, place).map(|()| bytes)
            };
            for record in records(&self.disk.job(read).await?, offset) {
                // What is being appended does not count yet.
                if offset < end {
                    out.put_slice(
                        record
                            .get(wanted.saturating_sub(offset) as usize..)
                            .unwrap_or(&[]),
                    );
                    (place, offset) = (
                        place + (HEADER + record.len()) as u64,
                        offset + record.len() as u64,
                    );
                }
            }
            if offset == before {
                return Err(damaged());
            }
            *cursor = Cursor {
                offset: offset.max(wanted),
                at: Some((start, place, offset)),
            };
        }
        Ok(true)
    }

    /// Deletes the segments that end before an offset.
    pub async fn trim(&self, offset: u64) -> io::Result<()> {
        let names = {
            let mut state = lock(&self.state);
            let ends = state.starts.iter().skip(1).chain([&state.end]);
            let count = ends
                .take_while(|end| **end < offset)
                .count()
                .min(state.starts.len());
            Vec::from_iter(state.starts.drain(..count).map(|start| self.name(start)))
        };
        let disk = self.disk.clone();
        match names.is_empty() {
            true => Ok(()),
            false => {
                self.disk
                    .job(move || names.iter().try_for_each(|name| disk.remove(name)))
                    .await
            }
        }
    }
}
