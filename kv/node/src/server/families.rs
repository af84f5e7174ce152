//! Counts the transactions across groups by the families of their keys, for `kvctl doctor`.
//!
//! The keys of a family have no hash tag, and the same *stem*: `cart` for `cart:7:items`.

use bytes::Bytes;
use ctrler::report::Family;
use kv_redis::database;
use kv_wire::slot;
use smallvec::SmallVec;
use std::sync::Mutex;
use world::clock::{Duration, Instant};
use world::sync::lock;

/// Families that are counted at a time. A further one takes the place of the rarest.
const FAMILIES: usize = 32;
/// Keys of a transaction that are looked at.
const KEYS: usize = 8;
/// A longer key has no family.
const LONGEST: usize = 1024;
/// After this long without a transaction, a family is forgotten.
const PAUSE: Duration = Duration::from_secs(30);
/// What ends a part of a name.
const SEPARATORS: &[u8] = b":./|-_#";

/// The counts of one member.
#[derive(Default)]
pub(super) struct Families(Mutex<Vec<Count>>);

struct Count {
    example: Bytes,
    /// The length of what all their names begin with.
    common: usize,
    transactions: u64,
    first: Instant,
    last: Instant,
}

/// A name up to its first separator or number. `None`: it is tagged, or begins like a random one.
fn stem(name: &[u8]) -> Option<&[u8]> {
    let ends = |byte: &u8| SEPARATORS.contains(byte);
    let lead = name.iter().take_while(|byte| ends(byte)).count();
    let word = name[lead..].split(ends).next()?;
    let letters = word
        .iter()
        .take_while(|byte| !byte.is_ascii_digit())
        .count();
    let is_word = letters > 0 && word[letters..].iter().all(u8::is_ascii_digit);
    (is_word && slot::hashed(name) == name).then(|| &name[..lead + letters])
}

impl Count {
    fn name(&self) -> &[u8] {
        database::name(&self.example)
    }

    /// What all names begin with, in whole parts.
    fn prefix(&self) -> Bytes {
        let common = &self.name()[..self.common];
        let parts = common.iter().rposition(|byte| SEPARATORS.contains(byte));
        let least = stem(self.name()).map_or(0, <[u8]>::len);
        Bytes::copy_from_slice(&common[..least.max(parts.map_or(0, |at| at + 1))])
    }
}

impl Families {
    /// Counts a transaction that has changed these keys in other groups.
    pub(super) fn note<'a>(&self, keys: impl Iterator<Item = &'a Bytes>, now: Instant) {
        let (mut counts, mut counted) = (lock(&self.0), SmallVec::<_, KEYS>::new());
        counts.retain(|count| now.saturating_duration_since(count.last) < PAUSE);
        for key in keys.take(KEYS).filter(|key| key.len() <= LONGEST) {
            let name = database::name(key);
            let Some(key_stem) = stem(name) else {
                continue;
            };
            let is_its_family = |count: &Count| {
                count.name().starts_with(key_stem) && stem(count.name()) == Some(key_stem)
            };
            let place = counts.iter().position(is_its_family).unwrap_or_else(|| {
                if counts.len() == FAMILIES {
                    counts.sort_by_key(|count| std::cmp::Reverse(count.transactions));
                    counts.pop();
                }
                counts.push(Count {
                    example: Bytes::copy_from_slice(key),
                    common: name.len(),
                    transactions: 0,
                    first: now,
                    last: now,
                });
                counts.len() - 1
            });
            let count = &mut counts[place];
            let same = count.name().iter().zip(name).take_while(|(a, b)| a == b);
            (count.common, count.last) = (count.common.min(same.count()), now);
            count.transactions += u64::from(!counted.contains(&key_stem));
            counted.push(key_stem);
        }
    }

    /// The families that have had a transaction within the last [`PAUSE`].
    pub(super) fn at(&self, now: Instant) -> Vec<Family> {
        let family = |count: &Count| Family {
            prefix: count.prefix(),
            example: count.example.clone(),
            transactions: count.transactions,
            lasted_ms: count
                .last
                .saturating_duration_since(count.first)
                .as_millis() as u64,
        };
        let is_recent = |count: &&Count| now.saturating_duration_since(count.last) < PAUSE;
        lock(&self.0).iter().filter(is_recent).map(family).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_with_a_tag_or_without_a_word_have_no_family() {
        for (name, expected) in [
            ("cart:7:items", Some("cart")),
            ("user42", Some("user")),
            ("_kombu.binding", Some("_kombu")),
            ("total", Some("total")),
            ("cart:{7}:items", None),
            ("a3f9c1", None),
            ("17", None),
            ("", None),
        ] {
            assert_eq!(stem(name.as_bytes()), expected.map(str::as_bytes), "{name}");
        }
    }

    #[test]
    fn a_family_stands_out_of_many_and_is_forgotten_after_a_pause() {
        world::testing::block_on_test(async {
            let (families, start) = (Families::default(), world::clock::now());
            for n in 0..100u8 {
                let rare = [b'a' + n / 10, b'a' + n % 10].to_vec();
                let keys = [
                    format!("bull:mail:1{n}").into(),
                    "bull:mail:1".into(),
                    rare.into(),
                ];
                families.note(keys.iter(), start + Duration::from_secs(n.into()) / 10);
            }
            let all = families.at(start + PAUSE / 2);
            let Family {
                prefix,
                transactions,
                lasted_ms,
                ..
            } = &all[0];
            assert_eq!(
                (&prefix[..], *transactions, *lasted_ms),
                (&b"bull:mail:"[..], 100, 9900)
            );
            assert_eq!(
                (all.len(), families.at(start + 2 * PAUSE).len()),
                (FAMILIES, 0)
            );
        });
    }
}
