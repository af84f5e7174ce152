//! Executes the reads of a pipeline outside a burst. The connection collects consecutive reads and
//! passes them here together. They take effect in their order, or at one moment. A read whose reply
//! is long yields only the size, and the connection has it repeated when there is memory.

use super::{ClientState, Completion, LongRead};
use crate::redis::command_context::{CommandContext, PriorAttempt, ReadFailure};
use kv_engine::Setbacks;
use kv_redis::{Read, Reply};
use kv_thresholds::Threshold;
use std::collections::VecDeque;
use world::account::Charge;
use world::net::BoxFuture;

/// Reads that were begun one after the other. There is at least one.
pub(in crate::redis) struct Reads {
    pub(super) queue: VecDeque<Read>,
    read_only: bool,
    /// What has gone wrong in the attempts to serve the reads together.
    setbacks: Setbacks,
    /// Set if a burst has already tried the first read.
    pub(super) prior_attempt: Option<PriorAttempt>,
}

impl Reads {
    pub(in crate::redis) fn push(&mut self, read: Read) {
        self.queue.push_back(read);
    }
}

impl ClientState {
    /// Starts a series of reads with its first.
    pub(in crate::redis) fn reads(
        &self,
        first: Read,
        prior_attempt: Option<PriorAttempt>,
    ) -> Reads {
        Reads {
            queue: [first].into(),
            read_only: self.read_only,
            setbacks: Setbacks::default(),
            prior_attempt,
        }
    }

    /// Executes the first reads of a series, at least one. Returns their completions, and the rest
    /// of the series if any is left.
    pub(in crate::redis) fn read_some(
        &self,
        mut reads: Reads,
    ) -> BoxFuture<(Vec<Completion>, Option<Reads>)> {
        let prior_attempt = reads
            .prior_attempt
            .take()
            .filter(|prior| prior.retry_reason.is_some());
        let (context, read_only) = (self.context().after_attempt(prior_attempt), reads.read_only);
        Box::pin(async move {
            let together = kv_engine::Reads {
                reads: reads.queue.make_contiguous(),
                read_only,
                setbacks: &mut reads.setbacks,
            };
            // What has failed in a burst is not tried together with others again: either the size
            // of its long reply is known, or it goes alone.
            let results = match prior_attempt {
                Some(prior) => {
                    Vec::from_iter(prior.long_reply_bytes.map(ReadFailure::Long).map(Err))
                }
                None => context.read_some(together).await,
            };
            if results.is_empty() {
                let first = reads.queue.pop_front().expect("there is at least one");
                // Boxed, or the future of every GET would be larger.
                let completion = Box::pin(read_alone(&context, first, read_only)).await;
                return (vec![completion], (!reads.queue.is_empty()).then_some(reads));
            }
            let mut completions = Vec::<Completion>::with_capacity(results.len());
            for result in results {
                // A long read takes effect when it is repeated, so no short one may follow it.
                let is_after_long = completions.last().is_some_and(Completion::awaits_repeat);
                if is_after_long && !matches!(result, Err(ReadFailure::Long(_))) {
                    break;
                }
                let read = reads.queue.pop_front().expect("one answer for each read");
                completions.push(match completions.is_empty() {
                    true => Completion::read(result, read, read_only),
                    false => Completion::read_if_room(result, read, read_only, context.account()),
                });
            }
            (completions, (!reads.queue.is_empty()).then_some(reads))
        })
    }

    /// Repeats a read whose reply is long. A reply that has outgrown its reserved memory comes with
    /// a charge. If there was no memory for that, `Err` has the reply's new size.
    pub(in crate::redis) async fn repeat(
        &self,
        long: &LongRead,
    ) -> Result<(Reply, Option<Box<Charge>>), usize> {
        world::mark!("read: a long one is repeated");
        let (read, mut context) = (long.read.clone(), self.context());
        // Such a read takes long, so its timeout starts anew. `ZERO` selects the usual length.
        if long.is_of_collection() || long.bytes > kv_redis::MAX_VALUE {
            context = context.with_new_timeout(std::time::Duration::ZERO);
        }
        let budget = context.reply_budget(long.bytes_with_slack());
        match context.read(read, long.read_only, &budget).await {
            Ok(reply) | Err(ReadFailure::Error(reply)) => {
                self.calls.count_long(&long.read, &reply);
                Ok((reply, budget.take()))
            }
            Err(ReadFailure::Long(bytes)) => Err(bytes),
        }
    }
}

/// Executes a read by itself. A long reply is kept if the server has memory for it at once.
async fn read_alone(context: &CommandContext, read: Read, read_only: bool) -> Completion {
    let budget = context.reply_budget(Threshold::LongReply.get());
    let result = context.read(read.clone(), read_only, &budget).await;
    Completion {
        memory: result.is_ok().then(|| budget.take()).flatten(),
        ..Completion::read(result, read, read_only)
    }
}
