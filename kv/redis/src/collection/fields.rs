//! The deadlines of the fields of a hash, from feature level 4 on. Its index has, in their order:
//!
//! ```text
//!  d │ deadline u64 │ field
//!  f │ field behind its length │ deadline u64
//! ```
//!
//! The rest of its head is then its [`Lifetimes`]. Deadlines are times of day, so they mean the
//! same in every group and backup. A field does not exist from its deadline on, whether or not the
//! store has [removed](expire_fields) it.

use super::Collection;
use super::codec::{Buffer, Reader, joined, put_bytes, take_counts, take_number};
use super::db::{CommandResult, Db, for_each, writing};
use super::table::Pair;
use super::tree::Item;
use crate::{KeyspaceMut, Kind, Reply};
use bytes::Bytes;
use std::collections::BTreeSet;
use std::ops::Range;

/// When the fields of a hash expire, milliseconds since 1970.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Lifetimes {
    /// The earliest deadline.
    pub first: u64,
    /// When no field is left. `u64::MAX`: some field has no deadline.
    pub end: u64,
}

impl Lifetimes {
    /// Those of the collection with this head. `None`: nothing in it has a deadline.
    pub fn of(kind: Kind, head: &[u8]) -> Option<Lifetimes> {
        if kind != Kind::Hash {
            return None;
        }
        let mut rest = head;
        take_counts(&mut rest)?;
        for _tree in 0..2 {
            take_counts(&mut rest)?;
            let root = take_number(&mut rest)?;
            rest = rest.get(root as usize..)?;
        }
        let ([first, end], []) = rest.as_chunks() else {
            return None;
        };
        Some(Lifetimes {
            first: u64::from_be_bytes(*first),
            end: u64::from_be_bytes(*end),
        })
    }
}

fn by_time(deadline: u64, field: &[u8]) -> Buffer {
    joined(&[b"d", &deadline.to_be_bytes(), field])
}

fn by_name(field: &[u8]) -> Buffer {
    let mut path = joined(&[b"f"]);
    put_bytes(&mut path, field);
    path
}

/// The field and the deadline in an item that [`by_time`] has made.
fn timed(item: Item<'_>) -> CommandResult<(Bytes, u64)> {
    let before @ [_, deadline @ ..] = Reader(&item).array::<9>()?;
    Ok((item.bytes_from(before.len()), u64::from_be_bytes(deadline)))
}

/// For a collection without deadlines, each of these reads no more than its table.
impl Collection<'_> {
    /// Number of its fields that have a deadline.
    pub(crate) fn timed_len(&self) -> u64 {
        match self.kind {
            Kind::Hash => self.index.len() / 2,
            _ => 0,
        }
    }

    fn now_ms(&self) -> u64 {
        self.pages.db.now().unix_ms
    }

    fn expired_len(&self) -> CommandResult<u64> {
        match self.timed_len() {
            0 => Ok(0),
            _ => self.index.rank_behind(&by_time(self.now_ms(), b"")),
        }
    }

    /// Number of its elements that have not expired.
    pub(crate) fn living_len(&self) -> CommandResult<u64> {
        Ok(self.len().saturating_sub(self.expired_len()?))
    }

    /// The fields with these ranks in the order of their deadlines, each with its own.
    pub(crate) fn deadlines(&self, ranks: Range<u64>) -> CommandResult<Vec<(Bytes, u64)>> {
        self.index.map(ranks, false, timed)
    }

    pub(crate) fn deadline(&self, field: &[u8]) -> CommandResult<Option<u64>> {
        if self.timed_len() == 0 {
            return Ok(None);
        }
        let path = by_name(field);
        let item = self.index.get_if(self.index.rank(&path)?, &path)?;
        let read = |item: Bytes| Reader(&item[path.len()..]).array().map(u64::from_be_bytes);
        item.map(read).transpose()
    }

    pub(crate) fn has_expired(&self, field: &[u8]) -> CommandResult<bool> {
        Ok(self.deadline(field)?.is_some_and(|at| at <= self.now_ms()))
    }

    /// The value of a field that has not expired.
    pub(crate) fn field(&self, field: &[u8]) -> CommandResult<Option<Bytes>> {
        match self.main.value(field)? {
            Some(_) if self.has_expired(field)? => Ok(None),
            value => Ok(value),
        }
    }

    /// All such fields, with their values.
    pub(crate) fn fields(&self) -> CommandResult<Vec<Pair>> {
        let mut all = self.main.pairs()?;
        if let count @ 1.. = self.expired_len()? {
            let expired = self.deadlines(0..count)?.into_iter();
            let expired = BTreeSet::from_iter(expired.map(|(field, _)| field));
            all.retain(|(field, _)| !expired.contains(field));
        }
        Ok(all)
    }

    /// Replaces the deadline of a field, and returns the one before.
    pub(crate) fn set_deadline(
        &mut self,
        field: &[u8],
        new: Option<u64>,
    ) -> CommandResult<Option<u64>> {
        let old = self.deadline(field)?;
        if old == new {
            return Ok(old);
        }
        let path = by_name(field);
        let at = self.index.rank(&path)?;
        let item = new.map(|new| joined(&[&path, &new.to_be_bytes()]));
        self.index.splice(at..at + u64::from(old.is_some()), item)?;
        if let Some(old) = old {
            let at = self.index.rank(&by_time(old, field))?;
            self.index.remove(at..at + 1)?;
        }
        if let Some(item) = new.map(|new| by_time(new, field)) {
            self.index.insert(self.index.rank(&item)?, &item)?;
        }
        Ok(old)
    }

    /// Gives different fields of a hash without deadlines theirs.
    pub(super) fn set_deadlines(&mut self, all: &[(Bytes, u64)]) -> CommandResult<()> {
        let both = |(field, at): &(Bytes, u64)| {
            [
                by_time(*at, field).to_vec(),
                [&by_name(field)[..], &at.to_be_bytes()].concat(),
            ]
        };
        let mut items = Vec::from_iter(all.iter().flat_map(both));
        items.sort_unstable();
        self.index.splice(0..0, items)
    }

    /// Removes a field, and returns its value unless it had expired.
    pub(crate) fn remove_field(&mut self, field: &[u8]) -> CommandResult<Option<Bytes>> {
        let (value, deadline) = (self.main.unset(field)?, self.set_deadline(field, None)?);
        Ok(value.filter(|_| deadline.is_none_or(|at| at > self.now_ms())))
    }

    /// Removes a field if it has expired, so that a write finds its place empty.
    pub(crate) fn vacate(&mut self, field: &[u8]) -> CommandResult<()> {
        if self.has_expired(field)? {
            self.notify("hexpired");
            self.remove_field(field)?;
        }
        Ok(())
    }

    /// Removes up to so many fields that have expired, and returns their number.
    pub(crate) fn remove_expired(&mut self, most: u64) -> CommandResult<u64> {
        let count = self.expired_len()?.min(most);
        if count > 0 {
            for_each(self.deadlines(0..count)?, |(field, _)| {
                self.remove_field(&field).map(drop)
            })?;
        }
        Ok(count)
    }

    /// The rest of the head of a hash.
    pub(super) fn lifetimes(&self) -> CommandResult<Bytes> {
        let at = |rank| Ok(timed(Item::from(&self.index.get(rank)?))?.1.to_be_bytes());
        let end = match self.timed_len() {
            0 => return Ok(Bytes::new()),
            timed if timed < self.len() => u64::MAX.to_be_bytes(),
            timed => at(timed - 1)?,
        };
        at(0).map(|first| [first, end].concat().into())
    }
}

/// Removes up to `most` expired fields of a hash, and returns their number. 0: the hash is
/// malformed.
///
/// # Errors
/// Those of the keyspace.
pub fn expire_fields<K: KeyspaceMut>(
    keys: &mut K,
    key: &Bytes,
    most: u64,
) -> Result<u64, K::Error> {
    let step = |db: &dyn Db| {
        let mut hash = Collection::open(db, key, Kind::Hash)?;
        let count = hash.remove_expired(most)?;
        hash.save_changed(count, "hexpired")
    };
    Ok(match writing(keys, step)? {
        Reply::Integer(count) => count as u64,
        _ => 0,
    })
}
