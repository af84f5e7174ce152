//! Work on a log's files that runs in parallel with appends. It touches only files that are not yet
//! part of the log, or not any more.
//!
//! On a journalled file system both filling a file with zeros and removing one wait for the
//! journal, and the journal waits for whatever a flush of the state is writing. That takes tens of
//! milliseconds, which no acknowledgement should wait for.

use super::segment::{self, Spare};
use super::space::is_full;
use super::{Log, LogError, LogOptions};
use crate::space::Ledger;

/// One piece of background work from [`Log::maintenance`]. Always run it and pass the result to
/// [`Log::finished`]: a log gives out no other piece before that.
pub struct Maintenance {
    ledger: Ledger,
    work: Work,
}

enum Work {
    /// Remove purged segments.
    Remove(Vec<u64>),
    /// Create the spare segment, or write another step of zeros into it.
    Fill {
        spare: Option<Spare>,
        options: LogOptions,
    },
    /// Remove the spare, because the disk has become short.
    Discard(Spare),
}

/// Result of [`Maintenance::run`], for [`Log::finished`].
pub struct Finished {
    spare: Option<Spare>,
    /// The disk has no space for a spare.
    no_spare: bool,
}

impl Maintenance {
    /// Does the work. Blocks, and needs no access to the log.
    pub fn run(self) -> Result<Finished, LogError> {
        let spare = match self.work {
            Work::Remove(numbers) => {
                segment::remove(self.ledger.disk(), &numbers)?;
                return Ok(Finished {
                    spare: None,
                    no_spare: false,
                });
            }
            Work::Fill { spare, options } => match fill(&self.ledger, spare, &options) {
                // The log works without a spare.
                Err(error) if is_full(&error) => None,
                filled => filled?,
            },
            Work::Discard(spare) => {
                drop(spare);
                None
            }
        };
        if spare.is_none() {
            world::mark!("log: no spare segment on a disk without room");
            Spare::remove(self.ledger.disk())?;
        }
        let no_spare = spare.is_none();
        Ok(Finished { spare, no_spare })
    }
}

/// Creates the spare, or writes another step of zeros into it. `None` when that would use the
/// disk's reserve.
fn fill(
    ledger: &Ledger,
    spare: Option<Spare>,
    options: &LogOptions,
) -> std::io::Result<Option<Spare>> {
    let missing = match &spare {
        Some(_) => 0,
        None => options.segment_bytes,
    };
    if options.is_short(ledger.measure()?.saturating_sub(missing)) {
        return Ok(None);
    }
    let mut spare = match spare {
        Some(spare) => spare,
        None => Spare::create(ledger.disk(), options.segment_bytes)?,
    };
    spare.fill(options.fill_bytes)?;
    Ok(Some(spare))
}

impl Log {
    /// The next piece of background work, if any is due and none is in progress. Run it in parallel
    /// with appends, then pass the result to [`Log::finished`].
    pub fn maintenance(&mut self) -> Option<Maintenance> {
        if self.busy || self.failed.is_some() {
            return None;
        }
        let work = if !self.obsolete.is_empty() {
            Work::Remove(std::mem::take(&mut self.obsolete))
        } else if self.options.is_short(self.ledger.free())
            && let Some(spare) = self.spare.take()
        {
            Work::Discard(spare)
        } else if self.spare_due() {
            Work::Fill {
                spare: self.spare.take(),
                options: self.options.clone(),
            }
        } else {
            return None;
        };
        self.busy = true;
        Some(Maintenance {
            ledger: self.ledger.clone(),
            work,
        })
    }

    /// Takes the result of a [`Maintenance`]. After its error the log refuses all use.
    pub fn finished(&mut self, ended: Result<Finished, LogError>) -> Result<(), LogError> {
        self.guarded(|log| {
            let Finished { spare, no_spare } = ended?;
            log.busy = false;
            log.no_spare = no_spare;
            if spare.is_some() {
                log.spare = spare;
            }
            Ok(())
        })
    }

    /// The active segment is half full and the spare is not ready.
    fn spare_due(&self) -> bool {
        let left = self.active.length - self.active.end;
        !self.no_spare
            && self.zeros_pay()
            && left < self.options.segment_bytes / 2
            && self.spare.as_ref().is_none_or(|s| !s.is_full())
    }
}
