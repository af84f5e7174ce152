//! When and how often keys were used, as far as a table of bounded size remembers it.

use xxhash_rust::xxh3::xxh3_64;

/// Keys that share a set. A new one replaces that which was used longest ago.
const WAYS: usize = 4;
/// Fewest sets of the table.
const MIN_SETS: usize = 256;
/// Most sets of the table. They take 32 MiB.
const MAX_SETS: usize = 1 << 20;
/// A count halves when there were so many uses for each place of the table.
const HALF_LIFE: u64 = 4;

/// The number of a key's last use (40 bits), its count (8 bits), and 16 bits of its hash.
#[derive(Clone, Copy, Default)]
struct Mark(u64);

impl Mark {
    fn is_of(self, hash: u64) -> bool {
        self.0 != 0 && self.0 as u16 == (hash >> 48) as u16
    }
}

/// What is known of a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Use {
    /// Uses of any key since its last.
    pub(super) idle: u64,
    pub(super) count: u8,
}

#[derive(Default)]
pub(super) struct Usage {
    sets: Vec<[Mark; WAYS]>,
    /// The number of the last use.
    clock: u64,
    /// One bit for each database in which a read is a use.
    pub(super) of_reads: u16,
}

impl Usage {
    /// Makes room for twice so many keys. Without any, it forgets all.
    pub(super) fn fit(&mut self, keys: Option<u64>) {
        let Some(keys) = keys else {
            return *self = Usage::default();
        };
        if self.sets.is_empty() {
            self.sets.resize(MIN_SETS, Default::default());
        }
        // A key is then in two sets, and ages out of the wrong one.
        while self.sets.len() < (2 * keys as usize / WAYS).min(MAX_SETS) {
            self.sets.extend_from_within(..);
        }
    }

    fn read(&self, mark: Mark) -> Use {
        let idle = (self.clock << 24).wrapping_sub(mark.0 >> 24 << 24) >> 24;
        let halvings = idle / (HALF_LIFE * (WAYS * self.sets.len()) as u64);
        Use {
            idle,
            count: ((mark.0 >> 16 & 0xff) >> halvings.min(8)) as u8,
        }
    }

    fn set(&self, hash: u64) -> Option<usize> {
        (hash as usize).checked_rem(self.sets.len())
    }

    /// Returns the key's hash.
    pub(super) fn touch(&mut self, key: &[u8]) -> u64 {
        let hash = xxh3_64(key);
        self.touch_hash(hash);
        hash
    }

    pub(super) fn touch_hash(&mut self, hash: u64) {
        let Some(set) = self.set(hash) else { return };
        let marks = self.sets[set];
        let known_way = marks.iter().position(|mark| mark.is_of(hash));
        let oldest = || {
            (0..WAYS)
                .max_by_key(|way| self.read(marks[*way]).idle)
                .unwrap_or(0)
        };
        let count = known_way
            .map_or(0, |way| self.read(marks[way]).count)
            .saturating_add(1);
        let way = known_way.unwrap_or_else(oldest);
        self.clock += 1;
        self.sets[set][way] = Mark(self.clock << 24 | u64::from(count) << 16 | hash >> 48);
    }

    /// A key that is forgotten has been idle for longest.
    pub(super) fn of(&self, key: &[u8]) -> Use {
        let hash = xxh3_64(key);
        let known = self
            .set(hash)
            .and_then(|set| self.sets[set].into_iter().find(|mark| mark.is_of(hash)));
        known.map_or(
            Use {
                idle: u64::MAX,
                count: 0,
            },
            |mark| self.read(mark),
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_remembers_the_recent_keys_also_while_it_grows() {
        let mut usage = Usage::default();
        usage.fit(Some(0));
        usage.touch(b"cold");
        for n in 0..100_000u32 {
            usage.touch(&n.to_le_bytes());
            usage.touch(b"hot");
            usage.fit(Some(u64::from(n / 100)));
        }
        assert_eq!(usage.sets.len(), 512);
        assert_eq!(
            usage.of(b"hot"),
            Use {
                idle: 0,
                count: 255
            }
        );
        assert_eq!(
            usage.of(&99_990u32.to_le_bytes()),
            Use { idle: 19, count: 1 }
        );
        assert_eq!(usage.of(b"cold").idle, u64::MAX);
    }
}
