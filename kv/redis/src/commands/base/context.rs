//! What the function of a command on collections is given, and what these functions share.

use super::arguments::{Clock, syntax, timeout};
use super::sent::{Attempt, Sent};
use super::signature::Signature;
use crate::collection::Collection;
use crate::collection::db::{Db, for_each};
use crate::level::SHORTEST_SCORES;
use crate::{Kind, Protocol, Reply, double, number};
use bytes::Bytes;
use std::cell::Cell;
use xxhash_rust::xxh3::xxh3_64_with_seed;

pub(crate) use crate::collection::db::CommandResult;

/// A command while it runs.
pub(crate) struct Cx<'a> {
    pub(crate) db: &'a dyn Db,
    pub(crate) signature: &'a Signature,
    sent: &'a Sent,
    /// The arguments behind its name.
    pub(crate) args: &'a [Bytes],
    drawn: Cell<u64>,
}

impl<'a> Cx<'a> {
    pub(super) fn new(db: &'a dyn Db, signature: &'a Signature, sent: &'a Sent) -> Cx<'a> {
        Cx {
            db,
            signature,
            sent,
            args: signature.args(&sent.words),
            drawn: Cell::new(0),
        }
    }

    pub(crate) fn name(&self) -> &'static str {
        self.signature.name
    }

    /// The keys that its row calls movable.
    pub(crate) fn movable_keys(&self) -> &'a [Bytes] {
        let (words, movable) = (&self.sent.words, self.signature.movable);
        &words[movable.map_or(0..0, |keys| keys.places(words))]
    }

    /// The collection of the first argument.
    pub(crate) fn open(&self, kind: Kind) -> CommandResult<Collection<'a>> {
        Collection::open(self.db, &self.args[0], kind)
    }

    /// The first of these keys that exists.
    pub(crate) fn first_of<'k>(
        &self,
        keys: &'k [Bytes],
        kind: Kind,
    ) -> CommandResult<Option<(&'k Bytes, Collection<'a>)>> {
        for key in keys {
            // A key of another kind ends no wait.
            if self.attempt() == Attempt::Again && self.kind(key)? != Some(kind) {
                continue;
            }
            let found = Collection::open(self.db, key, kind)?;
            if found.exists() {
                return Ok(Some((key, found)));
            }
        }
        Ok(None)
    }

    pub(crate) fn kind(&self, key: &Bytes) -> CommandResult<Option<Kind>> {
        Ok(self.db.stat(key)?.map(|stat| stat.kind))
    }

    /// Whether the request has come at the level of a revision, and so may have its options.
    pub(crate) fn has_level(&self, level: u32) -> bool {
        self.sent.stamp.level.0 >= level
    }

    pub(crate) fn score_text(&self, score: f64) -> String {
        match self.db.level() >= SHORTEST_SCORES {
            true => double::score(score),
            false => double::text(score),
        }
    }

    pub(crate) fn score(&self, score: f64) -> Reply {
        Reply::Double(self.score_text(score))
    }

    pub(crate) fn attempt(&self) -> Attempt {
        self.sent.stamp.attempt
    }

    pub(crate) fn is_v3(&self) -> bool {
        self.sent.protocol == Protocol::V3
    }

    /// The time of day, milliseconds since 1970.
    pub(crate) fn unix_ms(&self) -> u64 {
        debug_assert!(self.signature.dated, "the row must say `dated`");
        self.db.now().unix_ms.max(self.sent.unix_ms)
    }

    pub(crate) fn clock(&self) -> Clock {
        Clock {
            unix_ms: self.unix_ms() as i64,
        }
    }

    /// A number below `end` that follows from the seed in the operation.
    pub(crate) fn draw(&self, end: u64) -> u64 {
        debug_assert!(self.signature.draws, "the row must say `draws`");
        let number = self.drawn.replace(self.drawn.get() + 1);
        xxh3_64_with_seed(&number.to_le_bytes(), self.sent.seed) % end.max(1)
    }

    /// Pairs: each a list of its own in RESP3, and all in one in RESP2.
    pub(crate) fn pairs(&self, pairs: impl IntoIterator<Item = [Reply; 2]>) -> Reply {
        match self.is_v3() {
            true => array(pairs.into_iter().map(array)),
            false => array(pairs.into_iter().flatten()),
        }
    }

    /// The arguments of `LMPOP` and `ZMPOP`, which begin at `from`: the keys, whether the end is
    /// the second of `ends`, and the count.
    pub(crate) fn multiple_pop(
        &self,
        from: usize,
        ends: [&str; 2],
    ) -> CommandResult<(&'a [Bytes], bool, u64)> {
        at_least(1, &self.args[from], "numkeys should be greater than 0")?;
        let keys = self.movable_keys();
        let ([_, ..], [end, options @ ..]) = (keys, &self.args[from + 1 + keys.len()..]) else {
            return syntax();
        };
        let end = either(end, ends)?;
        let count = match options {
            [option, count, ..] if is(option, "count") => {
                at_least(1, count, "count should be greater than 0")?
            }
            [] => 1,
            _ => return syntax(),
        };
        if options.len() > 2 {
            return syntax();
        } else if from > 0 {
            timeout(&self.args[0], self.db.level())?;
        }
        Ok((keys, end, count))
    }

    /// The keys of `BLPOP` and its like, which a timeout follows.
    pub(crate) fn before_timeout(&self) -> CommandResult<&'a [Bytes]> {
        let (keys, seconds) = self.args.split_at(self.args.len() - 1);
        timeout(&seconds[0], self.db.level()).map(|_| keys)
    }
}

pub(crate) fn fail<T>(text: impl std::fmt::Display) -> CommandResult<T> {
    Err(Reply::error(text))
}

pub(crate) fn is(word: &[u8], option: &str) -> bool {
    word.eq_ignore_ascii_case(option.as_bytes())
}

/// Whether a word is the second of two.
pub(crate) fn either(word: &[u8], [first, second]: [&str; 2]) -> CommandResult<bool> {
    match is(word, first) || is(word, second) {
        true => Ok(is(word, second)),
        false => syntax(),
    }
}

/// An integer, or this error.
pub(crate) fn integer_or(text: &[u8], error: &str) -> CommandResult<i64> {
    number::integer(text).ok_or_else(|| Reply::error(error))
}

/// An integer from `least` on, or this error.
pub(crate) fn at_least(least: u64, text: &[u8], error: &str) -> CommandResult<u64> {
    let number = u64::try_from(integer_or(text, error)?).ok();
    number
        .filter(|number| *number >= least)
        .ok_or_else(|| Reply::error(error))
}

/// The count of a pop.
pub(crate) fn how_many(text: &Bytes) -> CommandResult<u64> {
    at_least(0, text, "value is out of range, must be positive")
}

/// An integer that has a negative.
pub(crate) fn symmetric(text: &[u8]) -> CommandResult<i64> {
    match super::arguments::integer(text)? {
        i64::MIN => fail(format!(
            "value is out of range, value must between -{0} and {0}",
            i64::MAX
        )),
        number => Ok(number),
    }
}

pub(crate) fn float_or(text: &[u8], error: &str) -> CommandResult<f64> {
    double::parse(text).ok_or_else(|| Reply::error(error))
}

pub(crate) fn float(text: &[u8]) -> CommandResult<f64> {
    float_or(text, "value is not a valid float")
}

pub(crate) fn int(number: impl Into<u64>) -> Reply {
    Reply::Integer(number.into() as i64)
}

pub(crate) fn array(replies: impl IntoIterator<Item = Reply>) -> Reply {
    Reply::Array(replies.into_iter().collect())
}

pub(crate) fn bulks(all: impl IntoIterator<Item = Bytes>) -> Reply {
    array(all.into_iter().map(Reply::Bulk))
}

/// A list with the reply for each.
pub(crate) fn each<T>(
    all: impl IntoIterator<Item = T>,
    mut reply: impl FnMut(T) -> CommandResult<Reply>,
) -> CommandResult<Reply> {
    let mut replies = Vec::new();
    for_each(all, |one| reply(one).map(|reply| replies.push(reply)))?;
    Ok(Reply::Array(replies))
}

/// For how many something is true.
pub(crate) fn tally<T>(
    all: impl IntoIterator<Item = T>,
    mut test: impl FnMut(T) -> CommandResult<bool>,
) -> CommandResult<u64> {
    let mut count = 0;
    for_each(all, |one| test(one).map(|is| count += u64::from(is)))?;
    Ok(count)
}

impl Collection<'_> {
    /// Stores it if a command has changed any elements, and returns their number.
    pub(crate) fn save_changed(self, changed: u64, event: &'static str) -> CommandResult<Reply> {
        if changed > 0 {
            self.save_as(event)?;
        }
        Ok(int(changed))
    }
}
