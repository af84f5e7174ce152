//! Values as text.

use crate::{Error, MAX_BYTES, MAX_DEPTH, MAX_VALUES, Number, Value, too_many_values};
use std::io::Write;

/// What `JSON.GET` puts between the parts of a text. By default nothing.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Style<'a> {
    /// Begins a line, once for each level.
    pub indent: &'a [u8],
    /// Ends a line.
    pub newline: &'a [u8],
    /// Follows a colon.
    pub space: &'a [u8],
}

impl Value<'_> {
    /// The compact text of a document. `expected` is about its length.
    ///
    /// # Errors
    /// It is too long or too deep, or has too many values.
    pub fn to_document(&self, expected: usize) -> Result<Vec<u8>, Error> {
        let mut printer = Printer::new(Style::default(), MAX_BYTES);
        printer.out.reserve(expected);
        (printer.deepest, printer.values) = (MAX_DEPTH, MAX_VALUES);
        printer.value(self, 0).map(|()| printer.out)
    }
}

impl Style<'_> {
    /// The text of a value.
    ///
    /// # Errors
    /// It has more than `limit` bytes.
    pub fn print(self, value: &Value<'_>, limit: usize) -> Result<Vec<u8>, Error> {
        let mut printer = Printer::new(self, limit);
        printer.value(value, 0).map(|()| printer.out)
    }

    /// The same for an array of these values.
    pub fn print_all(self, values: &[&Value<'_>], limit: usize) -> Result<Vec<u8>, Error> {
        let mut printer = Printer::new(self, limit);
        printer
            .array(values.iter().copied(), 0)
            .map(|()| printer.out)
    }

    /// The same for an object. With `are_arrays` each member is an array of its values, and else it
    /// is the first.
    pub fn print_named(
        self,
        members: &[(&str, Vec<&Value<'_>>)],
        are_arrays: bool,
        limit: usize,
    ) -> Result<Vec<u8>, Error> {
        let mut printer = Printer::new(self, limit);
        printer.list(*b"{}", members.iter(), 0, |printer, (name, values)| {
            printer.name(name);
            match values.first().filter(|_| !are_arrays) {
                Some(first) => printer.value(first, 1),
                None => printer.array(values.iter().copied(), 1),
            }
        })?;
        Ok(printer.out)
    }
}

struct Printer<'a> {
    style: Style<'a>,
    out: Vec<u8>,
    limit: usize,
    deepest: usize,
    /// So many may still come.
    values: usize,
}

impl<'a> Printer<'a> {
    fn new(style: Style<'a>, limit: usize) -> Printer<'a> {
        Printer {
            style,
            out: Vec::new(),
            limit,
            deepest: usize::MAX,
            values: usize::MAX,
        }
    }

    fn check(&self, more: usize) -> Result<(), Error> {
        match self.out.len().saturating_add(more) <= self.limit {
            true => Ok(()),
            false => Err(format!("the JSON would have more than {} MiB", self.limit >> 20).into()),
        }
    }

    fn value(&mut self, value: &Value<'_>, depth: usize) -> Result<(), Error> {
        self.values = self.values.checked_sub(1).ok_or_else(too_many_values)?;
        match value {
            Value::Null => self.out.extend_from_slice(b"null"),
            Value::Bool(true) => self.out.extend_from_slice(b"true"),
            Value::Bool(false) => self.out.extend_from_slice(b"false"),
            Value::Number(number) => put_number(&mut self.out, *number),
            Value::String(text) => put_string(&mut self.out, text),
            Value::Array(elements) => self.array(elements.iter(), depth)?,
            Value::Object(members) => {
                self.list(*b"{}", members.iter(), depth, |printer, (name, value)| {
                    printer.name(name);
                    printer.value(value, depth + 1)
                })?;
            }
        }
        self.check(0)
    }

    fn array<'v, 't: 'v>(
        &mut self,
        elements: impl ExactSizeIterator<Item = &'v Value<'t>>,
        depth: usize,
    ) -> Result<(), Error> {
        self.list(*b"[]", elements, depth, |printer, one| {
            printer.value(one, depth + 1)
        })
    }

    fn name(&mut self, name: &str) {
        put_string(&mut self.out, name);
        self.out.push(b':');
        self.out.extend_from_slice(self.style.space);
    }

    fn list<T>(
        &mut self,
        [open, close]: [u8; 2],
        items: impl ExactSizeIterator<Item = T>,
        depth: usize,
        put: impl Fn(&mut Self, T) -> Result<(), Error>,
    ) -> Result<(), Error> {
        if depth >= self.deepest {
            return Err("recursion limit exceeded".into());
        }
        let is_empty = items.len() == 0;
        self.out.push(open);
        for (at, item) in items.enumerate() {
            self.out.extend((at > 0).then_some(b','));
            self.line(depth + 1)?;
            put(self, item)?;
        }
        if !is_empty {
            self.line(depth)?;
        }
        self.out.push(close);
        Ok(())
    }

    fn line(&mut self, depth: usize) -> Result<(), Error> {
        let Style {
            indent, newline, ..
        } = self.style;
        if !indent.is_empty() || !newline.is_empty() {
            self.check(newline.len() + depth * indent.len())?;
            self.out.extend_from_slice(newline);
            (0..depth).for_each(|_| self.out.extend_from_slice(indent));
        }
        Ok(())
    }
}

fn put_string(out: &mut Vec<u8>, text: &str) {
    let needs_escape = |byte: &u8| (*byte < 0x20) | (*byte == b'"') | (*byte == b'\\');
    out.push(b'"');
    for chunk in text.as_bytes().chunks(32) {
        // Without a branch for each byte, this is done with vector instructions.
        if !chunk
            .iter()
            .fold(false, |any, byte| any | needs_escape(byte))
        {
            out.extend_from_slice(chunk);
            continue;
        }
        for byte in chunk {
            match b"\"\\\x08\x0c\n\r\t".iter().position(|short| short == byte) {
                Some(at) => out.extend([b'\\', b"\"\\bfnrt"[at]]),
                None if needs_escape(byte) => _ = write!(out, "\\u{byte:04x}"),
                None => out.push(*byte),
            }
        }
    }
    out.push(b'"');
}

/// A float has its shortest digits, with an exponent below 1e-5 and from 1e16 on, or else a point.
fn put_number(out: &mut Vec<u8>, number: Number) {
    let start = out.len();
    match number {
        Number::Signed(number) => out.extend(itoa::Buffer::new().format(number).bytes()),
        Number::Large(number) => out.extend(itoa::Buffer::new().format(number).bytes()),
        Number::Float(number) if number == 0.0 || (1e-5..1e16).contains(&number.abs()) => {
            _ = write!(out, "{number}");
            if !out[start..].contains(&b'.') {
                out.extend_from_slice(b".0");
            }
        }
        Number::Float(number) => _ = write!(out, "{number:e}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn again(text: &str) -> String {
        let printed = Value::parse(text.as_bytes()).and_then(|value| value.to_document(0));
        printed.map_or_else(|error| error.0, |text| String::from_utf8(text).unwrap())
    }

    /// Rows and stored replies have these texts, so no new version of a library may change them.
    #[test]
    fn golden_texts() {
        for (text, expected) in [
            (
                "[1, -0, 1.0, 1e2, 0.1, -0.0]",
                "[1,-0.0,1.0,100.0,0.1,-0.0]",
            ),
            (
                "[1e15,1e16,1.5e300,0.00001,0.000001]",
                "[1000000000000000.0,1e16,1.5e300,0.00001,1e-6]",
            ),
            (
                "[9007199254740993,18446744073709551615]",
                "[9007199254740993,18446744073709551615]",
            ),
            (
                "[18446744073709551616,5e-324]",
                "[1.8446744073709552e19,5e-324]",
            ),
            (
                "[0.30000000000000004,2.2250738585072011e-308]",
                "[0.30000000000000004,2.225073858507201e-308]",
            ),
            (
                r#""\u00eb\/\"\\\n\u0001\ud83d\ude00\u007f""#,
                "\"ë/\\\"\\\\\\n\\u0001😀\x7f\"",
            ),
            (r#"{"b":1,"a":2,"b":3}"#, r#"{"b":3,"a":2}"#),
            ("", "EOF while parsing a value at line 1 column 0"),
            ("nul", "EOF while parsing a value at line 1 column 3"),
            ("hello", "expected value at line 1 column 1"),
            ("[1,]", "trailing comma at line 1 column 4"),
            ("{a:1}", "key must be a string at line 1 column 2"),
            ("1 2", "trailing characters at line 1 column 3"),
            ("1e999", "number out of range at line 1 column 5"),
            (
                r#""\ud83d""#,
                "unexpected end of hex escape at line 1 column 8",
            ),
        ] {
            assert_eq!(again(text), expected);
        }
    }

    #[test]
    fn whatever_is_printed_as_a_document_can_be_parsed() {
        let nested = |depth| "[".repeat(depth) + &"]".repeat(depth);
        let deepest = nested(MAX_DEPTH);
        assert_eq!(again(&deepest), deepest);
        assert!(again(&nested(MAX_DEPTH + 1)).starts_with("recursion limit"));
        let deeper = Value::Array(vec![Value::parse(deepest.as_bytes()).unwrap()]);
        assert_eq!(
            deeper.to_document(0),
            Err("recursion limit exceeded".into())
        );
    }

    #[test]
    fn a_document_with_too_many_values_is_neither_parsed_nor_printed() {
        let most = format!("[{}0]", "0,".repeat(MAX_VALUES - 2));
        let root = Value::parse(most.as_bytes()).unwrap();
        assert!(root.to_document(0).is_ok());
        assert_eq!(
            Value::Array(vec![root]).to_document(0),
            Err(too_many_values())
        );
        let error = Value::parse(format!("[{most}]").as_bytes())
            .map(drop)
            .unwrap_err();
        assert!(error.0.starts_with(&too_many_values().0));
    }

    #[test]
    fn the_last_of_many_members_with_one_name_has_the_place_of_the_first() {
        let object = |names: &mut dyn Iterator<Item = (u32, u32)>| {
            let members = Vec::from_iter(names.map(|(name, value)| format!("\"{name}\":{value}")));
            format!("{{{}}}", members.join(","))
        };
        let repeated = object(&mut (0..90).map(|n| (30 - n % 30, n)));
        assert_eq!(
            again(&repeated),
            object(&mut (60..90).map(|n| (30 - n % 30, n)))
        );
    }

    #[test]
    fn a_style_leaves_empty_values_on_one_line() {
        let (indent, newline, space) = (&b"~"[..], &b"/"[..], &b"_"[..]);
        let value = Value::parse(br#"{"a":[1,{}],"b":[]}"#).unwrap();
        let style = Style {
            indent,
            newline,
            space,
        };
        assert_eq!(
            style.print(&value, 99).unwrap(),
            br#"{/~"a":_[/~~1,/~~{}/~],/~"b":_[]/}"#
        );
        assert!(style.print(&value, 20).is_err());
    }
}
