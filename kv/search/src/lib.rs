//! Indexes on hashes and JSON documents, and their queries, as Redis has them. Pure.
//!
//! ```text
//!  FT.CREATE ─▶ Definition ─┬─ document ─▶ Entry ─▶ postings            rows of each shard
//!                           │                │          ▲
//!  FT.SEARCH ─▶ Request ────┴─▶ Plan ────────┼──────────┘ proposes candidates
//!                  └─ judges ◀───────────────┘
//!                       └─▶ Matches ─▶ Summary ─▶ Rounds ─▶ reply
//!                           (each leader)         (the connection's server)
//! ```
//!
//! Only [`Definition::covers`] and [`Entry::postings`] run while members apply their log.
//! `kv/docs/internals.md` has the rules.

mod aggregate;
mod arguments;
mod columns;
mod definition;
mod document;
mod entry;
mod filter;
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
pub use scatter_gather::ScatterGather;

use kv_redis::Reply;

/// Most indexes of a cluster.
pub const MAX_INDEXES: usize = 1024;
/// Most bytes of the names and definitions of all indexes. A flush copies them.
pub const MAX_CATALOGUE_BYTES: usize = 4 << 20;
/// Most fields of an index, and most prefixes.
pub const MAX_FIELDS: usize = 1024;
/// Most bytes of an encoded definition.
pub const MAX_DEFINITION: usize = 64 << 10;
/// Most bytes of a document's entry.
pub const MAX_ENTRY: usize = 8 << 20;
/// Most bytes of the arguments of a search.
pub const MAX_REQUEST: usize = 2 << 20;
/// Most words, tags and ranges in a query.
pub const MAX_TERMS: usize = 16 << 10;
/// Most brackets and operators within each other.
pub const MAX_DEPTH: usize = 128;
/// Most results up to the end of a page, and most nearest neighbours.
pub const MAX_RESULTS: usize = 1_000_000;

/// The unit in every error of a search whose results are too large. These errors travel as text,
/// and `FT.DROPINDEX … DD` knows by this word that it has to ask for fewer results.
pub const TOO_LARGE_UNIT: &str = "MiB";

/// The error is the command's reply.
pub type CommandResult<T> = Result<T, Reply>;

fn fail<T>(text: impl std::fmt::Display) -> CommandResult<T> {
    Err(Reply::error(text))
}

/// Refuses what Redis has, and this does not.
fn unsupported<T>(what: impl std::fmt::Display) -> CommandResult<T> {
    fail(format_args!("{what} is not supported"))
}

/// The error for a hash that no reply can hold.
pub fn too_large(key: &[u8]) -> Reply {
    let (key, mib) = (shown(key), messages::MAX_ANSWER >> 20);
    Reply::error(format_args!(
        "`{key}` has more than {mib} {TOO_LARGE_UNIT}: name the fields that you need, \
         with RETURN or LOAD"
    ))
}

/// A user's bytes in an error.
pub fn shown(text: &[u8]) -> String {
    let start = String::from_utf8_lossy(&text[..text.len().min(128)]);
    start.replace(char::is_control, " ")
}
