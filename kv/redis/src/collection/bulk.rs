//! Changes of many elements at once. A coordinator builds the collection anew where that is cheaper
//! than changing each, and the store deletes the old pages in the background.
//!
//! Only the pages differ from those of the usual way, and only their changes go into the log. So
//! no released entry depends on this.

use super::Collection;
use super::db::CommandResult;
use super::pages::Pages;
use super::table::Pair;
use bytes::Bytes;
use kv_thresholds::Threshold;
use xxhash_rust::xxh3::xxh3_64;

/// Changes of one element in so many rewrite nearly all pages of a table anyway.
const SPREAD: u64 = 8;
/// What an element is taken to weigh, bytes.
const ITEM_BYTES: u64 = 1 << 10;

impl Pages<'_> {
    /// Whether a trim cuts subtrees off.
    pub(super) fn cuts(&self) -> bool {
        self.bytes() >= Threshold::BulkItems.get() as u64 * ITEM_BYTES && self.db.may_cut()
    }
}

impl<'a> Collection<'a> {
    /// Whether so many elements are changed together.
    pub(crate) fn takes_in_bulk(&self, count: u64) -> bool {
        count >= Threshold::BulkItems.get() as u64 && self.pages.db.is_copy()
    }

    /// Whether a [trim](super::tree::Tree::trim) costs the same whatever it removes.
    pub(crate) fn cuts(&self) -> bool {
        self.pages.cuts()
    }

    /// Whether a table is built anew when so many of its names change.
    pub(crate) fn is_rebuilt_for(&self, count: u64) -> bool {
        count >= self.len() / SPREAD && self.takes_in_bulk(count)
    }

    /// The pairs of its table after each of the `given` names has passed `update`, which gets the
    /// present value and returns a new one, if any.
    pub(crate) fn merged<T>(
        &self,
        given: Vec<(&Bytes, T)>,
        mut update: impl FnMut(Option<&Bytes>, T) -> CommandResult<Option<Bytes>>,
    ) -> CommandResult<Vec<Pair>> {
        let (mut names, mut values): (Vec<Bytes>, Vec<_>) = (self.main.pairs()?.into_iter())
            .map(|(name, value)| (name, Some(value)))
            .unzip();
        let stored = names.len();
        names.extend(given.iter().map(|(name, _)| (*name).clone()));
        values.resize(names.len(), None);
        let firsts = first_places(&names);
        for (first, (_, one)) in firsts[stored..].iter().zip(given) {
            if let Some(value) = update(values[*first].as_ref(), one)? {
                values[*first] = Some(value);
            }
        }
        let all = names.into_iter().zip(values);
        Ok(all
            .filter_map(|(name, value)| Some((name, value?)))
            .collect())
    }

    /// Sets names of a hash or a set. Returns it with the number of the new ones.
    pub(crate) fn set_each<'n>(
        mut self,
        pairs: impl ExactSizeIterator<Item = (&'n Bytes, &'n Bytes)>,
    ) -> CommandResult<(Collection<'a>, u64)> {
        let before = self.len();
        if self.is_rebuilt_for(pairs.len() as u64) {
            let all = self.merged(pairs.collect(), |_, value| Ok(Some(value.clone())))?;
            self = self.emptied();
            self.main.set_all(all)?;
        } else {
            super::db::for_each(pairs, |(name, value)| self.main.set(name, value).map(drop))?;
        }
        let added = self.len() - before;
        Ok((self, added))
    }

    /// About how many of its items have these bytes, if a coordinator removes them. At least two.
    pub(crate) fn items_within(&self, bytes: u64) -> u64 {
        match self.pages.db.is_copy() {
            true => (bytes / (self.pages.bytes() / self.len().max(1)).max(1)).max(2),
            false => u64::MAX,
        }
    }
}

/// For each name, the place of the first that equals it.
fn first_places(names: &[Bytes]) -> Vec<usize> {
    let mut order = Vec::from_iter(names.iter().map(|name| xxh3_64(name)).zip(0..));
    order.sort_unstable();
    let mut firsts = Vec::from_iter(0..names.len());
    for alike in order.chunk_by(|a, b| a.0 == b.0) {
        for &(_, place) in &alike[1..] {
            let mut places = alike.iter().map(|(_, place): &(u64, usize)| *place);
            firsts[place] = (places.find(|first| names[*first] == names[place])).unwrap_or(place);
        }
    }
    firsts
}
