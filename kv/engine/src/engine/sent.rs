//! A [burst](super::Burst) that has been sent, and its results.
//!
//! The connection calls [`Context::poll_burst`] from its own `poll`. Reads wait for one shared
//! query or for a snapshot, and writes for one shared entry. Scripts have two phases: the leader
//! executes them in a query, and their *effects*, the read set and the write set, are then
//! validated and committed in an entry.

use super::Context;
use super::together::Snapshot;
use crate::failure::Failure;
use crate::jobs::{AttemptGuard, leader_execution};
use crate::route::RetryReason;
use crate::shared::{Answers, Recipient, ShardAddress, ShareOutcome};
use crate::timeouts::{LEAST_TIME, StepDeadline};
use ctrler_client::config::ShardId;
use kv_redis::Reply;
use kv_thresholds::Threshold;
use kv_wire::api::Outcome;
use kv_wire::question::QuestionReply;
use kv_wire::step::{AtomicWrite, Share, WriteResult, lone_read};
use kv_wire::txn::effects::Effects;
use std::pin::Pin;
use std::task::{Poll, ready};
use std::vec::IntoIter;
use tokio::sync::oneshot::Receiver;

/// Where a burst goes, and its deadline.
pub(super) struct BurstTarget {
    pub(super) to: Recipient,
    /// The shard of the first command.
    pub(super) shard: ShardId,
    /// Whether the cluster has only one group, so that no further key needs a lookup. `None` until
    /// a second key is offered.
    pub(super) is_only_group: Option<bool>,
    pub(super) step_deadline: StepDeadline,
}

impl BurstTarget {
    pub(super) fn address(&self) -> ShardAddress {
        ShardAddress {
            to: self.to,
            shard: self.shard,
        }
    }
}

/// A burst whose results are awaited.
pub struct SentBurst {
    pub(super) target: BurstTarget,
    pub(super) awaited: PendingReply,
    /// The number of commands in the burst.
    pub(super) count: usize,
    /// For each command, whether it is a read. Empty unless the burst has both reads and writes.
    pub(super) is_read: Vec<bool>,
}

/// For each command of an entry or a transaction, whether it is a read.
pub(super) fn which_read(commands: &[AtomicWrite]) -> Vec<bool> {
    Vec::from_iter(
        commands
            .iter()
            .map(|command| lone_read(&command.0).is_some()),
    )
}

/// The failures of reads and writes whose common request has failed, up to the last write. A read
/// before that is not retried, because it could see that write. The reads after it are.
pub(super) fn failures(failure: &Failure, is_read: &[bool]) -> Vec<Failure> {
    let count = is_read
        .iter()
        .rposition(|is_read| !is_read)
        .map_or(0, |last| last + 1);
    let each = is_read[..count].iter().map(|is_read| match is_read {
        true => failure.clone().of_a_read(),
        false => failure.clone(),
    });
    each.collect()
}

type EntryReceiver = Receiver<Result<ShareOutcome, Failure>>;

/// The reply for which a burst is waiting.
pub(super) enum PendingReply {
    /// Reads of one group, and whether the first has several keys, so that its reply may be long.
    Reads(Receiver<Answers>, bool),
    /// Reads of several groups.
    Snapshot(Box<Snapshot>),
    Writes(EntryReceiver),
    /// The first phase of scripts: their execution at the leader.
    Scripts(Receiver<Answers>),
    /// The second phase of scripts: the entry that commits their effects. The outcomes count only
    /// if it succeeds.
    Effects {
        entry: EntryReceiver,
        outcomes: Vec<Vec<Outcome>>,
        /// Until the entry is answered, other jobs of this server make no attempt on the keys that
        /// it changes.
        _attempt: AttemptGuard,
    },
}

/// The result of one command of a burst.
pub enum BurstResult {
    /// The reply to a read.
    Reply(Reply),
    /// The outcomes of a write, a script, or a read that went with writes and so cannot be
    /// repeated. A plain `SET` that has succeeded has none.
    Written(Vec<Outcome>),
    /// The command has failed, and is not retried.
    Failed(Failure),
    /// The command has to be retried. Neither it nor the commands after it have had an effect.
    Retry(RetryReason),
    /// A read has to be retried with a larger reply budget: its reply has this many bytes.
    Long(usize),
}

/// The results of the first commands of a burst, in their order. Any further commands have had no
/// effect.
pub struct BurstResults(ResultSource);

enum ResultSource {
    Reads(IntoIter<QuestionReply>),
    /// The results of the first writes, and then the retry reason of the next one.
    Writes(IntoIter<WriteResult>, Option<RetryReason>),
    Scripts(IntoIter<Vec<Outcome>>),
    /// One failure, and the number of commands that are still to get it.
    Failed(Failure, usize),
    /// A failure for each of the first commands.
    Failures(IntoIter<Failure>),
}

impl Iterator for BurstResults {
    type Item = BurstResult;

    fn next(&mut self) -> Option<BurstResult> {
        Some(match &mut self.0 {
            ResultSource::Reads(results) => match results.next()? {
                QuestionReply::Reply(reply) => BurstResult::Reply(reply),
                QuestionReply::Long(bytes) => BurstResult::Long(bytes as usize),
                QuestionReply::Stopped(obstacle) => BurstResult::Retry(obstacle.into()),
                _ => BurstResult::Retry(RetryReason::Unshared),
            },
            ResultSource::Writes(results, retry_reason) => match results.next() {
                Some(Ok(outcomes)) => BurstResult::Written(outcomes),
                Some(Err(reason)) => BurstResult::Failed(Failure::Full(reason)),
                None => BurstResult::Retry(retry_reason.take()?),
            },
            ResultSource::Scripts(results) => BurstResult::Written(results.next()?),
            ResultSource::Failed(failure, left) => {
                *left = left.checked_sub(1)?;
                BurstResult::Failed(failure.clone())
            }
            ResultSource::Failures(failures) => BurstResult::Failed(failures.next()?),
        })
    }
}

impl ResultSource {
    /// No results: the first command has to be retried.
    fn retry(reason: RetryReason) -> ResultSource {
        ResultSource::Writes(Vec::new().into_iter(), Some(reason))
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
            is_read,
        } = sent;
        let mut poll_entry = |entry: &mut EntryReceiver| {
            let outcome = ready!(Pin::new(entry).poll(cx));
            let outcome = outcome.unwrap_or_else(|_| Err(Failure::server_stops()));
            Poll::Ready(
                outcome
                    .inspect_err(|failure| self.note_failed_entry(&target.step_deadline, failure)),
            )
        };
        Poll::Ready(BurstResults(match awaited {
            PendingReply::Reads(receiver, may_be_long) => match ready!(Pin::new(receiver).poll(cx))
            {
                Ok(Ok(mut answers)) => {
                    if let Some(first) = answers.first_mut().filter(|_| *may_be_long) {
                        self.drop_unless_it_fits(first);
                    }
                    ResultSource::Reads(answers.into_iter())
                }
                Ok(Err(refusal)) => ResultSource::Failed(self.note_refusal(refusal), *count),
                // The query has failed, so the reads are retried.
                Err(_) => ResultSource::Reads(vec![QuestionReply::AskAlone].into_iter()),
            },
            PendingReply::Snapshot(snapshot) => match ready!(snapshot.poll(self, cx)) {
                Ok(answers) => ResultSource::Reads(answers.into_iter()),
                Err(refusal) => ResultSource::Failed(self.note_refusal(refusal), *count),
            },
            PendingReply::Writes(entry) => match ready!(poll_entry(entry)) {
                Ok((written, retry)) => {
                    ResultSource::Writes(written.into_iter(), retry.map(|(reason, _)| reason))
                }
                Err(failure) if is_read.is_empty() => ResultSource::Failed(failure, *count),
                Err(failure) => ResultSource::Failures(failures(&failure, is_read).into_iter()),
            },
            PendingReply::Scripts(receiver) => {
                let execution = match ready!(Pin::new(receiver).poll(cx)) {
                    Ok(Ok(mut answers)) => answers
                        .pop()
                        .and_then(|answer| leader_execution(answer, *count)),
                    Ok(Err(refusal)) => {
                        return Poll::Ready(BurstResults(ResultSource::Failed(
                            self.note_refusal(refusal),
                            *count,
                        )));
                    }
                    Err(_) => None,
                };
                // If the leader has not tried the scripts, they are retried outside the burst.
                // There a script can bring its source, or wait for the disk.
                match execution.unwrap_or(Err(RetryReason::Unreached)) {
                    Err(reason) => ResultSource::retry(reason),
                    // The scripts have no effects to commit.
                    Ok((outcomes, None)) => ResultSource::Scripts(outcomes.into_iter()),
                    Ok((outcomes, Some(effects))) => match self.commit(target, effects) {
                        Err(reason) => ResultSource::retry(reason),
                        Ok((entry, _attempt)) => {
                            *awaited = PendingReply::Effects {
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
            PendingReply::Effects {
                entry, outcomes, ..
            } => match ready!(poll_entry(entry)) {
                Ok((_, None)) => ResultSource::Scripts(std::mem::take(outcomes).into_iter()),
                Ok((_, Some((reason, _)))) => ResultSource::retry(reason),
                Err(failure) => ResultSource::Failed(failure, outcomes.len()),
            },
        }))
    }

    /// Replaces a long reply by its size, unless the server has memory for it at once. A connection
    /// keeps the first reply of a burst in any case, and asks for the memory of the others itself.
    fn drop_unless_it_fits(self, answer: &mut QuestionReply) {
        let bytes = answer.reply().map_or(0, Reply::size);
        if bytes > Threshold::LongReply.get() && !self.budget_of_replies().fits(bytes) {
            *answer = QuestionReply::Long(bytes as u64);
        }
    }

    /// Queues the effects of scripts for the group's next shared entry. Returns the receiver of its
    /// result, and the guard that keeps this server's other attempts off the changed keys.
    fn commit(
        self,
        target: &BurstTarget,
        effects: Box<Effects>,
    ) -> Result<(EntryReceiver, AttemptGuard), RetryReason> {
        // Two optimistic commits on one key would conflict, so the later one is not sent.
        let attempt = self
            .engine
            .jobs
            .attempt_of(&effects)
            .ok_or(RetryReason::Met)?;
        if target.step_deadline.left() < LEAST_TIME {
            return Err(RetryReason::Unshared);
        }
        let (address, share) = (target.address(), Share::Effects(effects));
        Ok((
            self.engine
                .entries
                .add(address, share, target.step_deadline.until()),
            attempt,
        ))
    }
}
