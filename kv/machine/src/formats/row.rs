//! How a value becomes a row. Each row is a versioned enum, because postcard does not describe
//! itself.

use bytes::Bytes;
use kv_thresholds::Threshold;
use raft::store::{Rows, StoreError};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::path::PathBuf;
use world::codec::{try_decode, with_encoded};

/// A type that is stored as a row.
pub trait Row: Sized {
    /// Encodes it in the oldest version that can hold it.
    fn to_row(&self) -> Vec<u8>;
    /// Decodes a row. Fails if it is damaged, or of a version that this build does not know.
    fn from_row(bytes: &[u8]) -> Result<Self, StoreError>;
}

/// A row's value: the variant is its version. The second one, from level 3 on, adds `More`. It is
/// used only when there is something to add.
#[derive(Serialize, Deserialize)]
enum Versioned<T, More> {
    V1(T),
    V2(T, More),
}

/// What a row adds that has no second version.
#[derive(Serialize, Deserialize)]
pub(super) enum Nothing {}

/// What encodes to a row with these contents.
pub(super) fn versioned<T: Serialize, More: Serialize>(
    value: T,
    more: Option<More>,
) -> impl Serialize {
    match more {
        None => Versioned::V1(value),
        Some(more) => Versioned::V2(value, more),
    }
}

pub(super) fn encode<T: Serialize, More: Serialize>(value: T, more: Option<More>) -> Vec<u8> {
    let row = versioned(value, more);
    // Most rows are shorter, and would grow to their length in several steps.
    postcard::serialize_with_flavor(&row, Vec::with_capacity(48)).expect("rows are plain data")
}

pub(super) fn decode<T: DeserializeOwned, More: DeserializeOwned>(
    bytes: &[u8],
    name: &str,
) -> Result<(T, Option<More>), StoreError> {
    match try_decode(bytes) {
        Ok(Versioned::V1(value)) => Ok((value, None)),
        Ok(Versioned::V2(value, more)) => Ok((value, Some(more))),
        Err(error) => Err(unreadable(name, error)),
    }
}

pub(super) fn unreadable(name: &str, error: impl std::fmt::Display) -> StoreError {
    StoreError::Damaged {
        path: PathBuf::from("state"),
        reason: format!("{name}: unreadable, or of a newer version: {error}"),
    }
}

pub(super) fn encode_plain(value: &impl Serialize) -> Vec<u8> {
    encode(value, None::<Nothing>)
}

/// Encodes a value as a row of the first version without an allocation, and passes the bytes to
/// `with`. For a short row that changes often.
pub(crate) fn with_plain<R>(value: &impl Serialize, with: impl FnOnce(&[u8]) -> R) -> R {
    with_encoded(&Versioned::<_, Nothing>::V1(value), with)
}

pub(super) fn decode_plain<T: DeserializeOwned>(bytes: &[u8], name: &str) -> Result<T, StoreError> {
    Ok(decode::<_, Nothing>(bytes, name)?.0)
}

/// Makes a type a [`Row`] of one version.
macro_rules! row {
    ($type:ty, $name:literal) => {
        impl $crate::formats::row::Row for $type {
            fn to_row(&self) -> Vec<u8> {
                $crate::formats::row::encode_plain(self)
            }
            fn from_row(bytes: &[u8]) -> Result<Self, raft::store::StoreError> {
                $crate::formats::row::decode_plain(bytes, $name)
            }
        }
    };
}

pub(super) use row;

row!(u64, "a number of a shard");
row!((u64, u64), "the keys of a database");

/// The number in a row; 0 if there is no such row.
pub fn number(rows: &Rows, key: &[u8]) -> Result<u64, StoreError> {
    rows.get(key)?.map_or(Ok(0), |row| u64::from_row(&row))
}

/// All rows of a range. For ranges that fit into memory.
pub(crate) fn scan(rows: &Rows, from: &[u8], to: &[u8]) -> Result<Vec<(Bytes, Bytes)>, StoreError> {
    let mut all: Vec<(Bytes, Bytes)> = Vec::new();
    let mut from = from.to_vec();
    loop {
        let mut found = rows.range(&from, to, Threshold::LoadRows.get(), usize::MAX)?;
        match found.last() {
            None => return Ok(all),
            Some((key, _)) => from = [&key[..], &[0]].concat(),
        }
        all.append(&mut found);
    }
}

/// Bytes of a value when it is encoded.
pub(crate) fn encoded_len(value: &impl serde::Serialize) -> usize {
    let size = postcard::serialized_size(value);
    size.expect("plain data has a size")
}
