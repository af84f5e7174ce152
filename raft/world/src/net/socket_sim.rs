//! A simulated socket with bounded buffers.
//!
//! madsim's stream accepts any number of bytes, and cannot close one direction. So the two ends of
//! a connection share a count of the bytes that were written and not read yet. A writer waits
//! while that count is at the limit. A peer that is a bare `TcpStream` reports no reading, and so
//! sets no limit.

use crate::sync::lock;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::{Arc, Mutex, Weak};
use std::task::{Context, Poll, Waker, ready};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;

/// Bytes that the buffers of one direction hold, at both ends together, unless
/// [`Socket::limit_buffers`] sets another number. Linux grows them to about this size.
const BUFFERS: usize = 4 << 20;

/// The own address of an end, and that of its peer.
type Ends = (SocketAddr, SocketAddr);

thread_local! {
    /// Connections with one end so far.
    static SINGLE: RefCell<BTreeMap<Ends, Weak<Mutex<Pair>>>> =
        const { RefCell::new(BTreeMap::new()) };
}

/// What the ends of a connection share.
struct Pair {
    buffers: usize,
    /// Both ends exist.
    complete: bool,
    /// By the end that writes.
    directions: [Direction; 2],
}

#[derive(Default)]
struct Direction {
    /// Bytes that were written and not read.
    unread: usize,
    /// The writer has closed this direction.
    shut: bool,
    writer: Option<Waker>,
    reader: Option<Waker>,
}

/// A connected socket.
pub struct Socket {
    stream: TcpStream,
    pair: Arc<Mutex<Pair>>,
    /// Its number in the pair.
    end: usize,
    /// Bytes were written that madsim has not sent yet.
    unflushed: bool,
}

impl Socket {
    pub(super) fn new(stream: TcpStream) -> io::Result<Socket> {
        let (own, peer) = (stream.local_addr()?, stream.peer_addr()?);
        let (pair, end) = SINGLE.with_borrow_mut(|single| {
            single.retain(|_, pair| pair.strong_count() > 0);
            if let Some(pair) = single.remove(&(peer, own)).and_then(|pair| pair.upgrade()) {
                lock(&pair).complete = true;
                return (pair, 1);
            }
            let pair = Arc::new(Mutex::new(Pair {
                buffers: BUFFERS,
                complete: false,
                directions: Default::default(),
            }));
            single.insert((own, peer), Arc::downgrade(&pair));
            (pair, 0)
        });
        Ok(Socket {
            stream,
            pair,
            end,
            unflushed: false,
        })
    }

    /// Sets the bytes that the buffers of each direction hold.
    pub fn limit_buffers(&self, bytes: usize) {
        lock(&self.pair).buffers = bytes;
    }

    /// The address of this end.
    pub fn local_addr(&self) -> io::Result<SocketAddr> {
        self.stream.local_addr()
    }

    /// The address of the other end.
    pub fn peer_addr(&self) -> io::Result<SocketAddr> {
        self.stream.peer_addr()
    }
}

fn wake(waker: &mut Option<Waker>) {
    if let Some(waker) = waker.take() {
        waker.wake();
    }
}

impl Drop for Socket {
    /// The other end writes on, and madsim tells it that the connection is gone.
    fn drop(&mut self) {
        let mut pair = lock(&self.pair);
        pair.complete = false;
        wake(&mut pair.directions[1 - self.end].writer);
    }
}

impl AsyncRead for Socket {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        let read = Pin::new(&mut self.stream).poll_read(cx, buffer);
        let direction = &mut lock(&self.pair).directions[1 - self.end];
        if read.is_ready() {
            // The count lacks what a peer sent before it became a `Socket`.
            let bytes = buffer.filled().len() - before;
            direction.unread = direction.unread.saturating_sub(bytes);
            wake(&mut direction.writer);
        } else if direction.shut && direction.unread == 0 {
            return Poll::Ready(Ok(()));
        } else {
            direction.reader = Some(cx.waker().clone());
        }
        read
    }
}

impl AsyncWrite for Socket {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let room = {
            let mut pair = lock(&self.pair);
            let (complete, buffers) = (pair.complete, pair.buffers);
            let direction = &mut pair.directions[self.end];
            let room = match complete {
                true => buffers.saturating_sub(direction.unread).min(bytes.len()),
                false => bytes.len(),
            };
            direction.unread += room;
            if room == 0 {
                direction.writer = Some(cx.waker().clone());
            }
            room
        };
        if room == 0 && !bytes.is_empty() {
            // What fills the buffers must reach the peer.
            ready!(self.poll_flush(cx))?;
            return Poll::Pending;
        }
        self.unflushed = true;
        Pin::new(&mut self.stream).poll_write(cx, &bytes[..room])
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.unflushed {
            ready!(Pin::new(&mut self.stream).poll_flush(cx))?;
            self.unflushed = false;
        }
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.as_mut().poll_flush(cx))?;
        let direction = &mut lock(&self.pair).directions[self.end];
        direction.shut = true;
        wake(&mut direction.reader);
        Poll::Ready(Ok(()))
    }
}
