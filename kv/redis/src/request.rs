//! Requests on the wire: arrays of bulk strings, or lines typed by hand (Redis protocol
//! specification, "Sending commands to a Redis server" and "Inline commands").

use bytes::{Buf, Bytes, BytesMut};

/// What a connection may send. Beyond a limit the parser fails, and [may go on](Parser::goes_on).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// Arguments of one request, the command's name included.
    pub arguments: usize,
    /// Bytes of one argument.
    pub argument_bytes: usize,
}

impl Limits {
    /// For a client that must authenticate and has not: Redis allows as much as `HELLO` and `AUTH`
    /// need.
    pub const UNAUTHENTICATED: Limits = Limits {
        arguments: 10,
        argument_bytes: 16 << 10,
    };
}

/// Bytes of an inline request, or of a length that does not end.
pub const MAX_LINE: usize = 64 << 10;

/// Arguments for which there is room before they arrive.
const FEW_ARGUMENTS: usize = 16;

/// The one command whose refusal concerns later requests outside a transaction.
const WATCH: &[u8] = b"watch";

/// The limits of Redis. What exceeds them is taken for bytes that make no sense.
const SENSIBLE: Limits = Limits {
    arguments: i32::MAX as usize,
    argument_bytes: 512 << 20,
};

/// Why bytes are not a request. The text begins as Redis's.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProtocolError {
    /// A line without an end.
    LongInline,
    /// The number of arguments does not end.
    LongCount,
    /// The length of an argument does not end.
    LongLength,
    /// The number of arguments is no number.
    Count,
    /// It is this, and above that limit.
    ManyArguments(i64, usize),
    /// The length of an argument is no number, or negative.
    Length,
    /// It is this, and above that limit.
    LongArgument(i64, usize),
    /// An argument does not begin with `$`, but with this byte.
    Argument(u8),
    /// More arguments than a client may send before it is authenticated.
    UnauthenticatedCount,
    /// A longer argument than a client may send before it is authenticated.
    UnauthenticatedLength,
    /// A quote in an inline request is not closed, or something follows one that is.
    Quotes,
}

impl std::fmt::Display for ProtocolError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Protocol error: ")?;
        f.write_str(match self {
            ProtocolError::LongInline => {
                return write!(f, "too big inline request: the limit is {MAX_LINE} bytes");
            }
            ProtocolError::LongCount => "too big mbulk count string",
            ProtocolError::LongLength => "too big bulk count string",
            ProtocolError::Count => "invalid multibulk length",
            ProtocolError::Length => "invalid bulk length",
            ProtocolError::ManyArguments(count, limit) => {
                return write!(
                    f,
                    "invalid multibulk length: {count} arguments, and the limit is {limit}"
                );
            }
            ProtocolError::LongArgument(bytes, limit) => {
                return write!(
                    f,
                    "invalid bulk length: {bytes} bytes, and the limit is {limit}"
                );
            }
            ProtocolError::Argument(found) => {
                return write!(f, "expected '$', got '{}'", char::from(*found));
            }
            ProtocolError::UnauthenticatedCount => "unauthenticated multibulk length",
            ProtocolError::UnauthenticatedLength => "unauthenticated bulk length",
            ProtocolError::Quotes => "unbalanced quotes in request",
        })
    }
}

/// Takes requests out of a connection's bytes. What was read of a request that is not complete is
/// not read again, so the cost is linear however the bytes arrive.
#[derive(Debug, Default)]
pub struct Parser {
    /// Arguments of the request in progress.
    arguments: Vec<Bytes>,
    /// Their memory, bytes.
    held: usize,
    /// How many are missing; 0 between requests.
    missing: usize,
    /// Length of the argument in progress, when it is known.
    length: Option<usize>,
    /// Bytes at the beginning of the buffer in which no end of a line was found.
    searched: usize,
    /// Arguments are dropped as they arrive.
    skips: bool,
    /// The request in progress was refused, and is passed over.
    drops: bool,
    /// See [`Parser::has_dropped_watch`].
    has_dropped_watch: bool,
}

impl Parser {
    /// The next request: its arguments, the command's name first. `None` when more bytes are
    /// needed. An empty request is skipped, as Redis does.
    ///
    /// # Errors
    /// A request exceeds a limit, or the connection's bytes make no sense from here on.
    pub fn next(
        &mut self,
        buffer: &mut BytesMut,
        limits: Limits,
    ) -> Result<Option<Vec<Bytes>>, ProtocolError> {
        loop {
            if self.missing == 0 {
                match buffer.first() {
                    None => return Ok(None),
                    Some(b'*') => {
                        let Some(count) = self.number(buffer, ProtocolError::LongCount)? else {
                            return Ok(None);
                        };
                        let Some(count) = count.filter(|count| *count <= limits.arguments as i64)
                        else {
                            return Err(match (count, limits == Limits::UNAUTHENTICATED) {
                                (Some(_), true) => ProtocolError::UnauthenticatedCount,
                                (Some(count), _) => {
                                    if count <= SENSIBLE.arguments as i64 {
                                        self.missing = count as usize;
                                        self.drop_request();
                                        self.has_dropped_watch = may_begin_with_watch(buffer);
                                    }
                                    ProtocolError::ManyArguments(count, limits.arguments)
                                }
                                (None, _) => ProtocolError::Count,
                            });
                        };
                        self.missing = usize::try_from(count).unwrap_or(0);
                        // The number is a claim: memory is taken as arguments arrive.
                        self.arguments.reserve(self.missing.min(FEW_ARGUMENTS));
                        continue;
                    }
                    Some(_) => match self.inline(buffer)? {
                        Some(arguments) if arguments.is_empty() => continue,
                        request => return Ok(request),
                    },
                }
            }
            let mut length = match self.length {
                Some(length) => length,
                None => match buffer.first() {
                    None => return Ok(None),
                    Some(b'$') => {
                        let Some(length) = self.number(buffer, ProtocolError::LongLength)? else {
                            return Ok(None);
                        };
                        let limits = if self.drops { SENSIBLE } else { limits };
                        let fits =
                            |length: &i64| (0..=limits.argument_bytes as i64).contains(length);
                        let Some(fitting) = length.filter(fits) else {
                            self.drops = false;
                            return Err(match (length, limits == Limits::UNAUTHENTICATED) {
                                (Some(1..), true) => ProtocolError::UnauthenticatedLength,
                                (Some(bytes @ 1..), _) => {
                                    if bytes <= SENSIBLE.argument_bytes as i64 {
                                        self.length = Some(bytes as usize);
                                        self.drop_request();
                                    }
                                    ProtocolError::LongArgument(bytes, limits.argument_bytes)
                                }
                                _ => ProtocolError::Length,
                            });
                        };
                        *self.length.insert(fitting as usize)
                    }
                    Some(other) => return Err(ProtocolError::Argument(*other)),
                },
            };
            let skips = self.skips || self.drops;
            if skips {
                let arrived = length.min(buffer.len());
                buffer.advance(arrived);
                length -= arrived;
                self.length = Some(length);
            }
            // Redis does not look at the two bytes that end an argument either.
            if buffer.len() < length + 2 {
                return Ok(None);
            }
            if !skips {
                self.held += length + size_of::<Bytes>();
                self.arguments.push(buffer.split_to(length).freeze());
            }
            buffer.advance(2);
            self.length = None;
            self.missing -= 1;
            if self.missing == 0 && !std::mem::take(&mut self.drops) {
                self.held = 0;
                return Ok(Some(std::mem::take(&mut self.arguments)));
            }
        }
    }

    /// Takes back the list of a request's arguments, so that the next needs no new one.
    pub fn reuse(&mut self, mut arguments: Vec<Bytes>) {
        if self.arguments.capacity() == 0 && arguments.capacity() <= FEW_ARGUMENTS {
            arguments.clear();
            self.arguments = arguments;
        }
    }

    /// From now on requests are only told apart, which takes no memory: an array is returned
    /// without its arguments.
    pub fn skip_arguments(&mut self) {
        (self.skips, self.arguments, self.held) = (true, Vec::new(), 0);
    }

    /// Passes over the rest of the request in progress, if there is one. It is not returned.
    pub fn drop_request(&mut self) {
        if !self.drops {
            self.has_dropped_watch = match self.arguments.first() {
                Some(name) => name.eq_ignore_ascii_case(WATCH),
                None => self.length.is_none_or(|length| length == WATCH.len()),
            };
        }
        (self.drops, self.arguments, self.held) = (self.missing > 0, Vec::new(), 0);
    }

    /// Whether the last request that was passed over is a `WATCH`, or may be one because its name
    /// had not arrived. The next transaction must not run without the guard of such a request.
    pub fn has_dropped_watch(&self) -> bool {
        self.has_dropped_watch
    }

    /// Whether further requests can be told apart after this error, which was its last.
    pub fn goes_on(&self, error: ProtocolError) -> bool {
        use ProtocolError::{LongArgument, ManyArguments};
        self.drops && matches!(error, ManyArguments(..) | LongArgument(..))
    }

    /// Whether a request has begun whose first bytes are no longer in the buffer.
    pub fn is_within_request(&self) -> bool {
        self.missing > 0
    }

    /// Bytes of the argument in progress that have not arrived, its end included: how much to read
    /// at least.
    pub fn wanted(&self, buffer: &BytesMut) -> usize {
        let length = self.length.filter(|_| !self.skips && !self.drops);
        let length = length.map_or(0, |length| length + 2);
        length.saturating_sub(buffer.len())
    }

    /// Arguments of the request in progress: memory that the connection takes besides its buffer.
    pub fn held(&self) -> usize {
        self.held
    }

    /// The end of the first line, if it has arrived.
    fn line(
        &mut self,
        buffer: &BytesMut,
        end: u8,
        error: ProtocolError,
    ) -> Result<Option<usize>, ProtocolError> {
        let found = buffer[self.searched..].iter().position(|byte| *byte == end);
        match found.map(|at| self.searched + at) {
            // The limit holds for a line that arrived at once, too: pieces make no difference.
            Some(at) if at <= MAX_LINE => {
                self.searched = 0;
                Ok(Some(at))
            }
            None if buffer.len() <= MAX_LINE => {
                self.searched = buffer.len();
                Ok(None)
            }
            _ => Err(error),
        }
    }

    /// The number of a line such as `*3`. `Some(None)`: it is no number.
    fn number(
        &mut self,
        buffer: &mut BytesMut,
        error: ProtocolError,
    ) -> Result<Option<Option<i64>>, ProtocolError> {
        let Some(end) = self.line(buffer, b'\r', error)? else {
            return Ok(None);
        };
        if buffer.len() < end + 2 {
            self.searched = end;
            return Ok(None);
        }
        let number = crate::number::integer(&buffer[1..end]);
        buffer.advance(end + 2);
        Ok(Some(number))
    }

    fn inline(&mut self, buffer: &mut BytesMut) -> Result<Option<Vec<Bytes>>, ProtocolError> {
        let Some(end) = self.line(buffer, b'\n', ProtocolError::LongInline)? else {
            return Ok(None);
        };
        let line = buffer.split_to(end + 1);
        let line = &line[..end];
        let line = line.strip_suffix(b"\r").unwrap_or(line);
        words(line).map(Some).ok_or(ProtocolError::Quotes)
    }
}

/// Whether the first argument in a buffer is `WATCH`, as far as it has arrived.
fn may_begin_with_watch(buffer: &[u8]) -> bool {
    let mut pairs = b"$5\r\n".iter().chain(WATCH).zip(buffer);
    pairs.all(|(expected, found)| expected.eq_ignore_ascii_case(found))
}

/// Splits a line into words as a shell would: "double quotes" with `\n`, `\r`, `\t`, `\b`, `\a`,
/// `\xHH` and escaped characters, 'single quotes' with `\'`. `None` when a quote is not closed, or
/// a closing one is not followed by white space.
pub fn words(line: &[u8]) -> Option<Vec<Bytes>> {
    let mut words = Vec::new();
    let mut rest = line;
    loop {
        rest = rest.trim_ascii_start();
        // `isspace` of the C locale counts the vertical tab too.
        while let [0x0b, tail @ ..] = rest {
            rest = tail.trim_ascii_start();
        }
        if rest.is_empty() || rest[0] == 0 {
            return Some(words);
        }
        let (word, tail) = word(rest)?;
        words.push(word.into());
        rest = tail;
    }
}

fn is_space(byte: u8) -> bool {
    byte.is_ascii_whitespace() || byte == 0x0b
}

/// The first word of a line that begins with one, and what follows it.
fn word(mut rest: &[u8]) -> Option<(Vec<u8>, &[u8])> {
    let mut word = Vec::new();
    loop {
        match rest {
            [] | [0, ..] => return Some((word, rest)),
            [byte, ..] if is_space(*byte) => return Some((word, rest)),
            [quote @ (b'"' | b'\''), tail @ ..] => {
                rest = quoted(*quote, tail, &mut word)?;
                // What follows a quoted part must be white space or the end.
                if rest.first().is_some_and(|byte| !is_space(*byte)) {
                    return None;
                }
                return Some((word, rest));
            }
            [byte, tail @ ..] => {
                word.push(*byte);
                rest = tail;
            }
        }
    }
}

/// Adds the text in quotes to a word; the rest begins behind the closing one.
fn quoted<'a>(quote: u8, mut rest: &'a [u8], word: &mut Vec<u8>) -> Option<&'a [u8]> {
    let digit = |byte: u8| char::from(byte).to_digit(16).map(|digit| digit as u8);
    loop {
        match (quote, rest) {
            (_, []) => return None,
            (_, [end, tail @ ..]) if *end == quote => return Some(tail),
            (b'"', [b'\\', b'x', high, low, tail @ ..])
                if digit(*high).is_some() && digit(*low).is_some() =>
            {
                word.push(16 * digit(*high)? + digit(*low)?);
                rest = tail;
            }
            (b'"', [b'\\', escaped, tail @ ..]) => {
                word.push(match escaped {
                    b'n' => b'\n',
                    b'r' => b'\r',
                    b't' => b'\t',
                    b'b' => 0x08,
                    b'a' => 0x07,
                    other => *other,
                });
                rest = tail;
            }
            (b'\'', [b'\\', b'\'', tail @ ..]) => {
                word.push(b'\'');
                rest = tail;
            }
            (_, [byte, tail @ ..]) => {
                word.push(*byte);
                rest = tail;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_parser_tells_whether_a_request_that_it_skips_may_be_a_watch() {
        let limits = Limits {
            arguments: 3,
            argument_bytes: 8,
        };
        for (bytes, is_watch) in [
            ("*4\r\n$5\r\nWaTcH\r\n", true),
            ("*4\r\n$5\r\nwa", true),
            ("*4\r\n$5\r\nrpush\r\n", false),
            ("*2\r\n$5\r\nwatch\r\n$9\r\n", true),
            ("*2\r\n$3\r\nget\r\n$9\r\n", false),
            ("*2\r\n$9\r\n", false),
        ] {
            let mut parser = Parser::default();
            assert!(parser.next(&mut BytesMut::from(bytes), limits).is_err());
            assert_eq!(parser.has_dropped_watch(), is_watch, "{bytes:?}");
        }
    }
}
