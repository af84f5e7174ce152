//! The chunks of a snapshot that are in flight, so that a transfer does not wait a round trip for
//! each.
//!
//! The receiver takes chunks only in their order, and answers each with the number that it wants
//! next. If it has not taken one, that and all behind it are sent again. The window begins with one
//! chunk and grows with each that is taken, so a slow link is not flooded.

use crate::replica::CHANNEL;
use crate::store::Cursor;
use bytes::Bytes;
use std::collections::VecDeque;
use std::time::Duration;
use tokio::task::JoinHandle;
use world::clock::timeout;
use world::net::{CallError, Link};

/// The longest time for which a call is awaited.
pub(super) const LONGEST: Duration = Duration::from_secs(20);
/// Most chunks in flight.
const WINDOW_CHUNKS: usize = 16;
/// The bytes in flight from which no further chunk is sent.
const WINDOW_BYTES: usize = 2 << 20;

/// A call that is under way. It ends when this is dropped.
struct Call {
    /// The number that the receiver wants if it has taken this chunk. `None`: it is an offer.
    behind: Option<u64>,
    task: JoinHandle<Result<Bytes, CallError>>,
}

impl Drop for Call {
    fn drop(&mut self) {
        self.task.abort();
    }
}

pub(super) struct Window<'a> {
    link: &'a Link,
    calls: VecDeque<Call>,
    /// What was expected of the last answer: see [`Call::behind`].
    expected: Option<u64>,
    /// How many calls may be under way.
    size: usize,
    /// The chunks that were read and are not confirmed, from number `first` on.
    chunks: VecDeque<Bytes>,
    first: u64,
    /// The number of the next one to send.
    next: u64,
    /// Behind the last one that was read.
    cursor: Cursor,
}

impl Window<'_> {
    pub(super) fn new(link: &Link) -> Window<'_> {
        Window {
            link,
            calls: VecDeque::new(),
            expected: None,
            size: 1,
            chunks: VecDeque::new(),
            first: 0,
            next: 0,
            cursor: Cursor::default(),
        }
    }

    /// Gives up the calls under way, and sends an offer.
    pub(super) fn offer(&mut self, offer: Bytes) {
        self.calls.clear();
        self.send(offer, None);
    }

    fn send(&mut self, request: Bytes, behind: Option<u64>) {
        let link = self.link.clone();
        let task = world::sync::spawn(async move { link.call(CHANNEL, request, LONGEST).await });
        self.calls.push_back(Call { behind, task });
    }

    /// The answer to the oldest call, or why it has not come in time.
    pub(super) async fn answer(&mut self, deadline: Duration) -> Result<Bytes, String> {
        let mut call = self.calls.pop_front().ok_or("no call is under way")?;
        self.expected = call.behind;
        match timeout(deadline, &mut call.task).await {
            Ok(Ok(answer)) => answer.map_err(|error| error.to_string()),
            Ok(Err(ended)) => Err(ended.to_string()),
            Err(_) => Err(format!("no answer within {deadline:?}")),
        }
    }

    /// Takes in the last answer: the receiver wants this chunk.
    pub(super) fn wanted(&mut self, number: u64) {
        if self.expected.is_some_and(|behind| number >= behind) {
            self.size = WINDOW_CHUNKS.min(self.size + 1);
            self.next = self.next.max(number);
        } else {
            // An answer to a chunk may be older than those before it. That to an offer is not.
            let least = self.expected.map_or(0, |_| self.first);
            self.calls.clear();
            (self.size, self.next) = (1, number.max(least));
        }
        let first = if self.calls.is_empty() {
            self.next
        } else {
            number.max(self.first)
        };
        let confirmed = first.checked_sub(self.first).unwrap_or(u64::MAX);
        self.chunks
            .drain(..confirmed.min(self.chunks.len() as u64) as usize);
        self.first = first;
    }

    /// Sends chunks of a snapshot that has `total`, while there is room. Returns the number of one
    /// that must be read and [added](Window::add) first, and the cursor for that.
    pub(super) fn fill(&mut self, total: u64) -> Option<(u64, Cursor)> {
        loop {
            let sent = (self.next - self.first) as usize;
            let bytes: usize = self.chunks.iter().take(sent).map(Bytes::len).sum();
            let has_room =
                self.calls.len() < self.size && bytes < WINDOW_BYTES && self.next < total;
            if !has_room && !self.calls.is_empty() {
                return None;
            }
            let Some(chunk) = self.chunks.get(sent) else {
                return Some((self.next, std::mem::take(&mut self.cursor)));
            };
            self.next += 1;
            self.send(chunk.clone(), Some(self.next));
        }
    }

    /// Adds the chunk that [`Window::fill`] has asked for, with the cursor behind it.
    pub(super) fn add(&mut self, chunk: Bytes, cursor: Cursor) {
        self.chunks.push_back(chunk);
        self.cursor = cursor;
    }
}
