//! What parsers are given, and what they share. Errors are replies, in Redis's words.

use crate::level::HEXADECIMAL_TIMEOUTS;
use crate::{Reply, double, number};
use bytes::Bytes;
use smallvec::SmallVec;
use std::time::Duration;

pub(crate) type Parsed<T> = Result<T, Reply>;

/// Where a request stands in time: a lifetime must end at a time of day that has a number.
#[derive(Clone, Copy, Debug)]
pub struct Clock {
    /// Milliseconds since 1970.
    pub unix_ms: i64,
}

/// A request, with a number of arguments that its row allows.
#[derive(Clone, Copy)]
pub(crate) struct Call<'a> {
    /// The name of its row.
    pub(crate) name: &'static str,
    /// The arguments behind the name of the command, or of the subcommand.
    pub(crate) args: &'a [Bytes],
    pub(crate) clock: Clock,
}

impl Call<'_> {
    /// The first argument.
    pub(crate) fn key(&self) -> Bytes {
        self.args[0].clone()
    }
}

pub(crate) fn syntax_error() -> Reply {
    Reply::error("syntax error")
}

pub(crate) fn syntax<T>() -> Parsed<T> {
    Err(syntax_error())
}

pub(crate) fn wrong_number(name: &str) -> Reply {
    Reply::error(format_args!(
        "wrong number of arguments for '{name}' command"
    ))
}

pub(crate) fn not_an_integer() -> Reply {
    Reply::error("value is not an integer or out of range")
}

/// An integer, or the usual error.
pub(crate) fn integer(text: &[u8]) -> Parsed<i64> {
    number::integer(text).ok_or_else(not_an_integer)
}

/// The timeout of a pop, in seconds, as a group of this level reads it.
pub(crate) fn timeout(text: &[u8], level: u32) -> Result<Option<Duration>, Reply> {
    let hexadecimal = || double::parse_hexadecimal(text).filter(|_| level >= HEXADECIMAL_TIMEOUTS);
    match double::parse(text)
        .or_else(hexadecimal)
        .map(|seconds| (seconds * 1000.0).ceil())
    {
        None => Err(Reply::error("timeout is not a float or out of range")),
        Some(0.0) => Ok(None),
        Some(..0.0) => Err(Reply::error("timeout is negative")),
        Some(ms @ ..9e18) => Ok(Some(Duration::from_millis(ms as u64))),
        Some(_) => Err(Reply::error("timeout is out of range")),
    }
}

/// Arguments behind the name, and options in lower case.
pub(crate) struct Options<'a> {
    pub(crate) rest: &'a [Bytes],
}

impl<'a> Options<'a> {
    pub(crate) fn next(&mut self) -> Option<SmallVec<u8, 16>> {
        let (first, rest) = self.rest.split_first()?;
        self.rest = rest;
        // No option is longer; a value in its place is not copied.
        Some(first.iter().take(16).map(u8::to_ascii_lowercase).collect())
    }

    /// The value of an option.
    pub(crate) fn value(&mut self) -> Parsed<&'a Bytes> {
        let Some((first, rest)) = self.rest.split_first() else {
            return syntax();
        };
        self.rest = rest;
        Ok(first)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_timeout_can_be_hexadecimal_from_level_6_on() {
        let no_float = Err(Reply::error("timeout is not a float or out of range"));
        for (text, expected) in [
            ("0x10", Ok(Some(Duration::from_secs(16)))),
            ("+0X.Cp1", Ok(Some(Duration::from_millis(1500)))),
            ("0x0", Ok(None)),
            ("-0x1", Err(Reply::error("timeout is negative"))),
            (
                "0x7FFFFFFFFFFFFF",
                Err(Reply::error("timeout is out of range")),
            ),
            ("0x", no_float.clone()),
            ("0x+1", no_float.clone()),
            ("0x1p", no_float.clone()),
            ("0x1p9999", no_float.clone()),
        ] {
            assert_eq!(timeout(text.as_bytes(), 6), expected, "{text}");
            assert_eq!(timeout(text.as_bytes(), 5), no_float, "{text}");
        }
    }
}
