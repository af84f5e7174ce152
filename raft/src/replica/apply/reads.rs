//! Answers queries: linearizable reads once their index is applied, and inspections at once.
//!
//! A query that needs a block from the disk steps aside while a job loads that, and is then asked
//! again, of a later state. Its answer is still that of one moment before its reply.

use super::events::{Apply, Asked, Attempt};
use super::loads::Misses;
use super::{Applier, Query, Turn};
use crate::machine::Machine;
use crate::measure::Limit;
use crate::replica::error::{Fatal, ReadError};
use crate::replica::flow::reply_budget::ReplyBudget;
use crate::store::{Cold, Rows, StoreError};
use bytes::Bytes;
use raft_protocol::Index;
use std::collections::BTreeSet;
use world::{Event, observe};

/// Limit for the reads that wait for their index. Beyond it, reads are refused.
pub(super) const MAX_WAITING_READS: usize = 16_384;
/// After so many rounds of loads a query waits for the disk on this task, because each repeats all
/// its work.
const MAX_ROUNDS: usize = 1024;
/// So it does after so many rounds that have missed only what was loaded for it before. Otherwise
/// it might never end, if the system's cache is smaller than what it reads.
const MAX_REPEATED_ROUNDS: usize = 32;

impl<M: Machine> Applier<M> {
    /// Handles an event that changes no row, and so need not wait for the entries before it.
    /// Returns any other.
    pub(super) async fn query_event(&mut self, event: Apply) -> Result<Option<Apply>, Fatal> {
        match event {
            Apply::Reads { index, queries } if index <= self.store.applied_index() => {
                self.trace_answers(index);
                let mut turn = Turn::begin();
                for query in queries {
                    turn.share().await;
                    self.read(query)?;
                }
            }
            Apply::Reads { index, queries } => self.wait(index, queries),
            Apply::RefuseReads => self.refuse_reads(&ReadError::NoLeader),
            Apply::Inspect(query) => self.inspect(query)?,
            Apply::Again(attempt) => self.answer(attempt)?,
            Apply::Loaded(index) => self.loaded(index),
            other => return Ok(Some(other)),
        }
        Ok(None)
    }

    pub(super) fn refuse_reads(&mut self, error: &ReadError) {
        self.waiting = 0;
        for query in std::mem::take(&mut self.reads).into_values().flatten() {
            let _ = query.reply.send(Err(error.clone()));
        }
    }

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
    fn trace_answers(&self, index: Index) {
        let applied = self.store.applied_index();
        observe(self.shared.site, Event::Answer { index, applied });
    }

    pub(super) fn read(&mut self, query: Query) -> Result<(), Fatal> {
        self.begin(query, self.shared.options.max_reply_bytes)
    }

    /// Answers a query of the server's own tasks, or of a client that wants the present state of
    /// this member. The limit is twice that of reads: clients that do not read their replies must
    /// not keep the server's own tasks from seeing the state.
    pub(super) fn inspect(&mut self, query: Query) -> Result<(), Fatal> {
        self.begin(query, 2 * self.shared.options.max_reply_bytes)
    }

    fn begin(&mut self, query: Query, max_unsent: usize) -> Result<(), Fatal> {
        self.answer(Attempt {
            query,
            max_unsent,
            misses: Misses::default(),
        })
    }

    /// Answers a query, refuses it, or has the blocks loaded that it lacks.
    fn answer(&mut self, attempt: Attempt) -> Result<(), Fatal> {
        if attempt.query.reply.is_closed() {
            return Ok(());
        }
        let (machine, time_ms, budget) = (&self.machine, self.time_ms, self.shared.flow.replies());
        let read = |rows: &Rows| read_within(machine, rows, time_ms, budget, &attempt);
        let misses = &attempt.misses;
        let steps_aside =
            misses.rounds < MAX_ROUNDS && misses.repeated_rounds < MAX_REPEATED_ROUNDS;
        let (answer, mut prefetched) = match steps_aside {
            true => self.store.without_waiting(|rows| read(rows)),
            false => (read(self.store.rows()), Default::default()),
        };
        match answer {
            Ok(answer) => {
                if answer.is_none() {
                    self.shared.measures.hit(Limit::UnsentReplies);
                }
                let _ = attempt.query.reply.send(answer.ok_or(ReadError::Busy));
            }
            Err(error) => {
                prefetched.cold.insert(error.cold().ok_or(error)?);
                self.load(prefetched.cold, attempt);
            }
        }
        Ok(())
    }

    /// Loads what a query has missed in a task of its own, which then brings the query back.
    fn load(&mut self, missed: BTreeSet<Cold>, mut attempt: Attempt) {
        world::mark!("read: waits for a block of the disk");
        self.prefetch.credit.earn_for_blocks(1);
        let pieces = attempt.misses.next_round(missed);
        let (shared, loads) = (self.shared.clone(), self.loader.load(&self.store, &pieces));
        world::sync::spawn(async move {
            tokio::select! {
                biased;
                () = attempt.query.reply.closed() => {}
                () = loads => shared.apply.send(Apply::Again(attempt)),
            }
        });
    }
}

/// The answer to a query. `None`: too many bytes of replies wait to be sent.
///
/// The first half of its limit is for all replies. The second half is for short ones, which take at
/// most a quarter of what is left. So clients that leave long values unread do not block short
/// reads.
fn read_within<M: Machine>(
    machine: &M,
    rows: &Rows,
    time_ms: u64,
    budget: &ReplyBudget,
    attempt: &Attempt,
) -> Result<Option<Bytes>, StoreError> {
    let (query, max_unsent) = (&attempt.query.query, attempt.max_unsent);
    let may = match max_unsent.saturating_sub(budget.bytes()) {
        0 => false,
        left if left > max_unsent / 2 => true,
        left => {
            let answer = least_answer(machine, rows, query)?;
            let short = answer <= left / 4;
            if short {
                world::mark!("read: a short answer passes where long ones wait to be sent");
            }
            short
        }
    };
    if !may {
        return Ok(None);
    }
    Ok(Some(match query {
        Asked::Bytes(bytes) => budget.count(machine.read(rows, time_ms, bytes)?),
        Asked::Typed(slot) => {
            if let Some(slot) = slot.upgrade() {
                slot.read(machine, rows, time_ms, budget)?;
            }
            Bytes::new()
        }
    }))
}

fn least_answer<M: Machine>(machine: &M, rows: &Rows, query: &Asked) -> Result<usize, StoreError> {
    match query {
        Asked::Bytes(bytes) => machine.least_answer(rows, bytes),
        Asked::Typed(slot) => slot
            .upgrade()
            .map_or(Ok(0), |slot| slot.least_answer(machine, rows)),
    }
}
