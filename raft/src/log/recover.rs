//! Opening a log: decides which records to keep, makes that durable, and builds the [`Log`].
//!
//! `discover.rs` finds the segment files and `replay.rs` reads them. The rules are in the module
//! above, under "Recovery".

use super::discover::{Files, TERM_UNKNOWN, after_gaps, before_gaps, discover};
use super::last_record::{self, Place};
use super::replay::{Chain, End, Replayed, last_known, replay};
use super::restart::Restart;
use super::segment::{self, Active, DIR, Found};
use super::{Log, LogError, LogOptions, LogOwner, Recovered};
use crate::space::Ledger;
use raft_protocol::{Abstain, HardState, Index, SnapshotMeta, Term};
use std::ops::Range;
use world::disk::Disk;

impl Log {
    /// Opens and recovers the log of a disk, or creates one. Everything it returns is synced.
    /// `stamp` is what the durable state covers; its index is 0 on a fresh disk.
    ///
    /// - The log reaches the stamp and has its term there: it is kept as it is.
    /// - The log ends before the stamp, or has another term at its index: a crash came between the
    ///   installation of a snapshot and the reset of the log. The log restarts empty after the
    ///   stamp.
    /// - `stamp` lies below the returned base: the state is older than anything the log still
    ///   holds. The caller must treat the state as lost.
    ///
    /// # Errors
    ///
    /// [`LogError::Damaged`] when the node's last term cannot be known, [`LogError::Foreign`] when
    /// the log belongs to another owner, [`LogError::UnknownFormat`] when only another build reads
    /// it.
    pub fn open(
        disk: impl Into<Ledger>,
        owner: LogOwner,
        options: LogOptions,
        stamp: &SnapshotMeta,
    ) -> Result<(Log, Recovered), LogError> {
        let ledger = &disk.into();
        let recovery = Recovery {
            disk: ledger.disk(),
            ledger,
            owner,
            options,
            stamp,
        };
        let (log, recovered) = recovery.run()?;
        ledger.measure()?;
        log.update_readers();
        Ok((log, recovered))
    }
}

/// The arguments of [`Log::open`].
struct Recovery<'a> {
    disk: &'a Disk,
    ledger: &'a Ledger,
    owner: LogOwner,
    options: LogOptions,
    stamp: &'a SnapshotMeta,
}

impl Recovery<'_> {
    fn run(&self) -> Result<(Log, Recovered), LogError> {
        let keep = self.options.recover_bytes;
        match discover(self.disk, self.owner, self.stamp.index, keep)? {
            Some(mut files) => {
                let (found, damage) = self.read(&mut files)?;
                self.finish(files, found, damage)
            }
            None => self.create(),
        }
    }

    fn damaged(&self, reason: String) -> LogError {
        LogError::Damaged {
            path: self.disk.path(DIR),
            reason,
        }
    }

    /// Creates a log where there was none.
    fn create(&self) -> Result<(Log, Recovered), LogError> {
        if self.stamp.index > 0 {
            return Err(self.damaged(format!(
                "the log is gone, though the state reaches through index {}: {TERM_UNKNOWN}",
                self.stamp.index
            )));
        }
        let recovered = Recovered {
            hard_state: HardState::default(),
            commit: 0,
            base: self.stamp.clone(),
            entries: Vec::new(),
            fresh: true,
            torn: None,
            damage: None,
        };
        let log = self.restart(&recovered, 0, 0)?;
        last_record::remove(self.disk)?;
        Ok((log, recovered))
    }

    /// Reads the chain that counts. The string says what synced data is missing or damaged, if any.
    ///
    /// Normally that is the chain after the last gap. Segments before the gap are leftovers of a
    /// purge, or the state covers them. Otherwise a segment in the middle is lost, and only what is
    /// before the first gap can be kept.
    fn read(&self, files: &mut Files) -> Result<(Replayed, Option<String>), LogError> {
        let from = after_gaps(&files.segments);
        if from == files.segments.len() {
            // The newest was unused and its header torn, and the one before it has none either.
            return Err(self.damaged("the two newest segments have no readable header".into()));
        }
        let mut found = self.replay(&mut files.segments[from..], files.skipped)?;
        if files.skipped {
            world::mark!("log: segments that the state covers are left unread");
        }
        // The state contradicts what was read, or reaches past its end: the log restarts after it.
        let stamp = self.stamp;
        let restarts = files.skipped && stamp.index >= found.chain.start.0;
        if found.chain.complete() || restarts {
            let old = files.segments.drain(..from).map(|s| s.number);
            files.stale.extend(old);
            let damage = match &found.end {
                End::Damage(what) => Some(what.clone()),
                End::Clean { .. } | End::Torn { .. } => None,
            };
            return Ok((found, damage));
        }
        world::mark!("log: a segment is missing in the middle");
        let first = files.segments[from].number;
        let damage = format!(
            "{}: missing or unreadable, though the next segment is there",
            self.disk
                .path(&segment::name(first.saturating_sub(1)))
                .display()
        );
        let whole = before_gaps(&files.segments[..from]);
        let kept = match whole {
            0 => None,
            _ => Some(self.replay(&mut files.segments[..whole], files.skipped)?),
        };
        match kept.filter(|k| k.chain.complete()) {
            Some(kept) => found = kept,
            None => {
                found.chain.entries.clear();
                found.chain.start = (stamp.index, stamp.term);
                found.chain.base = stamp.clone();
            }
        }
        Ok((found, Some(damage)))
    }

    /// Reads consecutive segments. `partial`: older ones were left unread.
    fn replay(&self, segments: &mut [Found], partial: bool) -> Result<Replayed, LogError> {
        let mut found = replay(self.disk, segments)?;
        if partial {
            let done = found.chain.set_base_of_rest(self.stamp);
            done.map_err(|reason| self.damaged(reason))?;
        }
        Ok(found)
    }

    /// Decides what is kept, makes it durable, and removes what is not needed.
    fn finish(
        &self,
        mut files: Files,
        found: Replayed,
        damage: Option<String>,
    ) -> Result<(Log, Recovered), LogError> {
        let Replayed {
            chain,
            closed,
            last_record,
            end,
        } = found;
        let (torn, damage) = self.judge_tail(&files, &chain, &end, damage);
        let restarts = self.restarts_after_state(&chain)?;
        let last_term = chain.last().1;
        let kept_last = chain.entries.last().map_or(chain.base.index, |e| e.index);
        let mut batch = chain.batch;
        let mut recovered = Recovered {
            hard_state: chain.hard_state,
            commit: chain.commit.min(kept_last),
            base: chain.base,
            entries: chain.entries,
            fresh: false,
            torn: torn.or(files.torn.take()),
            damage,
        };
        if restarts {
            world::mark!("log: it lies behind the state, and restarts there");
            recovered.base = self.stamp.clone();
            recovered.entries.clear();
        }
        let least_term = self.stamp.term.max(last_term);
        if recovered.damage.is_some() {
            world::mark!("log: damage is found, the node abstains");
            recovered.torn = None;
            let (number, known, last) = last_known(&mut files.segments)?;
            batch = batch.max(number);
            recovered.hard_state = known;
            raise(&mut recovered.hard_state, least_term);
            let index = last.max(kept_last).max(self.stamp.index);
            recovered.hard_state.abstain = Some(abstain(&known, recovered.hard_state.term, index));
        }
        raise(&mut recovered.hard_state, least_term);
        let log = if recovered.damage.is_some() || restarts {
            self.replace(&recovered, files, batch)?
        } else {
            let active = adopt(self.disk, files.segments.pop(), last_record, end)?;
            let mut log = self.assemble(&recovered, active, batch);
            log.closed = closed.into();
            self.remove_stale(&mut log, &recovered, files)?;
            log
        };
        last_record::remove(self.disk)?;
        Ok((log, recovered))
    }

    /// Whether the tail is torn, and whether that or anything else is damage.
    fn judge_tail(
        &self,
        files: &Files,
        chain: &Chain,
        end: &End,
        damage: Option<String>,
    ) -> (Option<String>, Option<String>) {
        let End::Torn { what, .. } = end else {
            return (None, damage);
        };
        let reaches = self.stamp.index;
        let damage = if damage.is_some() {
            damage
        } else if chain.last().0 < reaches {
            // The state never passes the synced log, and a snapshot is installed only after all
            // earlier writes are synced. So what is torn here had been synced.
            Some(format!(
                "{what}, though the state reaches through {reaches}"
            ))
        } else if files.copy_damaged {
            // What is torn may be the record that the interrupted recovery was writing again.
            Some(format!(
                "{what}, and {DIR}/{} is unreadable",
                last_record::FILE
            ))
        } else {
            None
        };
        (Some(what.clone()), damage)
    }

    /// True when a crash came between the installation of a snapshot and the reset of the log. The
    /// log then restarts after the state.
    fn restarts_after_state(&self, chain: &Chain) -> Result<bool, LogError> {
        let stamp = self.stamp;
        let restarts =
            stamp.index >= chain.base.index && chain.term_at(stamp.index) != Some(stamp.term);
        if restarts && stamp.index == chain.base.index {
            return Err(self.damaged(format!(
                "the log begins after index {} of term {}, but the state says that its term is {}",
                stamp.index, chain.base.term, stamp.term
            )));
        }
        Ok(restarts)
    }

    /// Writes what was recovered into a new chain, then removes all older segments.
    fn replace(&self, recovered: &Recovered, files: Files, batch: u64) -> Result<Log, LogError> {
        let log = self.restart(recovered, files.newest, batch)?;
        let mut old = files.stale;
        old.extend(files.segments.iter().map(|s| s.number));
        old.sort_unstable();
        segment::remove(self.disk, &old)?;
        Ok(log)
    }

    /// Removes the segments that the continued log does not need.
    fn remove_stale(
        &self,
        log: &mut Log,
        recovered: &Recovered,
        mut files: Files,
    ) -> Result<(), LogError> {
        if files.skipped {
            // The base must be durable first: a log that begins after its base has lost something.
            log.write(recovered.hard_state, Some(&recovered.base), &[])?;
        }
        files.stale.sort_unstable();
        segment::remove(self.disk, &files.stale)
    }

    /// Begins a new chain with what was recovered. `newest` and `batch` are the last numbers used.
    fn restart(&self, recovered: &Recovered, newest: u64, batch: u64) -> Result<Log, LogError> {
        let restart = Restart {
            number: newest + 1,
            batch,
            hard_state: recovered.hard_state,
            commit: recovered.commit,
            base: &recovered.base,
            suffix: &recovered.entries,
        };
        let (active, batch) = restart.write(self.ledger, self.owner, &self.options)?;
        Ok(self.assemble(recovered, active, batch))
    }

    fn assemble(&self, recovered: &Recovered, active: Active, batch: u64) -> Log {
        let base = (recovered.base.index, recovered.base.term);
        Log {
            disk: self.disk.clone(),
            owner: self.owner,
            options: self.options.clone(),
            closed: Default::default(),
            active,
            extents: Default::default(),
            spare: None,
            obsolete: Vec::new(),
            busy: false,
            ledger: self.ledger.clone(),
            no_spare: false,
            unmeasured: 0,
            usual_record: 0,
            hard_state: recovered.hard_state,
            commit: recovered.commit,
            base: recovered.base.clone(),
            last: recovered.entries.last().map_or(base, |e| (e.index, e.term)),
            batch,
            sealed: recovered.fresh,
            failed: None,
            buffer: Vec::new(),
        }
    }
}

/// The abstention after damage. `known` is the newest hard state found; the log was known to reach
/// through `index`.
fn abstain(known: &HardState, term: Term, index: Index) -> Abstain {
    match known.abstain {
        // Both losses must be made good, so the higher index counts.
        Some(before) if before.term == term => Abstain {
            term,
            index: before.index.max(index),
        },
        // The earlier abstention is of another term. Only an entry of a term after this one proves
        // that its loss is made good too.
        Some(_) => Abstain {
            term,
            index: Index::MAX,
        },
        None => Abstain { term, index },
    }
}

/// Raises the term to at least `term`. There is no vote in a raised term.
fn raise(hard_state: &mut HardState, term: Term) {
    if term > hard_state.term {
        hard_state.term = term;
        hard_state.vote = None;
    }
}

/// Cuts a torn tail off the newest segment, makes what is kept durable, and continues in the
/// segment.
///
/// The last record may never have been synced: the process was killed before the sync, or the sync
/// failed. After a failed sync the kernel may show bytes that it never wrote and treats as clean,
/// so that another sync does nothing (Rebello et al., USENIX ATC 2020). So the record is written
/// again, with a copy kept elsewhere meanwhile (see `last_record.rs`).
///
/// Only the last record needs this. Every earlier one was synced before the next was written, and a
/// segment is synced before its first record.
fn adopt(
    disk: &Disk,
    newest: Option<Found>,
    last_record: Range<u64>,
    end: End,
) -> Result<Active, LogError> {
    let newest = newest.expect("the chain that was read has a newest segment");
    let (id, header) = newest.header.expect("and its header is valid");
    let mut reader = newest.reader;
    let length = (last_record.end - last_record.start) as usize;
    if length > 0
        && let Some(record) = reader.bytes(last_record.start, length)?
    {
        let record = record.to_vec();
        let place = Place {
            segment: newest.number,
            id,
            offset: last_record.start,
        };
        last_record::keep(disk, place, &record)?;
        reader.file.write_all_at(&record, last_record.start)?;
    }
    let file = reader.file;
    let end = match end {
        End::Clean { at } => at,
        End::Torn { at, to, .. } => {
            world::mark!("log: a torn tail is cut");
            segment::zero(&file, at, to - at)?;
            at
        }
        End::Damage(_) => unreachable!("damage starts a new chain"),
    };
    file.sync_data()?;
    Ok(Active {
        number: newest.number,
        id,
        file,
        length: header.length,
        end,
        filled: end,
    })
}
