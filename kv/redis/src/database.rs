//! Databases are name spaces of keys. A key of database 0 is stored as it is. Any other has a mark
//! and the number of its database before its name. The mark is 96 random bits, so that no key of a
//! release without databases begins with it.

use crate::{Reply, number};
use bytes::Bytes;

const MARK: &[u8; 12] = b"\xfe\x9c\x1b\xd7\x83\xe5\x0f\xb2\xc8\x96\x14\xa9";

/// Number of the databases that clients may select.
pub const COUNT: u8 = 16;
/// The database of [`LIBRARIES`].
pub const CODE: u8 = COUNT;
/// The database of collections that a restore has not completed. Its names are keys.
pub const STAGED: u8 = COUNT + 1;
/// The hashes with the loaded scripts and functions. No flush deletes them.
pub const LIBRARIES: [&str; 2] = ["scripts", "functions"];
/// The catalogue: the hash beside those that has the definitions of indexes, by their names.
pub const INDEXES: &str = "indexes";

/// The key that has this name in a database.
pub fn key(database: u8, name: &Bytes) -> Bytes {
    match database {
        0 => name.clone(),
        _ => [MARK, &[database][..], name].concat().into(),
    }
}

/// The database of a key, and its name there.
#[inline]
pub fn split(key: &[u8]) -> (u8, &[u8]) {
    match key.strip_prefix(MARK) {
        Some([database @ 1..=STAGED, name @ ..]) => (*database, name),
        _ => (0, key),
    }
}

/// The database of a key.
#[inline]
pub fn of(key: &[u8]) -> u8 {
    split(key).0
}

/// What clients call a key, and what rights apply to. The store's own keys have no other name.
#[inline]
pub fn name(key: &[u8]) -> &[u8] {
    match split(key) {
        (..COUNT, name) => name,
        _ => key,
    }
}

/// The [`name`] of a key in a reply.
pub fn shown(key: &Bytes) -> Reply {
    Reply::Bulk(key.slice_ref(name(key)))
}

/// The part of a key that decides its slot.
#[inline]
pub fn bare(mut key: &[u8]) -> &[u8] {
    while let (1.., name) = split(key) {
        key = name;
    }
    key
}

/// The database that an argument selects.
///
/// # Errors
/// The reply that says why it is none.
pub fn parse(text: &[u8]) -> Result<u8, Reply> {
    let no_number = || Reply::error("value is not an integer or out of range");
    match u8::try_from(number::integer(text).ok_or_else(no_number)?) {
        Ok(database @ ..COUNT) => Ok(database),
        _ => Err(Reply::error("DB index is out of range")),
    }
}
