//! The last stage of a request: encodes replies, and buffers them until the socket has taken them.
//! The outbox also records for how long the client has not been reading, which the
//! [timers](super::timers) act on, and tells each pop when its reply has begun to leave. A [`Pop`]
//! stands for the elements that a command such as `LPOP` has taken, which go back if the reply
//! never leaves.
//!
//! This buffer is unrelated to the transactional outbox of pub/sub, which is a feed in a shard.

use super::{IDLE_BYTES, IDLE_CAPACITY};
use bytes::{Buf, BytesMut};
use kv_engine::pops::Pop;
use kv_redis::{Protocol, Reply};
use kv_thresholds::Threshold;
use std::collections::VecDeque;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};
use tokio::io::AsyncWrite;
use tokio::sync::OwnedSemaphorePermit;
use world::clock::{Instant, now};
use world::net::Stream;
use world::sync::aside;

/// While replies wait for a client, this many bytes must pass for it to count as making progress.
/// Bytes of requests can count too: see [`Outbox::moved`].
const LEAST_MOVED: usize = 64 << 10;
/// A reply with more elements takes milliseconds to encode and to free.
const MANY: usize = 10_000;

/// The reply to a command within a transaction.
pub(super) const QUEUED: &str = "QUEUED";
/// The most replies that are [withheld](super::keep_alive) at a time.
const MOST_WITHHELD: u16 = 600;

/// Encodes a reply of at most about `size` bytes. One that may have many elements is encoded on the
/// blocking pool, so that other connections do not wait for it.
pub(super) async fn encode(reply: Reply, size: usize, protocol: Protocol) -> BytesMut {
    // `size` has a fixed part for each element, which is all that a null takes.
    let is_slow = !matches!(reply, Reply::Bulk(_)) && size > MANY * Reply::Null.size();
    let encode = move || {
        let mut encoded = BytesMut::with_capacity(reply.size());
        reply.write(protocol, &mut encoded);
        encoded
    };
    if is_slow {
        aside(encode).await
    } else {
        encode()
    }
}

/// Replies of a transaction that are held back.
#[derive(Clone, Copy)]
pub(super) struct WithheldReplies {
    pub(super) count: u16,
    /// Whether the first reply is the `OK` of `MULTI`. All others are [`QUEUED`].
    has_ok: bool,
    /// When a reply was last released, or else when the first was withheld.
    pub(super) since: Instant,
}

/// The encoded replies of a connection that the socket has not taken yet.
#[derive(Default)]
pub(super) struct Outbox {
    out: BytesMut,
    /// Size of the allocation of `out`.
    held: usize,
    /// Since when the socket has taken nothing.
    blocked_since: Option<Instant>,
    /// The *progress timer*: since when replies wait for the client, and the bytes that have passed
    /// since. It restarts at [`LEAST_MOVED`] bytes, so it catches a client that only trickles.
    unsent: Option<(Instant, usize)>,
    /// The replies that follow `out`, and are held back.
    withheld: Option<WithheldReplies>,
    /// The pops whose replies have not begun to leave, each with the offset of its reply in `out`.
    /// Dropping a pop puts its elements back.
    pops: VecDeque<(usize, Pop)>,
    /// The [permit](world::account::Charge::into_turn) of a *listing* in `out`, which is a reply
    /// that was collected piece by piece, as for `KEYS`. While unread replies fill most of the
    /// server's memory, the large listings of all its connections take turns with this one permit.
    listing_turn: Option<OwnedSemaphorePermit>,
}

impl Outbox {
    /// Bytes of memory that the buffer takes.
    pub(super) fn held(&self) -> usize {
        self.held
    }

    pub(super) fn is_empty(&self) -> bool {
        self.out.is_empty()
    }

    /// Whether another reply may be added. The last one may exceed the limit.
    pub(super) fn has_room(&self) -> bool {
        self.out.len() < Threshold::OutboxBytes.get()
    }

    /// Since when the socket has taken nothing. `None` if no bytes are waiting for it.
    pub(super) fn blocked_since(&self) -> Option<Instant> {
        self.blocked_since
    }

    /// When the progress timer started. `None` if no replies are waiting for the client.
    pub(super) fn unmoved_since(&self) -> Option<Instant> {
        self.unsent.map(|(since, _)| since)
    }

    /// Adds a [`QUEUED`] reply, or with `is_ok` the `OK` of `MULTI`, without sending it. It is held
    /// back until it is released, or another kind of reply follows.
    pub(super) fn withhold(&mut self, is_ok: bool) {
        if self
            .withheld
            .is_some_and(|withheld| withheld.count == MOST_WITHHELD)
        {
            self.release(1);
        }
        let empty = || WithheldReplies {
            count: 0,
            has_ok: is_ok,
            since: now(),
        };
        self.withheld.get_or_insert_with(empty).count += 1;
    }

    pub(super) fn withheld(&self) -> Option<WithheldReplies> {
        self.withheld
    }

    /// Moves up to `most` withheld replies into the buffer that is sent. `usize::MAX` moves all.
    pub(super) fn release(&mut self, most: usize) {
        let Some(WithheldReplies { count, has_ok, .. }) = self.withheld.take() else {
            return;
        };
        let released = most.min(count.into());
        for index in 0..released {
            self.out.extend_from_slice(match has_ok && index == 0 {
                true => b"+OK\r\n",
                false => b"+QUEUED\r\n",
            });
        }
        self.held = self.held.max(self.out.capacity());
        self.withheld = (released < count.into()).then(|| WithheldReplies {
            count: count - released as u16,
            has_ok: false,
            since: now(),
        });
    }

    /// Records the pop, if any, whose reply is added next. No withheld reply comes in between:
    /// those precede only replies to a transaction, which have no [`Pop`].
    pub(super) fn attach_pop(&mut self, pop: Option<Pop>) {
        self.pops.extend(pop.map(|pop| (self.out.len(), pop)));
    }

    /// Keeps the next reply's permit for listings, if it has one, until the outbox is empty again.
    /// It is called only while the outbox is empty, so it replaces no earlier permit.
    pub(super) fn keep_until_sent(&mut self, turn: Option<OwnedSemaphorePermit>) {
        self.listing_turn = turn;
    }

    pub(super) fn has_pops(&self) -> bool {
        !self.pops.is_empty()
    }

    /// Removes the bytes that the socket has taken. A pop counts as sent with its reply's first
    /// byte.
    fn advance(&mut self, written: usize) {
        self.out.advance(written);
        let sent = self.pops.partition_point(|(before, _)| *before < written);
        self.pops.drain(..sent).for_each(|(_, pop)| pop.sent());
        (self.pops.iter_mut()).for_each(|(before, _)| *before -= written);
    }

    /// Encodes a reply, after any withheld ones.
    pub(super) fn put(&mut self, reply: &Reply, protocol: Protocol) {
        self.put_sized(reply, reply.size(), protocol);
    }

    /// Like [`Outbox::put`], for a caller that knows the reply's [size](Reply::size).
    pub(super) fn put_sized(&mut self, reply: &Reply, size: usize, protocol: Protocol) {
        self.release(usize::MAX);
        self.out.reserve(size);
        reply.write(protocol, &mut self.out);
        self.held = self.held.max(self.out.capacity());
    }

    /// Adds a reply that is encoded already, after any withheld ones.
    pub(super) fn append(&mut self, encoded: BytesMut) {
        self.release(usize::MAX);
        self.out.unsplit(encoded);
        self.held = self.held.max(self.out.capacity());
    }

    /// Encodes each list as a push message, after any withheld replies.
    pub(super) fn push(&mut self, lists: &[Vec<Reply>], protocol: Protocol) {
        self.release(usize::MAX);
        for items in lists {
            self.out.reserve(items.iter().map(Reply::size).sum());
            Reply::write_push(items, protocol, &mut self.out);
        }
        self.held = self.held.max(self.out.capacity());
    }

    /// Records progress: the client has taken `bytes` of its replies, or has sent as many and may
    /// take the replies later.
    pub(super) fn moved(&mut self, bytes: usize) {
        match &mut self.unsent {
            Some((_, moved)) if *moved + bytes < LEAST_MOVED => *moved += bytes,
            _ => self.restart_progress_timer(),
        }
    }

    /// Restarts the time within which the client must make progress.
    pub(super) fn restart_progress_timer(&mut self) {
        self.unsent = self.unsent.map(|_| (now(), 0));
    }

    /// Writes all but the last `keep` bytes, as far as the socket takes them. Returns how many it
    /// took.
    ///
    /// `keep` is 0 unless the server is about to close the connection. The last replies are then
    /// [held back](super::timers) until the client is silent. A client that waits for them sends no
    /// further pipeline, which the close could cut in two.
    pub(super) fn write(
        &mut self,
        socket: &mut Stream,
        keep: usize,
        cx: &mut Context<'_>,
    ) -> io::Result<usize> {
        let before = self.out.len();
        while self.out.len() > keep {
            let bytes = &self.out[..self.out.len() - keep];
            let Poll::Ready(written) = Pin::new(&mut *socket).poll_write(cx, bytes)? else {
                break;
            };
            if written == 0 {
                return Err(io::ErrorKind::WriteZero.into());
            }
            self.advance(written);
            self.blocked_since = None;
            self.moved(written);
        }
        let written = before - self.out.len();
        if written > 0 {
            // A pending flush is not waited for: a plain socket has no buffer of its own, and a TLS
            // stream reports bytes as written only after it has flushed them.
            let _ = Pin::new(socket).poll_flush(cx)?;
        }
        if self.out.is_empty() {
            // Start afresh, so that one long reply does not leave a large buffer allocated.
            let spent = std::mem::take(self);
            (self.withheld, self.pops) = (spent.withheld, spent.pops);
            self.pops.shrink_to(IDLE_CAPACITY);
            // A small buffer is kept for the next reply, and is not charged to the memory account.
            if spent.held <= IDLE_BYTES {
                self.out = spent.out;
            }
        } else if self.out.len() <= keep {
            // Only the `keep` bytes are left, so the client is not to blame.
            (self.blocked_since, self.unsent) = (None, None);
        } else {
            self.blocked_since.get_or_insert_with(now);
            self.unsent.get_or_insert_with(|| (now(), 0));
        }
        Ok(written)
    }
}
