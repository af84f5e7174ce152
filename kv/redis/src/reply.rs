//! Replies, and their bytes in both versions of the protocol (RESP2, RESP3).

use bytes::{BufMut, Bytes, BytesMut};
use serde::{Deserialize, Serialize};

/// The bytes that a reply's size counts for each element, besides its content.
const FRAMING: usize = 16;

/// Version of the protocol that a connection speaks; `HELLO` changes it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Protocol {
    /// RESP2, from the first byte on.
    #[default]
    V2,
    /// RESP3.
    V3,
}

/// A reply. Kinds that only RESP3 has become the RESP2 kind that Redis sends in their place.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Reply {
    /// `+OK` and other words.
    Simple(String),
    /// An error: its code and text, without the `-`.
    Error(String),
    /// A number.
    Integer(i64),
    /// Bytes.
    Bulk(Bytes),
    /// No value.
    Null,
    /// No array: RESP2 has a null of its own for it.
    NullArray,
    /// A list.
    Array(Vec<Reply>),
    /// A number with a fraction, as text. RESP2: bytes.
    Double(String),
    /// True or false. RESP2: 1 or 0.
    Boolean(bool),
    /// Pairs. RESP2: a list of keys and values in turn.
    Map(Vec<(Reply, Reply)>),
    /// A list without an order. RESP2: a list.
    Set(Vec<Reply>),
    /// Text for people. RESP2: bytes.
    Text(String),
    /// A moment, as its distance in milliseconds of log time from the state that was read. Whoever
    /// sends the reply knows the time of day, and replaces this by [`Reply::at`].
    Moment {
        /// Milliseconds, negative in the past.
        remaining_ms: i64,
        /// Unix time in seconds is asked for, else in milliseconds.
        seconds: bool,
    },
    /// The time that is left until a time of day, from a keyspace whose own time of day stands
    /// still. It is replaced like a [`Reply::Moment`]. Level 6.
    Until {
        /// Milliseconds since 1970.
        unix_ms: i64,
        /// Seconds are asked for, else milliseconds.
        seconds: bool,
    },
}

impl Reply {
    /// `+OK`.
    pub fn ok() -> Reply {
        Reply::Simple("OK".into())
    }

    /// An error with the code that has no meaning of its own.
    pub fn error(text: impl std::fmt::Display) -> Reply {
        Reply::Error(format!("ERR {text}"))
    }

    /// Bytes, or no value.
    pub fn value(value: Option<Bytes>) -> Reply {
        value.map_or(Reply::Null, Reply::Bulk)
    }

    /// A number; of anything that counts.
    pub fn count(count: usize) -> Reply {
        Reply::Integer(count as i64)
    }

    /// Bytes of text.
    pub fn bulk(text: impl Into<Vec<u8>>) -> Reply {
        Reply::Bulk(text.into().into())
    }

    /// This reply sent at a time of day (milliseconds since 1970).
    pub fn at(self, unix_ms: i64) -> Reply {
        // Redis rounds to the nearest second.
        let number = |ms: i64, seconds| match seconds {
            true => Reply::Integer(ms.saturating_add(500) / 1000),
            false => Reply::Integer(ms),
        };
        match self {
            Reply::Moment {
                remaining_ms,
                seconds,
            } => number(unix_ms.saturating_add(remaining_ms), seconds),
            Reply::Until {
                unix_ms: end,
                seconds,
            } => number(end.saturating_sub(unix_ms).max(0), seconds),
            Reply::Array(replies) => {
                Reply::Array(replies.into_iter().map(|reply| reply.at(unix_ms)).collect())
            }
            other => other,
        }
    }

    /// Bytes that it takes on the wire at most, about.
    #[inline]
    pub fn size(&self) -> usize {
        match self {
            Reply::Bulk(bytes) => FRAMING + bytes.len(),
            other => other.measure(&mut false),
        }
    }

    /// Its [size](Reply::size), if it can be sent as it is. `None`: it has an error, which a server
    /// counts, or has yet to be [given its time of day](Reply::at).
    #[inline]
    pub fn size_if_final(&self) -> Option<usize> {
        let mut is_final = true;
        let size = self.measure(&mut is_final);
        is_final.then_some(size)
    }

    /// Returns its size, and clears `is_final` if it has an error or depends on the time of day.
    fn measure(&self, is_final: &mut bool) -> usize {
        // Most elements are bytes, and need no call.
        let mut of_element = |element: &Reply| match element {
            Reply::Bulk(bytes) => FRAMING + bytes.len(),
            other => other.measure(is_final),
        };
        let content = match self {
            Reply::Simple(text) | Reply::Double(text) | Reply::Text(text) => text.len(),
            Reply::Bulk(bytes) => bytes.len(),
            Reply::Array(replies) | Reply::Set(replies) => replies.iter().map(of_element).sum(),
            Reply::Map(pairs) => pairs
                .iter()
                .map(|(key, value)| of_element(key) + of_element(value))
                .sum(),
            Reply::Integer(_) | Reply::Null | Reply::NullArray | Reply::Boolean(_) => 0,
            Reply::Error(text) => {
                *is_final = false;
                text.len()
            }
            Reply::Moment { .. } | Reply::Until { .. } => {
                *is_final = false;
                0
            }
        };
        FRAMING + content
    }

    /// Writes a list that answers no request. RESP2 has no mark for that.
    pub fn write_push(items: &[Reply], protocol: Protocol, out: &mut BytesMut) {
        let mark = if protocol == Protocol::V3 { b'>' } else { b'*' };
        list(out, mark, items, protocol);
    }

    /// Writes it.
    pub fn write(&self, protocol: Protocol, out: &mut BytesMut) {
        let v3 = protocol == Protocol::V3;
        match self {
            Reply::Simple(text) => line(out, b'+', text.as_bytes()),
            Reply::Error(text) => {
                out.put_u8(b'-');
                // A line ends an error, so its text has none.
                out.extend(text.bytes().map(|byte| {
                    if matches!(byte, b'\r' | b'\n') {
                        b' '
                    } else {
                        byte
                    }
                }));
                out.put_slice(b"\r\n");
            }
            Reply::Integer(number) => number_line(out, b':', *number),
            Reply::Bulk(bytes) => bulk(out, bytes),
            Reply::Null if v3 => out.put_slice(b"_\r\n"),
            Reply::Null => out.put_slice(b"$-1\r\n"),
            Reply::NullArray if v3 => out.put_slice(b"_\r\n"),
            Reply::NullArray => out.put_slice(b"*-1\r\n"),
            Reply::Array(replies) => list(out, b'*', replies, protocol),
            Reply::Double(text) if v3 => line(out, b',', text.as_bytes()),
            Reply::Double(text) => bulk(out, text.as_bytes()),
            Reply::Boolean(value) if v3 => line(out, b'#', if *value { b"t" } else { b"f" }),
            Reply::Boolean(value) => line(out, b':', if *value { b"1" } else { b"0" }),
            Reply::Map(pairs) => {
                let (mark, count) = if v3 {
                    (b'%', pairs.len())
                } else {
                    (b'*', 2 * pairs.len())
                };
                number_line(out, mark, count);
                for (key, value) in pairs {
                    element(out, key, protocol);
                    element(out, value, protocol);
                }
            }
            Reply::Set(replies) => list(out, if v3 { b'~' } else { b'*' }, replies, protocol),
            Reply::Text(text) if v3 => {
                number_line(out, b'=', text.len() + 4);
                out.put_slice(b"txt:");
                out.put_slice(text.as_bytes());
                out.put_slice(b"\r\n");
            }
            Reply::Text(text) => bulk(out, text.as_bytes()),
            // Only a reply that was not given its time of day.
            Reply::Moment {
                remaining_ms: ms, ..
            }
            | Reply::Until { unix_ms: ms, .. } => number_line(out, b':', *ms),
        }
    }
}

fn line(out: &mut BytesMut, mark: u8, text: &[u8]) {
    out.extend_from_slice(&[mark]);
    out.extend_from_slice(text);
    out.extend_from_slice(b"\r\n");
}

fn number_line(out: &mut BytesMut, mark: u8, number: impl itoa::Integer) {
    line(out, mark, itoa::Buffer::new().format(number).as_bytes());
}

#[inline]
fn bulk(out: &mut BytesMut, bytes: &[u8]) {
    // A header of a fixed length is stored without a call.
    let digit = |unit: usize| b'0' + (bytes.len() / unit % 10) as u8;
    match bytes.len() {
        0..10 => out.extend_from_slice(&[b'$', digit(1), b'\r', b'\n']),
        10..100 => out.extend_from_slice(&[b'$', digit(10), digit(1), b'\r', b'\n']),
        100..1000 => out.extend_from_slice(&[b'$', digit(100), digit(10), digit(1), b'\r', b'\n']),
        len => number_line(out, b'$', len),
    }
    out.extend_from_slice(bytes);
    out.extend_from_slice(b"\r\n");
}

/// Writes an element of a list or a map. Most are bytes, and need no call.
#[inline]
fn element(out: &mut BytesMut, reply: &Reply, protocol: Protocol) {
    match reply {
        Reply::Bulk(bytes) => bulk(out, bytes),
        other => other.write(protocol, out),
    }
}

fn list(out: &mut BytesMut, mark: u8, replies: &[Reply], protocol: Protocol) {
    number_line(out, mark, replies.len());
    for reply in replies {
        element(out, reply, protocol);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_of_any_length_have_that_length_in_their_header() {
        for len in 0..1100 {
            let (text, mut out) = ("x".repeat(len), BytesMut::new());
            Reply::Array(vec![Reply::bulk(text.clone())]).write(Protocol::V2, &mut out);
            assert_eq!(out[..], *format!("*1\r\n${len}\r\n{text}\r\n").as_bytes());
        }
    }

    #[test]
    fn a_reply_is_not_final_with_an_error_or_a_time_at_any_depth() {
        let nested = |reply| {
            let pairs = vec![(Reply::bulk("key"), Reply::Array(vec![reply]))];
            Reply::Array(vec![Reply::Map(pairs), Reply::Null])
        };
        assert_eq!(nested(Reply::ok()).size_if_final(), Some(6 * FRAMING + 5));
        let (remaining_ms, unix_ms, seconds) = (1, 1, true);
        for reply in [
            Reply::error("no"),
            Reply::Moment {
                remaining_ms,
                seconds,
            },
            Reply::Until { unix_ms, seconds },
        ] {
            assert_eq!(reply.size_if_final(), None);
            assert_eq!(nested(reply).size_if_final(), None);
        }
    }
}
