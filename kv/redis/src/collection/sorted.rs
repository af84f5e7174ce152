//! A sorted set: a [table](super::table) of members with their scores, and an index whose items are
//! a score and a member.

use super::Collection;
use super::codec::{Buffer, Reader, joined};
use super::db::{CommandResult, for_each};
use super::table::Slot;
use super::tree::Item;
use bytes::Bytes;
use std::ops::Range;

/// A member and its score.
pub(crate) type Scored = (Bytes, f64);

const SIGN: u64 = 1 << 63;

/// Bytes that have the order of the scores. The sum makes 0 of -0.
fn ordered(score: f64) -> [u8; 8] {
    let bits = (score + 0.0).to_bits();
    (if bits < SIGN { bits | SIGN } else { !bits }).to_be_bytes()
}

/// The score with which a value of the table, or an item of the index, begins.
pub(crate) fn score_in(bytes: &[u8]) -> CommandResult<f64> {
    let bits = u64::from_be_bytes(Reader(bytes).array()?);
    Ok(f64::from_bits(if bits < SIGN {
        !bits
    } else {
        bits - SIGN
    }))
}

fn item(member: &[u8], score: f64) -> Buffer {
    joined(&[&ordered(score), member])
}

pub(crate) fn scored(item: Item<'_>) -> CommandResult<Scored> {
    score_in(&item).map(|score| (item.bytes_from(8), score))
}

impl Slot {
    pub(crate) fn score(&self) -> CommandResult<Option<f64>> {
        self.value.as_deref().map(score_in).transpose()
    }
}

impl Collection<'_> {
    pub(crate) fn score(&self, member: &[u8]) -> CommandResult<Option<f64>> {
        self.main.slot(member)?.score()
    }

    /// Number of the members before one with this score, which need not exist.
    pub(crate) fn rank(&self, member: &[u8], score: f64) -> CommandResult<u64> {
        self.index.rank(&item(member, score))
    }

    /// Number of the members with at most this score.
    pub(crate) fn rank_behind(&self, score: f64) -> CommandResult<u64> {
        self.index.rank_behind(&ordered(score))
    }

    /// The members with these ranks, from the last if `reverse`.
    pub(crate) fn ranked(&self, ranks: Range<u64>, reverse: bool) -> CommandResult<Vec<Scored>> {
        self.index.map(ranks, reverse, scored)
    }

    pub(crate) fn set_score(&mut self, slot: Slot, member: &[u8], score: f64) -> CommandResult<()> {
        if let Some(old) = slot.score()? {
            self.unrank(member, old)?;
        }
        self.main.fill(slot, member, &ordered(score))?;
        let item = item(member, score);
        self.index.insert(self.index.rank(&item)?, &item)
    }

    /// Fills an empty set with different members.
    pub(crate) fn set_scores(&mut self, all: &[Scored]) -> CommandResult<()> {
        self.main
            .set_all(all.iter().map(|(member, score)| (member, ordered(*score))))?;
        let mut items: Vec<_> = all
            .iter()
            .map(|(member, score)| item(member, *score).to_vec())
            .collect();
        items.sort_unstable();
        self.index.splice(0..0, items)
    }

    /// The set after each of the `given` members has passed `update`, which gets its score and
    /// returns a new one, if any.
    pub(crate) fn with_scores(
        self,
        given: Vec<(&Bytes, f64)>,
        mut update: impl FnMut(Option<f64>, f64) -> CommandResult<Option<f64>>,
    ) -> CommandResult<Self> {
        let all = self.merged(given, |old, score| {
            let new = update(old.map(|old| score_in(old)).transpose()?, score)?;
            Ok(new.map(|new| Bytes::copy_from_slice(&ordered(new))))
        })?;
        let scored = |(member, score): (Bytes, Bytes)| Ok((member, score_in(&score)?));
        let (all, mut set) = (all.into_iter().map(scored), self.emptied());
        set.set_scores(&all.collect::<CommandResult<Vec<_>>>()?)
            .map(|()| set)
    }

    fn unrank(&mut self, member: &[u8], score: f64) -> CommandResult<()> {
        let rank = self.rank(member, score)?;
        self.index.remove(rank..rank + 1)
    }

    /// Returns whether it was a member.
    pub(crate) fn remove_member(&mut self, member: &[u8]) -> CommandResult<bool> {
        match self.main.unset(member)? {
            Some(score) => self.unrank(member, score_in(&score)?).map(|()| true),
            None => Ok(false),
        }
    }

    /// Removes and returns what [`Collection::ranked`] does.
    pub(crate) fn remove_ranked(
        &mut self,
        ranks: Range<u64>,
        reverse: bool,
    ) -> CommandResult<Vec<Scored>> {
        let removed = self.ranked(ranks.clone(), reverse)?;
        for_each(&removed, |(member, _)| self.main.unset(member).map(drop))?;
        self.index.remove(ranks).map(|()| removed)
    }
}
