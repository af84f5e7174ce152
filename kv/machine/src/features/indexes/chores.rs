//! What the leader's indexer has to do.

use super::Indexes;
use super::reading::State;
use crate::formats::index_query::{Chores, Job};
use crate::formats::target::Target;
use bytes::Bytes;
use ctrler_client::config::ShardId;
use kv_redis::Now;
use kv_search::WantedFields;
use kv_thresholds::Threshold;
use raft::store::StoreError;
use std::collections::BTreeSet;
use std::ops::Bound::{Excluded, Unbounded};

impl Indexes {
    pub(super) fn chores(
        &self,
        state: State<'_>,
        after: Option<&(ShardId, Bytes)>,
    ) -> Result<Chores, StoreError> {
        let mut chores = Chores::default();
        if after.is_none() {
            let all = self
                .copies
                .iter()
                .flat_map(|(_, shard_indexes)| &shard_indexes.indexes);
            let kept = all
                .filter(|(_, index)| !index.is_dropped())
                .map(|(id, _)| *id);
            chores.indexes = BTreeSet::from_iter(kept).into_iter().collect();
            let has_space = state.space.has_space(state.rows, 0);
            chores.proceeds = self.unfinished(has_space).next().is_some();
        }
        let (mut room, mut keys) = (Threshold::SearchBytes.get(), 0);
        for (&shard, shard_indexes) in self.copies.range(after.map_or(0, |last| last.0)..) {
            let from = after.filter(|last| last.0 == shard).map(|last| &last.1);
            for key in shard_indexes
                .due
                .range::<Bytes, _>((from.map_or(Unbounded, Excluded), Unbounded))
            {
                match self.add_jobs(state, shard, key, &mut chores.jobs, &mut room) {
                    Err(error) if error.is_cold() && keys > 0 => return Ok(chores),
                    added => added?,
                }
                (chores.next, keys) = (Some((shard, key.clone())), keys + 1);
                if room == 0 || keys >= Threshold::ScanKeys.get() {
                    return Ok(chores);
                }
            }
        }
        chores.next = None;
        Ok(chores)
    }

    /// Adds the jobs of a due key, at least one, as far as there is room.
    fn add_jobs(
        &self,
        state: State<'_>,
        shard: ShardId,
        key: &Bytes,
        jobs: &mut Vec<Job>,
        room: &mut usize,
    ) -> Result<(), StoreError> {
        // Its last slice will leave it the version that it has now.
        if state.txns.is_half_changed(shard, key) {
            return Ok(());
        }
        // At that time nothing has expired, so an entry follows from the rows alone.
        let target = Target {
            now: Now::default(),
            ..state.target(shard)
        };
        let head = state.head(&target, key)?;
        let job = |source, postings| Job {
            key: key.clone(),
            version: head.as_ref().map(|head| head.change),
            source,
            is_timed: head
                .as_ref()
                .is_some_and(|head| head.value.field_ttls().is_some()),
            postings,
        };
        let (before, mut postings) = (jobs.len(), 0);
        for (id, index) in self.copies[&shard].covering(key) {
            let label = self
                .rows_of(shard, id)
                .label(state.rows, key)?
                .map(|(label, _)| label);
            postings += label.map_or(0, |label| label.postings as usize);
            let document_head = head
                .as_ref()
                .filter(|head| head.value.kind() == index.definition.kind);
            if document_head
                .is_some_and(|head| label.is_none_or(|label| label.version != head.change))
                && (*room > 0 || jobs.len() == before)
            {
                let wanted = WantedFields::Indexed(Vec::new());
                let document = state.document(target, &index.definition, &wanted, key)?;
                *room = room.saturating_sub(key.len() + document.size());
                let source = Some((id, index.definition.clone(), document));
                jobs.push(job(source, std::mem::take(&mut postings)));
            }
        }
        if jobs.len() == before {
            *room = room.saturating_sub(key.len());
            jobs.push(job(None, postings));
        }
        Ok(())
    }
}
