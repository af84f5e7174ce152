//! The log of a running replica: appends, resets, purges. Opening one is in `recover.rs`, its
//! background work in `maintenance.rs`.

use super::format::{self, Kind, Point, RecordHeader, SegmentHeader};
use super::reader::{Extents, LogReader};
use super::restart::Restart;
use super::segment::{self, Active, Closed, Spare};
use super::{Batch, LogError, LogOptions, LogOwner, MAX_BATCH_BYTES, refuse};
use crate::space::Ledger;
use raft_protocol::{Entry, HardState, Index, SnapshotMeta, Term};
use std::collections::VecDeque;
use std::io;
use world::disk::Disk;

/// The encoding buffer keeps at most this many bytes between appends.
const BUFFER_BYTES: usize = 4 << 20;
/// Bytes reserved in the buffer for a record besides its entries. Enough when it has no base.
const SLACK: usize = 1 << 10;
/// Zeros save the sync of a record a change of metadata. Above this many bytes, it costs more to
/// write the record's place twice.
const LONG_RECORD: u64 = 32 << 10;
/// A record counts in the moving average with one part in this many.
const AVERAGED: u64 = 16;

/// The log of one replica, in the directory `log/` of its disk. Every method blocks: call it from a
/// disk job.
pub struct Log {
    pub(super) disk: Disk,
    pub(super) owner: LogOwner,
    pub(super) options: LogOptions,
    /// Segments before the active one, oldest first.
    pub(super) closed: VecDeque<Closed>,
    pub(super) active: Active,
    /// Where readers find entries. Updated whenever `closed`, `active` or `base` changes.
    pub(super) extents: Extents,
    pub(super) spare: Option<Spare>,
    /// Purged segments that [`Log::maintenance`] has still to remove.
    pub(super) obsolete: Vec<u64>,
    /// A [`super::Maintenance`] is in progress.
    pub(super) busy: bool,
    pub(super) ledger: Ledger,
    /// The disk had no space for a spare. Not tried again before the next segment.
    pub(super) no_spare: bool,
    /// Bytes of the records since it last measured the disk.
    pub(super) unmeasured: u64,
    /// Bytes of a recent record: a moving average.
    pub(super) usual_record: u64,
    pub(super) hard_state: HardState,
    /// Entries through here are known to be committed.
    pub(super) commit: Index,
    pub(super) base: SnapshotMeta,
    /// Index and term of the last entry.
    pub(super) last: Point,
    /// Number of the last batch.
    pub(super) batch: u64,
    /// Nothing was appended since the last empty batch.
    pub(super) sealed: bool,
    /// The first error. Nothing is written after it.
    pub(super) failed: Option<String>,
    pub(super) buffer: Vec<u8>,
}

impl Log {
    /// True when the disk holds a segment. Creates the directory, and no segment.
    pub fn exists(disk: &Disk) -> Result<bool, LogError> {
        disk.create_dir(segment::DIR)?;
        let files = disk.list(segment::DIR)?;
        Ok(files.iter().any(|file| segment::number(file).is_some()))
    }

    /// Appends one batch and syncs it.
    ///
    /// # Errors
    ///
    /// A batch of more than [`MAX_BATCH_BYTES`] encoded, or one that does not continue the log, is
    /// refused. After any error the log refuses all use.
    pub fn append(&mut self, batch: &Batch) -> Result<(), LogError> {
        self.guarded(|log| {
            let runs: Vec<&[Entry]> = batch.runs.iter().map(Vec::as_slice).collect();
            log.commit = log.commit.max(batch.commit);
            log.write(batch.hard_state, None, &runs)?;
            log.sealed = false;
            Ok(())
        })
    }

    /// Replaces the whole log by `suffix`, which follows `base`, in one new segment. Older segments
    /// are removed once it is durable.
    pub fn reset(
        &mut self,
        hard_state: HardState,
        base: &SnapshotMeta,
        suffix: &[Entry],
    ) -> Result<(), LogError> {
        self.guarded(|log| {
            let kept = suffix.last().map_or(base.index, |e| e.index);
            log.commit = log.commit.min(kept).max(base.index);
            let after = Restart {
                commit: log.commit,
                number: log.active.number + 1,
                batch: log.batch,
                hard_state,
                base,
                suffix,
            };
            let (active, batch) = after.write(&log.ledger, log.owner, &log.options)?;
            let mut old: Vec<u64> = log.closed.iter().map(|c| c.number).collect();
            old.push(log.active.number);
            log.closed.clear();
            log.active = active;
            log.batch = batch;
            log.hard_state = hard_state;
            log.base = base.clone();
            log.update_readers();
            log.last = suffix
                .last()
                .map_or((base.index, base.term), |e| (e.index, e.term));
            log.sealed = true;
            segment::remove(&log.disk, &old)?;
            log.ledger.measure()?;
            Ok(())
        })
    }

    /// Moves the base up to what the state covers durably. Segments that lie wholly at or below it
    /// leave the log, and [`Log::maintenance`] removes them. The new base is durable before the
    /// first of them is removed; when none can be removed it is only remembered for the next
    /// segment's header.
    pub fn purge(&mut self, base: &SnapshotMeta) -> Result<(), LogError> {
        self.guarded(|log| {
            if base.index <= log.base.index || base.index > log.last.0 {
                return Ok(());
            }
            let covered = |c: &&Closed| c.last <= base.index;
            let old: Vec<u64> = log
                .closed
                .iter()
                .take_while(covered)
                .map(|c| c.number)
                .collect();
            log.base = base.clone();
            if old.is_empty() {
                return Ok(());
            }
            world::mark!("log: old segments are purged");
            log.write(log.hard_state, Some(base), &[])?;
            log.sealed = true; // an empty batch proves what came before it
            log.closed.drain(..old.len());
            log.update_readers();
            log.obsolete.extend(old);
            Ok(())
        })
    }

    /// Appends an empty batch if anything was appended since the last one. Damage to the data
    /// before it can then no longer be mistaken for a torn write. Call it once per idle period.
    pub fn seal(&mut self) -> Result<(), LogError> {
        self.guarded(|log| {
            if !log.sealed {
                log.write(log.hard_state, None, &[])?;
                log.sealed = true;
            }
            Ok(())
        })
    }

    /// Syncs without adding anything, so that an idle disk can be timed. It writes zeros where the
    /// next record will begin, if the segment has that place.
    pub(crate) fn probe(&mut self) -> Result<(), LogError> {
        self.guarded(|log| {
            let active = &log.active;
            if active.end + format::SECTOR <= active.length {
                segment::zero(&active.file, active.end, format::SECTOR)?;
            }
            Ok(active.file.sync_data()?)
        })
    }

    /// True when [`Log::prepare`] has something to do.
    pub fn prepare_due(&self) -> bool {
        self.failed.is_none() && self.zeros_pay() && self.fill_due()
    }

    /// Writes zeros ahead of use in the active segment, if that is due: one step of
    /// [`LogOptions::fill_bytes`] and its sync per call. Call it between appends. Only a segment
    /// that was not a completely filled spare needs it: the first after a start, or one that was
    /// needed before its spare was ready.
    pub fn prepare(&mut self) -> Result<(), LogError> {
        self.guarded(|log| {
            if log.fill_due() {
                let active = &mut log.active;
                let n = log.options.fill_bytes.min(active.length - active.filled);
                segment::zero(&active.file, active.filled, n)?;
                active.file.sync_data()?;
                active.filled += n;
            }
            Ok(())
        })
    }

    /// A reader that works in parallel with appends.
    pub fn reader(&self) -> LogReader {
        LogReader {
            disk: self.disk.clone(),
            owner: self.owner,
            extents: self.extents.clone(),
        }
    }

    pub(super) fn update_readers(&self) {
        let (base, active) = (self.base.index, self.active.number);
        self.extents.set(base, &self.closed, active);
    }

    /// Bytes used in all segment files, without the zeros ahead of use.
    pub fn bytes(&self) -> u64 {
        self.closed.iter().map(|c| c.bytes).sum::<u64>() + self.active.end
    }

    /// The hard state of the last record.
    pub fn hard_state(&self) -> HardState {
        self.hard_state
    }

    /// The index before the first entry.
    pub fn base_index(&self) -> Index {
        self.base.index
    }

    /// Index and term of the last entry, or of the base if there is none.
    pub fn last(&self) -> (Index, Term) {
        self.last
    }

    /// Whether records are short enough for zeros ahead of use.
    pub(super) fn zeros_pay(&self) -> bool {
        self.usual_record <= LONG_RECORD
    }

    fn fill_due(&self) -> bool {
        let a = &self.active;
        let short = self.options.is_short(self.ledger.free());
        !short && a.filled < a.length && a.filled - a.end < self.options.fill_bytes
    }

    /// Runs `work` unless an earlier call failed. After the first error the contents of the files
    /// are unknown, and a retry that succeeds must not become an acknowledgement.
    pub(super) fn guarded<T>(
        &mut self,
        work: impl FnOnce(&mut Log) -> Result<T, LogError>,
    ) -> Result<T, LogError> {
        if let Some(first) = &self.failed {
            let why = format!("the log is not used after its first error: {first}");
            return Err(io::Error::other(why).into());
        }
        let done = work(self);
        if let Err(error) = &done {
            self.failed = Some(error.to_string());
        }
        done
    }

    /// Writes one record and syncs it.
    pub(super) fn write(
        &mut self,
        hard_state: HardState,
        base: Option<&SnapshotMeta>,
        runs: &[&[Entry]],
    ) -> Result<(), LogError> {
        let last = self.last_after(runs)?;
        let header = RecordHeader {
            body_len: 0,
            body_crc: 0,
            number: self.batch + 1,
            hard_state,
            commit: self.commit,
            last,
        };
        let mut span = self.encode(&header, base, runs)?;
        self.measure_before(span)?;
        if self.is_used_up(span) {
            self.roll(span)?;
            // The checksums depend on the segment's id and on the record's offset.
            span = self.encode(&header, base, runs)?;
        }
        let active = &mut self.active;
        active.file.write_all_at(&self.buffer, active.end)?;
        active.file.sync_data()?;
        active.end += span;
        active.filled = active.filled.max(active.end);
        match self.buffer.capacity() {
            ..=BUFFER_BYTES => self.buffer.clear(),
            _ => self.buffer = Vec::new(),
        }
        self.usual_record = (self.usual_record * (AVERAGED - 1) + span) / AVERAGED;
        self.batch += 1;
        self.hard_state = hard_state;
        self.last = last;
        Ok(())
    }

    /// Measures the disk before a record of `span` bytes, if the last figure may not do.
    fn measure_before(&mut self, span: u64) -> io::Result<()> {
        self.unmeasured += span;
        if self.options.is_stale(self.ledger.free(), self.unmeasured) {
            self.unmeasured = 0;
            self.ledger.measure()?;
        }
        Ok(())
    }

    /// Index and term of the last entry once `runs` are written. Refuses runs that would leave a
    /// gap or replace something at or below the base.
    fn last_after(&self, runs: &[&[Entry]]) -> Result<Point, LogError> {
        let mut last = self.last;
        for run in runs.iter().filter(|run| !run.is_empty()) {
            let first = run[0].index;
            let consecutive = run.windows(2).all(|w| w[1].index == w[0].index + 1);
            if first <= self.base.index || first > last.0 + 1 || !consecutive {
                return Err(refuse(format!(
                    "entries from {first} do not continue a log of {} to {}",
                    self.base.index, last.0
                )));
            }
            last = run.last().map_or(last, |e| (e.index, e.term));
        }
        Ok(last)
    }

    /// Encodes a record into the buffer for the place where the next one goes; returns its length.
    fn encode(
        &mut self,
        header: &RecordHeader,
        base: Option<&SnapshotMeta>,
        runs: &[&[Entry]],
    ) -> Result<u64, LogError> {
        self.buffer.clear();
        // Reserved at once: growing by doubling could take twice the memory.
        let entries = runs.iter().copied().flatten().map(Entry::size);
        self.buffer.reserve_exact(SLACK + entries.sum::<usize>());
        let Active { id, end, .. } = self.active;
        if format::encode_record(&mut self.buffer, id, end, header.clone(), base, runs) {
            Ok(self.buffer.len() as u64)
        } else {
            Err(refuse(format!(
                "a batch is longer than {MAX_BATCH_BYTES} bytes"
            )))
        }
    }

    /// Whether a record of `span` bytes belongs in the next segment: it does not fit into the
    /// active one, or the disk has become short and the active one is already as long as a segment
    /// should be on such a disk.
    fn is_used_up(&self, span: u64) -> bool {
        let Active { end, length, .. } = self.active;
        let used = end > format::DATA_START && self.options.is_short(self.ledger.free());
        end + span > length || (used && end + span > self.options.usual_length(self.ledger.free()))
    }

    /// Continues in a new segment with space for a record of `span` bytes.
    fn roll(&mut self, span: u64) -> Result<(), LogError> {
        let length = self.options.length_for(self.ledger.free(), span);
        let header = SegmentHeader {
            owner: self.owner,
            number: self.active.number + 1,
            kind: Kind::Normal,
            length,
            hard_state: self.hard_state,
            base: self.base.clone(),
            batch: self.batch,
            last: self.last,
        };
        let spare = self.spare.take_if(|spare| spare.length >= length);
        let next = segment::begin(&self.disk, header, spare)?.publish(&self.disk)?;
        self.closed.push_back(Closed {
            number: self.active.number,
            last: self.last.0,
            bytes: self.active.end,
        });
        self.active = next;
        self.update_readers();
        self.no_spare = false;
        Ok(())
    }
}
