//! Finds the place at which an archiver goes on.

use super::objects::{BASES, CUTS, DATA};
use super::timeline::Timeline;
use super::{Archive, Data, Index};
use crate::backup::{BackupError, Progress, Report};
use futures_util::StreamExt;
use std::collections::{BTreeMap, BTreeSet};

/// The edits of the cuts whose indexes were read before, by their numbers.
pub(super) type Known = BTreeMap<u64, Data>;

/// The end of an archive.
#[derive(Default)]
pub(super) struct Chain {
    /// The highest number that is taken.
    pub(super) number: u64,
    /// The newest cut that can be read.
    pub(super) newest: Option<Index>,
    /// The base that the last cut rests on. `None`: that cannot be restored, so the next cut must
    /// be whole.
    pub(super) base: Option<Index>,
}

impl Chain {
    pub(super) async fn load(
        archive: &Archive<'_>,
        known: &mut Known,
        report: Report<'_>,
    ) -> Result<Chain, BackupError> {
        archive.claim().await?;
        let first = archive.numbers(BASES, 0).await?.pop().unwrap_or(0);
        let cuts = archive.numbers(CUTS, first + 1).await?;
        let number = cuts.last().copied().unwrap_or(first);
        if number == 0 {
            known.clear();
            return Ok(Chain::default());
        }
        let last = BackupError::unless_damaged(archive.index(CUTS, number).await)?;
        let mut base = match &last {
            // Its archiver has ended between the two indexes.
            Some(last) if last.is_whole() && number > first => {
                archive.add_index(BASES, last).await?;
                Some(last.clone())
            }
            Some(_) if cuts.len() as u64 == number - first => {
                BackupError::unless_damaged(archive.index(BASES, first).await)?
            }
            _ => None,
        };
        if let Some(found) = &base
            && !has_all_edits(archive, (found, number), known).await?
        {
            base = None;
        }
        if base.is_none() {
            known.clear();
            let note = "objects of the newest cuts are missing or damaged, so the next cut is \
                        stored whole; `kvctl archive verify` names them";
            report(Progress::Note(note.to_owned()));
        }
        let newest = match last {
            Some(last) => Some(last),
            None => {
                let timeline = Timeline::of(archive).await?;
                let readable = timeline.last_readable(&timeline.numbers).await?;
                readable.map(|(_, index)| index)
            }
        };
        Ok(Chain {
            number,
            newest,
            base,
        })
    }

    /// The cut that the next one can follow.
    pub(super) fn parent(&self) -> Option<&Index> {
        self.newest.as_ref().filter(|_| self.base.is_some())
    }
}

/// Whether the store lists every object of a base, and of the cuts from there to `last`. Without
/// one of them, no later cut could be restored.
async fn has_all_edits(
    archive: &Archive<'_>,
    (base, last): (&Index, u64),
    known: &mut Known,
) -> Result<bool, BackupError> {
    let numbers = base.number + 1..=last;
    known.retain(|number, _| numbers.contains(number));
    let unread = numbers.filter(|number| !known.contains_key(number));
    let mut indexes = archive.indexes(CUTS, unread.collect());
    while let Some(read) = indexes.next().await {
        let Some(index) = BackupError::unless_damaged(read)? else {
            return Ok(false);
        };
        known.insert(index.number, index.data);
    }
    let listed = archive.names(DATA, base.number).await?.into_iter();
    let listed = BTreeSet::from_iter(listed.map(|(_, name)| name));
    let is_listed = |data: &Data| data.names().all(|name| listed.contains(&name));
    Ok(is_listed(&base.data) && known.values().all(is_listed))
}
