//! What the row of a command on collections states, as far as a request needs it.

use super::movable::Movable;
use crate::Kind;
use bytes::Bytes;

/// A question about the arguments behind a command's name.
pub(crate) type Predicate = fn(&[Bytes]) -> bool;

/// The places of a command's first and last key, and the step between keys, as `COMMAND` lists
/// them. A negative last place counts from the end.
type KeyRange = (i32, i32, i32);

/// The form of a command's requests, and its properties.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Signature {
    pub(crate) name: &'static str,
    /// Words of the name.
    pub(crate) words: u8,
    pub(crate) arity: i32,
    pub(crate) keys: KeyRange,
    pub(crate) movable: Option<Movable>,
    /// It has the flag `write`.
    pub(crate) writes: bool,
    /// It has the flag `denyoom`.
    pub(crate) grows: bool,
    /// It needs the time of day.
    pub(crate) dated: bool,
    /// It needs a random seed.
    pub(crate) draws: bool,
    /// As a write, it may reply with elements, which may be long.
    pub(crate) returns_elements: bool,
    /// It is a write whose work grows with the stored values that it reads.
    pub(crate) copies: bool,
    /// It reads, and its reply is one number.
    pub(crate) returns_a_number: bool,
    /// Whether a request reads keys that it does not name.
    pub(crate) roams: Option<Predicate>,
    pub(crate) waits: Option<Wait>,
}

/// What a blocking command waits for.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Wait {
    /// Any of its keys. The timeout is its last argument.
    Pop(Kind),
    /// Any of its keys. The timeout is its first argument.
    MultiPop(Kind),
    /// The first of its two lists. The timeout is its last argument.
    Move,
    /// Entries of its streams, if it has the option `BLOCK`.
    Entries,
}

impl Signature {
    /// The arguments of a request, without the name.
    pub(crate) fn args<'a>(&self, request: &'a [Bytes]) -> &'a [Bytes] {
        &request[self.words.into()..]
    }

    /// Whether the command is a [poll of a stream](crate::polls).
    pub(crate) fn is_poll(&self) -> bool {
        matches!(self.name, "xreadgroup" | "xautoclaim" | "xclaim")
    }
}

/// Whether a command of this arity may have so many arguments, its name included.
pub(super) fn takes(arity: i32, arguments: usize) -> bool {
    let least = arity.unsigned_abs() as usize;
    if arity < 0 {
        arguments >= least
    } else {
        arguments == least
    }
}

/// The places of the keys in a request with a number of arguments that its command takes.
pub(super) fn places(
    keys: KeyRange,
    movable: Option<Movable>,
    request: &[Bytes],
) -> impl Iterator<Item = usize> + use<> {
    let (first, last, step) = keys;
    let last = if last < 0 {
        request.len() as i32 + last
    } else {
        last
    };
    let fixed = (first.max(1) as usize..=last as usize).step_by(step.max(1) as usize);
    fixed.chain(movable.map_or((0..0).step_by(1), |movable| movable.each(request)))
}
