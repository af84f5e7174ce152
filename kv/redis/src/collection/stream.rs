//! A stream. Its items are an id and the words of an entry. Its index has, in their order:
//!
//! ```text
//!  c │ group │ consumer      │ last seen │ last delivery + 1, or 0; absent before level 5
//!  g │ group                 │ last delivered id │ entries read + 1, or 0
//!  o │ group │ consumer │ id                            that consumer has the pending entry
//!  p │ group │ id            │ delivered at │ deliveries │ consumer
//! ```
//!
//! Names and words stand behind their lengths. The rest of its head is [`Totals`].

mod consumers;

pub(crate) use consumers::Presence;

use super::Collection;
use super::codec::{Buffer, Reader, joined, malformed, put_bytes, put_number};
use super::db::{CommandResult, Db, for_each};
use crate::Kind;
use bytes::Bytes;
use std::collections::BTreeMap;
use std::ops::{Range, RangeInclusive};

/// The id of an entry: milliseconds in the upper half, a sequence number in the lower.
pub(crate) type Id = u128;
/// An entry: its fields and values in turn.
pub(crate) type Entry = (Id, Vec<Bytes>);

pub(crate) const ALL: RangeInclusive<Id> = 0..=Id::MAX;

pub(crate) fn id(ms: u64, sequence: u64) -> Id {
    Id::from(ms) << 64 | Id::from(sequence)
}

pub(crate) fn halves(id: Id) -> [u64; 2] {
    [(id >> 64) as u64, id as u64]
}

pub(crate) fn id_text(id: Id) -> Bytes {
    let [ms, sequence] = halves(id);
    let [mut first, mut second] = [itoa::Buffer::new(); 2];
    [first.format(ms), "-", second.format(sequence)]
        .concat()
        .into()
}

/// What a stream remembers of entries that may be gone.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) struct Totals {
    pub(crate) last: Id,
    /// The highest id that `XDEL` has deleted.
    pub(crate) deleted: Id,
    pub(crate) added: u64,
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Group {
    pub(crate) name: Bytes,
    pub(crate) last: Id,
    /// Number of the entries that were added up to that one, if it is known.
    pub(crate) read: Option<u64>,
}

/// An entry that was delivered, and is not acknowledged.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Pending {
    pub(crate) id: Id,
    pub(crate) delivered_ms: u64,
    pub(crate) deliveries: u64,
    pub(crate) consumer: Bytes,
}

/// The work of making a reply of a word. It limits their memory too.
const WORD_WORK: usize = 512;
/// Pending entries are removed together if they are at least one of so many in their range.
const DENSE: u64 = 8;

pub(crate) struct Stream<'a> {
    pub(crate) stored: Collection<'a>,
    pub(crate) totals: Totals,
}

impl Reader<'_> {
    fn id(&mut self) -> CommandResult<Id> {
        self.array().map(Id::from_be_bytes)
    }
}

/// The beginning of items of the index.
fn path(tag: u8, names: &[&Bytes], id: Option<Id>) -> Buffer {
    let mut path = joined(&[&[tag]]);
    names.iter().for_each(|name| put_bytes(&mut path, name));
    if let Some(id) = id {
        path.extend_from_slice_copy(&id.to_be_bytes());
    }
    path
}

/// That of the pending entries of a group, or of one of its consumers.
fn pending_path(group: &Bytes, consumer: Option<&Bytes>, id: Option<Id>) -> Buffer {
    match consumer {
        Some(consumer) => path(b'o', &[group, consumer], id),
        None => path(b'p', &[group], id),
    }
}

/// The id that follows a path in its item, and what follows that.
fn behind(path: &[u8], item: &Bytes) -> CommandResult<(Id, Bytes)> {
    let mut reader = Reader(item);
    reader.take(path.len() as u64)?;
    Ok((reader.id()?, item.slice_ref(reader.0)))
}

fn entry(of: &Collection<'_>, item: Bytes) -> CommandResult<Entry> {
    let (mut reader, mut words) = (Reader(&item), Vec::new());
    let id = reader.id()?;
    while !reader.0.is_empty() {
        of.main.spend(WORD_WORK)?;
        words.push(item.slice_ref(reader.bytes()?));
    }
    Ok((id, words))
}

fn group(name: Bytes, value: &[u8]) -> CommandResult<Group> {
    let mut reader = Reader(value);
    let (last, read) = (reader.id()?, reader.number()?.checked_sub(1));
    Ok(Group { name, last, read })
}

fn pending(id: Id, value: Bytes) -> CommandResult<Pending> {
    let mut reader = Reader(&value);
    Ok(Pending {
        id,
        delivered_ms: reader.number()?,
        deliveries: reader.number()?,
        consumer: value.slice_ref(reader.0),
    })
}

impl<'a> Stream<'a> {
    pub(crate) fn open(db: &'a dyn Db, key: &Bytes) -> CommandResult<Stream<'a>> {
        let mut stored = Collection::open(db, key, Kind::Stream)?;
        let mut totals = Totals::default();
        if stored.exists() {
            stored.entries = Some(stored.len());
            let mut reader = Reader(&stored.rest);
            totals = Totals {
                last: reader.id()?,
                deleted: reader.id()?,
                added: reader.number()?,
            };
        }
        Ok(Stream { stored, totals })
    }

    pub(crate) fn save(self) -> CommandResult<()> {
        let Totals { last, deleted, .. } = self.totals;
        let mut rest = joined(&[&last.to_be_bytes(), &deleted.to_be_bytes()]);
        put_number(&mut rest, self.totals.added);
        self.stored.store(&rest)
    }

    pub(crate) fn save_as(self, event: &'static str) -> CommandResult<()> {
        self.stored.notify(event);
        self.save()
    }

    pub(crate) fn len(&self) -> u64 {
        self.stored.len()
    }

    /// The positions of the entries with these ids.
    pub(crate) fn positions(&self, ids: RangeInclusive<Id>) -> CommandResult<Range<u64>> {
        let start = self.stored.main.rank(&ids.start().to_be_bytes())?;
        Ok(start
            ..self
                .stored
                .main
                .rank_behind(&ids.end().to_be_bytes())?
                .max(start))
    }

    /// The first `count` entries with these ids, or the last ones from the end.
    pub(crate) fn entries(
        &self,
        ids: RangeInclusive<Id>,
        count: u64,
        reverse: bool,
    ) -> CommandResult<Vec<Entry>> {
        let positions = crate::limits::window(self.positions(ids)?, 0, count, reverse);
        self.stored
            .main
            .items(positions, reverse)?
            .into_iter()
            .map(|item| entry(&self.stored, item))
            .collect()
    }

    pub(crate) fn entry(&self, id: Id) -> CommandResult<Option<Entry>> {
        Ok(self.entries(id..=id, 1, false)?.pop())
    }

    /// The id of the first entry, or 0.
    pub(crate) fn first(&self) -> CommandResult<Id> {
        self.stored
            .main
            .get_if(0, &[])?
            .map_or(Ok(0), |item| Reader(&item).id())
    }

    /// Appends an entry whose id is above all others.
    pub(crate) fn append(&mut self, id: Id, words: &[Bytes]) -> CommandResult<()> {
        let mut item = joined(&[&id.to_be_bytes()]);
        words.iter().for_each(|word| put_bytes(&mut item, word));
        self.stored.entries = None;
        self.stored.main.insert(self.len(), &item)
    }

    /// Deletes an entry as `XDEL` does. Returns whether it existed.
    pub(crate) fn remove(&mut self, id: Id) -> CommandResult<bool> {
        let found = self.positions(id..=id)?;
        if !found.is_empty() {
            self.totals.deleted = self.totals.deleted.max(id);
        }
        self.stored
            .main
            .remove(found.clone())
            .map(|()| !found.is_empty())
    }

    /// What follows a path in its item.
    fn lookup(&self, path: &[u8]) -> CommandResult<Option<Bytes>> {
        let item = self
            .stored
            .index
            .get_if(self.stored.index.rank(path)?, path)?;
        Ok(item.map(|item| item.slice(path.len()..)))
    }

    fn span(&self, first: &[u8], last: &[u8]) -> CommandResult<Range<u64>> {
        let start = self.stored.index.rank(first)?;
        Ok(start..self.stored.index.rank_behind(last)?.max(start))
    }

    /// Replaces all items with a path by one, or by none.
    fn replace(&mut self, path: &[u8], value: Option<&[u8]>) -> CommandResult<()> {
        let item = value.map(|value| joined(&[path, value]));
        self.stored.index.splice(self.span(path, path)?, item)
    }

    /// Removes all items with a path, however many they are.
    fn trim(&mut self, path: &[u8]) -> CommandResult<()> {
        self.stored.index.trim(self.span(path, path)?)
    }

    /// Removes the items of a path that have one of these rising ids. Adds them to `removed`.
    fn remove_ids(
        &mut self,
        path: &[u8],
        ids: &[Id],
        removed: &mut Vec<(Id, Bytes)>,
    ) -> CommandResult<()> {
        let (Some(first), Some(last)) = (ids.first(), ids.last()) else {
            return Ok(());
        };
        let [first, last] = [first, last].map(|id| joined(&[path, &id.to_be_bytes()]));
        let span = self.span(&first, &last)?;
        if ids.len() > 1 && span.end - span.start > DENSE * ids.len() as u64 {
            let halves = ids.chunks(ids.len().div_ceil(2));
            return for_each(halves, |ids| self.remove_ids(path, ids, removed));
        }
        let mut kept = Vec::new();
        for item in self.stored.index.items(span.clone(), false)? {
            match behind(path, &item)? {
                found if ids.binary_search(&found.0).is_ok() => removed.push(found),
                _ => kept.push(item),
            }
        }
        match kept.len() as u64 == span.end - span.start {
            true => Ok(()),
            false => self.stored.index.splice(span, kept),
        }
    }

    /// The names behind a path in their order, each with what follows it.
    fn named(&self, path: &[u8]) -> CommandResult<Vec<(Bytes, Bytes)>> {
        let mut all = Vec::new();
        for item in self.stored.index.items(self.span(path, path)?, false)? {
            let mut reader = Reader(&item);
            reader.take(path.len() as u64)?;
            all.push((item.slice_ref(reader.bytes()?), item.slice_ref(reader.0)));
        }
        all.sort();
        Ok(all)
    }

    pub(crate) fn groups(&self) -> CommandResult<Vec<Group>> {
        self.named(b"g")?
            .into_iter()
            .map(|(name, value)| group(name, &value))
            .collect()
    }

    pub(crate) fn group(&self, name: &Bytes) -> CommandResult<Option<Group>> {
        let value = self.lookup(&path(b'g', &[name], None))?;
        value.map(|value| group(name.clone(), &value)).transpose()
    }

    pub(crate) fn put_group(&mut self, group: &Group) -> CommandResult<()> {
        let mut value = joined(&[&group.last.to_be_bytes()]);
        put_number(
            &mut value,
            group.read.map_or(0, |read| read.wrapping_add(1)),
        );
        self.replace(&path(b'g', &[&group.name], None), Some(&value))
    }

    pub(crate) fn remove_group(&mut self, name: &Bytes) -> CommandResult<()> {
        b"cgop"
            .iter()
            .try_for_each(|tag| self.trim(&path(*tag, &[name], None)))
    }

    pub(crate) fn pending(&self, group: &Bytes, id: Id) -> CommandResult<Option<Pending>> {
        let value = self.lookup(&pending_path(group, None, Some(id)))?;
        value.map(|value| pending(id, value)).transpose()
    }

    pub(crate) fn pending_count(
        &self,
        group: &Bytes,
        consumer: Option<&Bytes>,
    ) -> CommandResult<u64> {
        let path = pending_path(group, consumer, None);
        self.span(&path, &path).map(|span| span.end - span.start)
    }

    /// Visits pending entries of a group, or of one of its consumers, while `visit` says so.
    pub(crate) fn each_pending(
        &self,
        group: &Bytes,
        consumer: Option<&Bytes>,
        ids: RangeInclusive<Id>,
        reverse: bool,
        visit: &mut dyn FnMut(Pending) -> bool,
    ) -> CommandResult<()> {
        let [first, last] =
            [ids.start(), ids.end()].map(|id| pending_path(group, consumer, Some(*id)));
        self.stored
            .index
            .each(self.span(&first, &last)?, reverse, &mut |item| {
                let item = item.bytes_from(0);
                let mut reader = Reader(&item);
                reader.take((first.len() - size_of::<Id>()) as u64)?;
                let id = reader.id()?;
                Ok(visit(match consumer {
                    Some(_) => self.pending(group, id)?.ok_or_else(malformed)?,
                    None => pending(id, item.slice_ref(reader.0))?,
                }))
            })
    }

    /// The first `count` of them, from 1 on.
    pub(crate) fn pending_list(
        &self,
        group: &Bytes,
        consumer: Option<&Bytes>,
        ids: RangeInclusive<Id>,
        count: u64,
    ) -> CommandResult<Vec<Pending>> {
        let mut all = Vec::new();
        self.each_pending(group, consumer, ids, false, &mut |pending| {
            all.push(pending);
            (all.len() as u64) < count
        })?;
        Ok(all)
    }

    /// Adds a pending entry, or takes it from the consumer that has it.
    pub(crate) fn put_pending(&mut self, group: &Bytes, pending: &Pending) -> CommandResult<()> {
        self.acknowledge(group, pending.id)?;
        let mut value = Buffer::new();
        put_number(&mut value, pending.delivered_ms);
        put_number(&mut value, pending.deliveries);
        value.extend_from_slice_copy(&pending.consumer);
        let path = |consumer| pending_path(group, consumer, Some(pending.id));
        self.replace(&path(None), Some(&value))?;
        self.replace(&path(Some(&pending.consumer)), Some(&[]))
    }

    /// Returns whether the entry was pending.
    pub(crate) fn acknowledge(&mut self, group: &Bytes, id: Id) -> CommandResult<bool> {
        let Some(pending) = self.pending(group, id)? else {
            return Ok(false);
        };
        for consumer in [None, Some(&pending.consumer)] {
            self.replace(&pending_path(group, consumer, Some(id)), None)?;
        }
        Ok(true)
    }

    /// Acknowledges many entries together. Returns how many were pending.
    pub(crate) fn acknowledge_all(
        &mut self,
        group: &Bytes,
        mut ids: Vec<Id>,
    ) -> CommandResult<u64> {
        let (mut removed, mut owned) = (Vec::new(), BTreeMap::<_, Vec<_>>::new());
        ids.sort_unstable();
        ids.dedup();
        self.remove_ids(&pending_path(group, None, None), &ids, &mut removed)?;
        let count = removed.len() as u64;
        for (id, value) in removed {
            owned
                .entry(pending(id, value)?.consumer)
                .or_default()
                .push(id);
        }
        for_each(owned, |(consumer, ids)| {
            let path = pending_path(group, Some(&consumer), None);
            self.remove_ids(&path, &ids, &mut Vec::new())
        })?;
        Ok(count)
    }

    /// Whether `XDEL` has left a gap from this id on. `first` is [`Stream::first`].
    pub(crate) fn has_gap(&self, first: Id, from: Id) -> bool {
        self.len() > 0 && self.totals.deleted >= first.max(from)
    }

    /// Number of the entries that were added up to an id, where the totals tell it.
    pub(crate) fn added_until(&self, first: Id, id: Id) -> Option<u64> {
        let Totals {
            last,
            deleted,
            added,
        } = self.totals;
        if added == 0 || id == last || self.len() == 0 && id < last {
            return Some(added);
        }
        let is_known = id < last && deleted < first && id <= first;
        is_known.then(|| added.saturating_sub(self.len()) + u64::from(id == first))
    }
}
