//! The bytes of a file as editors and shells save it: lines with their numbers, and counted bytes.

use std::io::{self, BufRead, BufReader, Cursor, Read};

/// The byte order mark in UTF-8.
const MARK: &[u8] = b"\xef\xbb\xbf";
/// Bytes that one read of the file asks for.
const BUFFER: usize = 256 << 10;

pub(super) struct Input {
    reader: BufReader<Box<dyn Read>>,
    /// The number of the line that the next byte is in.
    pub line: u64,
}

pub(super) struct Line {
    /// Without its end, and without a byte order mark: files that were joined have several.
    pub text: Vec<u8>,
    /// The bytes that end it; none at the end of the file.
    pub end: &'static [u8],
    /// It was longer than the limit, and `text` is its beginning.
    pub is_cut: bool,
}

impl Input {
    /// Fails for a file whose first bytes show that it is something else than text.
    pub fn new(mut source: impl Read + 'static) -> io::Result<Input> {
        let mut first = Vec::new();
        source.by_ref().take(6).read_to_end(&mut first)?;
        let unit: Option<fn([u8; 2]) -> u16> = match first[..] {
            [0xff, 0xfe, 0, 0, ..] | [0, ..] | [_, 0, ..] => {
                return Err(invalid(
                    "it looks like UTF-32, or UTF-16 without a byte order mark: save it as UTF-8",
                ));
            }
            [0xff, 0xfe, ..] => Some(u16::from_le_bytes),
            [0xfe, 0xff, ..] => Some(u16::from_be_bytes),
            _ => None,
        };
        let source = Cursor::new(first).chain(source);
        let source: Box<dyn Read> = match unit {
            None => Box::new(source),
            Some(unit) => Box::new(Utf16 {
                source: BufReader::with_capacity(BUFFER, source),
                unit,
            }),
        };
        let reader = BufReader::with_capacity(BUFFER, source);
        Ok(Input { reader, line: 1 })
    }

    /// The next line, of which at most `limit` bytes are kept. `None` at the end of the file.
    pub fn read_line(&mut self, limit: usize) -> io::Result<Option<Line>> {
        let (mut text, mut is_cut) = (Vec::new(), false);
        let end: &[u8] = loop {
            let buffer = self.reader.fill_buf()?;
            if buffer.is_empty() && text.is_empty() {
                return Ok(None);
            } else if buffer.is_empty() {
                break b"";
            }
            let found = buffer.iter().position(|byte| matches!(byte, b'\n' | b'\r'));
            let length = found.unwrap_or(buffer.len());
            let kept = length.min(limit - text.len());
            text.extend_from_slice(&buffer[..kept]);
            is_cut |= kept < length;
            let end = found.map(|at| buffer[at]);
            self.reader.consume(length + usize::from(end.is_some()));
            match end {
                None => {}
                Some(b'\n') => break b"\n",
                Some(_) if self.reader.fill_buf()?.first() != Some(&b'\n') => break b"\r",
                Some(_) => {
                    self.reader.consume(1);
                    break b"\r\n";
                }
            }
        };
        self.line += 1;
        if text.starts_with(MARK) {
            text.drain(..MARK.len());
        }
        Ok(Some(Line { text, end, is_cut }))
    }

    /// The next `length` bytes; fewer at the end of the file.
    pub fn read_bytes(&mut self, length: usize) -> io::Result<Vec<u8>> {
        let mut bytes = Vec::with_capacity(length);
        self.reader
            .by_ref()
            .take(length as u64)
            .read_to_end(&mut bytes)?;
        self.line += bytes.iter().filter(|byte| **byte == b'\n').count() as u64;
        Ok(bytes)
    }
}

fn invalid(why: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, why)
}

/// Reads UTF-16, which Windows PowerShell writes, as UTF-8. A buffer has at least four bytes.
struct Utf16<R> {
    source: BufReader<R>,
    unit: fn([u8; 2]) -> u16,
}

impl<R: Read> Utf16<R> {
    fn unit(&mut self) -> io::Result<u16> {
        let mut pair = [0; 2];
        match self.source.read_exact(&mut pair) {
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => {
                Err(invalid("the UTF-16 text ends within a character"))
            }
            read => read.map(|()| (self.unit)(pair)),
        }
    }
}

impl<R: Read> Read for Utf16<R> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        let mut filled = 0;
        while out.len() - filled >= 4 && !self.source.fill_buf()?.is_empty() {
            let first = self.unit()?;
            let second = (0xd800..0xdc00).contains(&first).then(|| self.unit());
            let units = [first].into_iter().chain(second.transpose()?);
            let decoded = char::decode_utf16(units).next().and_then(Result::ok);
            let character = decoded.ok_or_else(|| invalid("the UTF-16 text is damaged"))?;
            filled += character.encode_utf8(&mut out[filled..]).len();
            // So an error belongs to the line in which it is.
            if character == '\n' {
                break;
            }
        }
        Ok(filled)
    }
}
