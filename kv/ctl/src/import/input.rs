//! The bytes of a file as editors and shells save it: lines with their numbers, and counted bytes.

use encoding_rs::Encoding;
use encoding_rs_rw::{DecodingReader, MalformedError};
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
    /// A byte order mark of UTF-16 makes it read that as UTF-8, and fail where it is damaged. Any
    /// other file stays as it is, since commands may have binary arguments.
    pub fn new(mut source: impl Read + 'static) -> io::Result<Input> {
        // Two bytes are a whole mark of UTF-16, and too few for that of UTF-8.
        let mut first = Vec::new();
        source.by_ref().take(2).read_to_end(&mut first)?;
        let decoder = Encoding::for_bom(&first).map(|(encoding, _)| encoding.new_decoder());
        let source = Cursor::new(first).chain(source);
        let source: Box<dyn Read> = match decoder {
            Some(decoder) => Box::new(DecodingReader::new(BufReader::new(source), decoder)),
            None => Box::new(source),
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

/// What a user is told about an error of an [`Input`].
pub(super) fn unreadable(error: io::Error) -> String {
    match MalformedError::wrapped_in(&error) {
        Some(_) => "the UTF-16 text is damaged".to_owned(),
        None => format!("cannot read the input: {error}"),
    }
}
