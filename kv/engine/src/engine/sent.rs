//! A [burst](super::Burst) that is under way, and what comes of it.

use super::Context;
use crate::failure::Failure;
use crate::jobs::{Attempt, computed};
use crate::route::RetryReason;
use crate::shared::{Answers, Recipient, ShareOutcome};
use crate::timeouts::{LEAST_TIME, StepDeadline};
use ctrler_client::config::ShardId;
use kv_redis::Reply;
use kv_wire::api::Outcome;
use kv_wire::question::QuestionReply;
use kv_wire::step::{Share, WriteResult};
use kv_wire::txn::effects::Effects;
use std::pin::Pin;
use std::task::{Poll, ready};
use std::vec::IntoIter;
use tokio::sync::oneshot::Receiver;

/// Where a burst goes, and its time.
pub(super) struct Target {
    pub(super) to: Recipient,
    /// The shard of the first command.
    pub(super) shard: ShardId,
    /// Whether all shards have this destination, once a second key has asked.
    pub(super) is_only: Option<bool>,
    pub(super) allowed: StepDeadline,
}

/// A burst that is under way.
pub struct SentBurst {
    pub(super) target: Target,
    pub(super) awaited: Awaited,
    /// The number of its commands.
    pub(super) count: usize,
}

type Entry = Receiver<Result<ShareOutcome, Failure>>;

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
pub enum BurstResult {
    /// The reply to a read.
    Reply(Reply),
    /// The outcomes of a write or a script. A plain `SET` that is done has none.
    Written(Vec<Outcome>),
    /// It has failed, and is not tried again.
    Failed(Failure),
    /// It has had no effect, and nor have those behind it.
    Stopped(RetryReason),
    /// The same for a read whose reply has so many bytes, which is long.
    Long(usize),
}

/// What has come of the first commands of a burst. Any others have had no effect.
pub struct BurstResults(Each);

enum Each {
    Reads(IntoIter<QuestionReply>),
    Writes(IntoIter<WriteResult>, Option<RetryReason>),
    Scripts(IntoIter<Vec<Outcome>>),
    /// So many times.
    Failed(Failure, usize),
}

impl Iterator for BurstResults {
    type Item = BurstResult;

    fn next(&mut self) -> Option<BurstResult> {
        Some(match &mut self.0 {
            Each::Reads(all) => match all.next()? {
                QuestionReply::Reply(reply) => BurstResult::Reply(reply),
                QuestionReply::Long(bytes) => BurstResult::Long(bytes as usize),
                _ => BurstResult::Stopped(RetryReason::Unshared),
            },
            Each::Writes(all, stop) => match all.next() {
                Some(Ok(outcomes)) => BurstResult::Written(outcomes),
                Some(Err(reason)) => BurstResult::Failed(Failure::Full(reason)),
                None => BurstResult::Stopped(stop.take()?),
            },
            Each::Scripts(all) => BurstResult::Written(all.next()?),
            Each::Failed(failure, left) => {
                *left = left.checked_sub(1)?;
                BurstResult::Failed(failure.clone())
            }
        })
    }
}

impl Each {
    fn stopped(stop: RetryReason) -> Each {
        Each::Writes(Vec::new().into_iter(), Some(stop))
    }
}

impl Context<'_> {
    /// What has come of a burst. It is not polled again once that is ready.
    pub fn poll_burst(
        self,
        sent: &mut SentBurst,
        cx: &mut std::task::Context<'_>,
    ) -> Poll<BurstResults> {
        let SentBurst {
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
        Poll::Ready(BurstResults(match awaited {
            Awaited::Reads(answered) => match ready!(Pin::new(answered).poll(cx)) {
                Ok(Ok(answers)) => Each::Reads(answers.into_iter()),
                Ok(Err(refusal)) => Each::Failed(self.refused(refusal), *count),
                Err(_) => Each::Reads(vec![QuestionReply::Open].into_iter()),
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
                        return Poll::Ready(BurstResults(Each::Failed(
                            self.refused(refusal),
                            *count,
                        )));
                    }
                    Err(_) => None,
                };
                // Alone it may bring its source, or wait for the disk.
                match ran.unwrap_or(Err(RetryReason::Unreached)) {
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
    fn commit(
        self,
        target: &Target,
        effects: Box<Effects>,
    ) -> Result<(Entry, Attempt), RetryReason> {
        let attempt = self
            .engine
            .jobs
            .attempt_of(&effects)
            .ok_or(RetryReason::Met)?;
        if target.allowed.left() < LEAST_TIME {
            return Err(RetryReason::Unshared);
        }
        let (to, share) = ((target.to, target.shard), Share::Effects(effects));
        Ok((
            self.engine.entries.add(to, share, target.allowed.until()),
            attempt,
        ))
    }
}
