//! Counts the documents that have words, for scores. Its cost does not grow with them.

use super::Indexes;
use super::reading::{Reader, State};
use super::scanning::Rest;
use crate::formats::index_query::Batch;
use bytes::Bytes;
use kv_search::messages::Counts;
use kv_search::posting::{self, Range};
use kv_search::{Entry, IndexId};
use kv_thresholds::Threshold;
use raft::store::StoreError;

/// Postings of a word that are read in each shard. The others are estimated.
const SAMPLE: usize = 128;
/// Most ranges that are read. Beyond, the first shards stand for all.
const RANGES: usize = 512;

impl Indexes {
    pub(super) fn count(
        &self,
        state: State<'_>,
        id: IndexId,
        words: &[Bytes],
    ) -> Result<Batch, StoreError> {
        let readers = self
            .copies
            .iter()
            .filter_map(|(shard, _)| self.reader(state, *shard, id));
        let (mut batch, mut room) = (Batch::default(), Threshold::SearchBytes.get());
        let (mut sampled, mut ranges) = (0, 0);
        for reader in readers {
            let sums = reader.index.tally.sums;
            let mut of_shard = Counts {
                documents: sums.documents,
                words: sums.words,
                with_word: Vec::new(),
            };
            if sums.documents > 0 && ranges < RANGES {
                let each = words.iter().map(|word| reader.with_word(word));
                of_shard.with_word = each.collect::<Result<_, _>>()?;
                (sampled, ranges) = (sampled + 1, ranges + words.len());
            }
            reader.take_out_due(&mut of_shard, words, &mut batch, &mut room)?;
            batch.counts.add(&of_shard);
        }
        let filled = self
            .copies
            .iter()
            .filter_map(|(_, shard_indexes)| shard_indexes.indexes.get(&id));
        let filled = filled
            .filter(|index| index.tally.sums.documents > 0)
            .count() as u64;
        for count in &mut batch.counts.with_word {
            *count = *count * filled / sampled.max(1);
        }
        Ok(batch)
    }
}

impl Reader<'_> {
    fn with_word(&self, word: &[u8]) -> Result<u64, StoreError> {
        // Scores must not depend on the deletion markers that a member still has.
        let (found, rest) = self.postings(&Range::of_word(word), SAMPLE, usize::MAX)?;
        let last = found.last().and_then(|last| posting::split(last));
        Ok(match last.filter(|_| rest != Rest::Nothing) {
            Some((hash, _)) => ((found.len() as u64) << 32) / (u64::from(hash) + 1),
            None => found.len() as u64,
        })
    }

    /// Moves due keys from the counts into the batch, so a score does not depend on how far the
    /// indexer is. Those without `room` count as they were.
    fn take_out_due(
        &self,
        counts: &mut Counts,
        words: &[Bytes],
        batch: &mut Batch,
        room: &mut usize,
    ) -> Result<(), StoreError> {
        for key in &self.shard_indexes.due {
            if *room == 0 {
                break;
            }
            *room = room.saturating_sub(size_of::<Bytes>());
            if !self.index.definition.covers(key) {
                continue;
            }
            if let Some((label, first)) = self.index_rows.label(self.state.rows, key)? {
                let old = self.index_rows.entry(self.state.rows, key, label, first)?;
                counts.documents = counts.documents.saturating_sub((!old.is_empty()).into());
                counts.words = counts.words.saturating_sub(Entry(&old).words());
                for (count, word) in counts.with_word.iter_mut().zip(words) {
                    *count = count.saturating_sub(Entry(&old).has_word(word).into());
                }
                *room = room.saturating_sub(old.len());
            }
            let state = self.find(key, None)?;
            *room = room.saturating_sub(state.size());
            batch.states.push((key.clone(), state));
        }
        Ok(())
    }
}
