//! The commands in an append-only file, with their offsets.

use super::super::queue::Stop;
use super::super::record::MAX_CONTENT;
use bytes::Bytes;
use kv_redis::number::integer;
use std::io::{self, BufRead, BufReader, Read};

/// Bytes that one read of the file asks for.
const BUFFER: usize = 256 << 10;
/// Most bytes of a line with a length, or with a note such as `#TS:1700000000`.
const MAX_LINE: u64 = 1024;

pub(super) struct Commands {
    source: BufReader<Box<dyn Read + Send>>,
    offset: u64,
    /// Bytes that the command or transaction which is being read may still have.
    room: usize,
}

pub(super) enum Next {
    /// One command, or those of a transaction, behind their offset. None has no words.
    Commands(u64, Vec<Vec<Bytes>>),
    /// The file ends within those that begin at this offset.
    Torn(u64),
    End,
}

impl Commands {
    pub fn new(source: Box<dyn Read + Send>, offset: u64) -> Commands {
        Commands {
            source: BufReader::with_capacity(BUFFER, source),
            offset,
            room: 0,
        }
    }

    pub fn next(&mut self) -> Result<Next, Stop> {
        let (start, mut all, mut is_queued) = (self.offset, Vec::new(), false);
        self.room = MAX_CONTENT;
        loop {
            let Some(line) = self.line()? else {
                return Ok(if self.offset == start {
                    Next::End
                } else {
                    Next::Torn(start)
                });
            };
            if !line.starts_with(b"#") {
                let Some(words) = self.words(&line)? else {
                    return Ok(Next::Torn(start));
                };
                match &words[0].to_ascii_lowercase()[..] {
                    b"multi" => is_queued = true,
                    b"exec" => is_queued = false,
                    _ => all.push(words),
                }
            }
            if !is_queued {
                return Ok(Next::Commands(start, all));
            }
        }
    }

    /// With its end. `None`: the file ends first.
    fn line(&mut self) -> Result<Option<Vec<u8>>, Stop> {
        let mut line = Vec::new();
        let read = self
            .source
            .by_ref()
            .take(MAX_LINE)
            .read_until(b'\n', &mut line);
        self.count(read)?;
        Ok((line.ends_with(b"\n") || line.len() as u64 == MAX_LINE).then_some(line))
    }

    /// Those of the command that begins with a line.
    fn words(&mut self, first: &[u8]) -> Result<Option<Vec<Bytes>>, Stop> {
        let mut words = Vec::new();
        for _ in 0..self.length(first, b'*', 1)? {
            let Some(line) = self.line()? else {
                return Ok(None);
            };
            let len = self.length(&line, b'$', 0)?;
            let large = || {
                Stop::no(format!(
                    "byte {}: a command is damaged, or has more than {MAX_CONTENT} bytes",
                    self.offset
                ))
            };
            self.room = self
                .room
                .checked_sub(len.saturating_add(size_of::<Bytes>()))
                .ok_or_else(large)?;
            let mut word = Vec::with_capacity((len + 2).min(BUFFER));
            let read = self
                .source
                .by_ref()
                .take(len as u64 + 2)
                .read_to_end(&mut word);
            self.count(read)?;
            match word.get(len..) {
                Some(b"\r\n") => words.push(Bytes::from(word).slice(..len)),
                Some([_, _]) => return Err(self.damaged(2, "the end of an argument")),
                _ => return Ok(None),
            }
        }
        Ok(Some(words))
    }

    /// The number in the line that was read last.
    fn length(&self, line: &[u8], mark: u8, least: i64) -> Result<usize, Stop> {
        let digits = line
            .strip_prefix(&[mark])
            .and_then(|rest| rest.strip_suffix(b"\r\n"));
        match digits.and_then(integer) {
            Some(number) if number >= least => Ok(number as usize),
            _ => Err(self.damaged(line.len(), &format!("{} and a number", char::from(mark)))),
        }
    }

    fn count(&mut self, read: io::Result<usize>) -> Result<(), Stop> {
        let unreadable = |error| {
            Stop::no(format!(
                "byte {}: cannot read the input: {error}",
                self.offset
            ))
        };
        self.offset += read.map_err(unreadable)? as u64;
        Ok(())
    }

    fn damaged(&self, back: usize, expected: &str) -> Stop {
        Stop::no(format!(
            "byte {}: the file is damaged: expected {expected}",
            self.offset - back as u64
        ))
    }
}
