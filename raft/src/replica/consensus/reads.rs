//! Linearizable reads: the Raft task gets a read index from the core, and the apply task answers.

use super::Consensus;
use crate::replica::apply::events::{Apply, Query};
use crate::replica::error::ReadError;
use raft_protocol::{Input, ReadOutcome, ReadRefusal};
use world::{Event, observe};

impl Consensus {
    /// Asks the core for one read index for all reads of this turn.
    pub(super) fn read(&mut self) {
        self.queries.retain(|q| !q.reply.is_closed());
        if self.queries.is_empty() {
            return;
        }
        // It would answer late or never. Its clients go to the leader.
        if self.care.ailment.is_some() && self.leads_from.is_none() {
            return refuse(std::mem::take(&mut self.queries), ReadError::NoLeader);
        }
        if self.leads_from.is_some_and(|noop| self.handed < noop) {
            world::mark!("read: asked of a leader before its term has committed anything");
        }
        let id = self.next_read;
        self.next_read += 1;
        let queries = std::mem::take(&mut self.queries);
        self.reads.insert(id, (queries, world::clock::now()));
        observe(self.shared.site, Event::Ask { read: id });
        self.step(Input::Read(id));
    }

    /// Sends a batch of reads to the apply task, with the index for which they have to wait.
    pub(super) fn finish_read(&mut self, outcome: ReadOutcome) {
        let Some((queries, asked)) = self.reads.remove(&outcome.id) else {
            return;
        };
        match outcome.result {
            Ok(index) => {
                let event = Event::ReadIndex {
                    read: outcome.id,
                    index,
                };
                observe(self.shared.site, event);
                self.time_reads(&queries, asked);
                self.shared.apply.send(Apply::Reads { index, queries });
            }
            Err(refusal @ (ReadRefusal::NoLeader | ReadRefusal::Deposed)) => {
                if refusal == ReadRefusal::Deposed {
                    world::mark!("read: leadership is lost while it waits");
                }
                refuse(queries, ReadError::NoLeader);
            }
        }
    }
}

/// Answers all queries with the same error.
pub(super) fn refuse(queries: Vec<Query>, error: ReadError) {
    for query in queries {
        let _ = query.reply.send(Err(error.clone()));
    }
}
