//! Consecutive reads of a connection. They take effect in their order, or at one moment.

use super::{ClientState, Completion, LongRead};
use crate::redis::command_context::{CommandContext, PriorAttempt, ReadFailure};
use kv_redis::{Read, Reply};
use kv_thresholds::Threshold;
use std::collections::VecDeque;
use world::account::Charge;
use world::net::BoxFuture;

/// Reads that were begun one after the other. There is at least one.
pub(in crate::redis) struct Reads {
    all: VecDeque<Read>,
    read_only: bool,
    /// An attempt to serve them together has come to little, and so would the next.
    has_failed: bool,
    /// Of the first.
    tried: Option<PriorAttempt>,
}

impl Reads {
    pub(in crate::redis) fn push(&mut self, read: Read) {
        self.all.push_back(read);
    }
}

impl ClientState {
    pub(in crate::redis) fn reads(&self, first: Read, tried: Option<PriorAttempt>) -> Reads {
        Reads {
            all: [first].into(),
            read_only: self.read_only,
            has_failed: false,
            tried,
        }
    }

    /// Carries out the first reads, at least one. Returns the others too.
    pub(in crate::redis) fn read_some(
        &self,
        mut reads: Reads,
    ) -> BoxFuture<(Vec<Completion>, Option<Reads>)> {
        let tried = reads.tried.take().filter(|tried| tried.stop.is_some());
        let (store, read_only) = (self.store().after(tried), reads.read_only);
        Box::pin(async move {
            let together = kv_engine::Reads {
                reads: reads.all.make_contiguous(),
                read_only,
                has_failed: &mut reads.has_failed,
            };
            let found = match tried {
                Some(tried) => Vec::from_iter(tried.long.map(ReadFailure::Long).map(Err)),
                None => store.read_some(together).await,
            };
            if found.is_empty() {
                let first = reads.all.pop_front().expect("there is at least one");
                // Boxed, or the future of every GET would be larger.
                let done = Box::pin(read_alone(&store, first, read_only)).await;
                return (vec![done], (!reads.all.is_empty()).then_some(reads));
            }
            let mut done = Vec::<Completion>::with_capacity(found.len());
            for found in found {
                // A long one takes effect when it is repeated, so no short one may follow it.
                let is_behind_long = done.last().is_some_and(Completion::is_unread);
                if is_behind_long && !matches!(found, Err(ReadFailure::Long(_))) {
                    break;
                }
                let read = reads.all.pop_front().expect("one answer for each read");
                done.push(match done.is_empty() {
                    true => Completion::read(found, read, read_only),
                    false => Completion::read_if_room(found, read, read_only, store.account()),
                });
            }
            (done, (!reads.all.is_empty()).then_some(reads))
        })
    }

    /// Repeats a read whose reply is long. If that has become longer, it comes with a charge,
    /// or `Err` has its bytes.
    pub(in crate::redis) async fn repeat(
        &self,
        long: &LongRead,
    ) -> Result<(Reply, Option<Box<Charge>>), usize> {
        world::mark!("read: a long one is repeated");
        let (read, mut store) = (long.read.clone(), self.store());
        if long.is_of_collection() || long.bytes > kv_redis::MAX_VALUE {
            store = store.anew(std::time::Duration::ZERO);
        }
        let room = store.room(long.room());
        match store.read(read, long.read_only, &room).await {
            Ok(reply) | Err(ReadFailure::Error(reply)) => {
                self.calls.count_long(&long.read, &reply);
                Ok((reply, room.take()))
            }
            Err(ReadFailure::Long(bytes)) => Err(bytes),
        }
    }
}

async fn read_alone(store: &CommandContext, read: Read, read_only: bool) -> Completion {
    let room = store.room(Threshold::LongReply.get());
    let found = store.read(read.clone(), read_only, &room).await;
    Completion {
        memory: found.is_ok().then(|| room.take()).flatten(),
        ..Completion::read(found, read, read_only)
    }
}
