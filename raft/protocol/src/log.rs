//! The log of one node, from its base to its last entry:
//!
//! ```text
//!      base            evicted                  synced        last
//!       │ terms and sizes │   entries in memory    │            │
//! ──────┼─────────────────┼────────────────────────┼────────────┤
//!       │  on disk only   │          on disk       │ in writes  │
//! ```
//!
//! An index is durable when the *last* write that touched it is durable. The pair (index, term)
//! does not identify a write. Example: (2, t1) is in flight; a leader of t2 overwrites index 2; a
//! leader of t3 sends (2, t1) again. The completion of the first write would pass for that of the
//! third.

use crate::entries::Entries;
use crate::evicted::EvictedEntries;
use crate::input::SnapshotMeta;
use crate::membership::Membership;
use crate::types::{Entry, Index, NodeId, Term};
use std::collections::{BTreeSet, VecDeque};

/// A write in flight, and the indices that no later write touched.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Pending {
    number: u64,
    first: Index,
    last: Index,
}

/// The log after its base.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Log {
    base: SnapshotMeta,
    /// Entries after the base and through this index are on disk only. They are committed and
    /// synced, so they are never replaced.
    evicted: Index,
    evicted_entries: EvictedEntries,
    /// The entries in memory; the first has index `evicted + 1`.
    entries: Entries,
    synced: Index,
    pending: VecDeque<Pending>,
    /// The memberships after the base, in log order. The newest one is in force (§6).
    memberships: Vec<(Index, Membership)>,
    /// The membership of the base has been in force from this index on, if not for longer.
    base_membership_since: Index,
}

impl Log {
    /// A log that is durable as given. Drops entries at or below the base, and everything after the
    /// first gap.
    pub(crate) fn new(base: SnapshotMeta, entries: Vec<Entry>) -> Log {
        let mut kept = Entries::default();
        for entry in entries {
            if entry.index <= base.index {
                continue;
            }
            if entry.index != base.index + 1 + kept.len() as u64 {
                break;
            }
            kept.push(entry);
        }
        let mut log = Log {
            synced: base.index + kept.len() as u64,
            evicted: base.index,
            evicted_entries: EvictedEntries::default(),
            base_membership_since: base.index,
            base,
            entries: kept,
            pending: VecDeque::new(),
            memberships: Vec::new(),
        };
        log.memberships = memberships_in(&log.entries);
        log
    }

    pub(crate) fn base(&self) -> &SnapshotMeta {
        &self.base
    }

    /// The size of the entries in memory, in bytes.
    pub(crate) fn bytes(&self) -> usize {
        self.entries.bytes()
    }

    /// The size of the entries that are on disk only, in bytes. Slightly too high when the base
    /// lies inside a run.
    pub(crate) fn on_disk_bytes(&self) -> usize {
        self.evicted_entries.bytes()
    }

    /// The last index that is not in memory; at least the index of the base.
    pub(crate) fn evicted(&self) -> Index {
        self.evicted
    }

    /// The last index through which the log is synced.
    pub(crate) fn synced(&self) -> Index {
        self.synced
    }

    pub(crate) fn last_index(&self) -> Index {
        self.evicted + self.entries.len() as u64
    }

    pub(crate) fn last_term(&self) -> Term {
        let before = self.evicted_term();
        self.entries.last().map_or(before, |e| e.term)
    }

    /// The term at an index; `None` below the base and after the end.
    pub(crate) fn term(&self, index: Index) -> Option<Term> {
        if index == self.base.index {
            return Some(self.base.term);
        }
        if index > self.base.index && index <= self.evicted {
            return self.evicted_entries.term(index);
        }
        self.get(index).map(|e| e.term)
    }

    /// The term of the last entry that is not in memory.
    fn evicted_term(&self) -> Term {
        self.evicted_entries.last_term().unwrap_or(self.base.term)
    }

    fn get(&self, index: Index) -> Option<&Entry> {
        let offset = index.checked_sub(self.evicted + 1)?;
        self.entries.get(usize::try_from(offset).ok()?)
    }

    fn offset(&self, index: Index) -> usize {
        (index - self.evicted - 1) as usize
    }

    /// The entries from `from` through `through`, cut off at `max_bytes` but at least one. Empty if
    /// the first is not in memory.
    pub(crate) fn slice(&self, from: Index, through: Index, max_bytes: usize) -> &[Entry] {
        let through = through.min(self.last_index());
        if from <= self.evicted || from > through {
            return &[];
        }
        let (first, end) = (self.offset(from), self.offset(through) + 1);
        let fit = self.entries.fit_front(first..end, max_bytes);
        &self.entries[first..first + fit.max(1)]
    }

    /// The terms of the entries after `after` that are on disk only, for about `max_bytes` of them,
    /// as pairs of the last index of a term and the term.
    pub(crate) fn terms_on_disk(&self, after: Index, max_bytes: usize) -> Vec<(Index, Term)> {
        self.evicted_entries.terms(after, max_bytes)
    }

    /// The lowest index such that the entries after it, through `through`, have at most `keep`
    /// bytes. Of the entries on disk only, whole runs count.
    pub(crate) fn within(&self, through: Index, keep: usize) -> Index {
        let through = through.min(self.last_index());
        let in_memory = through.saturating_sub(self.evicted) as usize;
        let fit = self.entries.fit_back(0..in_memory, keep);
        if fit < in_memory {
            return through - fit as Index;
        }
        let on_disk = through.min(self.evicted);
        let left = keep.saturating_sub(self.entries.bytes_of(0..in_memory));
        let least = self.evicted_entries.within(self.base.index, on_disk, left);
        least.min(through)
    }

    /// The size in bytes of the entries in (`after`, `through`] that are in memory.
    pub(crate) fn bytes_between(&self, after: Index, through: Index) -> usize {
        let (after, through) = (after.max(self.evicted), through.min(self.last_index()));
        if after >= through {
            return 0;
        }
        let range = self.offset(after + 1)..self.offset(through) + 1;
        self.entries.bytes_of(range)
    }

    /// The last entry at or before `index` whose term is at most `term`, as index and term: the
    /// last point where a log that ends in (`index`, `term`) may match this one (§5.3, end).
    ///
    /// Terms never fall along a log, so bisection finds it. It is never below the base, which is
    /// committed and therefore matches.
    pub(crate) fn hint(&self, index: Index, term: Term) -> (Index, Term) {
        let through = index.min(self.last_index());
        if through < self.base.index {
            return (through, 0);
        }
        if through == self.base.index {
            return (through, self.base.term);
        }
        if through > self.evicted {
            let all = &self.entries[..=self.offset(through)];
            if let Some(n) = all.partition_point(|e| e.term <= term).checked_sub(1) {
                return (all[n].index, all[n].term);
            }
        }
        let evicted_entries = self.evicted_entries.hint(through.min(self.evicted), term);
        evicted_entries.unwrap_or((self.base.index, self.base.term))
    }

    /// The membership in force: the newest in the log, or that of the base.
    pub(crate) fn membership(&self) -> &Membership {
        self.memberships
            .last()
            .map_or(&self.base.membership, |(_, c)| c)
    }

    /// The index of the entry with the membership in force, or that of the base.
    pub(crate) fn membership_index(&self) -> Index {
        self.memberships
            .last()
            .map_or(self.base.index, |(index, _)| *index)
    }

    /// Whether the members may have changed behind an index. A compaction raises
    /// [`Log::membership_index`], but is no change.
    pub(crate) fn may_have_changed_after(&self, index: Index) -> bool {
        let newest = self.memberships.last();
        newest.map_or(self.base_membership_since, |(since, _)| *since) > index
    }

    /// The nodes that belonged to the group until the membership in force.
    pub(crate) fn former_members(&self) -> BTreeSet<NodeId> {
        let before = match &self.memberships[..] {
            [.., (_, before), _] => before,
            [_] => &self.base.membership,
            [] => return BTreeSet::new(),
        };
        let mut members = before.members();
        members.retain(|node| !self.membership().is_member(*node));
        members
    }

    /// Sets the membership of the base.
    pub(crate) fn set_base_membership(&mut self, membership: Membership) {
        self.base.membership = membership;
    }

    /// Appends consecutive entries as part of write `number`. They replace every entry at or after
    /// the index of the first one.
    pub(crate) fn append(&mut self, number: u64, entries: impl IntoIterator<Item = Entry>) {
        let mut entries = entries.into_iter().peekable();
        let Some(first) = entries.peek().map(|e| e.index) else {
            return;
        };
        assert!(
            first > self.evicted && first <= self.last_index() + 1,
            "entries must follow the log without a gap"
        );
        self.truncate(first);
        for entry in entries {
            debug_assert_eq!(entry.index, self.last_index() + 1);
            if let Some(membership) = entry.body.membership() {
                self.memberships.push((entry.index, membership.clone()));
            }
            self.entries.push(entry);
        }
        let last = self.last_index();
        match self.pending.back_mut() {
            Some(p) if p.number == number && p.last + 1 == first => p.last = last,
            _ => self.pending.push_back(Pending {
                number,
                first,
                last,
            }),
        }
    }

    /// Removes the entries from `from` on, also from the ranges of older writes.
    fn truncate(&mut self, from: Index) {
        if from > self.last_index() {
            return;
        }
        let keep = self.offset(from);
        self.entries.truncate(keep);
        self.memberships.retain(|(index, _)| *index < from);
        self.synced = self.synced.min(from - 1);
        while self.pending.back().is_some_and(|p| p.first >= from) {
            self.pending.pop_back();
        }
        if let Some(p) = self.pending.back_mut() {
            p.last = p.last.min(from - 1);
        }
    }

    /// Every write up to `number` is durable.
    pub(crate) fn persisted(&mut self, number: u64) {
        while let Some(p) = self.pending.front().filter(|p| p.number <= number) {
            self.synced = self.synced.max(p.last);
            self.pending.pop_front();
        }
    }

    /// Lowers the numbers of all writes by `shift`.
    pub(crate) fn renumber(&mut self, shift: u64) {
        self.pending.iter_mut().for_each(|p| p.number -= shift);
    }

    /// The write that makes the log durable through `index`; 0 if it is durable already.
    pub(crate) fn write_of(&self, index: Index) -> u64 {
        let n = self.pending.partition_point(|p| p.first <= index);
        if n == 0 {
            0
        } else {
            self.pending[n - 1].number
        }
    }

    /// Moves the base to `index`, which is synced, and forgets the entries through it (§7).
    pub(crate) fn compact(&mut self, index: Index) {
        let Some(term) = self.term(index).filter(|_| index > self.base.index) else {
            return;
        };
        if index > self.evicted {
            self.evict_through(index);
        }
        self.evicted_entries.forget(index);
        let gone = self.memberships.partition_point(|(i, _)| *i <= index);
        if let Some((since, c)) = self.memberships.drain(..gone).next_back() {
            (self.base_membership_since, self.base.membership) = (since, c);
        }
        self.base.index = index;
        self.base.term = term;
    }

    /// Evicts the oldest entries from memory until the log has `keep` bytes there. Evicts nothing
    /// after `index`; the entries through `index` must be committed and synced.
    ///
    /// Waits until the log exceeds `keep` by a quarter, because each call moves the entries that
    /// stay.
    pub(crate) fn evict(&mut self, index: Index, keep: usize) {
        if self.bytes() <= keep.saturating_add(keep / 4) {
            return;
        }
        let all = self.entries.len();
        let kept = self.entries.fit_back(0..all, keep);
        let through = index.min(self.evicted + (all - kept) as u64);
        if through > self.evicted {
            self.evict_through(through);
        }
    }

    /// Evicts the entries through `index`, which is in memory.
    fn evict_through(&mut self, index: Index) {
        let gone = self.offset(index) + 1;
        let evicted_entries = &mut self.evicted_entries;
        self.entries
            .drop_front(gone, |entry| evicted_entries.push(&entry));
        self.evicted = index;
    }

    /// Restarts the log after a snapshot, as part of write `number`. Keeps the entries after the
    /// snapshot if the log has the snapshot's last entry, and drops them otherwise (§7). Returns
    /// whether it kept them.
    pub(crate) fn reset(&mut self, number: u64, meta: SnapshotMeta) -> bool {
        // Evicted entries are applied, so a useful snapshot is never below them.
        let keep = meta.index >= self.evicted && self.term(meta.index) == Some(meta.term);
        let dropped = if keep {
            (meta.index - self.evicted) as usize
        } else {
            self.entries.len()
        };
        self.entries.drop_front(dropped, drop);
        self.memberships = memberships_in(&self.entries);
        self.base_membership_since = meta.index;
        // This write covers the whole log. Until it is durable nothing after the new base counts as
        // synced, and the base itself only if it was synced before.
        self.synced = self.synced.min(meta.index);
        self.evicted = meta.index;
        self.evicted_entries = EvictedEntries::default();
        self.base = meta;
        self.pending.clear();
        self.pending.push_back(Pending {
            number,
            first: 0,
            last: self.last_index(),
        });
        keep
    }

    /// Checks that indices are consecutive, terms never fall and totals are right. Looks at the
    /// last `window` entries only; the totals are checked when that covers all entries.
    pub(crate) fn check(&self, window: usize) -> Result<(), String> {
        let start = self.entries.len().saturating_sub(window);
        let mut term = if start == 0 {
            self.evicted_term()
        } else {
            self.entries[start - 1].term
        };
        for (i, entry) in self.entries.iter().enumerate().skip(start) {
            if entry.index != self.evicted + 1 + i as u64 {
                return Err(format!(
                    "entry {} is at position {i} after {}",
                    entry.index, self.evicted
                ));
            }
            if entry.term < term {
                return Err(format!(
                    "entry {} has term {}, the one before it has {term}",
                    entry.index, entry.term
                ));
            }
            term = entry.term;
        }
        if start == 0 {
            self.entries.check()?;
            let base = (self.base.index, self.base.term);
            self.evicted_entries.check(base, self.evicted)?;
        }
        if self.synced > self.last_index() {
            return Err(format!(
                "synced {} > last {}",
                self.synced,
                self.last_index()
            ));
        }
        if self.evicted > self.synced.max(self.base.index) {
            return Err(format!(
                "evicted through {}, but synced through {}",
                self.evicted, self.synced
            ));
        }
        Ok(())
    }
}

fn memberships_in(entries: &[Entry]) -> Vec<(Index, Membership)> {
    let of = |e: &Entry| Some((e.index, e.body.membership()?.clone()));
    entries.iter().filter_map(of).collect()
}
