//! How far a group has read, and how many entries are left for it, where a stream's totals tell.

use crate::collection::stream::{Group, Id, Stream};

/// The rules of Redis 7.4, from level 5 on. Before, those of 7.0 give wrong numbers after trims and
/// deletions.
pub(super) struct Lags<'a, 'db> {
    pub(super) stream: &'a Stream<'db>,
    /// See [`Stream::first`].
    pub(super) first: Id,
    pub(super) is_corrected: bool,
}

impl Lags<'_, '_> {
    /// Whether a deleted entry lies at or behind an id.
    fn has_gap(&self, from: Id) -> bool {
        let first = if self.is_corrected { 1 } else { self.first };
        self.stream.has_gap(first, from)
    }

    fn added_until(&self, id: Id) -> Option<u64> {
        let (len, totals) = (self.stream.len(), self.stream.totals);
        let is_hidden =
            self.is_corrected && totals.added > 0 && len > 0 && (1..totals.deleted).contains(&id);
        self.stream
            .added_until(self.first, id)
            .filter(|_| !is_hidden)
    }

    /// [`Group::read`] after the delivery of its next entry.
    pub(super) fn read_with(&self, group: &Group, next: Id) -> Option<u64> {
        let counts_on = match self.is_corrected {
            true => group.last >= self.first && !self.has_gap(group.last),
            false => !self.has_gap(next),
        };
        match group.read {
            Some(read) if counts_on => Some(read.saturating_add(1)),
            _ => self.added_until(next),
        }
    }

    pub(super) fn lag(&self, group: &Group) -> Option<u64> {
        let (len, totals) = (self.stream.len(), self.stream.totals);
        if self.is_corrected && (len == 0 || group.last.max(totals.deleted) < self.first) {
            return Some(len);
        }
        let read = group
            .read
            .filter(|_| totals.added > 0 && !self.has_gap(group.last));
        let read = read.or(self.added_until(group.last));
        read.map(|read| totals.added.wrapping_sub(read))
    }
}
