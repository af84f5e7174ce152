//! Finds the place at which an archiver goes on.

use super::objects::{BASES, CUTS};
use super::{Archive, Index};
use crate::backup::{BackupError, Progress, Report};

/// The end of an archive.
#[derive(Default)]
pub(super) struct Chain {
    /// The highest number that is taken.
    pub(super) number: u64,
    /// The newest cut, if it can be read.
    pub(super) last: Option<Index>,
    /// The base that it rests on. `None`: it cannot be restored, so the next cut must be whole.
    pub(super) base: Option<Index>,
}

impl Chain {
    pub(super) async fn load(
        archive: &Archive<'_>,
        report: Report<'_>,
    ) -> Result<Chain, BackupError> {
        archive.claim().await?;
        let first = archive.numbers(BASES, 0).await?.pop().unwrap_or(0);
        let cuts = archive.numbers(CUTS, first + 1).await?;
        let number = cuts.last().copied().unwrap_or(first);
        if number == 0 {
            return Ok(Chain::default());
        }
        let readable = |read: Result<Index, BackupError>| match read {
            Err(BackupError::Damaged { .. }) => Ok(None),
            read => read.map(Some),
        };
        let last = readable(archive.index(CUTS, number).await)?;
        let base = match &last {
            // Its archiver has ended between the two indexes.
            Some(last) if last.is_whole() && number > first => {
                archive.add_index(BASES, last).await?;
                Some(last.clone())
            }
            Some(_) if cuts.len() as u64 == number - first => {
                readable(archive.index(BASES, first).await)?
            }
            _ => None,
        };
        if base.is_none() {
            let note = "objects of the newest cuts are missing or damaged, so the next cut is \
                        stored whole; `kvctl archive verify` names them";
            report(Progress::Note(note.to_owned()));
        }
        Ok(Chain { number, last, base })
    }

    /// The cut that the next one can follow.
    pub(super) fn parent(&self) -> Option<&Index> {
        self.last.as_ref().filter(|_| self.base.is_some())
    }
}
