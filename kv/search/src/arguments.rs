//! Reads the arguments of a command, one after the other.

use crate::{CommandResult, fail, shown};
use bytes::Bytes;
use kv_redis::{Reply, double};

pub(crate) struct Arguments<'a>(pub(crate) &'a [Bytes]);

impl<'a> Arguments<'a> {
    /// The next one, in upper case.
    pub(crate) fn keyword(&mut self) -> Option<String> {
        Some(shown(self.0.split_off_first()?).to_ascii_uppercase())
    }

    /// Takes the next one if it is this word.
    pub(crate) fn takes(&mut self, word: &str) -> bool {
        let is_next = |next: &Bytes| next.eq_ignore_ascii_case(word.as_bytes());
        self.0.first().is_some_and(is_next) && self.0.split_off_first().is_some()
    }

    /// The next one, which belongs to the option `of`.
    pub(crate) fn value(&mut self, of: &str) -> CommandResult<&'a Bytes> {
        self.0.split_off_first().ok_or_else(|| lacking(of))
    }

    pub(crate) fn count(&mut self, of: &str) -> CommandResult<usize> {
        count(self.value(of)?, of)
    }

    pub(crate) fn number(&mut self, of: &str) -> CommandResult<f64> {
        let text = self.value(of)?;
        match double::parse(text) {
            Some(number) if number.is_finite() => Ok(number),
            _ => fail(format_args!("{of} needs a number, not `{}`", shown(text))),
        }
    }

    /// A count, and so many arguments.
    pub(crate) fn list(&mut self, of: &str) -> CommandResult<&'a [Bytes]> {
        let count = self.count(of)?;
        self.0.split_off(..count).ok_or_else(|| lacking(of))
    }
}

fn lacking(option: &str) -> Reply {
    Reply::error(format_args!("{option} lacks an argument"))
}

pub(crate) fn count(text: &[u8], of: &str) -> CommandResult<usize> {
    match str::from_utf8(text).map(str::parse) {
        Ok(Ok(count)) => Ok(count),
        _ => fail(format_args!(
            "{of} needs a whole number from 0 on, not `{}`",
            shown(text)
        )),
    }
}
