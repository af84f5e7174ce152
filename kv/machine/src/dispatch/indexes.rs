//! What changes of keys mean for indexes.

use super::machine::KvMachine;
use crate::features::indexes::State;
use crate::formats::index_query::IndexQuery;
use crate::formats::query::Answer;
use raft::store::{Rows, StoreError};

impl KvMachine {
    /// Ends a log entry that has changed hashes or JSON documents, in whatever way.
    pub(super) fn mark_rewritten(
        &mut self,
        rows: &mut Rows,
        now_ms: u64,
    ) -> Result<(), StoreError> {
        let mut all = std::mem::take(&mut self.keys.rewritten);
        self.journaling(rows, |machine, rows| {
            machine.indexes.mark_all(rows, &mut all);
            Ok(())
        })?;
        let state = State {
            shards: &self.shards,
            space: &self.space,
            txns: &self.txns,
            rows,
            now_ms,
        };
        self.indexes.notify_searches(state, all)
    }

    pub(super) fn answer_index_query(
        &self,
        rows: &Rows,
        now_ms: u64,
        query: &IndexQuery,
    ) -> Result<Answer, StoreError> {
        let state = State {
            shards: &self.shards,
            space: &self.space,
            txns: &self.txns,
            rows,
            now_ms,
        };
        self.indexes.answer(state, query)
    }
}
