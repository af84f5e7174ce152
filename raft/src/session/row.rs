//! The rows of a session table, and their conversion when a shard moves to another group.
//!
//! ```text
//! key, after the table's prefix        value
//! M                                    TableRow
//! S  session u64                       SessionRow
//! R  session u64  seq u64              ReplyRow
//! ```
//!
//! Numbers in keys are big-endian, so rows are sorted by them.

use super::Refusal;
use crate::store::{Rows, StoreError};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use world::codec::{encode, try_decode};

pub(super) const TABLE: u8 = b'M';
pub(super) const SESSION: u8 = b'S';
pub(super) const REPLY: u8 = b'R';

/// Row `M`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum TableRow {
    V1 {
        /// Id of the next session. Ids are never reused.
        next: u64,
    },
}

/// Row `S`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum SessionRow {
    V1(Session),
}

/// Row `R`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum ReplyRow<'a> {
    V1(#[serde(serialize_with = "as_bytes")] &'a [u8]),
}

/// Without this, serde writes a slice byte by byte.
fn as_bytes<S: serde::Serializer>(bytes: &[u8], serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_bytes(bytes)
}

/// The state of one session.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Session {
    /// Number of the last executed write. The replies of `acked + 1 ..= last` are stored.
    pub(super) last: u64,
    /// The highest `acked` that a write of this session carried, but at most `last`.
    pub(super) acked: u64,
    /// Log time of the last write, milliseconds. It is negative if the session came from another
    /// group and had been idle there for longer than this group has existed.
    pub(super) active_ms: i64,
    /// The client has closed the session.
    pub(super) closed: bool,
    /// Bytes of the stored replies.
    pub(super) bytes: u64,
}

impl Session {
    /// Milliseconds since the last write.
    pub(super) fn idle_ms(&self, now_ms: u64) -> i64 {
        signed(now_ms).saturating_sub(self.active_ms)
    }
}

pub(super) fn signed(ms: u64) -> i64 {
    i64::try_from(ms).unwrap_or(i64::MAX)
}

pub(super) fn decode<'a, T: Deserialize<'a>>(
    rows: &Rows,
    key: &[u8],
    value: &'a [u8],
) -> Result<T, StoreError> {
    try_decode(value).map_err(|e| rows.damaged(format_args!("session row {key:02x?}: {e}")))
}

/// Converts a row that is sent to another group. The log times of two groups are unrelated, so the
/// time of the last write is replaced by its age.
///
/// `suffix` is the key without the table's prefix, and `now_ms` the log time of the sending group.
/// Rows without a time are returned unchanged. An unreadable row is [`Refusal::Malformed`].
pub fn outgoing(suffix: &[u8], value: &[u8], now_ms: u64) -> Result<Bytes, Refusal> {
    shift(suffix, value, |active| {
        active.saturating_sub(signed(now_ms))
    })
}

/// Converts a row that arrives from another group: the opposite of [`outgoing`]. `now_ms` is the
/// log time of the receiving group.
pub fn incoming(suffix: &[u8], value: &[u8], now_ms: u64) -> Result<Bytes, Refusal> {
    shift(suffix, value, |active| {
        active.saturating_add(signed(now_ms))
    })
}

fn shift(suffix: &[u8], value: &[u8], by: impl Fn(i64) -> i64) -> Result<Bytes, Refusal> {
    if suffix.first() != Some(&SESSION) {
        return Ok(Bytes::copy_from_slice(value));
    }
    let SessionRow::V1(mut session) = try_decode(value).map_err(|_| Refusal::Malformed)?;
    session.active_ms = by(session.active_ms);
    Ok(encode(&SessionRow::V1(session)))
}

#[cfg(test)]
#[path = "row_tests.rs"]
mod tests;
