//! Finds the place at which an archiver goes on.

use super::lengths::Lengths;
use super::objects::{BASES, CUTS};
use super::timeline::Timeline;
use super::{Archive, Data, Index};
use crate::backup::{BackupError, Progress, Report};
use futures_util::StreamExt;
use std::collections::BTreeMap;

/// Most indexes that a review reads again. The others have their turn in later reviews.
const REREAD: usize = 256;

/// The cuts whose indexes were read before.
#[derive(Default)]
pub(super) struct Known {
    /// The edits of each cut whose index was read, by the number of that cut.
    edits: BTreeMap<u64, Data>,
    /// The number of the cut from which edits are forgotten next.
    turn: u64,
}

impl Known {
    /// Lets the next load read some indexes again, which may have been damaged since.
    pub(super) fn forget_some(&mut self) {
        let due = self.edits.extract_if(self.turn.., |_, _| true);
        let last = due.take(REREAD).last().map_or(0, |(number, _)| number);
        let next = self.edits.range(last..).next();
        self.turn = next.map_or(0, |(number, _)| *number);
    }
}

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
    has_label: bool,
    /// A whole cut whose archiver has ended before it stored it as a base.
    lacks_base: Option<Index>,
}

impl Chain {
    /// Reads the chain without writing to the store, so that retention can follow on a full one.
    pub(super) async fn load(
        archive: &Archive<'_>,
        known: &mut Known,
        report: Report<'_>,
    ) -> Result<Chain, BackupError> {
        let has_label = archive.check_owner().await?;
        let first = archive.numbers(BASES, 0).await?.pop().unwrap_or(0);
        let cuts = archive.numbers(CUTS, first + 1).await?;
        let number = cuts.last().copied().unwrap_or(first);
        if number == 0 {
            *known = Known::default();
            return Ok(Chain {
                has_label,
                ..Chain::default()
            });
        }
        let last = BackupError::unless_damaged(archive.index(CUTS, number).await)?;
        let lacks_base = (last.clone()).filter(|last| last.is_whole() && number > first);
        let mut base = match &last {
            _ if lacks_base.is_some() => lacks_base.clone(),
            Some(_) if cuts.len() as u64 == number - first => {
                BackupError::unless_damaged(archive.index(BASES, first).await)?
            }
            _ => None,
        };
        if let Some(found) = &base
            && !has_all_edits(archive, found, number, known).await?
        {
            base = None;
        }
        if base.is_none() {
            *known = Known::default();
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
            has_label,
            lacks_base,
        })
    }

    /// Writes what the archive lacks: its label, and the base of a whole cut.
    pub(super) async fn complete(&mut self, archive: &Archive<'_>) -> Result<(), BackupError> {
        if !self.has_label {
            archive.claim().await?;
        }
        if let Some(cut) = &self.lacks_base {
            archive.add_index(BASES, cut).await?;
        }
        (self.has_label, self.lacks_base) = (true, None);
        Ok(())
    }

    /// The cut that the next one can follow.
    pub(super) fn parent(&self) -> Option<&Index> {
        self.newest.as_ref().filter(|_| self.base.is_some())
    }
}

/// Whether the store lists every object of a base, and of the cuts from there to `last`, with its
/// length. Without one of them, no later cut could be restored.
async fn has_all_edits(
    archive: &Archive<'_>,
    base: &Index,
    last: u64,
    Known { edits: known, .. }: &mut Known,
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
    let lengths = Lengths::list(archive, base.number).await?;
    let is_listed = |data: &Data| lengths.check(archive, *data).is_ok();
    Ok(is_listed(&base.data) && known.values().all(is_listed))
}

#[test]
fn each_index_has_its_turn_to_be_read_again() {
    let all = BTreeMap::from_iter((1..=600).map(|number| (number, Data::default())));
    let mut known = Known::default();
    for expected in [1..=256, 257..=512, 513..=600, 1..=256] {
        known.edits.clone_from(&all);
        known.forget_some();
        let forgotten = (1..=600).filter(|number| !known.edits.contains_key(number));
        assert!(forgotten.eq(expected));
    }
}
