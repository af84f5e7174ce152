//! Plain data to bytes and back, in the postcard format.

use bytes::Bytes;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::convert::Infallible;

/// postcard's error for a value that it cannot encode into memory.
pub type Unencodable = postcard::SerializerError<Infallible, Infallible>;
/// postcard's error for bytes that do not begin with a value.
pub type Undecodable = postcard::DeserializerError<postcard::UnexpectedEnd, Infallible>;

/// Encodes a value.
///
/// # Panics
/// When the type contains a sequence of unknown length, which postcard cannot express. No type of
/// this workspace does.
pub fn encode<T: Serialize + ?Sized>(value: &T) -> Bytes {
    // Measured first: a vector that grows is copied, and one with spare capacity needs a second
    // allocation to become `Bytes`.
    let length = postcard::serialized_size(value);
    let bytes = length
        .and_then(|length| postcard::serialize_with_flavor(value, Vec::with_capacity(length)));
    Bytes::from(bytes.expect("plain data encodes into memory"))
}

/// Encodes a value like [`encode`], and lends the bytes to `with`. Up to 64 need no allocation.
pub fn with_encoded<T: Serialize + ?Sized, R>(value: &T, with: impl FnOnce(&[u8]) -> R) -> R {
    match postcard::to_slice(value, &mut [0; 64]) {
        Ok(bytes) => with(bytes),
        Err(_) => with(&encode(value)),
    }
}

/// Decodes a value. Bytes that remain after it are an error: they may be fields of a later build,
/// without which the value means something else.
pub fn try_decode<'a, T: Deserialize<'a>>(bytes: &'a [u8]) -> Result<T, DecodeError> {
    match postcard::take_from_bytes(bytes)? {
        (value, []) => Ok(value),
        (_, rest) => Err(DecodeError::Trailing(rest.len())),
    }
}

/// Why bytes do not encode a value.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum DecodeError {
    /// They do not begin with one.
    #[error(transparent)]
    Invalid(#[from] Undecodable),
    /// So many bytes follow it.
    #[error("{0} bytes follow what this build knows")]
    Trailing(usize),
}

/// [`try_decode`] without the reason.
pub fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Option<T> {
    try_decode(bytes).ok()
}

/// Decodes the value with which bytes begin, and ignores the rest.
pub fn decode_start<'a, T: Deserialize<'a>>(bytes: &'a [u8]) -> Option<T> {
    let (value, _) = postcard::take_from_bytes(bytes).ok()?;
    Some(value)
}

/// A message of a channel that has versions. Its first byte is the version. A release without the
/// channel answers with the `Malformed` of its own protocol, which begins with 12: no version may
/// take that number.
#[derive(Serialize, Deserialize)]
enum Versioned<T> {
    V1(T),
}

/// Encodes a message of a channel that has versions.
pub fn encode_versioned<T: Serialize>(message: &T) -> Bytes {
    encode(&Versioned::V1(message))
}

/// Decodes what [`encode_versioned`] has made. `None`: this build does not know it.
pub fn decode_versioned<T: DeserializeOwned>(bytes: &[u8]) -> Option<T> {
    decode(bytes).map(|Versioned::V1(message)| message)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_after_a_value_are_refused() {
        assert_eq!(decode::<(u8, u8)>(&[1, 2]), Some((1, 2)));
        let longer = try_decode::<(u8, u8)>(&[1, 2, 3]);
        assert!(matches!(longer, Err(DecodeError::Trailing(1))));
        let shorter = try_decode::<(u8, u8)>(&[1]);
        assert!(matches!(shorter, Err(DecodeError::Invalid(_))));
    }
}
