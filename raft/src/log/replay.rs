//! Reads consecutive segments: their contents, where the valid records end, and why they end there.

use super::LogError;
use super::format::{self, DATA_START, Point, RecordHeader, SECTOR};
use super::segment::{self, Closed, Found};
use raft_protocol::{Entry, HardState, Index, SnapshotMeta, Term};
use std::ops::Range;
use std::path::Path;
use world::disk::Disk;

/// The log as far as it is read.
pub(super) struct Chain {
    /// Index and term just before the first entry. The term is 0 when it is unknown.
    pub start: Point,
    pub base: SnapshotMeta,
    pub entries: Vec<Entry>,
    pub hard_state: HardState,
    /// The highest commit index in a record.
    pub commit: Index,
    /// Number of the last batch.
    pub batch: u64,
}

impl Chain {
    pub fn last(&self) -> Point {
        self.entries
            .last()
            .map_or(self.start, |e| (e.index, e.term))
    }

    pub fn term_at(&self, index: Index) -> Option<Term> {
        if index == self.start.0 {
            return Some(self.start.1);
        }
        let at = index.checked_sub(self.start.0 + 1)?;
        self.entries.get(at as usize).map(|e| e.term)
    }

    /// True when nothing is missing between the base and the first entry.
    pub fn complete(&self) -> bool {
        self.start.0 == self.base.index
    }

    /// Raises the base and drops the entries through it. An error when the log has another term
    /// there.
    pub fn set_base(&mut self, base: SnapshotMeta) -> Result<(), String> {
        if base.index <= self.base.index {
            return Ok(());
        }
        if base.index >= self.start.0 {
            // The last entry there was overwritten by one whose segment is gone, so its term is
            // unknown.
            let unknown = base.index == self.start.0 && self.start.1 == 0;
            if !unknown && self.term_at(base.index) != Some(base.term) {
                return Err(format!(
                    "base {} of term {} is not in the log",
                    base.index, base.term
                ));
            }
            self.entries.drain(..(base.index - self.start.0) as usize);
            self.start = (base.index, base.term);
        }
        self.base = base;
        Ok(())
    }

    /// Sets the base of a chain whose older segments were left unread: the point where the reading
    /// began, if the membership there is known, or else the end of the state. Changes nothing when
    /// the state does not reach into the chain: then the log restarts after the state, or a segment
    /// is missing.
    pub fn set_base_of_rest(&mut self, stamp: &SnapshotMeta) -> Result<(), String> {
        if self.complete() || self.term_at(stamp.index) != Some(stamp.term) {
            return Ok(());
        }
        let below = self.entries.iter().take_while(|e| e.index <= stamp.index);
        let mut below = below.map(|e| &e.body);
        let (index, term) = self.start;
        if term == 0 || below.any(|body| body.membership().is_some()) {
            return self.set_base(stamp.clone());
        }
        self.base = SnapshotMeta {
            index,
            term,
            membership: stamp.membership.clone(),
        };
        Ok(())
    }

    /// Adds a record. An error when it contradicts what came before.
    fn apply(&mut self, header: &RecordHeader, body: &[u8]) -> Result<(), String> {
        let contents = format::decode_body(body).map_err(|e| e.to_string())?;
        for run in contents.runs {
            let Some(first) = run.first().map(|e| e.index) else {
                continue;
            };
            if first > self.last().0 + 1 || first == 0 {
                return Err(format!("entry {first} follows entry {}", self.last().0));
            }
            if run.windows(2).any(|w| w[1].index != w[0].index + 1) {
                return Err(format!("entries from {first} are not consecutive"));
            }
            if first > self.start.0 {
                self.entries.truncate((first - self.start.0 - 1) as usize);
            } else {
                // Happens only when older segments were not read: this replaces entries in them.
                self.entries.clear();
                self.start = (first - 1, 0);
            }
            self.entries.extend(run);
        }
        if let Some(base) = contents.base {
            self.set_base(base)?;
        }
        if self.last() != header.last {
            let point = |(index, term)| format!("entry {index} of term {term}");
            return Err(format!(
                "the log ends at {} and its header says {}",
                point(self.last()),
                point(header.last)
            ));
        }
        self.batch = header.number;
        self.hard_state = header.hard_state;
        self.commit = self.commit.max(header.commit);
        Ok(())
    }
}

/// How reading a chain ended.
pub(super) enum End {
    /// Only zeros follow. The next record goes to offset `at`.
    Clean { at: u64 },
    /// The last record is torn: the bytes from `at` to `to` must be overwritten with zeros.
    Torn { at: u64, to: u64, what: String },
    /// Synced data is damaged: the place and what is wrong.
    Damage(String),
}

/// Result of [`replay`].
pub(super) struct Replayed {
    pub chain: Chain,
    /// All segments but the newest.
    pub closed: Vec<Closed>,
    /// Offsets of the last record of the newest segment. Empty when the segment has no record.
    pub last_record: Range<u64>,
    pub end: End,
}

/// Reads consecutive segments, all with valid headers, up to the first record that is missing or
/// bad.
pub(super) fn replay(disk: &Disk, segments: &mut [Found]) -> Result<Replayed, LogError> {
    let heads: Vec<_> = segments.iter().filter_map(|s| s.header.clone()).collect();
    assert_eq!(heads.len(), segments.len(), "all headers are valid");
    let first = &heads[0].1;
    let mut chain = Chain {
        start: first.last,
        base: first.base.clone(),
        entries: Vec::new(),
        hard_state: first.hard_state,
        commit: 0,
        batch: first.batch,
    };
    if first.base.index == first.last.0 {
        chain.start = (first.base.index, first.base.term);
    }
    let mut closed = Vec::new();
    for (n, segment) in segments.iter_mut().enumerate() {
        let (id, header) = &heads[n];
        let path = disk.path(&segment::name(segment.number));
        let set_base = chain.set_base(header.base.clone());
        set_base.map_err(|reason| LogError::Damaged {
            path: path.clone(),
            reason,
        })?;
        let (last_record, why) = read_records(segment, *id, &mut chain, &path)?;
        let at = last_record.end;
        let what = format!(
            "{}: batch {} at byte {at}: {why}",
            path.display(),
            chain.batch + 1
        );
        let end = match heads.get(n + 1) {
            Some((_, next)) if next.batch == chain.batch => {
                closed.push(Closed {
                    number: segment.number,
                    last: chain.last().0,
                    bytes: at,
                });
                continue;
            }
            Some((_, next)) => End::Damage(format!(
                "{what}, though the next segment begins after batch {}",
                next.batch
            )),
            None => judge_tail(segment, *id, at, chain.batch + 1, what)?,
        };
        return Ok(Replayed {
            chain,
            closed,
            last_record,
            end,
        });
    }
    unreachable!("there is a segment, and the last one returns")
}

/// Judges what follows the last good record of the newest segment. `expected` is the number of the
/// next batch.
fn judge_tail(
    segment: &mut Found,
    id: u128,
    at: u64,
    expected: u64,
    what: String,
) -> Result<End, LogError> {
    let later = segment.reader.headers(id, at)?;
    // A header at the right offset with the right number may be that of the torn record itself.
    let later = later.iter().find(|(o, h)| *o != at || h.number != expected);
    if let Some((offset, header)) = later {
        return Ok(End::Damage(format!(
            "{what}, though batch {} at byte {offset} was written after it",
            header.number
        )));
    }
    Ok(match segment.reader.last_used(at)? {
        Some(to) => End::Torn { at, to, what },
        None => End::Clean { at },
    })
}

/// Adds the records of a segment to the chain. Returns the offsets of the last one, and why none
/// follows.
fn read_records(
    segment: &mut Found,
    id: u128,
    chain: &mut Chain,
    path: &Path,
) -> Result<(Range<u64>, &'static str), LogError> {
    let (mut last, mut at) = (DATA_START, DATA_START);
    loop {
        let Some(sector) = segment.reader.bytes(at, SECTOR as usize)? else {
            return Ok((last..at, "the file ends"));
        };
        let Some(header) = RecordHeader::decode(id, at, sector) else {
            return Ok((last..at, "no valid header"));
        };
        if header.number != chain.batch + 1 {
            return Ok((last..at, "another batch is in its place"));
        }
        let from = at + format::RECORD_HEADER as u64;
        let Some(body) = segment.reader.bytes(from, header.body_len as usize)? else {
            return Ok((last..at, "the file ends inside it"));
        };
        if !format::body_is_valid(id, &header, body) {
            return Ok((last..at, "its checksum is wrong"));
        }
        chain
            .apply(&header, body)
            .map_err(|why| LogError::Damaged {
                path: path.to_path_buf(),
                reason: format!(
                    "batch {} at byte {at} contradicts the log: {why}",
                    header.number
                ),
            })?;
        (last, at) = (at, at + header.span());
    }
}

/// Batch number, hard state and last index of the newest valid header, be it of a record or a
/// segment. After damage this is what the node is known to have had.
pub(super) fn last_known(segments: &mut [Found]) -> Result<(u64, HardState, Index), LogError> {
    let mut known = (0, HardState::default(), 0);
    for segment in segments {
        let Some((id, header)) = &segment.header else {
            continue;
        };
        if header.batch >= known.0 {
            known = (header.batch, header.hard_state, header.last.0);
        }
        for (_, header) in segment.reader.headers(*id, DATA_START)? {
            if (known.0..=format::MAX_NUMBER).contains(&header.number) {
                known = (header.number, header.hard_state, header.last.0);
            }
        }
    }
    Ok(known)
}
