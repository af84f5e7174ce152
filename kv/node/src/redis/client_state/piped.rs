//! Writes of a pipeline that may share a log entry with their neighbours.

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

/// What is left of a [`Slot`] while its write is under way.
enum Place {
    Write(Option<Box<Queued>>, Option<Pop>),
    Ready(Box<Completion>),
}

fn done(queued: Option<Box<Queued>>, outcomes: Outcomes) -> Completion {
    let reply = match (outcomes, queued) {
        (Ok(outcomes), Some(queued)) => queued.reply(outcomes),
        (Ok(outcomes), None) => only_reply(outcomes),
        (Err(error), _) => error,
    };
    Completion::counted(reply)
}

impl ClientState {
    /// Carries out a write that has no neighbours.
    pub(in crate::redis) fn write_one(&self, write: PipelinedWrite) -> BoxFuture<Completion> {
        let (store, keys) = (
            self.store_for(&write.ops).after(write.tried),
            self.keys_to_echo(&write.ops),
        );
        let write =
            async move { done(write.queued, store.write(write.ops).await).of_pop(write.pop) };
        self.echoed(keys, false, Box::pin(write))
    }

    /// Carries out writes that were begun one after the other.
    pub(in crate::redis) fn write_each(
        &self,
        slots: impl ExactSizeIterator<Item = Slot>,
    ) -> BoxFuture<Vec<Completion>> {
        let (mut writes, mut first) = (Vec::with_capacity(slots.len()), None);
        let place = |slot| match slot {
            Slot::Write(PipelinedWrite {
                ops,
                queued,
                tried,
                pop,
            }) => {
                first.get_or_insert(tried);
                writes.push(AtomicWrite(ops));
                Place::Write(queued, pop)
            }
            Slot::Ready(done) => Place::Ready(done),
        };
        let places: Vec<Place> = slots.map(place).collect();
        let store = self
            .store_for(writes.first().map_or(&[], |first| &first.0))
            .after(first.flatten());
        let keys = self.keys_to_echo(writes.iter().flat_map(|write| &write.0));
        let all = async move {
            let mut outcomes = store.write_each(writes).await;
            let fill = |place| match place {
                Place::Write(queued, pop) => {
                    done(queued, outcomes.next().expect("one for each write")).of_pop(pop)
                }
                Place::Ready(done) => *done,
            };
            places.into_iter().map(fill).collect()
        };
        self.echoed(keys, false, Box::pin(all))
    }
}
