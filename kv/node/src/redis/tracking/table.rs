//! Which connections of this server may have cached which names. As in Redis, a name stands for the
//! keys of all databases.

use super::inbox::{Inbox, Origin};
use super::recent::{Moment, Recent};
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound::{Excluded, Unbounded};
use std::sync::Arc;

/// Bytes counted for a name besides its text.
const NAME_OVERHEAD: usize = 192;
/// Bytes counted for each reader of a name.
const READER_OVERHEAD: usize = 24;

struct Reader {
    inbox: Arc<Inbox>,
    /// Its client may have cached something since it was last told to forget all.
    may_cache: bool,
    /// Of one in broadcast mode.
    prefixes: Vec<Bytes>,
}

#[derive(Default)]
pub(in crate::redis) struct Table {
    readers: BTreeMap<u64, Reader>,
    last: u64,
    /// Readers that have ended stay in here until the name changes.
    names: BTreeMap<Bytes, BTreeSet<u64>>,
    /// Number of the pairs of a name and a reader.
    items: usize,
    bytes: usize,
    /// The name that was last evicted from the table. The next eviction continues after it.
    hand: Bytes,
    prefixes: BTreeMap<Bytes, BTreeSet<u64>>,
    /// How many prefixes have each length.
    lengths: BTreeMap<usize, usize>,
    pub(super) recent: Recent,
}

impl Table {
    pub(super) fn is_empty(&self) -> bool {
        self.readers.is_empty()
    }

    /// Its names, their readers, and its prefixes.
    pub(super) fn sizes(&self) -> [usize; 3] {
        [self.names.len(), self.items, self.prefixes.len()]
    }

    /// Adds a reader, and returns its number.
    pub(super) fn add(&mut self, inbox: Arc<Inbox>) -> u64 {
        self.last += 1;
        self.readers.insert(
            self.last,
            Reader {
                inbox,
                may_cache: false,
                prefixes: Vec::new(),
            },
        );
        self.last
    }

    pub(super) fn remove(&mut self, id: u64) {
        for prefix in self
            .readers
            .remove(&id)
            .into_iter()
            .flat_map(|reader| reader.prefixes)
        {
            if self
                .prefixes
                .get_mut(&prefix)
                .is_some_and(|all| all.remove(&id) && all.is_empty())
            {
                self.prefixes.remove(&prefix);
                *self.lengths.entry(prefix.len()).or_insert(1) -= 1;
            }
        }
        self.lengths.retain(|_, count| *count > 0);
        if self.readers.is_empty() {
            self.invalidate_all();
        }
    }

    /// Lets a reader hear of all names that begin like this, from now on.
    pub(super) fn follow(&mut self, id: u64, prefix: &Bytes) {
        let (Some(reader), all) = (
            self.readers.get_mut(&id),
            self.prefixes.entry(prefix.clone()).or_default(),
        ) else {
            return;
        };
        *self.lengths.entry(prefix.len()).or_default() += usize::from(all.is_empty());
        reader
            .prefixes
            .extend(all.insert(id).then(|| prefix.clone()));
        reader.may_cache = true;
    }

    /// Lets a reader hear of the next change of a name.
    pub(super) fn track(&mut self, id: u64, name: &[u8]) {
        let Some(reader) = self.readers.get_mut(&id) else {
            return;
        };
        reader.may_cache = true;
        let all = match self.names.get_mut(name) {
            Some(all) => all,
            None => {
                self.bytes += name.len() + NAME_OVERHEAD;
                self.names.entry(Bytes::copy_from_slice(name)).or_default()
            }
        };
        if all.insert(id) {
            (self.items, self.bytes) = (self.items + 1, self.bytes + READER_OVERHEAD);
        }
    }

    /// Tracks a name that was read some time after `since`. If it may have changed since then, it
    /// is invalidated at once instead.
    pub(super) fn track_late(&mut self, id: u64, name: Bytes, since: Moment) {
        if !self.recent.may_have_changed(&name, since) {
            self.track(id, &name);
        } else if let Some(reader) = self.readers.get(&id) {
            reader.inbox.put(Origin::Own, Some(vec![name]));
        }
    }

    /// Invalidates names until at most so many are left, in so many bytes.
    pub(super) fn shrink(&mut self, names: usize, bytes: usize) {
        while (self.names.len() > names || self.bytes > bytes)
            && let Some((name, _)) = self
                .names
                .range::<Bytes, _>((Excluded(&self.hand), Unbounded))
                .chain(&self.names)
                .next()
        {
            self.hand = name.clone();
            self.untrack(&self.hand.clone());
        }
    }

    fn untrack(&mut self, name: &Bytes) {
        let Some((name, all)) = self.names.remove_entry(name) else {
            return;
        };
        self.items -= all.len();
        self.bytes -= name.len() + NAME_OVERHEAD + all.len() * READER_OVERHEAD;
        for reader in all.iter().filter_map(|id| self.readers.get(id)) {
            reader.inbox.put(Origin::Own, Some(vec![name.clone()]));
        }
    }

    fn prefixes_of<'a>(
        &'a self,
        name: &'a [u8],
    ) -> impl Iterator<Item = (&'a Bytes, &'a BTreeSet<u64>)> {
        self.lengths
            .range(..=name.len())
            .filter_map(|(len, _)| self.prefixes.get_key_value(&name[..*len]))
    }

    /// Whether somebody would hear of a change of a name.
    pub(super) fn is_tracked(&self, name: &[u8]) -> bool {
        self.names.contains_key(name) || self.prefixes_of(name).next().is_some()
    }

    /// Tells of names that have changed. Those of one prefix share a message.
    pub(super) fn invalidate(&mut self, names: &[Bytes]) {
        for name in names {
            self.recent.hear(name);
            self.untrack(name);
        }
        let mut by_prefix = BTreeMap::<_, (_, Vec<Bytes>)>::new();
        for name in names {
            for (prefix, all) in self.prefixes_of(name) {
                by_prefix
                    .entry(prefix)
                    .or_insert((all, Vec::new()))
                    .1
                    .push(name.clone());
            }
        }
        for (all, names) in by_prefix.into_values() {
            for reader in all.iter().filter_map(|id| self.readers.get(id)) {
                reader.inbox.put(Origin::Own, Some(names.clone()));
            }
        }
    }

    pub(super) fn invalidate_all(&mut self) {
        self.recent.doubt();
        (self.names, self.items, self.bytes) = Default::default();
        for reader in self.readers.values_mut().filter(|reader| reader.may_cache) {
            reader.may_cache = !reader.prefixes.is_empty();
            reader.inbox.put(Origin::Own, None);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn inbox() -> Arc<Inbox> {
        Arc::new(Inbox::new(&Default::default()))
    }

    fn told(inbox: &Inbox) -> Vec<Option<Vec<Bytes>>> {
        std::iter::from_fn(|| inbox.take(Origin::Own, u64::MAX)).collect()
    }

    #[test]
    fn a_name_that_is_given_up_for_room_is_invalidated() {
        let (mut table, inbox) = (Table::default(), inbox());
        let id = table.add(inbox.clone());
        for n in 0..1000 {
            table.track(id, n.to_string().as_bytes());
            table.shrink(usize::MAX, 10_000);
        }
        assert!(table.bytes <= 10_000 && table.names.len() > 40);
        let gone = told(&inbox).into_iter().flatten().flatten();
        assert_eq!(
            BTreeSet::from_iter(gone.chain(table.names.into_keys())).len(),
            1000
        );
    }

    #[test]
    fn a_name_that_may_have_changed_before_it_is_tracked_is_invalidated_at_once() {
        let (mut table, inbox) = (Table::default(), inbox());
        let (id, since) = (table.add(inbox.clone()), table.recent.now());
        table.invalidate(&["a".into()]);
        table.track_late(id, "a".into(), since);
        table.track_late(id, "b".into(), since);
        assert_eq!(told(&inbox), [Some(vec!["a".into()])]);
        table.invalidate_all();
        table.track_late(id, "c".into(), since);
        assert_eq!(told(&inbox), [None, Some(vec!["c".into()])]);
    }

    #[test]
    fn a_client_that_takes_no_messages_is_told_to_forget_all() {
        let (mut table, inbox) = (Table::default(), inbox());
        let id = table.add(inbox.clone());
        table.follow(id, &"a".into());
        table.invalidate(&["ab".into(), "b".into(), "a".into()]);
        assert_eq!(told(&inbox), [Some(vec!["ab".into(), "a".into()])]);
        (0..5).for_each(|_| table.invalidate(&[vec![b'a'; 1 << 20].into()]));
        assert!(matches!(told(&inbox)[..], [None, Some(_)]));
    }
}
