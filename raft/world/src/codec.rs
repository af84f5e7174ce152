//! Plain data to bytes and back, in the postcard format.

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;

/// Encodes a value.
///
/// # Panics
/// When the type contains a sequence of unknown length, which postcard cannot express. No type of
/// this workspace does.
pub fn encode<T: Serialize + ?Sized>(value: &T) -> Bytes {
    // Measured first: a vector that grows is copied, and one with spare capacity needs a second
    // allocation to become `Bytes`.
    let length = postcard::serialize_with_flavor(value, postcard::ser_flavors::Size::default());
    let bytes = length.and_then(|length| postcard::to_io(value, Vec::with_capacity(length)));
    Bytes::from(bytes.expect("plain data encodes into memory"))
}

/// Encodes a value like [`encode`], and lends the bytes to `with`. Up to 64 need no allocation.
pub fn with_encoded<T: Serialize + ?Sized, R>(value: &T, with: impl FnOnce(&[u8]) -> R) -> R {
    match postcard::to_slice(value, &mut [0; 64]) {
        Ok(bytes) => with(bytes),
        Err(_) => with(&encode(value)),
    }
}

/// Decodes a value. `None` when the bytes do not encode a `T`, or when bytes remain after it.
pub fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Option<T> {
    match postcard::take_from_bytes(bytes) {
        Ok((value, [])) => Some(value),
        _ => None,
    }
}
