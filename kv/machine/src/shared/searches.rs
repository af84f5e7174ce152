//! What the machine tells its server's searches and indexer. No stored state depends on it.

use crate::formats::index_query::{DocumentState, StoredDocument};
use bytes::Bytes;
use kv_search::{Definition, IndexId};
use kv_thresholds::Threshold;
use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Mutex, OnceLock, Weak};
use tokio::sync::Notify;
use tokio::sync::futures::Notified;
use world::sync::lock;

/// A key of an index, as a log entry has left it.
#[derive(Debug)]
pub struct Change {
    /// They rise with the log.
    pub number: u64,
    /// The key.
    pub key: Bytes,
    /// What the key holds after the change. A search must see every state, because a key may match
    /// only between two of its search passes.
    pub state: DocumentState,
    /// Its bytes in memory, about.
    size: usize,
    /// Its entry, once a search has made that.
    entry: OnceLock<Bytes>,
}

/// What a [`Watch`] reports.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Watched {
    /// Each write to a document, for a search.
    Documents,
    /// Each entry that is stored or deleted, for the index cache. These changes have no numbers.
    Entries,
}

/// The changes of an index that one search or cache has not taken yet. The watches of an index
/// share them.
#[derive(Debug)]
pub struct Watch(Mutex<Option<Unseen>>);

#[derive(Debug, Default)]
struct Unseen {
    changes: VecDeque<Arc<Change>>,
    bytes: usize,
}

impl Change {
    pub(crate) fn new(number: u64, key: Bytes, state: DocumentState) -> Change {
        Change {
            number,
            size: key.len() + state.size(),
            key,
            state,
            entry: OnceLock::new(),
        }
    }

    /// The bytes that [`Change::indexed`] still has to work on.
    pub fn work(&self) -> usize {
        match (&self.state, self.entry.get()) {
            (DocumentState::Document(StoredDocument { entry: None, .. }), None) => self.size,
            _ => 0,
        }
    }

    /// What the key holds, as an entry. Only the first search that asks computes it.
    pub fn indexed(&self, definition: &Definition) -> DocumentState {
        let DocumentState::Document(stored) = &self.state else {
            return self.state.clone();
        };
        let made = |document| {
            let make = || definition.entry(document).unwrap_or_default();
            self.entry.get_or_init(make).clone()
        };
        DocumentState::Document(StoredDocument {
            entry: (stored.entry.clone()).or_else(|| stored.content.as_ref().map(made)),
            content: None,
            ..*stored
        })
    }
}

impl Watch {
    /// Takes those up to a number. `None`: it is *lost*, because they were too many, or because
    /// a shard has come, gone or been emptied.
    pub fn take(&self, last: u64) -> Option<Vec<Arc<Change>>> {
        let mut guard = lock(&self.0);
        let unseen = guard.as_mut()?;
        let count = (unseen.changes).partition_point(|change| change.number <= last);
        let taken = Vec::from_iter(unseen.changes.drain(..count));
        unseen.bytes -= taken.iter().map(|change| change.size).sum::<usize>();
        Some(taken)
    }

    /// The bytes of the changes that are waiting, or `None` if the watch is lost.
    pub fn bytes(&self) -> Option<usize> {
        lock(&self.0).as_ref().map(|unseen| unseen.bytes)
    }

    pub(crate) fn push(&self, change: &Arc<Change>) {
        let mut guard = lock(&self.0);
        guard.take_if(|unseen| unseen.bytes > Threshold::WatchedBytes.get());
        if let Some(unseen) = &mut *guard {
            unseen.bytes += change.size;
            unseen.changes.push_back(change.clone());
        }
    }
}

type Watches = BTreeMap<(IndexId, Watched), Vec<Weak<Watch>>>;

/// The searches under way in one member, and the notifications of its indexer.
#[derive(Debug, Default)]
pub struct Searches {
    watches: Mutex<Watches>,
    definitions: Mutex<Vec<Arc<Definition>>>,
    due: AtomicUsize,
    work: Notify,
    progress: Notify,
}

impl Searches {
    /// Begins to note the changes of an index, until the watch is dropped.
    pub fn watch(&self, index: IndexId, watched: Watched) -> Arc<Watch> {
        let watch = Arc::new(Watch(Mutex::new(Some(Unseen::default()))));
        let mut all = lock(&self.watches);
        all.retain(|_, watches| {
            watches.retain(|watch| watch.strong_count() > 0);
            !watches.is_empty()
        });
        all.entry((index, watched))
            .or_default()
            .push(Arc::downgrade(&watch));
        watch
    }

    pub(crate) fn watches(&self, index: IndexId, watched: Watched) -> Vec<Arc<Watch>> {
        let all = lock(&self.watches);
        let of_index = all.get(&(index, watched)).into_iter().flatten();
        of_index.filter_map(Weak::upgrade).collect()
    }

    /// Loses the watches of an index, or all.
    pub(crate) fn lose(&self, only: Option<IndexId>) {
        lock(&self.watches).retain(|(index, _), watches| {
            let stays = only.is_some_and(|only| only != *index);
            let lost = watches.iter().filter(|_| !stays).filter_map(Weak::upgrade);
            lost.for_each(|watch| *lock(&watch.0) = None);
            stays
        });
    }

    pub(crate) fn set_definitions(&self, all: Vec<Arc<Definition>>) {
        *lock(&self.definitions) = all;
    }

    /// The number of the indexes that served shards have.
    pub fn indexes(&self) -> usize {
        lock(&self.definitions).len()
    }

    /// Whether any index of a served shard covers a key.
    pub fn covers(&self, key: &[u8]) -> bool {
        lock(&self.definitions)
            .iter()
            .any(|definition| definition.covers(key))
    }

    /// Whether a served shard has an index, or a key that is due.
    pub fn has_work(&self) -> bool {
        self.due() > 0 || !lock(&self.definitions).is_empty()
    }

    /// Takes in that there may be work for the indexer.
    pub(crate) fn set_due(&self, keys: usize) {
        self.due.store(keys, Relaxed);
        self.work.notify_one();
    }

    /// Number of the due keys in served shards.
    pub fn due(&self) -> usize {
        self.due.load(Relaxed)
    }

    /// Waits for that. Returns at once if it has happened since the last wait.
    pub async fn until_work(&self) {
        self.work.notified().await;
    }

    pub(crate) fn progressed(&self) {
        self.progress.notify_waiters();
    }

    /// Resolves when the next step of an index is applied, even if it is polled only later.
    pub fn next_progress(&self) -> Notified<'_> {
        self.progress.notified()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use kv_search::Document;

    #[test]
    fn all_searches_share_one_entry_of_a_change() {
        let schema = ["schema", "t", "text"].map(Bytes::from);
        let definition = Definition::parse(&schema).expect("a definition");
        let stored = StoredDocument {
            version: 1,
            deadline: None,
            until: None,
            entry: None,
            content: Some(Document::Hash(vec![("t".into(), "some words".into())])),
        };
        let change = Change::new(1, "k".into(), DocumentState::Document(stored));
        assert!(change.work() > 0);
        let [one, other] = [(); 2].map(|()| match change.indexed(&definition) {
            DocumentState::Document(stored) => stored.entry.expect("it is made"),
            other => panic!("{other:?}"),
        });
        assert!(!one.is_empty() && one.as_ptr() == other.as_ptr());
        assert_eq!(change.work(), 0);
    }
}
