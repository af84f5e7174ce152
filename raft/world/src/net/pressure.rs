//! Counts and logs what waits for a limit of a server, or is refused by one.

use crate::clock::now;
use crate::log_backoff::LogBackoff;
use crate::sync::lock;
use std::sync::{Arc, Mutex};
use tracing::warn;

/// What a limit did to a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Limited {
    /// It was refused: all places were in use.
    Rejected,
    /// It waited for memory for a request or a reply.
    Memory,
    /// It waited for memory for a long pipeline.
    Pipeline,
    /// Its pipeline was refused.
    LongPipeline,
    /// A command waited for its turn to return a value that it changes.
    Value,
    /// It was not read until some of its requests were answered.
    Requests,
    /// It was closed: it did not finish a request, or did not take its replies.
    Slow,
    /// It was closed: it was idle for too long.
    Idle,
}

/// Number of kinds of [`Limited`].
const KINDS: usize = Limited::Idle as usize + 1;

impl Limited {
    fn text(self) -> &'static str {
        match self {
            Limited::Rejected => "a connection was refused: all places are in use (--max-clients)",
            Limited::Memory => "a connection waits for memory (--memory)",
            Limited::Pipeline => "a long pipeline waits for the memory that others take (--memory)",
            Limited::LongPipeline => {
                "a pipeline was refused: its client sends more than the server holds, and reads no \
                 replies (--memory)"
            }
            Limited::Value => "a command that changes keys and returns values waits for its turn",
            Limited::Requests => "a connection is not read until some of its requests are answered",
            Limited::Slow => {
                "a connection was closed: its client did not finish a request or take its replies"
            }
            Limited::Idle => "an idle connection was closed (--idle-timeout)",
        }
    }
}

/// How often each limit was met, on all ports of a server. Cheap to clone.
#[derive(Clone, Default)]
pub struct Pressure(Arc<Mutex<[(u64, LogBackoff); KINDS]>>);

impl Pressure {
    /// Counts one case. Each kind is logged at once, and then at growing intervals.
    pub fn note(&self, limited: Limited) {
        let mut kinds = lock(&self.0);
        let (count, backoff) = &mut kinds[limited as usize];
        *count += 1;
        let (times, due) = (*count, backoff.is_due(now()));
        drop(kinds);
        // Any client that sends faster than it is served meets the limit of requests.
        if due && limited != Limited::Requests {
            warn!(times, "{}", limited.text());
        }
    }

    /// The cases since the server started.
    pub fn count(&self, limited: Limited) -> u64 {
        lock(&self.0)[limited as usize].0
    }
}
