//! Starting a chain of segments anew: after a reset, after damage, or in an empty directory.

use super::format::{self, Kind, RecordHeader, SegmentHeader};
use super::segment::{self, Active, Unpublished};
use super::{LogError, LogOptions, LogOwner, MAX_BATCH_BYTES, refuse};
use crate::space::Ledger;
use raft_protocol::{Entry, HardState, Index, SnapshotMeta};

/// Entries that are kept are written in records of about this many bytes.
const RESET_RECORD_BYTES: usize = 1 << 20;

/// All that a log holds when it starts anew.
pub(super) struct Restart<'a> {
    /// Number of the new segment.
    pub number: u64,
    /// Number of the last batch before.
    pub batch: u64,
    pub hard_state: HardState,
    /// Entries through here are known to be committed, as far as they are kept.
    pub commit: Index,
    pub base: &'a SnapshotMeta,
    /// Entries after the base, consecutive.
    pub suffix: &'a [Entry],
}

impl Restart<'_> {
    /// Writes a new segment with all contents and makes it durable in one step: before its rename
    /// it is not part of the log, and after it hides everything older. Returns it and the number of
    /// its last batch.
    pub fn write(
        &self,
        ledger: &Ledger,
        owner: LogOwner,
        options: &LogOptions,
    ) -> Result<(Active, u64), LogError> {
        let (disk, free) = (ledger.disk(), ledger.measure()?);
        // The reset itself counts as a batch, so that no other header has its number.
        let mut batch = self.batch + 1;
        let records = self.records();
        let header = SegmentHeader {
            owner,
            number: self.number,
            kind: Kind::Reset,
            length: options.length_for(free, records.iter().map(|r| max_span(r)).sum()),
            hard_state: self.hard_state,
            base: self.base.clone(),
            batch,
            last: (self.base.index, self.base.term),
        };
        let mut last = header.last;
        let mut new = segment::begin(disk, header, None)?;
        for entries in records {
            batch += 1;
            last = entries.last().map_or(last, |e| (e.index, e.term));
            let header = RecordHeader {
                body_len: 0,
                body_crc: 0,
                number: batch,
                hard_state: self.hard_state,
                commit: self.commit.max(self.base.index),
                last,
            };
            add(&mut new, header, entries)?;
        }
        Ok((new.publish(disk)?, batch))
    }

    /// The suffix, cut into records. An empty one at the end proves the one before it.
    fn records(&self) -> Vec<&[Entry]> {
        let mut records: Vec<&[Entry]> = Vec::new();
        let mut rest = self.suffix;
        while !rest.is_empty() {
            let mut bytes = 0;
            let full = |e: &Entry| {
                bytes += e.size();
                bytes > RESET_RECORD_BYTES
            };
            let n = rest.iter().position(full).unwrap_or(rest.len()).max(1);
            let (record, others) = rest.split_at(n);
            records.push(record);
            rest = others;
        }
        if !records.is_empty() {
            records.push(&[]);
        }
        records
    }
}

/// The most bytes that a record of these entries can take in the file.
fn max_span(entries: &[Entry]) -> u64 {
    // An encoded number takes at most ten bytes.
    let bytes: usize = entries.iter().map(|e| 2 * e.size() + 64).sum();
    format::whole_sectors(format::RECORD_HEADER as u64 + bytes as u64 + 64)
}

/// Writes a record, without a sync: publishing the segment syncs it.
fn add(new: &mut Unpublished, header: RecordHeader, entries: &[Entry]) -> Result<(), LogError> {
    let active = new.active();
    let mut buffer = Vec::new();
    let runs = [entries];
    let runs = if entries.is_empty() {
        &runs[..0]
    } else {
        &runs
    };
    if !format::encode_record(&mut buffer, active.id, active.end, header, None, runs) {
        return Err(refuse(format!(
            "an entry is longer than {MAX_BATCH_BYTES} bytes"
        )));
    }
    active.file.write_all_at(&buffer, active.end)?;
    active.end += buffer.len() as u64;
    active.filled = active.end;
    Ok(())
}
