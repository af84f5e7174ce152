//! How far the old owner of a shard has answered each stream of [requests for
//! rows](crate::wire::moves::MoveRequest::CopyOn).
//!
//! Every delta says where it begins, and the new owner takes only the one that it lacks. So a
//! stream that is forgotten, as when another member leads, costs only rows that are sent twice.

use crate::formats::copy_passes::Next;
use std::collections::VecDeque;
use std::sync::{Arc, Mutex};
use world::sync::lock;

/// Most streams that are remembered. Beyond it, the one that began first is forgotten.
const MAX_STREAMS: usize = 256;

/// What follows the last answer of a stream, if there was one. Its requests hold the mutex in turn,
/// while they read.
pub type Stream = Arc<tokio::sync::Mutex<Option<Next>>>;

/// The streams of one member, each with its number, the newest first.
#[derive(Debug, Default)]
pub struct MoveStreams(Mutex<VecDeque<(u64, Stream)>>);

impl MoveStreams {
    /// The stream with this number, which may be a new one.
    pub fn get(&self, number: u64) -> Stream {
        let mut streams = lock(&self.0);
        if let Some((_, stream)) = streams.iter().find(|(known, _)| *known == number) {
            return stream.clone();
        }
        let stream = Stream::default();
        streams.truncate(MAX_STREAMS - 1);
        streams.push_front((number, stream.clone()));
        stream
    }
}
