//! What a leader's searches and its indexer ask the machine. None of it is stored or sent.

use bytes::Bytes;
use ctrler_client::config::ShardId;
use kv_redis::{Deadline, Now};
use kv_search::messages::{Counts, Status};
use kv_search::posting::Range;
use kv_search::{Definition, Document, IndexId, Plan, WantedFields};
use serde::Serialize;
use std::collections::BTreeMap;
use std::sync::Arc;

/// A query about indexes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum IndexQuery {
    /// The state of the index with this encoded definition. Answered with an [`Overview`].
    Overview(IndexId, Bytes),
    /// The next candidates of a search. Answered with a [`Batch`].
    Scan(IndexId, Option<Arc<Plan>>, Cursor),
    /// The next entries as they are stored, even if they are out of date or have expired. Answered
    /// with a [`Batch`].
    Entries(IndexId, Cursor),
    /// The due keys of an index, without their states. Answered with a [`Batch`], which has a
    /// cursor and no keys if they are too many.
    Due(IndexId),
    /// The first of these candidates, as a scan finds them. Answered with a [`Batch`].
    Find(IndexId, Vec<Bytes>),
    /// The first of these keys, with their documents, up to so many bytes. Answered with a
    /// [`Batch`].
    Fetch(IndexId, Vec<Bytes>, WantedFields, usize),
    /// What scores need. Answered with a [`Batch`] of the due keys, which are not in its counts.
    Count(IndexId, Vec<Bytes>),
    /// What the indexer has to do, for the due keys after this shard and key. `None`: from the
    /// first one on. Answered with [`Chores`].
    Chores(Option<(ShardId, Bytes)>),
    /// The sums of all indexes. Answered with a [`Census`].
    Census,
}

/// All indexes of the served shards.
#[derive(Debug, Default, Serialize)]
pub struct Census {
    /// Number of the cluster's shards.
    pub total: u32,
    /// For each: the sums of the shards that have begun it.
    pub sums: BTreeMap<IndexId, Status>,
    /// The definition of each.
    #[serde(skip)]
    pub definitions: BTreeMap<IndexId, Arc<Definition>>,
    /// Bytes that the group's quota still allows.
    #[serde(skip)]
    pub free: u64,
}

/// An index in all served shards, at one moment.
#[derive(Debug, Default, Serialize)]
pub struct Overview {
    /// The served shards.
    pub shards: Vec<ShardId>,
    /// Their sums.
    pub status: Status,
    /// Some have not begun it.
    pub is_lacking: bool,
    /// Some have another index with its id.
    pub is_taken: bool,
    /// Keys that are free only when all present locks on its documents are gone.
    pub locked: Vec<Bytes>,
    /// The number of the last [`Change`](crate::searches::Change).
    pub changes: u64,
    /// The clocks of the state.
    #[serde(skip)]
    pub now: Now,
}

/// Where a scan goes on.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Cursor {
    pub(crate) shard: ShardId,
    pub(crate) stage: Stage,
}

/// What is left of a shard. A key that does not change is due before it has an entry, so the due
/// keys come first.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Stage {
    /// The due keys after this one are left. `None`: all due keys are.
    Due(Option<Bytes>),
    /// All entries from this key on.
    Entries(Vec<u8>),
    /// These postings, the last range first.
    Postings(Vec<Range>),
}

impl Default for Stage {
    fn default() -> Stage {
        Stage::Due(None)
    }
}

/// Some keys.
#[derive(Debug, Default, Serialize)]
pub struct Batch {
    /// The keys, each with its state in the index.
    pub states: Vec<(Bytes, DocumentState)>,
    /// Further candidates, whose states have not been read.
    #[serde(skip)]
    pub keys: Vec<Bytes>,
    /// Of a scan that has more.
    #[serde(skip)]
    pub next: Option<Cursor>,
    /// Of a count.
    pub counts: Counts,
}

/// What a key is for an index.
#[derive(Clone, Debug, Serialize)]
pub enum DocumentState {
    /// None of its documents.
    Nothing,
    /// A document that has not been read. Without a version: it is half written.
    Unread(Option<u64>),
    /// A hash that is too large to be read whole.
    TooLarge,
    /// A document that has not expired.
    Document(StoredDocument),
}

/// A document. It has its entry, its content, or both.
#[derive(Clone, Debug, Serialize)]
pub struct StoredDocument {
    /// The version of the document's key.
    pub version: u64,
    /// The deadline of the document's key, by the clocks of the group.
    #[serde(skip)]
    pub deadline: Option<Deadline>,
    /// The wall-clock time at which a field of it expires first.
    pub until: Option<u64>,
    /// Its stored entry, if that is current. It is empty if the document cannot have one.
    pub entry: Option<Bytes>,
    /// What it holds.
    pub content: Option<Document>,
}

impl DocumentState {
    /// Its bytes in memory, about.
    pub fn size(&self) -> usize {
        let DocumentState::Document(StoredDocument { entry, content, .. }) = self else {
            return size_of::<DocumentState>();
        };
        let content = content.as_ref().map_or(0, Document::size);
        size_of::<DocumentState>() + content + entry.as_ref().map_or(0, Bytes::len)
    }
}

/// What the indexer has to do.
#[derive(Debug, Default, Serialize)]
pub struct Chores {
    /// For some due keys.
    pub jobs: Vec<Job>,
    /// The shard and the last key that was checked, if other due keys follow.
    pub next: Option<(ShardId, Bytes)>,
    /// [`Step::Proceed`](crate::index::Step::Proceed) has something to do.
    pub proceeds: bool,
    /// The indexes that served shards have, and have not dropped.
    pub indexes: Vec<IndexId>,
}

/// One [`Update`](crate::index::Update) to make.
#[derive(Debug, Serialize)]
pub struct Job {
    /// Its key.
    pub key: Bytes,
    /// The version of that.
    pub version: Option<u64>,
    /// The index that needs an entry, and the document with all fields, expired or not.
    pub source: Option<(IndexId, Arc<Definition>, Document)>,
    /// Some of those fields have deadlines.
    pub is_timed: bool,
    /// Number of the postings that it may delete.
    pub postings: usize,
}
