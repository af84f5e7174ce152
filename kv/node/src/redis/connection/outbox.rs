//! Replies, until the socket has taken them.

use super::IDLE_BYTES;
use bytes::{Buf, BytesMut};
use kv_redis::{Protocol, Reply};
use kv_thresholds::Threshold;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};
use tokio::io::AsyncWrite;
use world::clock::{Instant, now};
use world::net::Stream;
use world::sync::aside;

/// Bytes that must pass while replies wait for a client, for the connection to count as moving.
const LEAST_MOVED: usize = 64 << 10;
/// A reply with more elements takes milliseconds to encode and to free.
const MANY: usize = 10_000;

/// Encodes a reply of at most about `size` bytes, and lets no other connection wait for that.
pub(super) async fn encode(reply: Reply, size: usize, protocol: Protocol) -> BytesMut {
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

#[derive(Default)]
pub(super) struct Outbox {
    out: BytesMut,
    /// Size of the allocation of `out`.
    held: usize,
    /// Since when the socket has taken nothing.
    blocked: Option<Instant>,
    /// Since when replies wait for the client, and the bytes that have passed since.
    unsent: Option<(Instant, usize)>,
}

impl Outbox {
    /// Bytes of memory.
    pub(super) fn held(&self) -> usize {
        self.held
    }

    pub(super) fn is_empty(&self) -> bool {
        self.out.is_empty()
    }

    pub(super) fn has_room(&self) -> bool {
        self.out.len() < Threshold::OutboxBytes.get()
    }

    /// Since when the socket has taken nothing.
    pub(super) fn blocked(&self) -> Option<Instant> {
        self.blocked
    }

    /// Since when replies wait, and less than [`LEAST_MOVED`] bytes have passed.
    pub(super) fn unmoved(&self) -> Option<Instant> {
        self.unsent.map(|(since, _)| since)
    }

    pub(super) fn put(&mut self, reply: &Reply, protocol: Protocol) {
        self.out.reserve(reply.size());
        reply.write(protocol, &mut self.out);
        self.held = self.held.max(self.out.capacity());
    }

    pub(super) fn append(&mut self, encoded: BytesMut) {
        self.out.unsplit(encoded);
        self.held = self.held.max(self.out.capacity());
    }

    pub(super) fn push(&mut self, lists: &[Vec<Reply>], protocol: Protocol) {
        for items in lists {
            self.out.reserve(items.iter().map(Reply::size).sum());
            Reply::write_push(items, protocol, &mut self.out);
        }
        self.held = self.held.max(self.out.capacity());
    }

    /// The client has taken `bytes` of its replies, or has sent as many and may take them later.
    pub(super) fn moved(&mut self, bytes: usize) {
        match &mut self.unsent {
            Some((_, moved)) if *moved + bytes < LEAST_MOVED => *moved += bytes,
            _ => self.excuse(),
        }
    }

    /// The time in which the client must move begins again.
    pub(super) fn excuse(&mut self) {
        self.unsent = self.unsent.map(|_| (now(), 0));
    }

    /// Writes all but the last `keep` bytes, as far as the socket takes them. Returns how many it
    /// took.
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
            self.out.advance(written);
            self.blocked = None;
            self.moved(written);
        }
        let written = before - self.out.len();
        if written > 0 {
            // A socket has no buffer of its own to wait for.
            let _ = Pin::new(socket).poll_flush(cx)?;
        }
        if self.out.is_empty() {
            // One long reply must not keep its memory.
            let spent = std::mem::take(self);
            if spent.held <= IDLE_BYTES {
                self.out = spent.out;
            }
        } else if self.out.len() <= keep {
            (self.blocked, self.unsent) = (None, None);
        } else {
            self.blocked.get_or_insert_with(now);
            self.unsent.get_or_insert_with(|| (now(), 0));
        }
        Ok(written)
    }
}
