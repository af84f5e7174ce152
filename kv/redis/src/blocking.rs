//! What a server must know to let a command wait. A blocking command is its ordinary form, repeated
//! when one of its keys has changed.

use crate::commands::base::words::Attempt;
use crate::commands::stream_reads::Reading;
use crate::{Kind, Op, Read, Reply, Words, double};
use bytes::Bytes;
use std::time::Duration;

/// A command that waits until it finds something.
#[derive(Clone, Debug)]
pub struct Blocking {
    words: Words,
    /// How long. `None`: without an end.
    pub timeout: Option<Duration>,
    /// The keys that it waits for.
    pub keys: Vec<Bytes>,
    /// What those must hold.
    pub kind: Kind,
    /// Waiters with the same kind and this name take from each other, so they take turns. `None`:
    /// it takes nothing.
    pub rivals: Option<Bytes>,
}

/// The timeout of a pop, in seconds.
pub(crate) fn timeout(text: &[u8]) -> Result<Option<Duration>, Reply> {
    match double::parse(text).map(|seconds| (seconds * 1000.0).ceil()) {
        None => Err(Reply::error("timeout is not a float or out of range")),
        Some(0.0) => Ok(None),
        Some(..0.0) => Err(Reply::error("timeout is negative")),
        Some(ms @ ..9e18) => Ok(Some(Duration::from_millis(ms as u64))),
        Some(_) => Err(Reply::error("timeout is out of range")),
    }
}

impl Blocking {
    /// `None`: the operation does not wait, or its arguments are wrong.
    pub fn of(op: &Op) -> Option<Blocking> {
        let words = op.words().filter(|words| words.executor().blocks)?;
        let (row, args) = (words.row(), words.args());
        let mut blocking = Blocking {
            words: words.clone(),
            timeout: None,
            keys: words.key_list().cloned().collect(),
            kind: if row.group == "list" {
                Kind::List
            } else {
                Kind::SortedSet
            },
            rivals: Some(Bytes::new()),
        };
        if row.group == "stream" {
            let reading = Reading::parse(words).ok()?;
            blocking.timeout = Some(reading.block?).filter(|time| !time.is_zero());
            (blocking.kind, blocking.rivals) = (Kind::Stream, reading.group.map(|of| of.0.clone()));
            return Some(blocking);
        }
        // One that moves an element waits only for its source.
        if row.uses.len() == 2 {
            blocking.keys.truncate(1);
        }
        let seconds = if row.movable.is_some() {
            args.first()
        } else {
            args.last()
        };
        blocking.timeout = timeout(seconds?).ok()?;
        Blocking::is_nothing(&words.without_keys()).then_some(blocking)
    }

    /// A read that comes before the first try. [`Blocking::probed`] takes its reply.
    pub fn probe(&self) -> Option<Read> {
        if self.kind != Kind::Stream {
            return Some(Read::Exists(self.keys.clone()));
        }
        let is_needed = self.rivals.is_some() || self.words.args().iter().any(|id| id == "$");
        is_needed.then(|| Read::Words(self.words.in_attempt(Attempt::Probe)))
    }

    /// Whether a try may find something.
    ///
    /// # Errors
    /// The command ends with this reply.
    pub fn probed(&mut self, reply: Reply) -> Result<bool, Reply> {
        match reply {
            Reply::Integer(existing) => Ok(existing > 0),
            Reply::Array(ids) => {
                for (word, id) in self
                    .words
                    .words_mut()
                    .iter_mut()
                    .rev()
                    .zip(ids.into_iter().rev())
                {
                    if let Reply::Bulk(id) = id {
                        *word = id;
                    }
                }
                Ok(true)
            }
            error => Err(error),
        }
    }

    /// The operation of a try.
    pub fn op(&self, has_waited: bool) -> Op {
        let attempt = if has_waited {
            Attempt::Again
        } else {
            Attempt::First
        };
        self.words.in_attempt(attempt).into()
    }

    /// Whether a try has found nothing.
    pub fn is_nothing(reply: &Reply) -> bool {
        matches!(reply, Reply::Null | Reply::NullArray)
    }
}
