//! The row of a key: a header, and either a short value or the length of a long one. The bytes of a
//! long value are in other rows, its pieces. So a change costs only the pieces that it changes.
//!
//! ```text
//!  ┌─────────┬──────┬───────┬────────────┬────────────────┬───────────┐
//!  │ version │ kind │ flags │ change u64 │ [deadline u64] │ value     │  at most PIECE_BYTES
//!  └─────────┴──────┴───────┴────────────┴────────────────┴───────────┘
//!  ┌─────────┬──────┬───────┬────────────┬────────────────┬───────────┐
//!  │ version │ kind │ 1     │ change u64 │ [deadline u64] │ bytes u32 │  longer: only its length
//!  └─────────┴──────┴───────┴────────────┴────────────────┴───────────┘
//!  flags: 1 the value is in pieces, 2 the key has a deadline, 4 a Unix time (u64) follows it,
//!         8 the string has pages (level 4): their number (u64) and its length (u32) follow,
//!         16 a stream has changed only in its groups since a version (u64, level 5), which
//!            follows the times
//! ```
//!
//! The value of any [kind](Kind) but a string is the number of its pages (u64)
//! and its head.
//!
//! A string above 8 MiB has its pieces as pages, so that it is deleted, renamed and
//! restored as a collection is. A page that is short or missing ends with zeros.
//!
//! Numbers are big-endian. `change` is the version of the key: the number of its last change. It
//! rises with every change in the shard, whichever group has it. So a key that was deleted and set
//! again has a higher one. The deadline is in log time. All pieces but the last have PIECE_BYTES
//! bytes, which is part of the format.

use super::keys::{self, Due};
use super::ledger::Newer;
use bytes::Bytes;
use ctrler_client::config::{ConfigNum, ShardId};
use kv_redis::collection::{Lifetimes, paged};
use kv_redis::{Deadline, Kind, Now};
use kv_wire::api::{MAX_STRING, MAX_VALUE};
use raft::store::{Entry, Rows, StoreError};
use smallvec::SmallVec;
use std::ops::Range;

/// Longest value that is in the row of its key, and length of the pieces of a longer one, bytes.
pub const PIECE_BYTES: usize = 16 << 10;
/// Version, kind, flags and change number, bytes.
const HEADER: usize = 11;
/// Most bytes of a row before the value: the header, three times or versions, and a number.
const BEFORE_VALUE: usize = HEADER + 4 * 8;
/// Longest row that is put together on the stack. The store copies such a row anyway.
const SHORT_ROW: usize = 1 << 10;
const VERSION: u8 = 1;
/// Flag: the value is in pieces.
const PIECES: u8 = 1;
/// Flag: a deadline follows the change number.
const EXPIRES: u8 = 2;
/// Flag, from level 3 on: the wall-clock time that was asked for follows the deadline.
const DATED: u8 = 4;
/// Flag, from level 4 on: the string has pages.
const PAGED: u8 = 8;
/// Flag, from level 5 on: the version of the last change that `WATCH` notices follows the times.
const NOTICED: u8 = 16;
/// Version, kind and flags of a short string without a deadline.
const PLAIN: [u8; 3] = [VERSION, Kind::String as u8, 0];

/// The row of a key, decoded.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Head {
    /// The version: the number of the last change.
    pub change: u64,
    /// The version of the last change that `WATCH` notices, if that is earlier than `change`.
    pub noticed: Option<u64>,
    /// Log time at which the key expires, milliseconds.
    pub deadline: Option<u64>,
    /// Wall-clock time at which it expires if that comes first, milliseconds since 1970. Only with
    /// a deadline.
    pub unix_ms: Option<u64>,
    /// The value, or its length.
    pub value: Stored,
}

/// A value as it is stored.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Stored {
    /// In the row of its key.
    Whole(Bytes),
    /// In pieces, with this total length in bytes.
    Pieces(usize),
    /// The kind of a collection, the number under which its pages are (0: it has had none), and
    /// its head. From level 3 on.
    Collection(Kind, u64, Bytes),
    /// A string with the number under which its pages are (0: it has had none), and its length in
    /// bytes. From level 4 on.
    Paged(u64, usize),
}

impl Stored {
    /// Length of the value, bytes.
    pub fn len(&self) -> usize {
        match self {
            Stored::Whole(value) | Stored::Collection(.., value) => value.len(),
            Stored::Pieces(len) | Stored::Paged(_, len) => *len,
        }
    }

    /// The bytes that it adds to the size of its shard. Pages count by themselves.
    pub fn counted(&self) -> usize {
        if self.is_paged_string() {
            0
        } else {
            self.len()
        }
    }

    /// When the fields of a hash expire, if any do.
    pub fn field_ttls(&self) -> Option<Lifetimes> {
        match self {
            Stored::Collection(kind, _, head) => Lifetimes::of(*kind, head),
            _ => None,
        }
    }

    /// Whether no group of level 3 can have it.
    pub fn is_of_level_4(&self) -> bool {
        self.newer().is_some()
    }

    /// Why that is so.
    pub(crate) fn newer(&self) -> Option<Newer> {
        Newer::of(
            self.kind(),
            self.is_paged_string(),
            self.field_ttls().is_some(),
        )
    }

    /// Whether it is a string with pages.
    pub fn is_paged_string(&self) -> bool {
        matches!(self, Stored::Paged(..))
    }

    /// Whether the value has no bytes.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// What it is.
    pub fn kind(&self) -> Kind {
        match self {
            Stored::Collection(kind, ..) => *kind,
            _ => Kind::String,
        }
    }

    /// The number under which its pages are, if it has had any.
    pub fn paged(&self) -> Option<u64> {
        match self {
            Stored::Collection(_, number @ 1.., _) | Stored::Paged(number @ 1.., _) => {
                Some(*number)
            }
            _ => None,
        }
    }

    /// Number of rows with pieces.
    pub fn pieces(&self) -> u32 {
        match self {
            Stored::Whole(_) | Stored::Collection(..) | Stored::Paged(..) => 0,
            Stored::Pieces(len) => pieces(*len),
        }
    }
}

/// Number of pieces of a value of `len` bytes.
pub fn pieces(len: usize) -> u32 {
    len.div_ceil(PIECE_BYTES) as u32
}

/// The range of a value of `len` bytes that a piece contains.
pub fn span(number: u32, len: usize) -> Range<usize> {
    let start = number as usize * PIECE_BYTES;
    start..len.min(start + PIECE_BYTES)
}

impl Head {
    /// When the key expires.
    pub fn expires(&self) -> Option<Deadline> {
        let unix_ms = self.unix_ms;
        self.deadline.map(|log_ms| Deadline { log_ms, unix_ms })
    }

    /// The size of its key, for eviction.
    pub fn size(&self, key: &[u8]) -> u64 {
        let pages = match &self.value {
            Stored::Collection(.., head) => paged(head),
            _ => 0,
        };
        kv_redis::eviction::size(key, self.value.len() as u64 + pages)
    }

    /// Its places in the indices of deadlines.
    pub fn due(&self) -> Due {
        Due::of(self.expires(), self.value.field_ttls())
    }

    /// Whether the key's own deadline has come.
    pub fn has_expired(&self, now: Now) -> bool {
        self.expires().is_some_and(|at| at.remaining(now) == 0)
    }

    /// Whether the key still exists. A hash ends with its last field.
    pub fn lives(&self, now: Now) -> bool {
        !self.has_expired(now)
            && self
                .value
                .field_ttls()
                .is_none_or(|of| of.end > now.unix_ms)
    }

    /// Whether it has fields that have expired, and are not removed yet.
    pub fn has_expired_fields(&self, now: Now) -> bool {
        self.value
            .field_ttls()
            .is_some_and(|of| of.first <= now.unix_ms)
    }

    /// Encodes the row.
    pub fn to_row(&self) -> Bytes {
        // `concat` allocates the exact length, so `Bytes` needs no second allocation.
        self.in_parts(|front, rest| [front, rest].concat().into())
    }

    /// Sets an entry to the row. A short one needs no allocation.
    pub(crate) fn store(&self, entry: Entry<'_>) {
        self.in_parts(|front, rest| {
            if front.len() + rest.len() > SHORT_ROW {
                return entry.set([front, rest].concat().into());
            }
            let mut row = SmallVec::<u8, SHORT_ROW>::new();
            row.extend_from_slice_copy(front);
            row.extend_from_slice_copy(rest);
            entry.set_copy(&row);
        });
    }

    /// Passes the bytes of the row to `with`, in two parts.
    fn in_parts<R>(&self, with: impl FnOnce(&[u8], &[u8]) -> R) -> R {
        let (pieces, number, rest): (_, &[u8], &[u8]) = match &self.value {
            Stored::Whole(value) => (0, &[], value),
            Stored::Pieces(len) => (PIECES, &(*len as u32).to_be_bytes(), &[]),
            Stored::Collection(_, number, head) => (0, &number.to_be_bytes(), head),
            Stored::Paged(number, len) => {
                (PAGED, &number.to_be_bytes(), &(*len as u32).to_be_bytes())
            }
        };
        let optional = [self.deadline, self.unix_ms, self.noticed]
            .into_iter()
            .flatten();
        let flags = pieces
            | self.deadline.map_or(0, |_| EXPIRES)
            | self.unix_ms.map_or(0, |_| DATED)
            | self.noticed.map_or(0, |_| NOTICED);
        let mut front = SmallVec::<u8, BEFORE_VALUE>::new();
        front.extend_from_slice_copy(&[VERSION, self.value.kind() as u8, flags]);
        front.extend_from_slice_copy(&self.change.to_be_bytes());
        for field in optional {
            front.extend_from_slice_copy(&field.to_be_bytes());
        }
        front.extend_from_slice_copy(number);
        with(&front[..], rest)
    }

    /// Decodes a row.
    ///
    /// # Errors
    /// The reason names the part that is damaged, or that this build does not know.
    pub fn from_row(row: &Bytes) -> Result<Head, String> {
        let unknown = |what: &str, found: &[u8]| {
            let reason = "the row of a key: unreadable, or of a newer version";
            Err(format!("{reason}: {what} {found:02x?}"))
        };
        let Some((header, mut rest)) = row.split_first_chunk::<HEADER>() else {
            return unknown("its bytes are", row);
        };
        let [version, kind, flags, change @ ..] = header;
        let (VERSION, Some(kind)) = (*version, Kind::numbered(*kind)) else {
            return unknown("version and kind are", &header[..2]);
        };
        let (mut deadline, mut unix_ms, mut others) = (None, None, *flags);
        for (flag, time) in [(EXPIRES, &mut deadline), (DATED, &mut unix_ms)] {
            if flags & flag == 0 {
                break;
            }
            let Some((found, after)) = rest.split_first_chunk::<8>() else {
                return unknown("its deadline is", rest);
            };
            (*time, rest) = (Some(u64::from_be_bytes(*found)), after);
            others &= !flag;
        }
        let mut noticed = None;
        if others & NOTICED != 0
            && kind == Kind::Stream
            && let Some((found, after)) = rest.split_first_chunk::<8>()
        {
            (noticed, rest) = (Some(u64::from_be_bytes(*found)), after);
            others &= !NOTICED;
        }
        let value = match others {
            _ if kind != Kind::String => match rest.split_first_chunk() {
                Some((number, head)) if others == 0 && (1..=PIECE_BYTES).contains(&head.len()) => {
                    Stored::Collection(kind, u64::from_be_bytes(*number), row.slice_ref(head))
                }
                _ => return unknown("kind and flags are", &header[1..3]),
            },
            0 if rest.len() <= PIECE_BYTES => Stored::Whole(row.slice_ref(rest)),
            PIECES => match rest.try_into().map(u32::from_be_bytes) {
                Ok(len) if (PIECE_BYTES + 1..=MAX_VALUE).contains(&(len as usize)) => {
                    Stored::Pieces(len as usize)
                }
                _ => return unknown("its length is", &rest[..rest.len().min(4)]),
            },
            PAGED => match (
                rest.first_chunk(),
                rest.last_chunk().map(|len| u32::from_be_bytes(*len)),
            ) {
                (Some(number), Some(len))
                    if rest.len() == 12
                        && (PIECE_BYTES + 1..=MAX_STRING).contains(&(len as usize)) =>
                {
                    Stored::Paged(u64::from_be_bytes(*number), len as usize)
                }
                _ => return unknown("its pages and length are", &rest[..rest.len().min(12)]),
            },
            _ => return unknown("flags are", &[*flags]),
        };
        Ok(Head {
            change: u64::from_be_bytes(*change),
            noticed,
            deadline,
            unix_ms,
            value,
        })
    }
}

/// The value in the row of a short string without a deadline. `None`: it is another row.
pub(crate) fn plain(row: &[u8]) -> Option<&[u8]> {
    let string = ShortString::from_row(row)?;
    string.deadline.is_none().then_some(string.value)
}

/// Replaces `row` by that of a short string without a deadline.
pub(crate) fn write_plain(row: &mut Vec<u8>, change: u64, value: &[u8]) {
    row.clear();
    row.extend_from_slice(&PLAIN);
    row.extend_from_slice(&change.to_be_bytes());
    row.extend_from_slice(value);
}

/// A string that is in the row of its key, decoded without a copy.
#[derive(Clone, Copy)]
pub(crate) struct ShortString<'a> {
    /// See [`Head::change`].
    pub(crate) version: u64,
    /// See [`Head::expires`].
    pub(crate) deadline: Option<Deadline>,
    pub(crate) value: &'a [u8],
}

impl<'a> ShortString<'a> {
    /// Decodes a row. `None`: it is another row, or is damaged, which [`Head::from_row`] can tell.
    #[inline]
    pub(crate) fn from_row(row: &'a [u8]) -> Option<ShortString<'a>> {
        let (&[format, kind, flags], mut rest) = row.split_first_chunk::<3>()?;
        if format != VERSION || kind != Kind::String as u8 {
            return None;
        }
        let mut number = || {
            let (found, after) = rest.split_first_chunk::<8>()?;
            rest = after;
            Some(u64::from_be_bytes(*found))
        };
        let version = number()?;
        let deadline = match flags {
            0 => None,
            EXPIRES => Some(Deadline::at(number()?)),
            _ if flags == EXPIRES | DATED => Some(Deadline {
                log_ms: number()?,
                unix_ms: Some(number()?),
            }),
            _ => return None,
        };
        (rest.len() <= PIECE_BYTES).then_some(ShortString {
            version,
            deadline,
            value: rest,
        })
    }
}

/// Decodes the row of a key. A row that cannot be decoded is damage.
pub fn head(rows: &Rows, row: &Bytes) -> Result<Head, StoreError> {
    Head::from_row(row).map_err(|reason| rows.damaged(reason))
}

/// Reads a piece of a value of `len` bytes. A piece of another length is damage.
pub fn piece(
    rows: &Rows,
    shard: ShardId,
    incarnation: ConfigNum,
    key: &[u8],
    number: u32,
    len: usize,
) -> Result<Bytes, StoreError> {
    let row = keys::piece(shard, incarnation, key, number);
    match rows.get(&row)? {
        Some(piece) if piece.len() == span(number, len).len() => Ok(piece),
        found => {
            let found = found.map_or("is missing".into(), |p| format!("has {} bytes", p.len()));
            Err(rows.damaged(format_args!(
                "piece {number} of a value of {len} bytes, under {row:02x?}: it {found}"
            )))
        }
    }
}
