//! Decodes the collections of a transaction with few allocations.

use serde::de::{SeqAccess, Visitor};
use serde::{Deserialize, Deserializer};
use smallvec::SmallVec;
use std::fmt;
use std::marker::PhantomData;

/// Most items for which room is made on the word of the sender.
const TRUSTED: usize = 1024;

struct Few<T, const N: usize>(PhantomData<T>);

impl<'de, T: Deserialize<'de>, const N: usize> Visitor<'de> for Few<T, N> {
    type Value = SmallVec<T, N>;

    fn expecting(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        to.write_str("a sequence")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut from: A) -> Result<Self::Value, A::Error> {
        let mut all = SmallVec::with_capacity(from.size_hint().unwrap_or(0).min(TRUSTED));
        while let Some(item) = from.next_element()? {
            all.push(item);
        }
        Ok(all)
    }
}

/// A sequence that is mostly short.
pub(crate) fn few<'de, D: Deserializer<'de>, T: Deserialize<'de>, const N: usize>(
    from: D,
) -> Result<SmallVec<T, N>, D::Error> {
    from.deserialize_seq(Few(PhantomData))
}
