//! What a server must know to let a command wait. A blocking command is its ordinary form, repeated
//! when one of its keys has changed.

use crate::commands::base::arguments::timeout;
use crate::commands::base::sent::Attempt;
use crate::commands::base::signature::Wait;
use crate::commands::stream_reads::Reading;
use crate::level::{CORRECTED_STREAMS, NEWEST};
use crate::{Kind, Op, Read, Reply, Words};
use bytes::Bytes;
use std::time::Duration;

/// A command that waits until it finds something.
#[derive(Clone, Debug)]
pub struct Blocking {
    words: Words,
    /// How long. `None`: without an end.
    pub timeout: Option<Duration>,
    /// It tries again after this long, because time alone may bring it something.
    pub polls: Option<Duration>,
    /// The keys that it waits for.
    pub keys: Vec<Bytes>,
    /// What those must hold.
    pub kind: Kind,
    /// Waiters with the same kind and this name take from each other, so they take turns. `None`:
    /// it takes nothing.
    pub rivals: Option<Bytes>,
}

impl Blocking {
    /// `None`: the operation does not wait, or its arguments are wrong.
    pub fn of(op: &Op) -> Option<Blocking> {
        let words = op.words()?;
        let (wait, args) = (words.signature().waits?, words.args());
        let mut blocking = Blocking {
            words: words.clone(),
            timeout: None,
            polls: None,
            keys: words.key_list().cloned().collect(),
            kind: match wait {
                Wait::Pop(kind) | Wait::MultiPop(kind) => kind,
                Wait::Move => Kind::List,
                Wait::Entries => Kind::Stream,
            },
            rivals: Some(Bytes::new()),
        };
        let seconds = match wait {
            Wait::Pop(_) => args.last(),
            Wait::MultiPop(_) => args.first(),
            Wait::Move => {
                blocking.keys.truncate(1);
                args.last()
            }
            Wait::Entries => {
                let reading = Reading::parse(args, words.signature().writes, true).ok()?;
                blocking.polls = reading
                    .claim
                    .map(|idle| Duration::from_millis((idle / 4).clamp(20, 1000)));
                blocking.timeout = Some(reading.block?).filter(|time| !time.is_zero());
                blocking.rivals = reading.group.map(|of| of.0.clone());
                return Some(blocking);
            }
        };
        blocking.timeout = timeout(seconds?, NEWEST).ok()?;
        Blocking::is_nothing(&words.without_keys()).then_some(blocking)
    }

    /// Its [probe](Blocking::probe) at a time of day. That of an idle group stands still.
    pub fn probe_at(&self, unix_ms: i64) -> Option<Read> {
        let mut probe = self.probe()?;
        if let (Read::Words(words), Some(_)) = (&mut probe, self.polls) {
            words.set_time(unix_ms as u64);
        }
        Some(probe)
    }

    /// The same before its first try.
    pub fn first_probe_at(&self, unix_ms: i64) -> Option<Read> {
        if self.kind != Kind::Stream
            || self.rivals.is_none()
            || self.words.sent().stamp.level.0 < CORRECTED_STREAMS
        {
            return self.probe_at(unix_ms);
        }
        let mut words = self.words.in_attempt(Attempt::FirstProbe);
        words.set_time(unix_ms as u64);
        Some(Read::Words(words))
    }

    /// A read that comes before the first try at streams. [`Blocking::probed`] takes its reply.
    pub fn probe(&self) -> Option<Read> {
        let is_needed =
            self.rivals.is_some() || self.words.args().iter().any(|id| id == "$" || id == "+");
        (is_needed && self.kind == Kind::Stream)
            .then(|| Read::Words(self.words.in_attempt(Attempt::Probe)))
    }

    /// Whether a try may find something.
    ///
    /// # Errors
    /// The command ends with this reply.
    pub fn probed(&mut self, reply: Reply) -> Result<bool, Reply> {
        match reply {
            Reply::Integer(existing) => Ok(existing > 0),
            Reply::Array(ids) => {
                self.words.change_words(|words| {
                    for (word, id) in words.iter_mut().rev().zip(ids.into_iter().rev()) {
                        if let Reply::Bulk(id) = id {
                            *word = id;
                        }
                    }
                });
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

    /// Whether it pops from the first of its keys that has an element.
    pub fn pops_from_first(&self) -> bool {
        matches!(
            self.words.signature().waits,
            Some(Wait::Pop(_) | Wait::MultiPop(_))
        )
    }

    /// The operation of a try at its first `count` keys. If that finds something, the whole
    /// command would have found the same.
    pub fn op_of_first(&self, count: usize, has_waited: bool) -> Op {
        if !self.pops_from_first() || count >= self.keys.len() {
            return self.op(has_waited);
        }
        let is_counted = matches!(self.words.signature().waits, Some(Wait::MultiPop(_)));
        match self.words.with_first_keys(count.max(1), is_counted) {
            Some(words) => Blocking {
                words,
                ..self.clone()
            }
            .op(has_waited),
            None => self.op(has_waited),
        }
    }

    /// Whether a try has found nothing.
    pub fn is_nothing(reply: &Reply) -> bool {
        matches!(reply, Reply::Null | Reply::NullArray)
    }
}
