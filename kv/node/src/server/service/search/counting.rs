//! The statistics that scores need: exact ones from the index cache, or else estimates from the
//! stored postings.

use super::{EarlyExit, RequestContext};
use bytes::Bytes;
use kv_machine::index_query::{Batch, DocumentState, IndexQuery};
use kv_search::Entry;
use kv_search::messages::Counts;
use world::sync::aside;

/// The most words of a query for which the documents that contain them are counted. A further word
/// is scored as if only one document had it.
const MAX_COUNTED: usize = 512;

impl RequestContext<'_> {
    /// Executes [`Task::Count`](super::Task::Count): returns this group's statistics for scoring
    /// these words.
    pub(super) async fn count(&mut self, mut words: Vec<Bytes>) -> Result<Counts, EarlyExit> {
        self.await_complete().await?;
        words.truncate(MAX_COUNTED);
        let batch = match self.count_in_cache(&words).await? {
            Some(batch) => batch,
            None => {
                self.inspect(IndexQuery::Count(self.id, words.clone()))
                    .await?
            }
        };
        let (mut counts, index) = (batch.counts, (self.id, self.definition()?));
        let entries = &self.service.searcher.entries;
        // The batch has the due keys, up to a limit in bytes, and its counts leave them out. They
        // are counted here from entries that `fill_in` computes, so that scores do not depend on
        // how far the indexer has got. An empty entry means that the document cannot be indexed.
        for (_, state) in entries.fill_in(index, batch.states).await {
            if let DocumentState::Document(stored) = state
                && let Some(entry) = stored.entry.filter(|entry| !entry.is_empty())
            {
                let has = |word: &Bytes| Entry(&entry).has_word(word).into();
                counts.add(&Counts {
                    documents: 1,
                    words: Entry(&entry).words(),
                    with_word: words.iter().map(has).collect(),
                });
            }
        }
        Ok(counts)
    }

    /// Answers like [`IndexQuery::Count`], or returns `None` if the index has no cache.
    async fn count_in_cache(&self, words: &[Bytes]) -> Result<Option<Box<Batch>>, EarlyExit> {
        let searcher = &self.service.searcher;
        let Some(cached) = searcher.caches.for_search(self.id) else {
            return Ok(None);
        };
        let due = self.step(IndexQuery::Due(self.id), false).await?.keys;
        let mut batch = self.step(IndexQuery::Find(self.id, due), false).await?;
        let Some(cache) = cached.update(None).await else {
            return Ok(None);
        };
        let due = Vec::from_iter(batch.states.iter().map(|(key, _)| key.clone()));
        let (words, turn) = (
            words.to_vec(),
            searcher.selections.clone().acquire_owned().await,
        );
        (batch.counts, _) = aside(move || (cache.counts(&words, &due), turn)).await;
        Ok(Some(batch))
    }
}
