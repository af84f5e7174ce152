//! What the server of a connection asks each group's leader about an index. Level 5.

use crate::document::Row;
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// Most bytes of the hits and the documents in one answer, unless it has only one document.
pub const MAX_ANSWER: usize = 8 << 20;

/// A command that searches.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command {
    /// `FT.SEARCH`.
    Search,
    /// `FT.AGGREGATE`.
    Aggregate,
}

/// A request. It may be repeated, lost or late.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct IndexRequest {
    /// The encoded definition. Shards that lack the index begin to build it.
    pub definition: Bytes,
    /// What is asked.
    pub task: Task,
}

/// What is asked about an index.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Task {
    /// Its [`Status`].
    Status,
    /// Its [`Counts`], with those of these words.
    Count(Vec<Bytes>),
    /// One round of a search.
    Pass(Box<SearchPass>),
    /// The search with this id is over.
    End(u64),
}

/// One round of a search. A leader that does not know the search begins it.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct SearchPass {
    /// A random name of the search.
    pub id: u64,
    /// Its command.
    pub command: Command,
    /// Its arguments, behind the name of the index.
    pub args: Vec<Bytes>,
    /// Those of the whole cluster, if it needs scores.
    pub counts: Counts,
    /// The summaries that need not be sent.
    pub known: Vec<ResultVersion>,
    /// Deadlines are judged anew, even if nothing was written.
    pub ages: bool,
    /// New writers of the index wait a moment.
    pub holds: bool,
    /// The hits whose documents are missing. Without any, a summary brings its first ones.
    pub load: Vec<Bytes>,
}

/// The answer of a group.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Answer {
    /// The shards that it speaks for: all that it serves.
    pub shards: Vec<u32>,
    /// What it says.
    pub told: IndexReply,
}

/// What a group says.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum IndexReply {
    /// To `Status`, and to any task that waits for a backfill.
    Status(Status),
    /// To `Count`.
    Counts(Counts),
    /// To `Look`: it goes on with the next one.
    Working,
    /// To `Look`.
    Pass(PassResult),
    /// The error that the client gets.
    Refused(String),
    /// To `End`.
    Ended,
}

/// The sums of some shards for an index.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Status {
    /// Number of these shards.
    pub shards: u64,
    /// Those that have marked all their older keys.
    pub complete: u64,
    /// The same with the part that the others have done.
    pub progress: f64,
    /// Documents with an entry.
    pub documents: u64,
    /// Those that cannot have one.
    pub failures: u64,
    /// The key of one that has failed lately, and the reason.
    pub last_failure: Option<(Bytes, String)>,
    /// Number of postings.
    pub postings: u64,
    /// Bytes of entries and postings.
    pub bytes: u64,
    /// Keys of any index whose entries are still to be made.
    pub due: u64,
    /// Why a backfill stands still.
    pub obstacle: Option<String>,
}

impl Status {
    /// Adds those of other shards.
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

    /// Whether it can be searched.
    pub fn is_complete(&self) -> bool {
        self.complete == self.shards
    }

    /// The part of its backfill that is done, from 0 to 1.
    pub fn share(&self) -> f64 {
        match self.is_complete() {
            true => 1.0,
            false => (self.progress / self.shards as f64).min(0.99),
        }
    }
}

/// What scores need.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Counts {
    /// Number of documents.
    pub documents: u64,
    /// Number of the words in them.
    pub words: u64,
    /// For each word of a query: the documents that have it. Large numbers are estimates.
    pub with_word: Vec<u64>,
}

impl Counts {
    /// Adds those of other documents.
    pub fn add(&mut self, other: &Counts) {
        self.documents += other.documents;
        self.words += other.words;
        let len = self.with_word.len().max(other.with_word.len());
        self.with_word.resize(len, 0);
        let pairs = self.with_word.iter_mut().zip(&other.with_word);
        pairs.for_each(|(own, other)| *own += other);
    }
}

/// Names what a leader has found. As long as it stays, nothing has happened that matters.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ResultVersion {
    /// Begins at random, and changes with writes.
    pub written: u64,
    /// Changes when matches expire.
    pub aged: u64,
}

/// What a leader has found.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct PassResult {
    /// Its name.
    pub edition: ResultVersion,
    /// Its content, unless that is known.
    pub summary: Option<Summary>,
    /// It is of one state of the group, in which no transaction was under way.
    pub is_settled: bool,
    /// What the page shows of some hits, each with its key and version.
    pub loaded: Vec<(Bytes, u64, Row)>,
}

/// The matches of a group.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Summary {
    /// Their number.
    pub total: u64,
    /// The best, or what the first steps of a pipeline have made of all.
    pub hits: Vec<Hit>,
}

/// A document that matches.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Hit {
    /// Its key.
    pub key: Bytes,
    /// Its version, or 0 if nothing of it is loaded.
    pub version: u64,
    pub(crate) score: f64,
    /// In a search for the nearest.
    pub(crate) distance: Option<f64>,
    pub(crate) row: Row,
}

impl Hit {
    /// Its bytes in memory, about.
    pub(crate) fn size(&self) -> usize {
        size_of::<Hit>() + self.key.len() + self.row.size()
    }
}
