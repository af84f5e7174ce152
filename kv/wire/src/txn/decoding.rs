//! Decodes the short lists in a transaction's messages directly into a `SmallVec`, with few
//! allocations.

use serde::de::{SeqAccess, Visitor};
use serde::{Deserialize, Deserializer};
use smallvec::SmallVec;
use std::fmt;
use std::marker::PhantomData;

/// Most items that are allocated in advance, since the length in a message is not to be trusted.
const TRUSTED: usize = 1024;

struct FewVisitor<T, const N: usize>(PhantomData<T>);

impl<'de, T: Deserialize<'de>, const N: usize> Visitor<'de> for FewVisitor<T, N> {
    type Value = SmallVec<T, N>;

    fn expecting(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        to.write_str("a sequence")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut from: A) -> Result<Self::Value, A::Error> {
        let mut items = SmallVec::with_capacity(from.size_hint().unwrap_or(0).min(TRUSTED));
        while let Some(item) = from.next_element()? {
            items.push(item);
        }
        Ok(items)
    }
}

/// Decodes a sequence that usually has at most `N` items.
pub(crate) fn few<'de, D: Deserializer<'de>, T: Deserialize<'de>, const N: usize>(
    from: D,
) -> Result<SmallVec<T, N>, D::Error> {
    from.deserialize_seq(FewVisitor(PhantomData))
}
