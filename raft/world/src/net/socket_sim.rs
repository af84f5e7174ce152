//! A simulated socket with bounded buffers.
//!
//! madsim's stream accepts any number of bytes, and cannot close one direction. So the two ends of
//! a connection share a count of the bytes that were written and not read yet. A writer waits
//! while that count is at the limit. A peer that is a bare `TcpStream` reports no reading, and so
//! sets no limit.
//!
//! The ends find each other by their addresses. madsim reuses a port at once, so a listener that
//! was paused can accept several connections with the same addresses. Only the last one is still
//! open, so it takes the place of the earlier ones.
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
    /// The open connections, by the end that came first, which is the one that has connected.
    static OPEN: RefCell<BTreeMap<Ends, Weak<Mutex<Pair>>>> =
        const { RefCell::new(BTreeMap::new()) };
    static PATHS: RefCell<Option<Paths>> = const { RefCell::new(None) };
}

/// What the ends of a connection share.
struct Pair {
    buffers: usize,
    /// Both ends exist.
    complete: bool,
    /// How many sockets have joined as the second end.
    joined: u32,
    /// By the end that writes.
    directions: [Direction; 2],
}

impl Pair {
    fn new() -> Arc<Mutex<Pair>> {
        Arc::new(Mutex::new(Pair {
            buffers: BUFFERS,
            complete: false,
            joined: 0,
            directions: Default::default(),
        }))
    }

    /// Adds the second end, forgets what an earlier one has read and written, and returns the new
    /// end's number.
    fn join(&mut self) -> u32 {
        let [there, back] = &mut self.directions;
        there.unread = there.written;
        *back = Direction {
            reader: back.reader.take(),
            ..Direction::default()
        };
        (self.complete, self.joined) = (true, self.joined + 1);
        self.joined
    }
}

#[derive(Default)]
struct Direction {
    /// All bytes that were written.
    written: usize,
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
    /// The pair's count of second ends when this one joined. 0 for a first end.
    joined_as: u32,
    /// Bytes were written that madsim has not sent yet.
    unflushed: bool,
    /// Wakes the reader when the next bytes arrive.
    arrival: Option<Pin<Box<Sleep>>>,
}

impl Socket {
    pub(super) fn new(stream: TcpStream) -> io::Result<Socket> {
        let (own, peer) = (stream.local_addr()?, stream.peer_addr()?);
        let (pair, joined_as) = OPEN.with_borrow_mut(|open| {
            if let Some(pair) = open.get(&(peer, own)).and_then(Weak::upgrade) {
                let joined_as = lock(&pair).join();
                return (pair, joined_as);
            }
            let pair = Pair::new();
            open.insert((own, peer), Arc::downgrade(&pair));
            (pair, 0)
        });
        Ok(Socket {
            stream,
            pair,
            end: usize::from(joined_as > 0),
            joined_as,
            unflushed: false,
            arrival: None,
        })
    }

    /// Leaves the pair if a later connection has taken this end's place.
    fn leave_if_replaced(&mut self) {
        if self.joined_as > 0 && self.joined_as != lock(&self.pair).joined {
            (self.pair, self.joined_as) = (Pair::new(), 0);
        }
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
        self.leave_if_replaced();
        if let (0, Ok(own), Ok(peer)) = (self.end, self.local_addr(), self.peer_addr()) {
            let is_own = |pair: &Weak<_>| pair.as_ptr() == Arc::as_ptr(&self.pair);
            // A socket can outlive the table when its thread ends.
            let _ = OPEN.try_with(|open| {
                let mut open = open.borrow_mut();
                if open.get(&(own, peer)).is_some_and(is_own) {
                    open.remove(&(own, peer));
                }
            });
        }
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
        self.leave_if_replaced();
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
        self.leave_if_replaced();
        let room = {
            let mut pair = lock(&self.pair);
            let (complete, buffers) = (pair.complete, pair.buffers);
            let direction = &mut pair.directions[self.end];
            let room = match complete {
                true => buffers.saturating_sub(direction.unread).min(bytes.len()),
                false => bytes.len(),
            };
            direction.unread += room;
            direction.written += room;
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
        self.leave_if_replaced();
        let direction = &mut lock(&self.pair).directions[self.end];
        direction.shut = true;
        wake(&mut direction.reader);
        Poll::Ready(Ok(()))
    }
}
