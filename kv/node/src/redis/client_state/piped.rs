//! Executes the writes of a pipeline outside a burst. The connection collects consecutive writes
//! and passes them here together, so that they can share a log entry. Each is still atomic by
//! itself, and gets its own reply.

use super::queued::QueuedReplies;
use super::reads::Reads;
use super::{ClientState, Completion, PipelinedWrite};
use crate::redis::command_context::{Outcomes, only_reply};
use crate::redis::scripts::Pipeline;
use kv_engine::RunSize;
use kv_engine::pops::Pop;
use kv_wire::step::AtomicWrite;
use std::collections::VecDeque;
use world::net::BoxFuture;

/// What waits for the commands of its connection that are running.
pub(in crate::redis) enum Slot {
    Write(PipelinedWrite),
    Reads(Reads),
    Scripts(Pipeline),
    /// The reply is known, and only has to keep its place in the order.
    Ready(Box<Completion>),
}

/// What remains of a [`Slot`] while the engine has its operations.
enum SlotInFlight {
    Write(Option<Box<QueuedReplies>>, Option<Pop>),
    Ready(Box<Completion>),
}

/// Makes the reply to a write from its outcomes. `queued` is set if the write is a transaction.
pub(super) fn write_completion(
    queued: Option<Box<QueuedReplies>>,
    outcomes: Outcomes,
) -> Completion {
    let reply = match (outcomes, queued) {
        (Ok(outcomes), Some(queued)) => queued.reply(outcomes),
        (Ok(outcomes), None) => only_reply(outcomes),
        (Err(error), _) => error,
    };
    Completion::counted(reply)
}

impl ClientState {
    /// Executes a single write.
    pub(in crate::redis) fn write_one(&self, write: PipelinedWrite) -> BoxFuture<Completion> {
        let (context, keys) = (
            self.context_for_write(&write.ops)
                .after_attempt(write.prior_attempt),
            self.keys_to_echo(&write.ops),
        );
        let write = async move {
            write_completion(write.queued, context.write(write.ops).await).of_pop(write.pop)
        };
        // The reply waits for the invalidations of `keys`. `false`: no other key is written.
        self.echoed(keys, false, Box::pin(write))
    }

    /// Takes as many of the first writes as fit into one log entry out of `queue`, and executes
    /// them in their order. Returns one completion for each slot that it has taken.
    pub(in crate::redis) fn write_each(
        &self,
        queue: &mut VecDeque<Slot>,
    ) -> BoxFuture<Vec<Completion>> {
        let (mut writes, mut places, mut first) = (Vec::new(), Vec::new(), None);
        let mut run = RunSize::default();
        while let Some(slot) = queue.pop_front() {
            places.push(match slot {
                // `add` sums up the writes, and returns false for the first that does not fit.
                Slot::Write(write) if run.add(&write.ops) => {
                    first.get_or_insert(write.prior_attempt);
                    writes.push(AtomicWrite(write.ops));
                    SlotInFlight::Write(write.queued, write.pop)
                }
                Slot::Ready(completion) => SlotInFlight::Ready(completion),
                other => {
                    queue.push_front(other);
                    break;
                }
            });
        }
        let context = self
            .context_for_write(writes.first().map_or(&[], |first| &first.0))
            .after_attempt(first.flatten());
        let keys = self.keys_to_echo(writes.iter().flat_map(|write| &write.0));
        let writing = async move {
            let mut outcomes = context.write_each(writes).await;
            let fill = |place| match place {
                SlotInFlight::Write(queued, pop) => {
                    write_completion(queued, outcomes.next().expect("one for each write"))
                        .of_pop(pop)
                }
                SlotInFlight::Ready(completion) => *completion,
            };
            places.into_iter().map(fill).collect()
        };
        // The replies wait for the invalidations of `keys`. `false`: no other key is written.
        self.echoed(keys, false, Box::pin(writing))
    }
}
