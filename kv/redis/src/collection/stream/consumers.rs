//! The consumers of a stream's groups.

use super::{ALL, Stream, behind, path, pending_path};
use crate::collection::codec::{Buffer, Reader, put_number};
use crate::collection::db::CommandResult;
use bytes::Bytes;

/// When a consumer was last there, milliseconds since 1970.
#[derive(Clone, Copy)]
pub(crate) struct Presence {
    /// With any read or claim.
    pub(crate) seen_ms: u64,
    /// With one that has made an entry pending.
    pub(crate) active_ms: Option<u64>,
}

impl Stream<'_> {
    /// The consumers of a group, each with the time at which it was last seen.
    pub(crate) fn consumers(&self, group: &Bytes) -> CommandResult<Vec<(Bytes, u64)>> {
        let all = self.named(&path(b'c', &[group], None))?.into_iter();
        all.map(|(name, value)| Ok((name, Reader(&value).number()?)))
            .collect()
    }

    pub(crate) fn has_consumer(&self, group: &Bytes, consumer: &Bytes) -> CommandResult<bool> {
        Ok(self
            .lookup(&path(b'c', &[group, consumer], None))?
            .is_some())
    }

    pub(crate) fn presence(
        &self,
        group: &Bytes,
        consumer: &Bytes,
    ) -> CommandResult<Option<Presence>> {
        let Some(value) = self.lookup(&path(b'c', &[group, consumer], None))? else {
            return Ok(None);
        };
        let mut reader = Reader(&value);
        let seen_ms = reader.number()?;
        let active_ms = match reader.0 {
            [] => Some(seen_ms),
            _ => reader.number()?.checked_sub(1),
        };
        Ok(Some(Presence { seen_ms, active_ms }))
    }

    /// Earlier levels read only the first of the two times.
    pub(crate) fn put_presence(
        &mut self,
        group: &Bytes,
        consumer: &Bytes,
        of: Presence,
    ) -> CommandResult<()> {
        let mut value = Buffer::new();
        put_number(&mut value, of.seen_ms);
        put_number(
            &mut value,
            of.active_ms.map_or(0, |at| at.saturating_add(1)),
        );
        self.replace(&path(b'c', &[group, consumer], None), Some(&value))
    }

    pub(crate) fn put_consumer(
        &mut self,
        group: &Bytes,
        consumer: &Bytes,
        seen_ms: u64,
    ) -> CommandResult<()> {
        let mut value = Buffer::new();
        put_number(&mut value, seen_ms);
        self.replace(&path(b'c', &[group, consumer], None), Some(&value))
    }

    /// Returns the number of its pending entries, which go with it.
    pub(crate) fn remove_consumer(
        &mut self,
        group: &Bytes,
        consumer: &Bytes,
    ) -> CommandResult<usize> {
        let count = match self.stored.takes_in_bulk(self.stored.index.len()) {
            true => self.remove_owned(group, consumer)?,
            false => {
                let owned = self.pending_list(group, Some(consumer), ALL, u64::MAX)?;
                for pending in &owned {
                    self.acknowledge(group, pending.id)?;
                }
                owned.len()
            }
        };
        self.replace(&path(b'c', &[group, consumer], None), None)?;
        Ok(count)
    }

    /// Removes the pending entries of a consumer together, and returns their number.
    fn remove_owned(&mut self, group: &Bytes, consumer: &Bytes) -> CommandResult<usize> {
        let [all, own] = [None, Some(consumer)].map(|of| pending_path(group, of, None));
        let count = self.pending_count(group, Some(consumer))?;
        if count == self.pending_count(group, None)? {
            self.trim(&all)?;
        } else {
            let items = self.stored.index.items(self.span(&own, &own)?, false)?;
            let ids = items.iter().map(|item| Ok(behind(&own, item)?.0));
            self.remove_ids(
                &all,
                &ids.collect::<CommandResult<Vec<_>>>()?,
                &mut Vec::new(),
            )?;
        }
        self.trim(&own).map(|()| count as usize)
    }

    pub(crate) fn consumer_count(&self, group: &Bytes) -> CommandResult<u64> {
        let all = path(b'c', &[group], None);
        self.span(&all, &all).map(|span| span.end - span.start)
    }

    /// The consumers of a group that have pending entries, in order, each behind their number.
    pub(crate) fn owners(&self, group: &Bytes) -> CommandResult<Vec<(u64, Bytes)>> {
        let mut owners = Vec::new();
        let owned = path(b'o', &[group], None);
        let mut rest = self.span(&owned, &owned)?;
        while !rest.is_empty() {
            let item = self.stored.index.get(rest.start)?;
            let mut reader = Reader(&item);
            reader.take(owned.len() as u64)?;
            let consumer = item.slice_ref(reader.bytes()?);
            let count = self.pending_count(group, Some(&consumer))?;
            rest.start += count.max(1);
            owners.push((count, consumer));
        }
        owners.sort_by(|one, other| one.1.cmp(&other.1));
        Ok(owners)
    }
}
