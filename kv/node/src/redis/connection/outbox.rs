//! Replies, until the socket has taken them.

use super::{IDLE_BYTES, IDLE_ROOM};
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

/// Bytes that must pass while replies wait for a client, for the connection to count as moving.
const LEAST_MOVED: usize = 64 << 10;
/// A reply with more elements takes milliseconds to encode and to free.
const MANY: usize = 10_000;

/// The reply to a command within a transaction.
pub(super) const QUEUED: &str = "QUEUED";
/// Most of those that are [held back](super::keep_alive).
const MOST_WITHHELD: u16 = 600;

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

/// Replies of a transaction that are held back.
#[derive(Clone, Copy)]
pub(super) struct Withheld {
    pub(super) count: u16,
    /// The first is the `OK` of `MULTI`. All others are [`QUEUED`].
    has_ok: bool,
    /// When the last reply before them was let go.
    pub(super) since: Instant,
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
    /// The replies behind `out` that are held back.
    withheld: Option<Withheld>,
    /// The pops of whose replies no byte is sent, each with the number of the bytes before it.
    pops: VecDeque<(usize, Pop)>,
    /// The [turn](world::account::Charge::into_turn) of a listing in `out`.
    turn: Option<OwnedSemaphorePermit>,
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

    /// Adds a [`QUEUED`] reply, or the `OK` before the first. It stays here until it is released,
    /// or another reply follows.
    pub(super) fn withhold(&mut self, is_ok: bool) {
        if self.withheld.is_some_and(|all| all.count == MOST_WITHHELD) {
            self.release(1);
        }
        let none = || Withheld {
            count: 0,
            has_ok: is_ok,
            since: now(),
        };
        self.withheld.get_or_insert_with(none).count += 1;
    }

    pub(super) fn withheld(&self) -> Option<Withheld> {
        self.withheld
    }

    /// Lets at most so many of those go, and at least one.
    pub(super) fn release(&mut self, most: usize) {
        let Some(Withheld { count, has_ok, .. }) = self.withheld.take() else {
            return;
        };
        let released = most.min(count.into());
        for place in 0..released {
            self.out.extend_from_slice(match has_ok && place == 0 {
                true => b"+OK\r\n",
                false => b"+QUEUED\r\n",
            });
        }
        self.held = self.held.max(self.out.capacity());
        self.withheld = (released < count.into()).then(|| Withheld {
            count: count - released as u16,
            has_ok: false,
            since: now(),
        });
    }

    /// Takes in that the next reply is that of a pop, if it is.
    pub(super) fn expect(&mut self, pop: Option<Pop>) {
        self.pops.extend(pop.map(|pop| (self.out.len(), pop)));
    }

    /// Keeps the turn of the next reply until the outbox is empty again.
    pub(super) fn keep_until_sent(&mut self, turn: Option<OwnedSemaphorePermit>) {
        self.turn = turn;
    }

    pub(super) fn has_pops(&self) -> bool {
        !self.pops.is_empty()
    }

    /// Takes in that the socket has taken bytes.
    fn advance(&mut self, written: usize) {
        self.out.advance(written);
        let sent = self.pops.partition_point(|(before, _)| *before < written);
        self.pops.drain(..sent).for_each(|(_, pop)| pop.sent());
        (self.pops.iter_mut()).for_each(|(before, _)| *before -= written);
    }

    pub(super) fn put(&mut self, reply: &Reply, protocol: Protocol) {
        self.release(usize::MAX);
        self.out.reserve(reply.size());
        reply.write(protocol, &mut self.out);
        self.held = self.held.max(self.out.capacity());
    }

    pub(super) fn append(&mut self, encoded: BytesMut) {
        self.release(usize::MAX);
        self.out.unsplit(encoded);
        self.held = self.held.max(self.out.capacity());
    }

    pub(super) fn push(&mut self, lists: &[Vec<Reply>], protocol: Protocol) {
        self.release(usize::MAX);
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
            self.advance(written);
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
            (self.withheld, self.pops) = (spent.withheld, spent.pops);
            self.pops.shrink_to(IDLE_ROOM);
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
