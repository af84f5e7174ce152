//! A cursor over the arguments of a command, for the parsers of `FT.CREATE`, `FT.SEARCH` and
//! `FT.AGGREGATE`. A parameter called `option` names the option that is being read, for errors.

use crate::{CommandResult, fail, shown};
use bytes::Bytes;
use kv_redis::{Reply, double};

/// The arguments that have not been read yet.
pub(crate) struct Arguments<'a>(pub(crate) &'a [Bytes]);

impl<'a> Arguments<'a> {
    /// Takes the next argument, and returns it in upper case.
    pub(crate) fn keyword(&mut self) -> Option<String> {
        Some(shown(self.0.split_off_first()?).to_ascii_uppercase())
    }

    /// Takes the next argument if it is this word in any case, and returns whether it was.
    pub(crate) fn takes(&mut self, word: &str) -> bool {
        let is_next = |next: &Bytes| next.eq_ignore_ascii_case(word.as_bytes());
        self.0.first().is_some_and(is_next) && self.0.split_off_first().is_some()
    }

    /// Takes the next argument, which `option` requires.
    pub(crate) fn value(&mut self, option: &str) -> CommandResult<&'a Bytes> {
        self.0.split_off_first().ok_or_else(|| lacking(option))
    }

    pub(crate) fn count(&mut self, option: &str) -> CommandResult<usize> {
        count(self.value(option)?, option)
    }

    pub(crate) fn number(&mut self, option: &str) -> CommandResult<f64> {
        let text = self.value(option)?;
        match double::parse(text) {
            Some(number) if number.is_finite() => Ok(number),
            _ => fail(format_args!(
                "{option} needs a number, not `{}`",
                shown(text)
            )),
        }
    }

    /// Takes a count, and then that many arguments.
    pub(crate) fn list(&mut self, option: &str) -> CommandResult<&'a [Bytes]> {
        let count = self.count(option)?;
        self.0.split_off(..count).ok_or_else(|| lacking(option))
    }
}

fn lacking(option: &str) -> Reply {
    Reply::error(format_args!("{option} lacks an argument"))
}

pub(crate) fn count(text: &[u8], option: &str) -> CommandResult<usize> {
    match str::from_utf8(text).map(str::parse) {
        Ok(Ok(count)) => Ok(count),
        _ => fail(format_args!(
            "{option} needs a whole number from 0 on, not `{}`",
            shown(text)
        )),
    }
}
