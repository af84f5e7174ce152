//! The text of a batch, as people type it and as editors and shells save it.

use crate::ctl::data::shown_bytes;
use bytes::Bytes;
use kv_client::api::Op;
use std::borrow::Cow;

/// The form of a line in which keys and values can be any text.
const JSON_FORM: &str = r#"write the line as JSON, as in ["put","a key","a value"]"#;
/// Characters of a wrong line that its error repeats.
const SHOWN: usize = 80;
/// Quotes that open and close, also those that word processors put in.
const QUOTES: [(char, char); 5] = [('"', '"'), ('\'', '\''), ('“', '”'), ('„', '“'), ('‘', '’')];

/// A batch that was read.
#[derive(Debug, Default)]
pub(super) struct Parsed {
    pub(super) ops: Vec<Op>,
    /// The numbers of the lines that have a key or a value in quotes, which are part of it.
    quoted: Vec<usize>,
}

impl Parsed {
    /// One warning for all lines whose quotes are stored.
    pub(super) fn warning(&self) -> Option<String> {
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
pub(super) fn parse(bytes: &[u8]) -> Result<Parsed, String> {
    let text = decode(bytes)?;
    let mut parsed = Parsed::default();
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

/// The text in UTF-8, or in UTF-16 with a byte order mark, which Windows PowerShell writes.
fn decode(bytes: &[u8]) -> Result<Cow<'_, str>, String> {
    let other =
        || "save the batch as UTF-8: it looks like UTF-32, or like incomplete UTF-16".into();
    let unit: fn([u8; 2]) -> u16 = match bytes {
        [0xff, 0xfe, 0, 0, ..] => return Err(other()),
        [0xff, 0xfe, ..] => u16::from_le_bytes,
        [0xfe, 0xff, ..] => u16::from_be_bytes,
        [0, ..] | [_, 0, ..] => return Err(other()),
        _ => {
            return str::from_utf8(bytes).map(Cow::from).map_err(|error| {
                let line = bytes[..error.valid_up_to()].split(|b| *b == b'\n').count();
                format!(
                    "line {line}: a batch is UTF-8 text: save it as that, or use `kvctl put KEY -` for \
                     other bytes"
                )
            });
        }
    };
    let pairs = bytes.chunks(2).map(|pair| pair.try_into().map(unit));
    let units: Vec<u16> = pairs.collect::<Result<_, _>>().map_err(|_| other())?;
    String::from_utf16(&units)
        .map(Cow::from)
        .map_err(|_| other())
}

/// A line that is an array of strings, perhaps with a comment behind it.
fn json(line: &str) -> Result<Op, String> {
    let mut values = serde_json::Deserializer::from_str(line).into_iter::<Vec<String>>();
    let words = values.next().transpose().map_err(|error| {
        let column = error.column();
        format!("expected an array of strings, and it is not one at column {column}: {JSON_FORM}")
    })?;
    let words: Vec<&str> = words.iter().flatten().map(String::as_str).collect();
    let after = line[values.byte_offset()..].trim_start();
    match operation(&words) {
        Some((op, [])) if after.is_empty() || after.starts_with('#') => Ok(op),
        _ => Err(expected(line)),
    }
}

/// A line of words, and whether some stand in quotes. Behind a whole operation, a `#` by itself
/// begins a comment; within it, `#` is text like any other.
fn plain(line: &str) -> Result<(Op, bool), String> {
    let words: Vec<&str> = line.split_whitespace().collect();
    match operation(&words) {
        Some((op, rest @ ([] | ["#", ..]))) => {
            Ok((op, has_quotes(&words[..words.len() - rest.len()])))
        }
        Some(_) => Err(format!(
            "{}\nFor a key or value with spaces, {JSON_FORM}",
            expected(line)
        )),
        None => Err(expected(line)),
    }
}

/// The operation with which these words begin, and the words behind it.
fn operation<'a>(words: &'a [&'a str]) -> Option<(Op, &'a [&'a str])> {
    let of = |text: &str| Bytes::copy_from_slice(text.as_bytes());
    let [verb, key, words @ ..] = words else {
        return None;
    };
    let key = of(key);
    Some(match (verb.to_ascii_lowercase().as_str(), words) {
        ("put", [value, rest @ ..]) => {
            let value = of(value);
            (Op::Put { key, value }, rest)
        }
        ("append", [value, rest @ ..]) => {
            let value = of(value);
            (Op::Append { key, value }, rest)
        }
        ("delete", rest) => (Op::Delete { key }, rest),
        ("cas", [old, new, rest @ ..]) => {
            let op = Op::CompareAndSet {
                key,
                expected: Some(of(old)),
                value: Some(of(new)),
            };
            (op, rest)
        }
        _ => return None,
    })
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

fn expected(line: &str) -> String {
    let (shown, more) = match line.char_indices().nth(SHOWN) {
        Some((end, _)) => (&line[..end], "…"),
        None => (line, ""),
    };
    format!(
        "expected put KEY VALUE, append KEY VALUE, delete KEY or cas KEY OLD NEW; found: {}{more}",
        shown_bytes(shown.as_bytes())
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_batch_is_read_line_by_line() {
        let text = "put {a}1 x\n\n  append {a}1 y\ndelete {a}2\ncas {a}1 xy z\n[\"put\",\"{a} 3\",\"b c\"]\n";
        let of = |text: &str| Bytes::copy_from_slice(text.as_bytes());
        let ops = parse(text.as_bytes()).expect("well-formed").ops;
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
            let refused = parse(text).expect_err("refused");
            assert!(refused.contains(says), "{refused}");
        }
    }
}
