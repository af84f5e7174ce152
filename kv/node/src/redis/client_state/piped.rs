//! Executes the writes of a pipeline outside a burst. The connection collects consecutive writes
//! and passes them here together, so that they can share a log entry. Each is still atomic by
//! itself, and gets its own reply.

use super::queued::Queued;
use super::{ClientState, Completion, PipelinedWrite};
use crate::redis::command_context::{Outcomes, only_reply};
use kv_engine::pops::Pop;
use kv_wire::step::AtomicWrite;
use world::net::BoxFuture;

/// A write, or the reply to a command between two writes.
pub(in crate::redis) enum Slot {
    Write(PipelinedWrite),
    Ready(Box<Completion>),
}

/// What remains of a [`WriteSlot`] while the engine has its operations.
enum Place {
    Write(Option<Box<Queued>>, Option<Pop>),
    Ready(Box<Completion>),
}

/// Makes the reply to a write from its outcomes. `queued` is set if the write is a transaction.
fn done(queued: Option<Box<Queued>>, outcomes: Outcomes) -> Completion {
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
            self.store_for(&write.ops).after(write.tried),
            self.keys_to_echo(&write.ops),
        );
        let write =
            async move { done(write.queued, context.write(write.ops).await).of_pop(write.pop) };
        self.echoed(keys, false, Box::pin(write))
    }

    /// Executes consecutive writes in their order. Returns one completion for each slot.
    pub(in crate::redis) fn write_each(
        &self,
        slots: impl ExactSizeIterator<Item = Slot>,
    ) -> BoxFuture<Vec<Completion>> {
        let (mut writes, mut first) = (Vec::with_capacity(slots.len()), None);
        let place = |slot| match slot {
            Slot::Write(PipelinedWrite {
                ops,
                queued,
                tried: prior_attempt,
                pop,
            }) => {
                first.get_or_insert(prior_attempt);
                writes.push(AtomicWrite(ops));
                Place::Write(queued, pop)
            }
            Slot::Ready(completion) => Place::Ready(completion),
        };
        let places: Vec<Place> = slots.map(place).collect();
        let context = self
            .store_for(writes.first().map_or(&[], |first| &first.0))
            .after(first.flatten());
        let keys = self.keys_to_echo(writes.iter().flat_map(|write| &write.0));
        let writing = async move {
            let mut outcomes = context.write_each(writes).await;
            let fill = |place| match place {
                Place::Write(queued, pop) => {
                    done(queued, outcomes.next().expect("one for each write")).of_pop(pop)
                }
                Place::Ready(completion) => *completion,
            };
            places.into_iter().map(fill).collect()
        };
        self.echoed(keys, false, Box::pin(writing))
    }
}
