//! Answers queries while the next entry waits for its rows.
//!
//! Those whose read index is applied are answered as always. The others are tried as [early
//! reads](crate::footprint), and wait for their index if that fails.

use super::events::{Apply, Asked, Query};
use super::prefetch::{command_of, entry_after};
use super::{Applier, Turn};
use crate::footprint::Footprint;
use crate::machine::Machine;
use crate::replica::error::Fatal;
use bytes::Bytes;
use raft_protocol::{Body, Index};

impl<M: Machine> Applier<M> {
    /// Handles events until the rows of the entry at `index` are loaded. Events that need the
    /// entries before them to be applied are deferred.
    pub(super) async fn serve_while_loading(&mut self, index: Index) -> Result<(), Fatal> {
        let (applied, mut turn) = (self.store.applied_index(), Turn::begin());
        self.footprints.forget_through(applied);
        self.try_waiting_reads(applied, &mut turn).await?;
        while self.prefetch.is_loading(index)
            && let Some(event) = self.events.recv().await
        {
            turn = Turn::begin();
            match event {
                Apply::Entries(batch) if self.deferred.is_empty() => {
                    let tried = self.footprints.last().max(applied);
                    self.committed.extend(batch);
                    self.prefetch_further(&mut turn).await;
                    self.try_waiting_reads(tried, &mut turn).await?;
                }
                Apply::Reads { index, queries } if index > applied => {
                    let rest = self.try_early(index, queries, &mut turn).await?;
                    if !rest.is_empty() {
                        self.wait(index, rest);
                    }
                }
                event => {
                    let other = self.query_event(event).await?;
                    self.deferred.extend(other);
                }
            }
        }
        Ok(())
    }

    /// Tries the waiting reads whose index is above `tried`.
    async fn try_waiting_reads(&mut self, tried: Index, turn: &mut Turn) -> Result<(), Fatal> {
        let indexes = self.reads.range(tried + 1..);
        for index in Vec::from_iter(indexes.map(|(index, _)| *index)) {
            let queries = self.reads.remove(&index).unwrap_or_default();
            self.waiting -= queries.len();
            let rest = self.try_early(index, queries, turn).await?;
            if !rest.is_empty() {
                self.waiting += rest.len();
                self.reads.insert(index, rest);
            }
        }
        Ok(())
    }

    /// Answers the queries that need not wait for their read index, and returns the others.
    async fn try_early(
        &mut self,
        index: Index,
        queries: Vec<Query>,
        turn: &mut Turn,
    ) -> Result<Vec<Query>, Fatal> {
        self.find_footprints(index);
        let mut rest = Vec::new();
        for query in queries {
            turn.share().await;
            if self.read_early(index, &query)? {
                world::mark!("read: it passes entries that wait for the disk");
                let _ = query.reply.send(Ok(Bytes::new()));
            } else {
                rest.push(query);
            }
        }
        Ok(rest)
    }

    /// Adds the footprints of the entries up to `index`, as far as they are here and have one.
    fn find_footprints(&mut self, index: Index) {
        let mut last = self.footprints.last().max(self.store.applied_index());
        while last < index
            && last + 1 != self.without_footprint
            && let Some(entry) = entry_after(&self.committed, last)
            && entry.index == last + 1
        {
            let found = match (&entry.body, command_of(entry)) {
                (_, Some((log_ms, command))) => Some(log_ms).zip(self.machine.footprint(command)),
                (Body::Command(_), None) => None,
                _ => Some((0, Footprint::default())),
            };
            let Some((log_ms, footprint)) = found else {
                self.without_footprint = entry.index;
                return;
            };
            self.footprints.push(entry.index, log_ms, footprint);
            last = entry.index;
        }
    }

    /// Puts the answer into the query's slot, if the machine can give it now. A query whose own
    /// rows are cold waits, and so do all while many replies wait to be sent.
    fn read_early(&mut self, index: Index, query: &Query) -> Result<bool, Fatal> {
        let budget = self.shared.flow.replies();
        let slot = match &query.query {
            Asked::Typed(slot) if budget.bytes() < self.shared.options.max_reply_bytes / 2 => {
                slot.upgrade()
            }
            _ => None,
        };
        let (Some(slot), Some(unapplied)) = (slot, self.footprints.through(index)) else {
            return Ok(false);
        };
        let (machine, time_ms) = (&self.machine, self.time_ms.max(unapplied.log_ms()));
        let read = |rows: &mut _| slot.read_early(machine, rows, time_ms, unapplied, budget);
        match self.store.without_waiting(read).0 {
            Err(error) if error.is_cold() => Ok(false),
            is_answered => Ok(is_answered?),
        }
    }
}
