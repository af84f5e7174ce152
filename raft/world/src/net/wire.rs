//! Frames on a TCP stream: buffering in both directions, and what the buffers hold.
//!
//! One task owns a [`Wire`] and both reads and writes it. Nothing is split or locked.

use super::frame::{self, Frame, FrameError, HEADER, Head, Kind};
use super::stream::Stream;
use crate::clock::{Instant, now};
use bytes::{Buf, Bytes, BytesMut};
use std::future::{Future, poll_fn};
use std::io;
use std::pin::{Pin, pin};
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncReadExt, AsyncWrite};

/// Frames are gathered into one write until it reaches this many bytes.
const BATCH: usize = 256 << 10;

/// Bodies up to this many bytes are copied into the batch. Larger ones are written from where they
/// are.
const COPY: usize = 16 << 10;

/// Largest read, in bytes, unless [`Wire::limit_reads`] sets a lower limit. Long frames may exceed
/// it.
const READ: usize = 64 << 10;

/// Size of a read, in bytes, while little arrives. An idle connection holds no more, and so
/// nothing of the budget.
const FIRST_READ: usize = 2 << 10;

/// Why a connection ended.
#[derive(Debug, thiserror::Error)]
pub(super) enum WireError {
    #[error("{0}")]
    Io(#[from] io::Error),
    #[error("{0}")]
    Frame(#[from] FrameError),
    #[error("closed by the other end")]
    Closed,
    #[error("nothing heard for {0:?}")]
    Silent(std::time::Duration),
    #[error("{0} within {1:?}")]
    Slow(&'static str, std::time::Duration),
    #[error("reset by the simulation")]
    Reset,
    #[error("its login holds no more")]
    LoggedOut,
    #[error("no longer used")]
    Unused,
}

/// A TCP stream and its buffers.
pub(super) struct Wire {
    stream: Stream,
    max_frame: usize,
    /// Bytes that were read and not taken as frames yet.
    input: BytesMut,
    /// Bytes to read at once: the maximum, and the present size, which follows the traffic.
    read_size: (usize, usize),
    /// Size of the allocation of which `input` is the unused rest.
    block: usize,
    /// When the frame at the front of `input` was first seen incomplete.
    partial_since: Option<Instant>,
    /// Frames gathered for the next write. `body` follows them.
    batch: BytesMut,
    /// The body of the last frame in `batch`, when too large to copy.
    body: Bytes,
    /// Something was put since the last flush.
    unflushed: bool,
    /// The socket was full at the last write.
    blocked: bool,
    /// Bytes arrived since the last [`Wire::take_signs_of_life`].
    heard: bool,
    /// A socket that was full accepted more since then.
    took: bool,
    /// Bytes that the socket accepted since the last [`Wire::take_progress`].
    taken: usize,
    /// Whether nothing was left to write at some moment since then.
    emptied: bool,
    /// A frame was sent since the owner last cleared this.
    pub(super) spoke: bool,
}

impl Wire {
    pub(super) fn new(stream: impl Into<Stream>, max_frame: usize) -> Wire {
        Wire {
            stream: stream.into(),
            max_frame,
            input: BytesMut::new(),
            read_size: (READ, FIRST_READ),
            block: 0,
            partial_since: None,
            batch: BytesMut::new(),
            body: Bytes::new(),
            unflushed: false,
            blocked: false,
            heard: false,
            took: false,
            taken: 0,
            emptied: true,
            spoke: false,
        }
    }

    /// Accepts bodies of up to `bytes` from now on.
    pub(super) fn set_max_frame(&mut self, bytes: usize) {
        self.max_frame = bytes;
    }

    /// Reads at most `bytes` at once from now on, except for long frames.
    pub(super) fn limit_reads(&mut self, bytes: usize) {
        self.read_size.0 = bytes.clamp(FIRST_READ, READ);
    }

    /// Bytes of memory that the buffers take.
    pub(super) fn held(&self) -> usize {
        self.input.capacity() + self.batch.capacity() + self.body.len()
    }

    /// Bytes of memory that the next [`Wire::poll_fill`] will allocate.
    pub(super) fn wanted(&self) -> usize {
        self.next_block().unwrap_or_default()
    }

    /// Since when a frame has been incomplete; `None` when no part of a frame waits for the rest.
    pub(super) fn partial_since(&self) -> Option<Instant> {
        self.partial_since
    }

    /// Starts the time of an incomplete frame again.
    pub(super) fn restart_partial(&mut self, at: Instant) {
        if let Some(since) = &mut self.partial_since {
            *since = at;
        }
    }

    /// Bytes that the socket accepted since the last call, and whether nothing was left to write at
    /// some moment since then.
    pub(super) fn take_progress(&mut self) -> (usize, bool) {
        let emptied = std::mem::take(&mut self.emptied) || !self.blocked;
        (std::mem::take(&mut self.taken), emptied)
    }

    /// Frees empty buffers. To be called when the connection is idle.
    pub(super) fn release_buffers(&mut self) {
        if self.input.is_empty() {
            (self.input, self.block) = (BytesMut::new(), 0);
        }
        if self.batch.is_empty() {
            self.batch = BytesMut::new();
        }
        self.read_size.1 = FIRST_READ;
    }

    /// Whether [`Wire::put`] may be called.
    pub(super) fn can_put(&self) -> bool {
        self.body.is_empty() && self.batch.len() < BATCH
    }

    /// Whether the socket was full at the last write.
    pub(super) fn is_blocked(&self) -> bool {
        self.blocked
    }

    /// The peer's signs of life since the last call: whether bytes arrived, and whether a socket
    /// that was full accepted more. The second proves that the peer's kernel acknowledged earlier
    /// bytes.
    pub(super) fn take_signs_of_life(&mut self) -> (bool, bool) {
        (
            std::mem::take(&mut self.heard),
            std::mem::take(&mut self.took),
        )
    }

    /// Gathers a frame for the next write. Only when [`Wire::can_put`].
    pub(super) fn put(&mut self, head: Head, body: Bytes) {
        debug_assert!(self.can_put());
        self.spoke = true;
        self.unflushed = true;
        let small = body.len() <= COPY;
        self.batch
            .reserve(HEADER + if small { body.len() } else { 0 });
        self.batch.extend_from_slice(&frame::header(head, &body));
        if small {
            self.batch.extend_from_slice(&body);
        } else {
            self.body = body;
        }
    }

    /// Like [`Wire::put`], but flips one bit of the frame, header included.
    pub(super) fn put_flipped(&mut self, head: Head, body: &[u8], bit: u64) {
        let at = self.batch.len();
        self.put(head, Bytes::new());
        self.batch.truncate(at);
        self.batch.extend_from_slice(&frame::header(head, body));
        self.batch.extend_from_slice(body);
        let bit = (bit % ((self.batch.len() - at) as u64 * 8)) as usize;
        self.batch[at + bit / 8] ^= 1 << (bit % 8);
    }

    /// Gathers a ping or a pong, unless the next write is full already: other frames then serve as
    /// signs of life.
    pub(super) fn put_signal(&mut self, kind: Kind) {
        if self.can_put() {
            self.put(Head::plain(kind, 0), Bytes::new());
        }
    }

    /// Writes all gathered frames. Ready when the socket has accepted them; it may need a flush.
    pub(super) fn poll_write(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        while !self.batch.is_empty() {
            let n = ready!(Self::write_some(
                &mut self.stream,
                &mut self.blocked,
                &mut self.took,
                cx,
                &self.batch
            ))?;
            self.batch.advance(n);
            self.taken += n;
        }
        while !self.body.is_empty() {
            let n = ready!(Self::write_some(
                &mut self.stream,
                &mut self.blocked,
                &mut self.took,
                cx,
                &self.body
            ))?;
            self.body.advance(n);
            self.taken += n;
        }
        // Even an empty slice would keep the memory of which it is a part.
        self.body = Bytes::new();
        self.emptied = true;
        if self.batch.capacity() > READ {
            self.batch = BytesMut::new();
        }
        Poll::Ready(Ok(()))
    }

    fn write_some(
        stream: &mut Stream,
        blocked: &mut bool,
        took: &mut bool,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        match Pin::new(stream).poll_write(cx, bytes) {
            Poll::Pending => {
                *blocked = true;
                Poll::Pending
            }
            Poll::Ready(Ok(0)) => Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
            Poll::Ready(Ok(n)) => {
                *took |= std::mem::take(blocked);
                Poll::Ready(Ok(n))
            }
            Poll::Ready(Err(e)) => Poll::Ready(Err(e)),
        }
    }

    /// Flushes if anything was put since the last flush. The simulated socket sends nothing before
    /// a flush, and spaces flushes by a millisecond.
    pub(super) fn poll_flush(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.unflushed {
            ready!(Pin::new(&mut self.stream).poll_flush(cx))?;
            self.unflushed = false;
        }
        Poll::Ready(Ok(()))
    }

    /// Size of the allocation that the next read needs; `None` while the present one has enough
    /// space.
    fn next_block(&self) -> Option<usize> {
        let (len, chunk) = (self.input.len(), self.read_size.1);
        let spare = self.input.capacity() - len;
        if spare >= chunk / 16 {
            return None;
        }
        let missing = frame::missing(&self.input);
        // A long frame ends in its own allocation: a connection may not hold a second one.
        if len > chunk && (1..=spare).contains(&missing) {
            return None;
        }
        Some(match missing > chunk {
            // Space for the whole frame, so that it is not copied again.
            true => len + missing,
            false => len + chunk,
        })
    }

    /// Reads once into the buffer. [`WireError::Closed`] at the end of the stream.
    pub(super) fn poll_fill(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), WireError>> {
        if let Some(size) = self.next_block()
            // Reuse the present allocation when no frame taken from it is in use any more.
            && !(size <= self.block && self.input.try_reclaim(size - self.input.len()))
        {
            let mut block = BytesMut::with_capacity(size);
            block.extend_from_slice(&self.input);
            (self.input, self.block) = (block, size);
        }
        let spare = self.input.capacity() - self.input.len();
        let read = pin!(self.stream.read_buf(&mut self.input));
        match ready!(read.poll(cx))? {
            0 => Poll::Ready(Err(WireError::Closed)),
            n => {
                self.heard = true;
                if n == spare {
                    self.read_size.1 = (2 * self.read_size.1).min(self.read_size.0);
                }
                Poll::Ready(Ok(()))
            }
        }
    }

    /// Takes the next frame from the buffer, if it is complete.
    pub(super) fn next_frame(&mut self) -> Result<Option<Frame>, FrameError> {
        let frame = frame::take(&mut self.input, self.max_frame)?;
        match frame {
            Some(_) => {
                self.partial_since = None;
                // The rest of a long frame's allocation would keep all of it in memory.
                if self.block > 2 * READ {
                    self.input = BytesMut::from(&self.input[..]);
                    self.block = self.input.len();
                }
            }
            None if self.input.is_empty() => self.partial_since = None,
            None if self.partial_since.is_none() => self.partial_since = Some(now()),
            None => {}
        }
        Ok(frame)
    }

    /// Sends one frame and flushes.
    pub(super) async fn send(&mut self, head: Head, body: Bytes) -> Result<(), WireError> {
        self.put(head, body);
        poll_fn(|cx| {
            ready!(self.poll_write(cx))?;
            self.poll_flush(cx)
        })
        .await?;
        Ok(())
    }

    /// Receives one frame.
    pub(super) async fn receive(&mut self) -> Result<Frame, WireError> {
        loop {
            if let Some(frame) = self.next_frame()? {
                return Ok(frame);
            }
            poll_fn(|cx| self.poll_fill(cx)).await?;
        }
    }
}

#[cfg(test)]
#[path = "wire_tests.rs"]
mod tests;
