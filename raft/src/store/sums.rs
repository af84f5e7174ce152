//! The [`Totals`] of all rows, and of each [family](super::family).

use super::Totals;
use super::family::{Family, within};
use super::runs::Span;
use super::totals::{HashedKey, Summand};
use indexmap::IndexMap;
use indexmap::map::raw_entry_v1::RawEntryApiV1;
use std::collections::BTreeMap;

/// Families without rows that stay listed, besides as many as have some.
const IDLE: usize = 1024;

/// Every change of a row looks its family up, and the locks of a shard are a family that comes and
/// goes with each transaction. So they are in a hash table, where an empty one may stay.
#[derive(Clone, Debug, Default)]
pub(super) struct Sums {
    pub(super) all: Totals,
    /// Has no hasher of its own: see [`hash`].
    table: IndexMap<Family, Totals, ()>,
    /// The same families, in their order.
    order: BTreeMap<Family, ()>,
    /// How many of them have no rows.
    empty: usize,
}

/// It needs no secret, since clients do not choose families.
fn hash(family: Family) -> u64 {
    let (high, low) = family.numbers();
    let mixed = u128::from(high ^ 0x243f_6a88_85a3_08d3) * u128::from(low ^ 0x1319_8a2e_0370_7344);
    (mixed >> 64) as u64 ^ mixed as u64
}

impl Sums {
    /// Those of a manifest.
    pub(super) fn of(all: Totals, families: BTreeMap<Family, Totals>) -> Sums {
        let mut sums = Sums {
            all,
            ..Sums::default()
        };
        for (family, totals) in families {
            sums.change(family, |own| *own = totals);
        }
        sums
    }

    /// The families that have rows.
    pub(super) fn families(&self) -> BTreeMap<Family, Totals> {
        let all = self.table.iter().map(|(family, own)| (*family, *own));
        all.filter(|(_, totals)| totals.rows > 0).collect()
    }

    fn place(&self, family: Family) -> Option<usize> {
        (self.table.raw_entry_v1()).index_from_hash(hash(family), |own| *own == family)
    }

    fn change(&mut self, family: Family, change: impl FnOnce(&mut Totals)) {
        let place = self.place(family).unwrap_or_else(|| self.list(family));
        let totals = &mut self.table[place];
        self.empty -= usize::from(totals.rows == 0);
        change(totals);
        self.empty += usize::from(totals.rows == 0);
    }

    /// Lists a new family, and returns its place.
    fn list(&mut self, family: Family) -> usize {
        use indexmap::map::raw_entry_v1::RawEntryMut::Vacant;
        if 2 * self.empty > IDLE + self.table.len() {
            *self = Sums::of(self.all, self.families());
        }
        self.order.insert(family, ());
        self.empty += 1;
        let table = self.table.raw_entry_mut_v1();
        let Vacant(free) = table.from_hash(hash(family), |_| false) else {
            unreachable!("no family was asked for");
        };
        free.insert_hashed_nocheck(hash(family), family, Totals::default());
        self.table.len() - 1
    }

    pub(super) fn add(&mut self, key: &[u8], value: &[u8]) {
        self.insert(key, Summand::of(HashedKey::new(key), value));
    }

    pub(super) fn insert(&mut self, key: &[u8], row: Summand) {
        self.replace(key, None, Some(row));
    }

    pub(super) fn remove(&mut self, key: &[u8], row: Summand) {
        self.replace(key, Some(row), None);
    }

    /// Takes in a change of the row of a key.
    pub(super) fn replace(&mut self, key: &[u8], old: Option<Summand>, new: Option<Summand>) {
        let change = |totals: &mut Totals| {
            if let Some(old) = old {
                assert!(totals.rows > 0, "it has this row");
                totals.remove(old);
            }
            if let Some(new) = new {
                totals.insert(new);
            }
        };
        change(&mut self.all);
        if let Some(family) = Family::of(key) {
            self.change(family, change);
        }
    }

    /// Subtracts a whole family. False if it has no rows.
    pub(super) fn remove_family(&mut self, family: Family) -> bool {
        let Some((_, totals)) =
            (self.place(family)).and_then(|at| self.table.swap_remove_index(at))
        else {
            return false;
        };
        self.order.remove(&family);
        self.empty -= usize::from(totals.rows == 0);
        self.all.digest = self.all.digest.wrapping_sub(totals.digest);
        self.all.rows -= totals.rows;
        self.all.bytes -= totals.bytes;
        totals.rows > 0
    }

    /// The families that have rows, and may have keys in a span, with their bytes.
    pub(super) fn within<'a>(&'a self, span: Span<'a>) -> impl Iterator<Item = (Family, u64)> {
        within(&self.order, span).filter_map(|(family, ())| {
            let totals = self.table[self.place(*family)?];
            (totals.rows > 0).then_some((*family, totals.bytes))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::store::family::FAMILY_TAG;

    #[test]
    fn families_without_rows_are_not_seen_and_do_not_pile_up() {
        let key = |number: u32| [&[FAMILY_TAG; 10][..], &number.to_be_bytes()].concat();
        let mut sums = Sums::default();
        sums.add(&key(7), b"stays");
        let before = sums.families();
        for key in (0..10 * IDLE as u32).map(key) {
            sums.add(&key, b"goes");
            sums.remove(&key, Summand::of(HashedKey::new(&key), b"goes"));
        }
        assert!(sums.order.len() <= IDLE + 3, "{}", sums.order.len());
        assert_eq!(sums.families(), before);
        assert_eq!(sums.within(Span::new(&[], &[])).count(), 1);
        let last = Family::of(&key(10 * IDLE as u32 - 1)).expect("it has the tag");
        assert!(!sums.remove_family(last));
    }
}
