//! The commands in an append-only file, with their offsets.

use super::super::queue::Stop;
use super::super::record::MAX_CONTENT;
use bytes::Bytes;
use kv_admin::foreign::resp::{self, Damage, Reader};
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
                let Some(words) = self.words(line)? else {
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
    fn words(&mut self, first: Vec<u8>) -> Result<Option<Vec<Bytes>>, Stop> {
        let mut reader = Reader::of_command(self.room);
        let take = |reader: &mut Reader, line: Vec<u8>| {
            let text = line.strip_suffix(b"\r\n").unwrap_or_default();
            (reader.line(text, b"\r\n"), line.len())
        };
        // The second is the length of the last line, or of the end of a string.
        let mut last = take(&mut reader, first);
        loop {
            last = match last.0.map_err(|damage| self.damaged(damage, last.1))? {
                resp::Next::Done(command) => {
                    self.room = reader.room;
                    return Ok(Some(resp::words(command)));
                }
                resp::Next::Line => match self.line()? {
                    Some(line) => take(&mut reader, line),
                    None => return Ok(None),
                },
                resp::Next::String(length) => {
                    let mut word = Vec::with_capacity(length.min(BUFFER));
                    let mut rest = self.source.by_ref().take(length as u64);
                    let read = rest.read_to_end(&mut word);
                    self.count(read)?;
                    if word.len() < length {
                        return Ok(None);
                    }
                    (reader.string(word.into()), 2)
                }
            };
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

    /// `back`: how many bytes ago the damage begins.
    fn damaged(&self, damage: Damage, back: usize) -> Stop {
        let what = match damage {
            Damage::Expected(mark) => format!("the file is damaged: expected {mark} and a number"),
            Damage::WrongLength(_) => "the file is damaged: expected the end of an argument".into(),
            Damage::TooLong => {
                format!("a command is damaged, or has more than {MAX_CONTENT} bytes")
            }
        };
        Stop::no(format!("byte {}: {what}", self.offset - back as u64))
    }
}
