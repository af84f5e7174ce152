//! What a server must know to poll a stream without a log entry.
//!
//! A *poll* is an `XREADGROUP`, `XAUTOCLAIM` or `XCLAIM`. Its *dry run* is the same command as a
//! read. That has the poll's reply if the poll would change nothing but the seen time of a consumer
//! that was seen lately. Otherwise it replies with an error, and the poll must be sent as a write.
//! From feature level 6 on.

use crate::{Op, Read, Reply, Words, Write};
use std::time::Duration;
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// A poll that finds nothing notes its consumer as seen only if that was not done within this time.
/// Doing so costs a log entry.
pub const SEEN_LATELY: Duration = Duration::from_millis(500);

/// A command that takes entries of a stream for a consumer, if there are any.
#[derive(Clone, Debug)]
pub struct StreamPoll(Words);

impl StreamPoll {
    /// `None`: the operation is no poll.
    pub fn of(op: &Op) -> Option<StreamPoll> {
        match op {
            Op::Write(Write::Words(words)) if words.signature().is_poll() => {
                Some(StreamPoll(words.clone()))
            }
            _ => None,
        }
    }

    /// A hash that is equal for the repetitions of one command by one consumer.
    pub fn id(&self) -> u64 {
        let args = match self.0.signature().name {
            "xreadgroup" => self.0.args(),
            // The key, the group and the consumer. The IDs that follow differ from poll to poll.
            _ => &self.0.args()[..3],
        };
        let name = xxh3_64_with_seed(self.0.signature().name.as_bytes(), 0);
        (args.iter()).fold(name, |hash, word| xxh3_64_with_seed(word, hash))
    }

    /// Its dry run at a time of day. That of an idle group stands still.
    pub fn dry_run(&self, unix_ms: i64) -> Read {
        Read::Words(self.0.as_dry_run(unix_ms as u64))
    }

    /// Whether a reply to the poll is no error, and has no entry.
    pub fn has_found_nothing(&self, reply: &Reply) -> bool {
        // `XAUTOCLAIM` replies with a cursor and its lists, and `XREADGROUP` with a key and a list
        // for each stream.
        let has_empty_lists = |reply: &Reply| match reply {
            Reply::Array(parts) => parts.iter().skip(1).all(is_empty_list),
            _ => false,
        };
        match (self.0.signature().name, reply) {
            ("xclaim", claimed) => is_empty_list(claimed),
            ("xautoclaim", reply) => has_empty_lists(reply),
            (_, Reply::Array(streams)) => streams.iter().all(has_empty_lists),
            (_, Reply::Map(streams)) => streams.iter().all(|(_, list)| is_empty_list(list)),
            (_, reply) => *reply == Reply::NullArray,
        }
    }
}

pub(crate) fn is_empty_list(reply: &Reply) -> bool {
    matches!(reply, Reply::Array(list) if list.is_empty())
}
