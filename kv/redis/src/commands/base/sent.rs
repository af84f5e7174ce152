//! A command on collections as logs and the wire carry it.

use super::operation::Level;
use crate::Protocol;
use crate::level::{COLLECTIONS, CORRECTED_STREAMS, DRY_RUNS, POP_RETURNS};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use smallvec::SmallVec;

/// The bits of an encoded [`Stamp`] that hold its attempt.
const ATTEMPT_BITS: u32 = 4;

/// The words of a request. A name, a key and one pair of arguments need no allocation.
pub(crate) type WordList = SmallVec<Bytes, 4>;

/// The request, and all else that its effect depends on besides the keys.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Sent<W = WordList> {
    pub(crate) words: W,
    /// Some replies have another shape in RESP3.
    pub(crate) protocol: Protocol,
    pub(crate) stamp: Stamp,
    /// Of a command that draws.
    pub(crate) seed: u64,
    /// Of a read that shows idle times: a group's time of day stands still between its writes.
    /// Of a pop or its [return](crate::returns): the stamp of the pop.
    pub(crate) unix_ms: u64,
}

impl<W> Sent<W> {
    /// The same with other words.
    pub(crate) fn with_words(&self, words: WordList) -> Sent {
        Sent {
            words,
            protocol: self.protocol,
            stamp: self.stamp,
            seed: self.seed,
            unix_ms: self.unix_ms,
        }
    }
}

/// Which try of a blocking command it is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Attempt {
    First = 0,
    Again = 1,
    /// `XREAD` only says which ids it would begin behind, `XREADGROUP` in how many streams it
    /// would find something.
    Probe = 2,
    /// The same before any try. A stream also counts if the consumer is due to be seen there.
    /// Level 5.
    FirstProbe = 3,
    /// It is no try, but the [return](crate::returns) of a pop. Level 6.
    Return = 4,
    /// It is no try, but the [dry run](crate::polls) of a poll of a stream. Level 6.
    DryRun = 5,
}

/// The level by which the words are carried out, and the attempt, encoded as one number.
///
/// At level 3 that is the number of the attempt. Release 0.3.0 decodes no other, so it refuses a
/// request of a higher level, and never carries it out in its own way.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(into = "u32", try_from = "u32")]
pub(crate) struct Stamp {
    pub(crate) level: Level,
    pub(crate) attempt: Attempt,
}

impl From<Stamp> for u32 {
    fn from(Stamp { level, attempt }: Stamp) -> u32 {
        (level.0 - COLLECTIONS) << ATTEMPT_BITS | attempt as u32
    }
}

impl TryFrom<u32> for Stamp {
    type Error = &'static str;

    fn try_from(number: u32) -> Result<Stamp, Self::Error> {
        let attempt = match number % (1 << ATTEMPT_BITS) {
            0 => Attempt::First,
            1 => Attempt::Again,
            2 => Attempt::Probe,
            3 if COLLECTIONS + (number >> ATTEMPT_BITS) >= CORRECTED_STREAMS => Attempt::FirstProbe,
            4 if COLLECTIONS + (number >> ATTEMPT_BITS) == POP_RETURNS => Attempt::Return,
            5 if COLLECTIONS + (number >> ATTEMPT_BITS) == DRY_RUNS => Attempt::DryRun,
            _ => return Err("not an attempt"),
        };
        let level = Level(COLLECTIONS + (number >> ATTEMPT_BITS));
        Ok(Stamp { level, attempt })
    }
}
