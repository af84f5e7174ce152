//! The memory of a layer's values. Short ones lie side by side in chunks, and change in place.
//!
//! With an allocation each, they would be scattered between the log's entries, which have the same
//! sizes and shorter lives. Then nearly every new value and entry would miss the processor's cache.

use bytes::{Bytes, BytesMut};
use std::ops::Deref;

/// Bytes of a chunk.
const CHUNK: usize = 64 << 10;
/// Longest value in a chunk, bytes. Each read copies it.
pub(super) const MAX_SHORT: usize = 1 << 10;
/// Bytes of chunks that may be wasted. Beyond that, values get allocations of their own, and the
/// excess counts as memory of the layer.
pub(super) const TOLERATED_WASTE: usize = 256 << 10;

/// The value of a row in a layer.
#[derive(Debug)]
pub(super) enum Value {
    /// A part of a chunk.
    InChunk(BytesMut),
    /// An allocation of its own.
    Alone(Bytes),
}

impl Value {
    /// The bytes, which keep no chunk alive.
    pub(super) fn to_bytes(&self) -> Bytes {
        match self {
            Value::InChunk(value) => Bytes::copy_from_slice(value),
            Value::Alone(value) => value.clone(),
        }
    }
}

impl Deref for Value {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        match self {
            Value::InChunk(value) => value,
            Value::Alone(value) => value,
        }
    }
}

/// The bytes of a new value: its own, or some that are copied where they are needed.
pub(super) trait NewValue: Deref<Target = [u8]> {
    fn into_bytes(self) -> Bytes;
}

impl NewValue for Bytes {
    fn into_bytes(self) -> Bytes {
        self
    }
}

impl NewValue for &[u8] {
    fn into_bytes(self) -> Bytes {
        Bytes::copy_from_slice(self)
    }
}

/// Gives out parts of chunks. A part is never given out twice.
#[derive(Default)]
pub(super) struct Arena {
    /// The unused rest of the newest chunk.
    rest: BytesMut,
    /// Bytes of the parts whose values were removed or have changed their length.
    waste: usize,
}

impl Arena {
    /// Puts `new` in the place of a value.
    pub(super) fn assign(&mut self, place: &mut Option<Value>, new: Option<impl NewValue>) {
        match (&mut *place, new) {
            (Some(Value::InChunk(old)), Some(new)) if old.len() == new.len() => {
                old.copy_from_slice(&new);
            }
            (None, Some(new)) => *place = Some(self.allocate(new)),
            // A value that changes its length will probably do so again.
            (old, new) => {
                if let Some(Value::InChunk(old)) = old {
                    self.waste += old.len();
                }
                *place = new.map(|new| Value::Alone(new.into_bytes()));
            }
        }
    }

    fn allocate(&mut self, value: impl NewValue) -> Value {
        if !(1..=MAX_SHORT).contains(&value.len()) || self.waste >= TOLERATED_WASTE {
            return Value::Alone(value.into_bytes());
        }
        if self.rest.capacity() < value.len() {
            self.rest = BytesMut::with_capacity(CHUNK);
        }
        self.rest.extend_from_slice(&value);
        Value::InChunk(self.rest.split())
    }

    /// Wasted bytes beyond [`TOLERATED_WASTE`].
    pub(super) fn excess(&self) -> usize {
        self.waste.saturating_sub(TOLERATED_WASTE)
    }
}
