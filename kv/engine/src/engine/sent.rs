//! A [burst](super::Burst) that is under way, and what comes of it.

use super::Context;
use crate::failure::Failure;
use crate::jobs::{Attempt, computed};
use crate::route::Stop;
use crate::shared::{Answers, Carried, To};
use crate::timeouts::{Allowed, LEAST_TIME};
use ctrler_client::config::ShardId;
use kv_redis::Reply;
use kv_wire::api::Outcome;
use kv_wire::question::Answered;
use kv_wire::step::{Share, Written};
use kv_wire::txn::effects::Effects;
use std::pin::Pin;
use std::task::{Poll, ready};
use std::vec::IntoIter;
use tokio::sync::oneshot::Receiver;

/// Where a burst goes, and its time.
pub(super) struct Target {
    pub(super) to: To,
    /// The shard of the first command.
    pub(super) shard: ShardId,
    /// Whether all shards have this destination, once a second key has asked.
    pub(super) is_only: Option<bool>,
    pub(super) allowed: Allowed,
}

/// A burst that is under way.
pub struct Sent {
    pub(super) target: Target,
    pub(super) awaited: Awaited,
    /// The number of its commands.
    pub(super) count: usize,
}

type Entry = Receiver<Result<Carried, Failure>>;

pub(super) enum Awaited {
    Reads(Receiver<Answers>),
    Writes(Entry),
    /// Their run at the leader.
    Scripts(Receiver<Answers>),
    /// The entry without which the outcomes of that run do not count.
    Effects {
        entry: Entry,
        outcomes: Vec<Vec<Outcome>>,
        _attempt: Attempt,
    },
}

/// What has come of one command of a burst.
pub enum Came {
    /// The reply to a read.
    Reply(Reply),
    /// The outcomes of a write or a script. A plain `SET` that is done has none.
    Written(Vec<Outcome>),
    /// It has failed, and is not tried again.
    Failed(Failure),
    /// It has had no effect, and nor have those behind it.
    Stopped(Stop),
    /// The same for a read whose reply has so many bytes, which is long.
    Long(usize),
}

/// What has come of the first commands of a burst. Any others have had no effect.
pub struct Results(Each);

enum Each {
    Reads(IntoIter<Answered>),
    Writes(IntoIter<Written>, Option<Stop>),
    Scripts(IntoIter<Vec<Outcome>>),
    /// So many times.
    Failed(Failure, usize),
}

impl Iterator for Results {
    type Item = Came;

    fn next(&mut self) -> Option<Came> {
        Some(match &mut self.0 {
            Each::Reads(all) => match all.next()? {
                Answered::Reply(reply) => Came::Reply(reply),
                Answered::Long(bytes) => Came::Long(bytes as usize),
                _ => Came::Stopped(Stop::Unshared),
            },
            Each::Writes(all, stop) => match all.next() {
                Some(Ok(outcomes)) => Came::Written(outcomes),
                Some(Err(reason)) => Came::Failed(Failure::Full(reason)),
                None => Came::Stopped(stop.take()?),
            },
            Each::Scripts(all) => Came::Written(all.next()?),
            Each::Failed(failure, left) => {
                *left = left.checked_sub(1)?;
                Came::Failed(failure.clone())
            }
        })
    }
}

impl Each {
    fn stopped(stop: Stop) -> Each {
        Each::Writes(Vec::new().into_iter(), Some(stop))
    }
}

impl Context<'_> {
    /// What has come of a burst. It is not polled again once that is ready.
    pub fn poll_burst(self, sent: &mut Sent, cx: &mut std::task::Context<'_>) -> Poll<Results> {
        let Sent {
            target,
            awaited,
            count,
        } = sent;
        let mut poll_entry = |entry: &mut Entry| {
            let carried = ready!(Pin::new(entry).poll(cx));
            let carried = carried.unwrap_or_else(|_| Err(Failure::server_stops()));
            Poll::Ready(
                carried.inspect_err(|failure| self.note_failed_entry(&target.allowed, failure)),
            )
        };
        Poll::Ready(Results(match awaited {
            Awaited::Reads(answered) => match ready!(Pin::new(answered).poll(cx)) {
                Ok(Ok(answers)) => Each::Reads(answers.into_iter()),
                Ok(Err(refusal)) => Each::Failed(self.refused(refusal), *count),
                Err(_) => Each::Reads(vec![Answered::Open].into_iter()),
            },
            Awaited::Writes(entry) => match ready!(poll_entry(entry)) {
                Ok((written, stopped)) => {
                    Each::Writes(written.into_iter(), stopped.map(|(stop, _)| stop))
                }
                Err(failure) => Each::Failed(failure, *count),
            },
            Awaited::Scripts(answered) => {
                let ran = match ready!(Pin::new(answered).poll(cx)) {
                    Ok(Ok(mut one)) => one.pop().and_then(|one| computed(one, *count)),
                    Ok(Err(refusal)) => {
                        return Poll::Ready(Results(Each::Failed(self.refused(refusal), *count)));
                    }
                    Err(_) => None,
                };
                // Alone it may bring its source, or wait for the disk.
                match ran.unwrap_or(Err(Stop::Unreached)) {
                    Err(stop) => Each::stopped(stop),
                    Ok((outcomes, None)) => Each::Scripts(outcomes.into_iter()),
                    Ok((outcomes, Some(effects))) => match self.commit(target, effects) {
                        Err(stop) => Each::stopped(stop),
                        Ok((entry, _attempt)) => {
                            *awaited = Awaited::Effects {
                                entry,
                                outcomes,
                                _attempt,
                            };
                            return self.poll_burst(sent, cx);
                        }
                    },
                }
            }
            Awaited::Effects {
                entry, outcomes, ..
            } => match ready!(poll_entry(entry)) {
                Ok((_, None)) => Each::Scripts(std::mem::take(outcomes).into_iter()),
                Ok((_, Some((stop, _)))) => Each::stopped(stop),
                Err(failure) => Each::Failed(failure, outcomes.len()),
            },
        }))
    }

    /// Lets the effects of scripts go with the next entry.
    fn commit(self, target: &Target, effects: Box<Effects>) -> Result<(Entry, Attempt), Stop> {
        let attempt = self.engine.jobs.attempt_of(&effects).ok_or(Stop::Met)?;
        if target.allowed.left() < LEAST_TIME {
            return Err(Stop::Unshared);
        }
        let (to, share) = ((target.to, target.shard), Share::Effects(effects));
        Ok((
            self.engine.entries.add(to, share, target.allowed.until()),
            attempt,
        ))
    }
}
