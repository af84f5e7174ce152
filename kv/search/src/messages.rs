//! The messages between the coordinator of a search, which is the server of the client's
//! connection, and the leader of each group. They need feature level 5.
//!
//! The coordinator sends the same [`IndexRequest`] to all groups, and each returns an [`Answer`]. A
//! search sends [`Task::Count`] if it needs scores, then [`Task::Pass`] until the results are
//! stable, and finally [`Task::End`].
//!
//! An *entry* is what an index stores about one document. A key is *due* from a write until its new
//! entry is stored, and the *backfill* of a new index marks the existing keys as due.

use crate::IndexId;
use crate::document::Row;
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// The most bytes of hits and documents in one answer. An answer with a single document may have
/// more.
pub const MAX_ANSWER: usize = 8 << 20;

/// A command that searches.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command {
    /// `FT.SEARCH`.
    Search,
    /// `FT.AGGREGATE`.
    Aggregate,
}

/// A request to a group's leader about one index. It may be repeated, lost or late.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct IndexRequest {
    /// The encoded definition of the index. Shards that lack the index begin to build it.
    pub definition: Bytes,
    pub task: Task,
}

/// What an [`IndexRequest`] asks the leader to do.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Task {
    /// Report the [`Status`] of the index.
    Status,
    /// Report the [`Counts`] of the index, including those of these words.
    Count(Vec<Bytes>),
    /// Execute one pass of a search.
    Pass(Box<SearchPass>),
    /// Forget the search with this id, which is over.
    End(u64),
    /// Like [`Task::Status`], for an index that is to replace the one with this id. It is refused
    /// if the group lacks the space for both. Level 6.
    Replace(IndexId),
    /// Send further rows of the search with this id, which has a cursor. Each version of a result
    /// comes with the number of its rows that the coordinator has. Level 6.
    Rows(u64, Vec<(ResultVersion, usize)>),
}

/// A search pass. Each pass has the whole search, so a leader that does not know the search,
/// for example after a failover, can begin it.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct SearchPass {
    /// A random id, under which each leader keeps the state of the search between passes.
    pub id: u64,
    pub command: Command,
    /// The command's arguments after the name of the index. Each leader parses them itself.
    pub args: Vec<Bytes>,
    /// The statistics of the whole cluster, if the search needs scores.
    pub counts: Counts,
    /// The versions whose summaries the coordinator already has. A leader does not send those
    /// again.
    pub known_versions: Vec<ResultVersion>,
    /// Whether the leader drops expired matches even if nothing was written. It is false in a pass
    /// that only has to confirm the one before.
    pub applies_expiry: bool,
    /// Whether the leader briefly delays new writes to the index, so that its result can become
    /// stable.
    pub holds_writers: bool,
    /// The keys of the hits whose documents the coordinator still needs. If there are none, a
    /// leader that sends a summary adds the documents of its first hits.
    pub keys_to_load: Vec<Bytes>,
}

/// A group's answer to an [`IndexRequest`].
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Answer {
    /// The shards that the answer covers, which are all that the group serves.
    pub shards: Vec<u32>,
    pub reply: IndexReply,
}

/// The content of an [`Answer`].
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum IndexReply {
    /// The reply to [`Task::Status`], and to any task that is still waiting for a backfill.
    Status(Status),
    /// The reply to [`Task::Count`].
    Counts(Counts),
    /// The leader has not finished a [`Task::Pass`] yet, and continues when it gets the next one.
    Working,
    /// The reply to a [`Task::Pass`] that the leader has finished.
    Pass(PassResult),
    /// The request has failed, and the client gets this error.
    Refused(String),
    /// The reply to [`Task::End`].
    Ended,
    /// The reply to [`Task::Rows`]. `None`: the leader has none of those results.
    Rows(Option<Rows>),
}

/// Some rows of a group's result. The [`Summary`] of a search with a cursor has none, because they
/// may be too many for one answer.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Rows {
    pub version: ResultVersion,
    pub hits: Vec<Hit>,
    /// Whether no rows follow.
    pub is_last: bool,
}

/// The size and the backfill progress of an index, summed over some shards.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Status {
    /// The number of shards in these sums.
    pub shards: u64,
    /// The number of shards whose backfill has marked all existing keys as due.
    pub complete: u64,
    /// The sum of the shards' backfill progress, where each shard counts from 0 to 1.
    pub progress: f64,
    /// The number of documents that have an entry.
    pub documents: u64,
    /// The number of documents that cannot be indexed, for example because a value has the wrong
    /// type.
    pub failures: u64,
    /// The key of a document that has recently failed to be indexed, and the reason.
    pub last_failure: Option<(Bytes, String)>,
    pub postings: u64,
    /// The bytes of all entries and postings.
    pub bytes: u64,
    /// The number of keys whose entries are still to be made, for this or any other index.
    pub due: u64,
    /// Why the backfill cannot proceed, if something prevents it.
    pub obstacle: Option<String>,
}

impl Status {
    /// Adds the sums of other shards.
    pub fn add(&mut self, other: Status) {
        self.shards += other.shards;
        self.complete += other.complete;
        self.progress += other.progress;
        self.documents += other.documents;
        self.failures += other.failures;
        self.last_failure = self.last_failure.take().or(other.last_failure);
        self.postings += other.postings;
        self.bytes += other.bytes;
        self.due += other.due;
        self.obstacle = self.obstacle.take().or(other.obstacle);
    }

    /// Whether all shards have finished their backfill, so that the index can be searched.
    pub fn is_complete(&self) -> bool {
        self.complete == self.shards
    }

    /// The fraction of the backfill that is done, from 0 to 1. Only a complete index reports 1.
    pub fn backfill_fraction(&self) -> f64 {
        match self.is_complete() {
            true => 1.0,
            false => (self.progress / self.shards as f64).min(0.99),
        }
    }
}

/// The statistics of an index that scores need.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Counts {
    pub documents: u64,
    /// The number of words in the text fields of all documents.
    pub words: u64,
    /// The document frequency of each word of a query: how many documents contain it. Large numbers
    /// are estimates.
    pub with_word: Vec<u64>,
}

impl Counts {
    /// Adds the counts of other documents.
    pub fn add(&mut self, other: &Counts) {
        self.documents += other.documents;
        self.words += other.words;
        let len = self.with_word.len().max(other.with_word.len());
        self.with_word.resize(len, 0);
        let pairs = self.with_word.iter_mut().zip(&other.with_word);
        pairs.for_each(|(sum, other)| *sum += other);
    }
}

/// The version of a leader's result for one search. As long as the version stays the same, so does
/// the [`Summary`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ResultVersion {
    /// Changes when a write may have changed the result. It begins at a random number, so that the
    /// versions of different leaders differ.
    pub written: u64,
    /// Changes when matches expire.
    pub expired: u64,
}

/// What a leader has found in one search pass.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct PassResult {
    pub version: ResultVersion,
    /// The group's matches. It is `None` if the coordinator already has this version.
    pub summary: Option<Summary>,
    /// Whether the result reflects a single state of the group, in which no transaction had locked
    /// keys of the index.
    pub is_settled: bool,
    /// The documents of some hits: for each the key, its version, and the values that the reply
    /// shows.
    pub loaded: Vec<(Bytes, u64, Row)>,
}

/// The matches of one group, reduced to what the coordinator needs.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Summary {
    /// The number of matches. A search for the nearest neighbours does not count them.
    pub total: u64,
    /// The best matches, or what the start of an `FT.AGGREGATE`'s pipeline has made of all matches.
    pub hits: Vec<Hit>,
}

/// A document that matches the query.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Hit {
    pub key: Bytes,
    /// The version of the key, which a loaded document must have too. It is 0 if the search loads
    /// no documents, so that a write which changes nothing else leaves the result as it is.
    pub version: u64,
    pub(crate) score: f64,
    /// The distance from the query's vector, in a search for the nearest neighbours.
    pub(crate) distance: Option<f64>,
    /// The values of the request's columns, such as the one to sort by.
    pub(crate) row: Row,
    /// The version of the key, if `row` still lacks the values that are read from the document.
    #[serde(skip)]
    pub(crate) partial: Option<u64>,
}

impl Hit {
    /// The approximate bytes of the hit in memory.
    pub fn size(&self) -> usize {
        size_of::<Hit>() + self.key.len() + self.row.size()
    }
}
