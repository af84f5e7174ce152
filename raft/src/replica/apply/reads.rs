//! Answers queries: linearizable reads once their index is applied, and inspections at once.

use super::events::Asked;
use super::{Applier, Query};
use crate::machine::Machine;
use crate::measure::Limit;
use crate::replica::error::{Fatal, ReadError};
use crate::store::StoreError;
use bytes::Bytes;
use raft_protocol::Index;
use world::{Event, observe};

/// Limit for the reads that wait for their index. Beyond it, reads are refused.
pub(super) const MAX_WAITING_READS: usize = 16_384;

impl<M: Machine> Applier<M> {
    /// Keeps reads until their index is applied. That may take long if the state is being rebuilt.
    /// So reads whose clients have gone are dropped when the limit is reached, and then new ones
    /// are refused.
    pub(super) fn wait(&mut self, index: Index, queries: Vec<Query>) {
        if self.waiting + queries.len() > MAX_WAITING_READS {
            self.reads.retain(|_, waiting| {
                waiting.retain(|query| !query.reply.is_closed());
                !waiting.is_empty()
            });
            self.waiting = self.reads.values().map(Vec::len).sum();
        }
        if self.waiting + queries.len() > MAX_WAITING_READS {
            self.shared.measures.hit(Limit::WaitingReads);
            for query in queries {
                let _ = query.reply.send(Err(ReadError::NoLeader));
            }
            return;
        }
        world::mark!("read: waits until its index is applied");
        self.waiting += queries.len();
        self.reads.entry(index).or_default().extend(queries);
    }

    /// Answers the waiting reads whose index is now applied.
    pub(super) fn waiting_reads(&mut self) -> Result<(), Fatal> {
        let applied = self.store.applied_index();
        while let Some(first) = self.reads.first_entry()
            && *first.key() <= applied
        {
            let (index, queries) = first.remove_entry();
            self.waiting -= queries.len();
            self.trace_answers(index);
            for query in queries {
                self.read(query)?;
            }
        }
        Ok(())
    }

    /// Reports to the simulation's checkers that the reads with this read index are answered next.
    pub(super) fn trace_answers(&self, index: Index) {
        let applied = self.store.applied_index();
        observe(self.shared.site, Event::Answer { index, applied });
    }

    pub(super) fn read(&mut self, query: Query) -> Result<(), Fatal> {
        self.answer(query, self.shared.options.max_reply_bytes)
    }

    /// Answers a query of the server's own tasks, or of a client that wants the present state of
    /// this member. The limit is twice that of reads: clients that do not read their replies must
    /// not keep the server's own tasks from seeing the state.
    pub(super) fn inspect(&mut self, query: Query) -> Result<(), Fatal> {
        self.answer(query, 2 * self.shared.options.max_reply_bytes)
    }

    /// Answers a query, unless too many bytes of replies wait to be sent.
    ///
    /// The first half of `max_unsent` is for all replies. The second half is for short ones, which
    /// take at most a quarter of what is left. So clients that leave long values unread do not
    /// block short reads.
    fn answer(&mut self, query: Query, max_unsent: usize) -> Result<(), Fatal> {
        if query.reply.is_closed() {
            return Ok(());
        }
        let unsent = self.shared.flow.replies().bytes();
        let may = match max_unsent.saturating_sub(unsent) {
            0 => false,
            left if left > max_unsent / 2 => true,
            left => {
                let answer = self.least_answer(&query.query)?;
                let short = answer <= left / 4;
                if short {
                    world::mark!("read: a short answer passes where long ones wait to be sent");
                }
                short
            }
        };
        if !may {
            self.shared.measures.hit(Limit::UnsentReplies);
            let _ = query.reply.send(Err(ReadError::Busy));
            return Ok(());
        }
        let (rows, budget) = (self.store.rows(), self.shared.flow.replies());
        let answer = match &query.query {
            Asked::Bytes(bytes) => budget.count(self.machine.read(rows, self.time_ms, bytes)?),
            Asked::Typed(slot) => {
                if let Some(slot) = slot.upgrade() {
                    slot.read(&self.machine, rows, self.time_ms, budget)?;
                }
                Bytes::new()
            }
        };
        let _ = query.reply.send(Ok(answer));
        Ok(())
    }

    fn least_answer(&self, query: &Asked) -> Result<usize, StoreError> {
        let (machine, rows) = (&self.machine, self.store.rows());
        match query {
            Asked::Bytes(bytes) => machine.least_answer(rows, bytes),
            Asked::Typed(slot) => slot
                .upgrade()
                .map_or(Ok(0), |slot| slot.least_answer(machine, rows)),
        }
    }
}
