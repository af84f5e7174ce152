//! The memory of a layer's values. Tiny ones lie in their slots. Short ones lie side by side in
//! chunks, and change in place.
//!
//! With an allocation each, they would be scattered between the log's entries, which have the same
//! sizes and shorter lives. Then nearly every new value and entry would miss the processor's cache.

use bytes::{Bytes, BytesMut};
use std::ops::Deref;

/// Bytes of a chunk.
const CHUNK: usize = 64 << 10;
/// Longest value in a slot, bytes. A longer one would make every [`Value`] larger.
pub(super) const MAX_TINY: usize = 38;
/// Longest value in a chunk, bytes. Each read copies it.
pub(super) const MAX_SHORT: usize = 1 << 10;
/// Bytes of chunks that may be wasted. Beyond that, values get allocations of their own, and the
/// excess counts as memory of the layer.
pub(super) const TOLERATED_WASTE: usize = 256 << 10;

/// The value of a row in a layer.
#[derive(Debug)]
pub(super) enum Value {
    /// It needs no memory besides its slot, whatever its changes.
    InSlot(Tiny),
    /// A part of a chunk.
    InChunk(BytesMut),
    /// An allocation of its own.
    Alone(Bytes),
}

/// A value of up to [`MAX_TINY`] bytes.
#[derive(Clone, Copy, Debug)]
pub(super) struct Tiny {
    len: u8,
    bytes: [u8; MAX_TINY],
}

impl AsRef<[u8]> for Tiny {
    fn as_ref(&self) -> &[u8] {
        &self.bytes[..usize::from(self.len)]
    }
}

impl Value {
    /// A value outside the chunks.
    fn new(value: impl NewValue) -> Value {
        if value.len() > MAX_TINY {
            return Value::Alone(value.into_bytes());
        }
        let (len, mut bytes) = (value.len() as u8, [0; MAX_TINY]);
        bytes[..value.len()].copy_from_slice(&value);
        Value::InSlot(Tiny { len, bytes })
    }

    /// The bytes, which keep no chunk alive.
    pub(super) fn to_bytes(&self) -> Bytes {
        match self {
            Value::InSlot(Tiny { len: 0, .. }) => Bytes::new(),
            // Unlike a plain copy, these bytes need no second allocation to be cloned or sliced.
            Value::InSlot(value) => Bytes::from_owner(*value),
            Value::InChunk(value) => Bytes::copy_from_slice(value),
            Value::Alone(value) => value.clone(),
        }
    }

    /// Like [`Value::to_bytes`], for a value that has left its slot.
    pub(super) fn into_bytes(self) -> Bytes {
        match self {
            Value::Alone(value) => value,
            other => other.to_bytes(),
        }
    }
}

impl Deref for Value {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        match self {
            Value::InSlot(value) => value.as_ref(),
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
    pub(super) fn assign(&mut self, place: &mut Option<Value>, new: impl NewValue) {
        match place {
            Some(Value::InChunk(old)) if old.len() == new.len() => old.copy_from_slice(&new),
            // A value that changes its length will probably do so again.
            Some(old) => {
                self.release(old);
                *old = Value::new(new);
            }
            None => *place = Some(self.allocate(new)),
        }
    }

    /// Takes in that a value leaves its slot.
    pub(super) fn release(&mut self, value: &Value) {
        if let Value::InChunk(value) = value {
            self.waste += value.len();
        }
    }

    fn allocate(&mut self, value: impl NewValue) -> Value {
        if !(MAX_TINY + 1..=MAX_SHORT).contains(&value.len()) || self.waste >= TOLERATED_WASTE {
            return Value::new(value);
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
