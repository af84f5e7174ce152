//! The entries of an RDB file whose bytes come in parts. Memory holds one entry at a time.

use super::MAX_CONTENT;
use crate::table::shown_start;
use bytes::Bytes;
use kv_redis::dump;
use kv_redis::dump::file::{self, Dialect, Entry, Flaw, HEADER};

/// Bytes that are asked for at a time, at least.
const BUFFER: usize = 1 << 20;

/// A reader at the start of a file.
#[derive(Default)]
pub struct Entries {
    /// Known behind the header.
    dialect: Option<Dialect>,
    /// Bytes of the file. Those before `start` are done with.
    window: Vec<u8>,
    start: usize,
    /// That of `start` in the file.
    offset: u64,
    /// The checksum of all before that.
    sum: u64,
}

/// What the bytes so far begin with.
pub enum Next {
    /// An entry.
    Entry(Box<Entry>),
    /// Too little for one: call [`Entries::room`]. The text is the error if the file has no more.
    Lacks(String),
}

impl Entries {
    /// Takes the next entry.
    ///
    /// # Errors
    /// The text names the offset of the damage.
    pub fn take(&mut self) -> Result<Next, String> {
        let Some(dialect) = self.dialect else {
            let expected = "byte 0: expected REDIS or VALKEY, and a version".to_owned();
            if self.window.len() < HEADER {
                return Ok(Next::Lacks(expected));
            }
            self.dialect = Some(Dialect::of(&self.window).ok_or(expected)?);
            self.pass(HEADER, HEADER);
            return self.take();
        };
        let (entry, len) = match file::entry(&self.window[self.start..], dialect, MAX_CONTENT) {
            Ok(found) => found,
            Err((Flaw::Cut, key)) if self.window.len() - self.start > MAX_CONTENT => {
                return Err(self.explain(Flaw::TooLarge, key));
            }
            Err((Flaw::Cut, key)) => return Ok(Next::Lacks(self.explain(Flaw::Cut, key))),
            Err((flaw, key)) => return Err(self.explain(flaw, key)),
        };
        let stated = match entry {
            Entry::End(sum) => sum,
            _ => None,
        };
        self.pass(len, len - stated.map_or(0, |sum| size_of_val(&sum)));
        match stated {
            Some(sum @ 1..) if sum != self.sum => Err(format!(
                "bytes 0 to {}: the checksum does not match, so the file is damaged",
                self.offset - 1
            )),
            _ => Ok(Next::Entry(entry.into())),
        }
    }

    fn pass(&mut self, len: usize, summed: usize) {
        self.sum = dump::add_to_checksum(self.sum, &self.window[self.start..][..summed]);
        (self.start, self.offset) = (self.start + len, self.offset + len as u64);
    }

    /// Where to append further bytes, and how many. They double those of the next entry, so that
    /// parsing it anew costs no more than once again.
    pub fn room(&mut self) -> (&mut Vec<u8>, usize) {
        self.window.drain(..std::mem::take(&mut self.start));
        let (had, more) = (self.window.len(), self.window.len().max(BUFFER));
        self.window.shrink_to(had + more);
        self.window.reserve_exact(more);
        (&mut self.window, more)
    }

    /// The number of bytes that it has been given.
    pub fn given(&self) -> u64 {
        self.offset + (self.window.len() - self.start) as u64
    }

    /// Those behind the last entry that was taken, and their offset.
    pub fn rest(mut self) -> (Vec<u8>, u64) {
        (self.window.split_off(self.start), self.offset)
    }

    fn explain(&self, flaw: Flaw, key: Option<Bytes>) -> String {
        let subject = key.map_or("the entry".into(), |key| {
            format!("the key {}", shown_start(&key))
        });
        let why = match flaw {
            Flaw::Cut => format!("is cut off: the file has only {} bytes", self.given()),
            Flaw::TooLarge => {
                format!("is damaged, or takes more than {MAX_CONTENT} bytes of memory")
            }
            Flaw::Unknown(kind) => {
                format!("has the type {kind}, which Holdfast does not know and cannot skip")
            }
            Flaw::Damaged => "is damaged".into(),
        };
        format!("byte {}: {subject} {why}", self.offset)
    }
}
