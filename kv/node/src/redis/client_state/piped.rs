//! Executes the writes of a pipeline outside a burst. The connection collects consecutive writes
//! and passes them here together, so that they can share a log entry. Each is still atomic by
//! itself, and gets its own reply.

use super::queued::QueuedReplies;
use super::{ClientState, Completion, PipelinedWrite};
use crate::redis::command_context::{Outcomes, only_reply};
use kv_engine::pops::Pop;
use kv_wire::step::AtomicWrite;
use world::net::BoxFuture;

/// A write, or the reply to a command between two writes.
pub(in crate::redis) enum WriteSlot {
    Write(PipelinedWrite),
    Ready(Box<Completion>),
}

/// What remains of a [`WriteSlot`] while the engine has its operations.
enum SlotInFlight {
    Write(Option<Box<QueuedReplies>>, Option<Pop>),
    Ready(Box<Completion>),
}

/// Makes the reply to a write from its outcomes. `queued` is set if the write is a transaction.
fn write_completion(queued: Option<Box<QueuedReplies>>, outcomes: Outcomes) -> Completion {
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

    /// Executes consecutive writes in their order. Returns one completion for each slot.
    pub(in crate::redis) fn write_each(
        &self,
        slots: impl ExactSizeIterator<Item = WriteSlot>,
    ) -> BoxFuture<Vec<Completion>> {
        let (mut writes, mut first) = (Vec::with_capacity(slots.len()), None);
        let place = |slot| match slot {
            WriteSlot::Write(PipelinedWrite {
                ops,
                queued,
                prior_attempt,
                pop,
            }) => {
                first.get_or_insert(prior_attempt);
                writes.push(AtomicWrite(ops));
                SlotInFlight::Write(queued, pop)
            }
            WriteSlot::Ready(completion) => SlotInFlight::Ready(completion),
        };
        let places: Vec<SlotInFlight> = slots.map(place).collect();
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
