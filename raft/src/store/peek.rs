//! Looks many keys up together. One after the other, each would wait for memory by itself.

use super::arena::MAX_SHORT;
use super::key::Key;
use super::layer::{AT_ONCE, Open};
use super::rows::Rows;
use super::slots::Sought;
use smallvec::SmallVec;
use std::hint::black_box;

const CACHE_LINE: usize = 64;

impl Rows {
    /// The most keys that gain from one [`Rows::peek`]: their rows fit into the processor's cache.
    pub const AT_ONCE: usize = AT_ONCE;

    /// For each key its value, if that is short and in memory. `None` says nothing about the row.
    pub fn peek(&self, keys: &[Option<Key>]) -> SmallVec<Option<&[u8]>, AT_ONCE> {
        let mut found: SmallVec<Option<&[u8]>, AT_ONCE> =
            std::iter::repeat_n(None, keys.len()).collect();
        let mut open = Open::new();
        for (place, key) in keys.iter().enumerate() {
            if let Some(key) = key
                && self.hot.get(key).is_none()
            {
                open.push((place, Sought::new(key)));
            }
        }
        let below = self.frozen.layers().iter().chain(self.cache.layers());
        for layer in [&self.overlay].into_iter().chain(below.map(AsRef::as_ref)) {
            layer.find_each(&mut open, |place, value| {
                found[place] = Some(&value[..]).filter(|value| value.len() <= MAX_SHORT);
            });
        }
        for value in found.iter().flatten() {
            let lines = value.iter().step_by(CACHE_LINE).chain(value.last());
            black_box(lines.fold(0, |all, byte| all ^ byte));
        }
        found
    }

    /// Brings those of these rows that are in memory into the processor's cache. That changes no
    /// result. It is for the few hundred keys that are needed next.
    pub fn warm(&self, mut keys: impl Iterator<Item = Key>) {
        loop {
            let some = keys.by_ref().take(AT_ONCE).map(Some);
            let some = SmallVec::<_, AT_ONCE>::from_iter(some);
            if some.len() < 2 {
                return;
            }
            self.peek(&some);
        }
    }
}
