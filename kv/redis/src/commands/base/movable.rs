//! Keys whose places depend on the other arguments.

use crate::number;
use std::iter::StepBy;
use std::ops::Range;

/// How such keys are found. Each variant has a place among the arguments, the name included.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Movable {
    /// Their number stands there, and they follow it.
    Counted(usize),
    /// They are the first half of what follows `STREAMS`, which stands there or later.
    Streams(usize),
    /// Options begin there. The key follows the last `STORE` or `STOREDIST`.
    Stored(usize),
    /// Their number stands there, and they follow it, each with a value behind it.
    Pairs(usize),
}

impl Movable {
    /// Their places. A request that is wrong may have none.
    pub(crate) fn each(self, request: &[impl AsRef<[u8]>]) -> StepBy<Range<usize>> {
        self.places(request)
            .step_by(1 + usize::from(matches!(self, Movable::Pairs(_))))
    }

    /// The same, with the values between them.
    pub(crate) fn places(self, request: &[impl AsRef<[u8]>]) -> Range<usize> {
        let is = |at: usize, words: &[&str]| {
            words
                .iter()
                .any(|word| request[at].as_ref().eq_ignore_ascii_case(word.as_bytes()))
        };
        // The places of options. A value may look like one.
        let options = |from: usize| {
            let next = move |at: &usize| {
                let two = 2 * usize::from(is(*at, &["group", "limit"]));
                let one = usize::from(is(*at, &["by", "get", "store", "storedist"]));
                Some(at + 1 + two + one).filter(|next| *next < request.len())
            };
            std::iter::successors((from < request.len()).then_some(from), next)
        };
        let found = match self {
            Movable::Counted(at) | Movable::Pairs(at) => {
                let width = 1 + usize::from(self == Movable::Pairs(at));
                let count = request
                    .get(at)
                    .and_then(|count| number::integer(count.as_ref()));
                count.map(|count| (at + 1, (count as usize).saturating_mul(width)))
            }
            Movable::Streams(_) => options(1)
                .find(|at| is(*at, &["streams"]))
                .map(|at| (at + 1, (request.len() - at - 1) / 2)),
            Movable::Stored(from) => options(from)
                .filter(|at| is(*at, &["store", "storedist"]))
                .last()
                .map(|at| (at + 1, 1)),
        };
        let found = found.filter(|(first, count)| *count <= request.len() - first);
        found.map_or(0..0, |(first, count)| first..first + count)
    }
}
