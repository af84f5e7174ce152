//! The number of the last request under each name in a lock queue, also after its place is gone.

use std::cmp::Ordering;
use std::collections::BTreeMap;

/// The secret of a transaction, by which it finds its place again.
pub type Name = u64;

/// A name is forgotten after at least this many others. A request that is later than that gets a
/// place, which lapses.
const NAMES: usize = 16 << 10;

#[derive(Clone, Debug, Default, PartialEq, Hash)]
pub(super) struct LastRequests {
    newer: BTreeMap<Name, u32>,
    older: BTreeMap<Name, u32>,
}

impl LastRequests {
    /// Takes in a request, and compares its number with the highest before it.
    pub(super) fn note(&mut self, name: Name, number: u32) -> Ordering {
        let last = self.newer.get(&name).or(self.older.get(&name)).copied();
        if self.newer.len() >= NAMES {
            self.older = std::mem::take(&mut self.newer);
        }
        self.newer.insert(name, number.max(last.unwrap_or(0)));
        Some(number).cmp(&last)
    }
}

#[test]
fn a_name_outlasts_many_others_and_memory_is_bounded() {
    let mut all = LastRequests::default();
    for name in 0..3 * NAMES as Name {
        assert_eq!(all.note(name, 7), Ordering::Greater);
    }
    assert_eq!(all.newer.len() + all.older.len(), 2 * NAMES);
    assert_eq!(all.note(2 * NAMES as Name, 6), Ordering::Less);
    assert_eq!(all.note(0, 6), Ordering::Greater);
}
