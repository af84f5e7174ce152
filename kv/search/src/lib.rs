//! Secondary indexes on hashes and JSON documents, and the queries of Redis's `FT.*` commands. This
//! crate is pure: it does no I/O and reads no clock. `kv-machine` stores the indexes, and `kv-node`
//! maintains them and sends the messages.
//!
//! # Local secondary indexes
//!
//! Each shard indexes only its own documents, in rows that are replicated and moved with them. So a
//! write involves no other group, but a search has to ask all groups. An index has a
//! [`Definition`], and two kinds of rows:
//!
//! - The *forward index* has an [`Entry`] for each document. It has the document's *terms* (words,
//!   stems, tags and numbers), its vectors, and the first value of each other field, for sorting.
//! - The *inverted index* has a [posting] for each term of each document: a row whose key names
//!   both. A field with too many terms gets a single *wide* posting instead, which stands for all
//!   of them. Postings only propose candidates. Whether a candidate matches is decided from its
//!   entry.
//!
//! A write only marks its key as *due*. The group's leader computes the entry later, and proposes
//! it to the log. Until then a search computes the entry itself, so it is never stale. A new index
//! marks the existing keys as due, which is its *backfill*.
//!
//! # Scatter-gather
//!
//! The server of the client's connection is the search's *coordinator*. It sends the search to the
//! leader of each group. A leader scans the postings that the [`Plan`] selects, and *judges* each
//! candidate: it evaluates the query on the entry. It also judges each key that is written
//! meanwhile, which keeps its [`Matches`] current. It answers with a *summary*: the number of its
//! matches, and the best of them.
//!
//! A leader that has the memory keeps a packed copy of the entries, the index [cache]. It counts
//! and ranks the matches on that, so only the best ones are read and judged.
//!
//! Groups answer at different times, so the coordinator repeats this *search pass* until no group's
//! result has changed. The merged result was then true at a single point in time: see
//! [`ScatterGather`]. If writes keep changing a result, the leaders briefly delay new writers. A
//! search that still finds no stable result fails at its timeout.
//!
//! ```text
//!  indexing     Definition + document ─▶ Entry ─▶ postings
//!  each leader  Request ─▶ Plan ─▶ postings ─▶ entries ─▶ judged ─▶ Matches ─▶ Summary
//!  coordinator  the Summary of each group ─▶ ScatterGather ─▶ reply
//! ```
//!
//! The members of a group (its replicas) never split text or parse JSON while they apply their log,
//! because builds with different Unicode tables would diverge. They only select keys by their
//! prefixes ([`Definition::covers`]), and derive [`Entry::postings`] from the entry in the log.
//! `kv/docs/internals.md` has all the rules.

#![allow(
    missing_docs,
    reason = "a comment that would only repeat the name is left out"
)]

mod aggregate;
mod arguments;
pub mod cache;
mod columns;
pub mod cursor;
mod definition;
mod document;
mod entry;
mod expression;
mod geo;
mod grouping;
mod info;
mod judge;
mod matches;
pub mod messages;
mod plan;
pub mod posting;
mod query;
mod reply;
mod request;
mod scatter_gather;
mod score;
#[cfg(test)]
mod tests;
mod text;
mod vector;

pub use definition::{Definition, IndexId};
pub use document::{Document, Row, Value, WantedFields};
pub use entry::Entry;
pub use judge::Verdict;
pub use matches::Matches;
pub use messages::Command;
pub use plan::Plan;
pub use request::Request;
pub use scatter_gather::{HELD_PASSES, ScatterGather};

use kv_redis::Reply;

/// The most indexes that a cluster may have.
pub const MAX_INDEXES: usize = 1024;
/// The most bytes in the catalogue, which has the names and definitions of all indexes.
///
/// It has to be small, because a command that empties its shard copies it to keep it. `FLUSHALL`
/// drops the indexes by a separate write before that.
pub const MAX_CATALOGUE_BYTES: usize = 4 << 20;
/// The most fields that an index may have, and also the most prefixes.
pub const MAX_FIELDS: usize = 1024;
/// The most bytes of an encoded definition.
pub const MAX_DEFINITION: usize = 64 << 10;
/// The most bytes of a document's entry.
pub const MAX_ENTRY: usize = 8 << 20;
/// The most bytes of the arguments of a search.
pub const MAX_REQUEST: usize = 2 << 20;
/// The most words, tags and ranges in a query.
pub const MAX_TERMS: usize = 16 << 10;
/// How deeply the brackets and operators of a query or an expression may be nested.
pub const MAX_DEPTH: usize = 128;
/// The most results up to the end of the page that `LIMIT` selects (offset plus count), and the
/// most nearest neighbours.
pub const MAX_RESULTS: usize = 1_000_000;

/// The unit in every error of a search whose results are too large. These errors travel as text,
/// and `FT.DROPINDEX … DD` knows by this word that it has to ask for fewer results.
pub const TOO_LARGE_UNIT: &str = "MiB";

/// A result whose error is the reply that the client gets.
pub type CommandResult<T> = Result<T, Reply>;

fn fail<T>(text: impl std::fmt::Display) -> CommandResult<T> {
    Err(Reply::error(text))
}

/// Checks the `bytes` that a search needs against the `limit` for one search.
///
/// # Errors
/// Returns the reply that names both.
pub fn check_size(bytes: usize, limit: usize) -> CommandResult<()> {
    if bytes <= limit {
        return Ok(());
    }
    fail(format_args!(
        "this search needs more than {} {TOO_LARGE_UNIT}, and one may have {} {TOO_LARGE_UNIT}: \
         narrow it, ask for less, or raise --memory",
        bytes >> 20,
        limit >> 20
    ))
}

/// Returns the error for a feature that Redis has and Holdfast does not.
fn unsupported<T>(what: impl std::fmt::Display) -> CommandResult<T> {
    fail(format_args!("{what} is not supported"))
}

/// Returns the error for a hash that is to be read whole, and has more bytes than
/// [`messages::MAX_ANSWER`]. A JSON document never gets this error.
pub fn too_large(key: &[u8]) -> Reply {
    let (key, mib) = (shown(key), messages::MAX_ANSWER >> 20);
    Reply::error(format_args!(
        "`{key}` has more than {mib} {TOO_LARGE_UNIT}: name the fields that you need, \
         with RETURN or LOAD"
    ))
}

/// Makes a user's bytes fit for an error message: at most 128 of them, without control characters.
pub fn shown(text: &[u8]) -> String {
    let start = String::from_utf8_lossy(&text[..text.len().min(128)]);
    start.replace(char::is_control, " ")
}
