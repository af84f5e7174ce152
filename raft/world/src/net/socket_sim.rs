//! A simulated socket with bounded buffers.
//!
//! madsim's stream accepts any number of bytes, and cannot close one direction. So the two ends of
//! a connection share a count of the bytes that were written and not read yet. A writer waits
//! while that count is at the limit. A peer that is a bare `TcpStream` reports no reading, and so
//! sets no limit.
//!
//! madsim has one latency for all links. A test can give some of them a [`Path`] in addition, with
//! a delay and a rate. The reader then gets no byte before it has arrived.

use crate::clock::true_now;
use crate::sync::lock;
use std::cell::RefCell;
use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::pin::Pin;
use std::sync::{Arc, Mutex, Weak};
use std::task::{Context, Poll, Waker, ready};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio::time::{Duration, Instant, Sleep, sleep_until};

/// Bytes that the buffers of one direction hold, at both ends together, unless
/// [`Socket::limit_buffers`] sets another number. Linux grows them to about this size.
const BUFFERS: usize = 4 << 20;

/// On a path with a rate, bytes arrive in pieces of this size.
const SEGMENT: usize = 16 << 10;

/// The way of some bytes from one machine to another.
#[derive(Clone, Copy, Debug)]
pub struct Path {
    /// The time from their sending to their arrival.
    pub delay: Duration,
    /// The bytes that one direction of a connection sends in a second. `None`: any number.
    pub rate: Option<u64>,
    /// The rate ends after this time, and the bytes that still wait are then sent at once. `None`:
    /// it holds for all of them.
    pub rate_lasts: Option<Duration>,
}

/// Chooses the path for a write, from the sender, the receiver and the number of bytes.
type Paths = Box<dyn FnMut(IpAddr, IpAddr, usize) -> Option<Path>>;

/// Sets (or removes) the paths of the simulation on this thread.
pub fn set_paths(paths: Option<Paths>) {
    PATHS.set(paths);
}

/// The own address of an end, and that of its peer.
type Ends = (SocketAddr, SocketAddr);

thread_local! {
    /// Connections with one end so far.
    static SINGLE: RefCell<BTreeMap<Ends, Weak<Mutex<Pair>>>> =
        const { RefCell::new(BTreeMap::new()) };
    static PATHS: RefCell<Option<Paths>> = const { RefCell::new(None) };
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
    /// The last of those bytes, which have not arrived, in pieces with their times of arrival.
    in_transit: VecDeque<(Instant, usize)>,
    /// When the path will have sent all of them.
    busy_until: Option<Instant>,
    /// The writer has closed this direction.
    shut: bool,
    writer: Option<Waker>,
    reader: Option<Waker>,
}

impl Direction {
    /// Notes when bytes arrive that are written now.
    fn send(&mut self, bytes: usize, path: Option<Path>) {
        let Some(path) = path else {
            // Bytes do not overtake those that took a path.
            if let Some((_, last)) = self.in_transit.back_mut() {
                *last += bytes;
            }
            return;
        };
        let (now, rate) = (true_now(), path.rate);
        let size = rate.map_or(bytes.max(1), |_| SEGMENT);
        for piece in (0..bytes).step_by(size).map(|at| size.min(bytes - at)) {
            let seconds = rate.map_or(0.0, |rate| piece as f64 / rate as f64);
            let begins = self.busy_until.map_or(now, |until| until.max(now));
            let mut sent = begins + Duration::from_secs_f64(seconds);
            if let Some(lasts) = path.rate_lasts {
                sent = sent.min(begins.max(now + lasts));
            }
            self.busy_until = Some(sent);
            self.in_transit.push_back((sent + path.delay, piece));
        }
    }

    /// The bytes that may be read now, or else when the next ones arrive.
    fn readable(&mut self) -> Result<usize, Instant> {
        let has_arrived = |(at, _): &mut (Instant, usize)| *at <= true_now();
        while self.in_transit.pop_front_if(has_arrived).is_some() {}
        let Some(&(next, _)) = self.in_transit.front() else {
            return Ok(usize::MAX);
        };
        let in_transit = self.in_transit.iter().map(|(_, bytes)| bytes).sum();
        match self.unread.saturating_sub(in_transit) {
            0 => Err(next),
            arrived => Ok(arrived),
        }
    }
}

/// A connected socket.
pub struct Socket {
    stream: TcpStream,
    pair: Arc<Mutex<Pair>>,
    /// Its number in the pair.
    end: usize,
    /// Bytes were written that madsim has not sent yet.
    unflushed: bool,
    /// Wakes the reader when the next bytes arrive.
    arrival: Option<Pin<Box<Sleep>>>,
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
            arrival: None,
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
        let readable = loop {
            let readable = lock(&self.pair).directions[1 - self.end].readable();
            let at = match readable {
                Ok(bytes) => break bytes.min(buffer.remaining()),
                Err(at) => at,
            };
            let arrival = (self.arrival).get_or_insert_with(|| Box::pin(sleep_until(at)));
            ready!(arrival.as_mut().poll(cx));
            self.arrival = None;
        };
        let before = buffer.filled().len();
        let read = if readable == buffer.remaining() {
            Pin::new(&mut self.stream).poll_read(cx, buffer)
        } else {
            let mut part = ReadBuf::new(buffer.initialize_unfilled_to(readable));
            let read = Pin::new(&mut self.stream).poll_read(cx, &mut part);
            let bytes = part.filled().len();
            buffer.advance(bytes);
            read
        };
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
            let (from, to) = (self.local_addr()?.ip(), self.peer_addr()?.ip());
            let path = PATHS.with_borrow_mut(|paths| paths.as_mut()?(from, to, room));
            direction.send(room, path);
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
