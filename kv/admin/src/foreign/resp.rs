//! Reads RESP2 that a Redis or a user has written: replies, append-only files, and files of
//! commands. The caller supplies the lines and the bytes that a [`Reader`] asks for.
//!
//! It is stricter than the parser of the ports, which like Redis does not look at the end of a
//! string: a wrong length would change values unseen.

use bytes::Bytes;
use kv_redis::{Reply, number};

/// The deepest array of a reply.
const MAX_DEPTH: usize = 8;

/// What a reader needs next.
#[derive(Debug, PartialEq)]
pub enum Next {
    /// A line, for [`Reader::line`].
    Line,
    /// So many bytes, for [`Reader::string`]: a string and the end of its line.
    String(usize),
    /// Nothing: the value is complete.
    Done(Reply),
}

/// Why the input cannot be read. The beginning of the next value is not known then.
#[derive(Debug, PartialEq)]
pub enum Damage {
    /// The line is not this character with a number.
    Expected(char),
    /// The strings take more than [`Reader::room`].
    TooLong,
    /// The line does not end behind the string of this length.
    WrongLength(usize),
}

/// Reads one value.
pub struct Reader {
    /// The arrays that are begun, each with its length.
    open: Vec<(Vec<Reply>, usize)>,
    /// It takes only an array of one or more strings.
    is_command: bool,
    /// What has ended the last line. The string behind it must end likewise.
    line_end: &'static [u8],
    /// Bytes of memory that the further strings may take.
    pub room: usize,
}

impl Reader {
    /// A reader of any reply.
    pub fn of_reply() -> Reader {
        Reader {
            is_command: false,
            ..Reader::of_command(usize::MAX)
        }
    }

    /// A reader of a command whose words may take `room` bytes.
    pub fn of_command(room: usize) -> Reader {
        Reader {
            open: Vec::new(),
            is_command: true,
            line_end: b"",
            room,
        }
    }

    /// Takes a line, and the bytes that end it.
    pub fn line(&mut self, line: &[u8], end: &'static [u8]) -> Result<Next, Damage> {
        let due = if self.open.is_empty() { b'*' } else { b'$' };
        let unexpected = Damage::Expected(due.into());
        let Some((&mark, rest)) = line.split_first() else {
            return Err(unexpected);
        };
        let text = || String::from_utf8_lossy(rest).into_owned();
        let value = match (mark, number::integer(rest)) {
            _ if self.is_command && mark != due => return Err(unexpected),
            (b'$', Some(length @ 0..)) => {
                let taken = (length as usize).saturating_add(size_of::<Reply>());
                self.room = self.room.checked_sub(taken).ok_or(Damage::TooLong)?;
                self.line_end = end;
                return Ok(Next::String(length as usize + end.len()));
            }
            (b'*', Some(length @ 1..)) if self.open.len() < MAX_DEPTH => {
                self.open.push((Vec::new(), length as usize));
                return Ok(Next::Line);
            }
            _ if self.is_command => return Err(unexpected),
            (b'+', _) => Reply::Simple(text()),
            (b'-', _) => Reply::Error(text()),
            (b':', Some(number)) => Reply::Integer(number),
            (b'$' | b'*', Some(-1)) => Reply::Null,
            (b'*', Some(0)) => Reply::Array(Vec::new()),
            _ => return Err(unexpected),
        };
        Ok(self.add(value))
    }

    /// Takes the bytes that [`Next::String`] has asked for.
    pub fn string(&mut self, mut bytes: Bytes) -> Result<Next, Damage> {
        let length = bytes.len() - self.line_end.len();
        if !bytes.ends_with(self.line_end) {
            return Err(Damage::WrongLength(length));
        }
        bytes.truncate(length);
        Ok(self.add(Reply::Bulk(bytes)))
    }

    /// The words of a command so far.
    pub fn words(&self) -> &[Reply] {
        self.open.first().map_or(&[], |(words, _)| words)
    }

    fn add(&mut self, mut value: Reply) -> Next {
        while let Some((mut all, length)) = self.open.pop() {
            all.push(value);
            if all.len() < length {
                self.open.push((all, length));
                return Next::Line;
            }
            value = Reply::Array(all);
        }
        Next::Done(value)
    }
}

/// The words of a command that a reader has completed.
pub fn words(command: Reply) -> Vec<Bytes> {
    let Reply::Array(all) = command else {
        return Vec::new();
    };
    let word = |one| match one {
        Reply::Bulk(word) => Some(word),
        _ => None,
    };
    all.into_iter().filter_map(word).collect()
}
