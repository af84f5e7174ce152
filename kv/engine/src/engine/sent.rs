//! A [burst](super::Burst) that has been sent, and its results.
//!
//! The connection calls [`Context::poll_burst`] from its own `poll`. Reads wait for one shared
//! query, and writes for one shared entry. Scripts have two phases: the leader executes them in a
//! query, and their effects are then committed in an entry.

use super::Context;
use crate::failure::Failure;
use crate::jobs::{Attempt, computed};
use crate::route::RetryReason;
use crate::shared::{Answers, Recipient, ShardAddress, ShareOutcome};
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

/// Where a burst goes, and its deadline.
pub(super) struct Target {
    pub(super) to: Recipient,
    /// The shard of the first command.
    pub(super) shard: ShardId,
    /// Whether the cluster has only one group, so that no further key needs a lookup. `None` until
    /// a second key is offered.
    pub(super) is_only: Option<bool>,
    pub(super) allowed: StepDeadline,
}

impl Target {
    pub(super) fn address(&self) -> ShardAddress {
        ShardAddress {
            to: self.to,
            shard: self.shard,
        }
    }
}

/// A burst whose results are awaited.
pub struct SentBurst {
    pub(super) target: Target,
    pub(super) awaited: Awaited,
    /// The number of commands in the burst.
    pub(super) count: usize,
}

type Entry = Receiver<Result<ShareOutcome, Failure>>;

/// The reply for which a burst is waiting.
pub(super) enum Awaited {
    Reads(Receiver<Answers>),
    Writes(Entry),
    /// The first phase of scripts: their execution at the leader.
    Scripts(Receiver<Answers>),
    /// The second phase of scripts: the entry that commits their effects. The outcomes count only
    /// if it succeeds.
    Effects {
        entry: Entry,
        outcomes: Vec<Vec<Outcome>>,
        /// Until the entry is answered, other jobs of this server make no attempt on the keys that
        /// it changes.
        _attempt: Attempt,
    },
}

/// The result of one command of a burst.
pub enum BurstResult {
    /// The reply to a read.
    Reply(Reply),
    /// The outcomes of a write or a script. A plain `SET` that has succeeded has none.
    Written(Vec<Outcome>),
    /// The command has failed, and is not retried.
    Failed(Failure),
    /// The command has to be retried. Neither it nor the commands after it have had an effect.
    Stopped(RetryReason),
    /// A read has to be retried with a larger reply budget: its reply has this many bytes.
    Long(usize),
}

/// The results of the first commands of a burst, in their order. Any further commands have had no
/// effect.
pub struct BurstResults(Each);

enum Each {
    Reads(IntoIter<QuestionReply>),
    /// The results of the first writes, and then the retry reason of the next one.
    Writes(IntoIter<WriteResult>, Option<RetryReason>),
    Scripts(IntoIter<Vec<Outcome>>),
    /// One failure, and the number of commands that are still to get it.
    Failed(Failure, usize),
}

impl Iterator for BurstResults {
    type Item = BurstResult;

    fn next(&mut self) -> Option<BurstResult> {
        Some(match &mut self.0 {
            Each::Reads(results) => match results.next()? {
                QuestionReply::Reply(reply) => BurstResult::Reply(reply),
                QuestionReply::Long(bytes) => BurstResult::Long(bytes as usize),
                _ => BurstResult::Stopped(RetryReason::Unshared),
            },
            Each::Writes(results, retry_reason) => match results.next() {
                Some(Ok(outcomes)) => BurstResult::Written(outcomes),
                Some(Err(reason)) => BurstResult::Failed(Failure::Full(reason)),
                None => BurstResult::Stopped(retry_reason.take()?),
            },
            Each::Scripts(results) => BurstResult::Written(results.next()?),
            Each::Failed(failure, left) => {
                *left = left.checked_sub(1)?;
                BurstResult::Failed(failure.clone())
            }
        })
    }
}

impl Each {
    /// No results: the first command has to be retried.
    fn stopped(reason: RetryReason) -> Each {
        Each::Writes(Vec::new().into_iter(), Some(reason))
    }
}

impl Context<'_> {
    /// Polls for the results of a burst. It must not be called again once they are ready.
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
            let outcome = ready!(Pin::new(entry).poll(cx));
            let outcome = outcome.unwrap_or_else(|_| Err(Failure::server_stops()));
            Poll::Ready(
                outcome.inspect_err(|failure| self.note_failed_entry(&target.allowed, failure)),
            )
        };
        Poll::Ready(BurstResults(match awaited {
            Awaited::Reads(receiver) => match ready!(Pin::new(receiver).poll(cx)) {
                Ok(Ok(answers)) => Each::Reads(answers.into_iter()),
                Ok(Err(refusal)) => Each::Failed(self.refused(refusal), *count),
                // The query has failed, so the reads are retried.
                Err(_) => Each::Reads(vec![QuestionReply::Open].into_iter()),
            },
            Awaited::Writes(entry) => match ready!(poll_entry(entry)) {
                Ok((written, retry)) => {
                    Each::Writes(written.into_iter(), retry.map(|(reason, _)| reason))
                }
                Err(failure) => Each::Failed(failure, *count),
            },
            Awaited::Scripts(receiver) => {
                let execution = match ready!(Pin::new(receiver).poll(cx)) {
                    Ok(Ok(mut answers)) => answers.pop().and_then(|answer| computed(answer, *count)),
                    Ok(Err(refusal)) => {
                        return Poll::Ready(BurstResults(Each::Failed(
                            self.refused(refusal),
                            *count,
                        )));
                    }
                    Err(_) => None,
                };
                // If the leader has not tried the scripts, they are retried outside the burst.
                // There a script can bring its source, or wait for the disk.
                match execution.unwrap_or(Err(RetryReason::Unreached)) {
                    Err(reason) => Each::stopped(reason),
                    // The scripts have no effects to commit.
                    Ok((outcomes, None)) => Each::Scripts(outcomes.into_iter()),
                    Ok((outcomes, Some(effects))) => match self.commit(target, effects) {
                        Err(reason) => Each::stopped(reason),
                        Ok((entry, _attempt)) => {
                            *awaited = Awaited::Effects {
                                entry,
                                outcomes,
                                _attempt,
                            };
                            // Polls the entry at once, so that it has the waker.
                            return self.poll_burst(sent, cx);
                        }
                    },
                }
            }
            Awaited::Effects {
                entry, outcomes, ..
            } => match ready!(poll_entry(entry)) {
                Ok((_, None)) => Each::Scripts(std::mem::take(outcomes).into_iter()),
                Ok((_, Some((reason, _)))) => Each::stopped(reason),
                Err(failure) => Each::Failed(failure, outcomes.len()),
            },
        }))
    }

    /// Queues the effects of scripts for the group's next shared entry. Returns the receiver of its
    /// result, and the guard that keeps this server's other attempts off the changed keys.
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
        let (address, share) = (target.address(), Share::Effects(effects));
        Ok((
            self.engine.entries.add(address, share, target.allowed.until()),
            attempt,
        ))
    }
}
