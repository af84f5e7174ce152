//! The history of client operations that the linearizability checker judges: calls, answers and the
//! moments of both. Also helpers that clip long values for display.

use bytes::Bytes;
use std::collections::BTreeMap;
use std::fmt::Write;

/// How a command has ended.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum End {
    /// It may take effect at any time after its call, or never.
    #[default]
    Unknown,
    /// Its client was told that it has had no effect.
    Refused,
    /// It was answered at this time (µs).
    Done(u64),
}

/// Characters shown of a key or value.
const SHOWN: usize = 120;

/// An operation that a client called.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Call {
    /// Reads the value.
    Get,
    /// Sets the value.
    Put(Bytes),
    /// Appends to the value; a missing key counts as empty.
    Append(Bytes),
    /// Removes the key.
    Delete,
    /// Compares and sets: the expected and the new value; `None` is "no such key".
    Cas(Option<Bytes>, Option<Bytes>),
    /// Sets the value if the key exists.
    Replace(Bytes),
    /// Sets the value, or removes the key (`None`), and returns the value before.
    Swap(Option<Bytes>),
    /// Adds to a decimal number; a missing key counts as 0.
    Add(i64),
    /// Writes over the beginning of the value. No value of such a key is longer than this one.
    Overwrite(Bytes),
    /// Sets the value with a deadline: the key stays at least this long (ms), unless it is changed.
    PutFor(Bytes, u64),
    /// The same, if there is no such key.
    CreateFor(Bytes, u64),
    /// Gives the key, if it exists, a deadline: it stays at least this long (ms).
    Expire(u64),
    /// Removes the key's deadline.
    Persist,
}

/// The answer that the client got.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Answer {
    /// To a Get: the value, or `None` without the key. To a Swap: the same, as it was before.
    Value(Option<Bytes>),
    /// To a Put.
    Written,
    /// To an Append or an Overwrite: the length of the value afterwards, in bytes.
    Length(u64),
    /// To a Delete: whether the key existed.
    Deleted(bool),
    /// To a Cas, or any other call that depends on the present state: whether it took effect.
    Swapped(bool),
    /// To an Add: the sum.
    Sum(i64),
}

/// One operation on one key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Operation {
    /// Number of the client.
    pub client: u64,
    /// The operation.
    pub call: Call,
    /// Time of the call, in any unit that all operations share.
    pub called: u64,
    /// Time of the answer, and the answer. `None`: the outcome is unknown; the operation may take
    /// effect at any later moment, or never.
    pub returned: Option<(u64, Answer)>,
}

/// All operations, by key.
#[derive(Clone, Debug, Default)]
pub struct History {
    keys: BTreeMap<Bytes, Vec<Operation>>,
}

impl History {
    /// Adds an operation. Leave out operations that certainly had no effect.
    pub fn add(&mut self, key: &[u8], operation: Operation) {
        self.keys
            .entry(Bytes::copy_from_slice(key))
            .or_default()
            .push(operation);
    }

    /// The operations of each key.
    pub fn keys(&self) -> impl Iterator<Item = (&Bytes, &Vec<Operation>)> {
        self.keys.iter()
    }

    /// Number of operations.
    pub fn len(&self) -> usize {
        self.keys.values().map(Vec::len).sum()
    }

    /// Whether nothing was recorded.
    pub fn is_empty(&self) -> bool {
        self.keys.is_empty()
    }
}

/// Clips a text to the first 120 characters and names its full length.
pub fn clip(text: String) -> String {
    match text.char_indices().nth(SHOWN) {
        Some((at, _)) => format!("{}… ({} bytes)", &text[..at], text.len()),
        None => text,
    }
}

/// Clips bytes in the same way. They are shown as UTF-8.
pub fn clip_bytes(bytes: &[u8]) -> String {
    // A character has at most four bytes.
    let beginning = &bytes[..bytes.len().min(4 * SHOWN + 4)];
    let text = String::from_utf8_lossy(beginning);
    match text.char_indices().nth(SHOWN) {
        Some((at, _)) => format!("{}… ({} bytes)", &text[..at], bytes.len()),
        None => text.into_owned(),
    }
}

/// The debug form of a value, clipped. Formatting stops at the limit, so that a long value costs no
/// more than a short one.
pub fn short(value: &impl std::fmt::Debug) -> String {
    let mut beginning = Beginning {
        text: String::new(),
        room: SHOWN,
    };
    match write!(beginning, "{value:?}") {
        Ok(()) => beginning.text,
        Err(_) => beginning.text + "…",
    }
}

/// A writer that takes a fixed number of characters and then fails.
struct Beginning {
    text: String,
    room: usize,
}

impl Write for Beginning {
    fn write_str(&mut self, s: &str) -> std::fmt::Result {
        for c in s.chars() {
            self.room = self.room.checked_sub(1).ok_or(std::fmt::Error)?;
            self.text.push(c);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_values_are_shown_by_their_beginning() {
        assert_eq!(short(&"ab"), "\"ab\"");
        let long = short(&vec![7u8; 300_000]);
        assert_eq!(long.chars().count(), SHOWN + 1);
        assert!(long.starts_with("[7, 7, ") && long.ends_with('…'), "{long}");
        let whole = "é".repeat(SHOWN);
        assert_eq!(clip_bytes(whole.as_bytes()), whole);
        let long = "é".repeat(100_000);
        let shown = format!("{whole}… (200000 bytes)");
        assert_eq!(clip_bytes(long.as_bytes()), shown);
        assert_eq!(short(&"é".repeat(SHOWN - 2)).chars().count(), SHOWN);
    }
}
