//! The text of a batch or a transaction, as people type it and as editors and shells save it.

use super::data::{shown_bytes, usage};
use super::{Failure, Io};
use std::io::Read;
use world::text::{self, NoText};

/// The form of a line in which keys and values can be any text.
const JSON_FORM: &str = r#"write the line as JSON, as in ["put","a key","a value"]"#;
/// Characters of a wrong line that its error repeats.
const SHOWN: usize = 80;
/// Quotes that open and close, also those that word processors put in.
const QUOTES: [(char, char); 5] = [('"', '"'), ('\'', '\''), ('“', '”'), ('„', '“'), ('‘', '’')];
/// Longest text of a batch, bytes. The longest operations fit in, also with JSON's escapes.
const MAX_BATCH_TEXT: u64 = 64 << 20;

/// What one line says.
pub(super) trait Line: Sized {
    /// How it is written, for errors.
    const FORMS: &str;

    /// The line with which these words begin, and the words behind it.
    fn parse<'a>(words: &'a [&'a str]) -> Option<(Self, &'a [&'a str])>;
}

/// Reads all lines from standard input, and warns of quotes that will be stored.
pub(super) fn read<L: Line>(stdin: &mut dyn Read, io: &mut Io<'_>) -> Result<Vec<L>, Failure> {
    let mut bytes = Vec::new();
    let read = stdin.take(MAX_BATCH_TEXT + 1).read_to_end(&mut bytes);
    read.map_err(|error| Failure::no(format!("cannot read standard input: {error}")))?;
    if bytes.len() as u64 > MAX_BATCH_TEXT {
        return Err(Failure::no(format!(
            "the batch has more than {MAX_BATCH_TEXT} bytes of text: split it"
        )));
    }
    let parsed = parse(&bytes).map_err(|message| usage(&message))?;
    if let Some(warning) = parsed.warning() {
        io.note(warning);
    }
    Ok(parsed.ops)
}

/// A batch that was read.
#[derive(Debug)]
struct Parsed<L> {
    ops: Vec<L>,
    /// The numbers of the lines that have a key or a value in quotes, which are part of it.
    quoted: Vec<usize>,
}

impl<L> Parsed<L> {
    /// One warning for all lines whose quotes are stored.
    fn warning(&self) -> Option<String> {
        let (first, others) = self.quoted.split_first()?;
        let more = match others.len() {
            0 => String::new(),
            more => format!(" and {more} more"),
        };
        Some(format!(
            "warning: line {first}{more}: the quotes are stored as part of the key or value\n\
             To leave them out, {JSON_FORM}"
        ))
    }
}

/// Parses the operations of a batch, one per line. Errors name the line.
fn parse<L: Line>(bytes: &[u8]) -> Result<Parsed<L>, String> {
    let text = text::decode(bytes).map_err(|NoText(line)| {
        format!(
            "line {line}: a batch is UTF-8 text: save it as that, or use `kvctl put KEY -` for \
             other bytes"
        )
    })?;
    let mut parsed = Parsed {
        ops: Vec::new(),
        quoted: Vec::new(),
    };
    let lines = text.lines().flat_map(|line| line.split('\r'));
    for (line, number) in lines.zip(1..) {
        // Files that were joined have a byte order mark at the beginning of each.
        let line = line.trim_start_matches('\u{feff}').trim();
        if line.is_empty() || line.starts_with('#') {
            continue;
        }
        let op = match line.starts_with('[') {
            true => json(line),
            false => plain(line).map(|(op, has_quotes)| {
                parsed.quoted.extend(has_quotes.then_some(number));
                op
            }),
        };
        let op = op.map_err(|why| format!("line {number}: {why}"))?;
        parsed.ops.push(op);
    }
    Ok(parsed)
}

/// A line that is an array of strings, perhaps with a comment behind it.
fn json<L: Line>(line: &str) -> Result<L, String> {
    let mut values = serde_json::Deserializer::from_str(line).into_iter::<Vec<String>>();
    let words = values.next().transpose().map_err(|error| {
        let column = error.column();
        format!("expected an array of strings, and it is not one at column {column}: {JSON_FORM}")
    })?;
    let words: Vec<&str> = words.iter().flatten().map(String::as_str).collect();
    let after = line[values.byte_offset()..].trim_start();
    match L::parse(&words) {
        Some((op, [])) if after.is_empty() || after.starts_with('#') => Ok(op),
        _ => Err(expected(L::FORMS, line)),
    }
}

/// A line of words, and whether some stand in quotes. Behind a whole operation, a `#` by itself
/// begins a comment; within it, `#` is text like any other.
fn plain<L: Line>(line: &str) -> Result<(L, bool), String> {
    let words: Vec<&str> = line.split_whitespace().collect();
    match L::parse(&words) {
        Some((op, rest @ ([] | ["#", ..]))) => {
            Ok((op, has_quotes(&words[..words.len() - rest.len()])))
        }
        Some(_) => Err(format!(
            "{}\nFor a key or value with spaces, {JSON_FORM}",
            expected(L::FORMS, line)
        )),
        None => Err(expected(L::FORMS, line)),
    }
}

/// Whether a word begins with a quote that it, or a later word, ends with.
fn has_quotes(words: &[&str]) -> bool {
    (0..words.len()).any(|first| {
        QUOTES.iter().any(|(open, close)| {
            words[first].strip_prefix(*open).is_some_and(|inside| {
                let mut rest = [&inside].into_iter().chain(&words[first + 1..]);
                rest.any(|word| word.ends_with(*close))
            })
        })
    })
}

fn expected(forms: &str, line: &str) -> String {
    let (shown, more) = match line.char_indices().nth(SHOWN) {
        Some((end, _)) => (&line[..end], "…"),
        None => (line, ""),
    };
    format!(
        "expected {forms}; found: {}{more}",
        shown_bytes(shown.as_bytes())
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;
    use kv_client::Op;

    #[test]
    fn a_batch_is_read_line_by_line() {
        let text = "put {a}1 x\n\n  append {a}1 y\ndelete {a}2\ncas {a}1 xy z\n[\"put\",\"{a} 3\",\"b c\"]\n";
        let of = |text: &str| Bytes::copy_from_slice(text.as_bytes());
        let ops = parse::<Op>(text.as_bytes()).expect("well-formed").ops;
        assert_eq!(ops.len(), 5);
        assert_eq!(
            ops[3],
            Op::CompareAndSet {
                key: of("{a}1"),
                expected: Some(of("xy")),
                value: Some(of("z")),
            }
        );
        assert_eq!(
            ops[4],
            Op::Put {
                key: of("{a} 3"),
                value: of("b c"),
            }
        );
        for (text, says) in [
            (&b"put a 1\nput b\n"[..], "line 2: expected put KEY VALUE"),
            (b"\n\nset a 1", "line 3"),
            (b"[\"put\", 1]", "line 1"),
            (b"put a \xff", "a batch is UTF-8 text"),
        ] {
            let refused = parse::<Op>(text).expect_err("refused");
            assert!(refused.contains(says), "{refused}");
        }
    }
}
