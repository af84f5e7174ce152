//! A connection: bytes in, commands in their order, replies out in the same order.
//!
//! The commands of a pipeline take effect one after the other. Consecutive writes are proposed at
//! once, so that they share a sync; so are consecutive reads. Between a write and a read the
//! connection waits.

use super::door::Door;
use super::session::{Begun, Done, Phase, Session, Shown};
use bytes::{Bytes, BytesMut};
use futures_util::StreamExt;
use futures_util::stream::FuturesOrdered;
use kv_client::api::{MAX_BATCH_BYTES, MAX_VALUE};
use kv_redis::Reply;
use kv_redis::request::{Limits, Parser};
use std::collections::VecDeque;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt};
use tokio::sync::OwnedSemaphorePermit;
use world::clock::{Instant, now, sleep_until};
use world::net::{BoxFuture, Connection, Memory};

/// Bytes read at once.
const READ_BYTES: usize = 16 << 10;
/// Commands of one connection that are under way at once. Beyond, its socket is not read.
const MAX_PENDING: usize = 256;
/// Bytes of replies that wait to be sent, beyond which no further command is begun.
const MAX_OUT: usize = 256 << 10;
/// How often a connection is checked.
const CHECK: Duration = Duration::from_secs(1);
/// A client that does not take [`LEAST_TAKEN`] bytes of its replies in this time is disconnected,
/// and one whose long request is not complete after it.
const SLOW: Duration = Duration::from_secs(20);
/// The same while others wait for the connection's memory.
const SLOW_CONTENDED: Duration = Duration::from_secs(5);
/// See [`SLOW`].
const LEAST_TAKEN: usize = 64 << 10;

/// What a client may send.
const LIMITS: Limits = Limits {
    arguments: 64 << 10,
    argument_bytes: MAX_VALUE,
};

/// Serves one connection to its end.
pub(super) async fn serve(door: Arc<Door>, mut connection: Connection) {
    let local = connection.stream.local_addr().ok();
    let mut session = Session::new(door.clone(), connection.peer, local);
    let killed = session.killed();
    let (read, mut write) = tokio::io::split(connection.stream);
    let mut served = Served {
        session: &mut session,
        read,
        buffer: BytesMut::new(),
        parser: Parser::default(),
        grown: false,
        pending: FuturesOrdered::new(),
        sizes: VecDeque::new(),
        pending_bytes: 0,
        phase: Phase::Any,
        next: None,
        request: None,
        out: BytesMut::new(),
        long: None,
        ending: false,
        unsent: None,
        half: None,
        memory: &mut connection.memory,
    };
    tokio::select! {
        biased;
        () = killed.notified() => {}
        // Whatever ended it, the client sees that it is closed.
        _ = served.run(&mut write) => {}
    }
    let _ = write.shutdown().await;
}

struct Served<'a, R> {
    session: &'a mut Session,
    read: R,
    buffer: BytesMut,
    parser: Parser,
    /// The buffer has held a long request, and its memory is not given back yet.
    grown: bool,
    /// Commands begun, in order.
    pending: FuturesOrdered<BoxFuture<Done>>,
    /// Bytes of the request of each, and of all.
    sizes: VecDeque<usize>,
    pending_bytes: usize,
    /// Of the commands in `pending`.
    phase: Phase,
    /// A command that waits until `pending` is empty.
    next: Option<(Phase, BoxFuture<Done>)>,
    /// A request that must not be begun before `pending` is empty.
    request: Option<Vec<Bytes>>,
    /// Replies to be sent.
    out: BytesMut,
    /// A long reply. It is written to `out` when that is empty: a connection that waits for memory
    /// with replies unsent would block others.
    long: Option<(Shown, Option<OwnedSemaphorePermit>)>,
    /// No further request is read: the connection ends when all replies are sent.
    ending: bool,
    /// Since when replies wait for the client, and the bytes that it has taken since.
    unsent: Option<(Instant, usize)>,
    /// Since when a request is not complete.
    half: Option<Instant>,
    memory: &'a mut Memory,
}

impl<R: AsyncRead + Unpin> Served<'_, R> {
    async fn run(&mut self, write: &mut (impl AsyncWriteExt + Unpin)) -> io::Result<()> {
        let mut check = now() + CHECK;
        loop {
            if self.out.is_empty()
                && let Some((shown, _permit)) = self.long.take()
            {
                self.write_long(shown).await;
            }
            self.begin();
            if self.ending && self.is_idle() {
                return Ok(());
            }
            let held = self.held();
            let reads = !self.ending && self.has_room() && self.request.is_none();
            let wanted = self.parser.wanted(&self.buffer).max(READ_BYTES);
            self.grown |= wanted > READ_BYTES;
            // What is under way gives its memory back; without that a request may be too long.
            let waits = !self.pending.is_empty();
            tokio::select! {
                biased;
                Some(done) = self.pending.next(), if self.long.is_none() && self.out.len() < MAX_OUT => {
                    self.finish(done);
                }
                written = write.write_buf(&mut self.out), if !self.out.is_empty() => {
                    let written = written?;
                    if written == 0 {
                        return Ok(());
                    }
                    self.take(written);
                    if self.out.is_empty() {
                        write.flush().await?;
                        // One long reply must not keep its memory.
                        self.out = BytesMut::new();
                        self.memory.release(self.held());
                    }
                }
                filled = fill(&mut self.read, &mut self.buffer, self.memory, (held, wanted), waits), if reads => {
                    // The client may have closed only its own direction: what it asked for is
                    // answered.
                    self.ending = filled? == 0;
                }
                () = sleep_until(check) => {
                    check = now() + CHECK;
                    if self.is_stuck() {
                        return Ok(());
                    }
                }
            }
        }
    }

    /// Bytes of memory that the connection takes.
    fn held(&self) -> usize {
        let requests = self.buffer.capacity() + self.parser.held() + self.pending_bytes;
        requests + self.out.capacity() + self.session.held()
    }

    /// Whether nothing is under way, and all replies are sent.
    fn is_idle(&self) -> bool {
        let done = self.pending.is_empty() && self.next.is_none() && self.request.is_none();
        done && self.long.is_none() && self.out.is_empty()
    }

    fn has_room(&self) -> bool {
        self.next.is_none() && self.pending.len() < MAX_PENDING && self.out.len() < MAX_OUT
    }

    /// Begins the commands that have arrived, as far as their order allows.
    fn begin(&mut self) {
        if self.pending.is_empty() {
            self.phase = Phase::Any;
            if let Some((phase, command)) = self.next.take() {
                self.push(phase, command);
            }
        }
        while !self.ending && self.has_room() && self.phase != Phase::Alone && !self.session.waits()
        {
            let request = match self.request.take() {
                Some(request) => Ok(Some(request)),
                None => self.parser.next(&mut self.buffer, LIMITS),
            };
            self.half = match request {
                Ok(None) if !self.buffer.is_empty() || self.parser.held() > 0 => {
                    self.half.or_else(|| Some(now()))
                }
                _ => None,
            };
            match request {
                Ok(None) => {
                    if self.pending.is_empty() && self.half.is_none() {
                        self.session.caught_up();
                    }
                    self.shrink();
                    return;
                }
                Ok(Some(request))
                    if !self.pending.is_empty() && Session::changes_replies(&request) =>
                {
                    self.request = Some(request);
                    return;
                }
                Ok(Some(request)) => self.begin_one(request),
                Err(error) => {
                    self.ending = true;
                    self.push_done(Done::reply(Reply::error(error)));
                }
            }
        }
    }

    fn begin_one(&mut self, request: Vec<Bytes>) {
        let size = request.iter().map(Bytes::len).sum();
        match self.session.begin(request) {
            Begun::Now(done) => self.push_done(done),
            Begun::Quit(done) => {
                self.ending = true;
                self.push_done(done);
            }
            Begun::Later(phase, command) => {
                self.sizes.push_back(size);
                self.pending_bytes += size;
                if self.phase.goes_with(phase) || self.pending.is_empty() {
                    self.push(phase, command);
                } else {
                    self.next = Some((phase, command));
                }
            }
        }
    }

    fn push(&mut self, phase: Phase, command: BoxFuture<Done>) {
        self.phase = phase;
        self.session.started();
        self.pending.push_back(command);
    }

    fn push_done(&mut self, done: Done) {
        self.sizes.push_back(0);
        self.pending.push_back(Box::pin(std::future::ready(done)));
    }

    /// Gives back the memory of a long request. What is left of the buffer would keep all of it.
    fn shrink(&mut self) {
        if self.grown && self.parser.wanted(&self.buffer) == 0 && self.buffer.len() < READ_BYTES {
            self.grown = false;
            self.buffer = BytesMut::from(&self.buffer[..]);
            self.memory.release(self.held());
        }
    }

    /// Takes a reply in, and puts it behind the others.
    fn finish(&mut self, done: Done) {
        self.pending_bytes -= self.sizes.pop_front().unwrap_or(0);
        match self.session.finish(done) {
            Some((Shown::Reply(reply), _)) if reply.size() <= READ_BYTES => {
                self.write_reply(&reply);
            }
            long => self.long = long,
        }
    }

    fn write_reply(&mut self, reply: &Reply) {
        reply.write(self.session.protocol(), &mut self.out);
        self.unsent.get_or_insert_with(|| (now(), 0));
    }

    /// Writes a long reply when there is memory for it.
    async fn write_long(&mut self, mut shown: Shown) {
        loop {
            let size = match &shown {
                Shown::Reply(reply) => reply.size(),
                Shown::Long(long) => long.bytes,
            };
            if !self.memory.reserve(self.held(), size).await {
                let text = format!("the reply has {size} bytes, more than a connection may hold");
                return self.write_reply(&Reply::error(text));
            }
            shown = match shown {
                Shown::Reply(reply) => return self.write_reply(&reply),
                Shown::Long(mut long) => match self.session.repeat(&long).await {
                    Ok(reply) => Shown::Reply(reply),
                    Err(bytes) => {
                        long.bytes = bytes;
                        Shown::Long(long)
                    }
                },
            };
        }
    }

    /// The client has taken `bytes` of its replies.
    fn take(&mut self, bytes: usize) {
        let (since, taken) = self.unsent.unwrap_or((now(), 0));
        self.unsent = match taken + bytes {
            _ if self.out.is_empty() => None,
            LEAST_TAKEN.. => Some((now(), 0)),
            taken => Some((since, taken)),
        };
    }

    /// Whether the client leaves its replies, or a long request is not complete: what they take is
    /// needed by others.
    fn is_stuck(&self) -> bool {
        let patience = match self.memory.is_contended() || self.session.is_contended() {
            true => SLOW_CONTENDED,
            false => SLOW,
        };
        let late = |since: Instant| since.elapsed() > patience;
        let long = self.buffer.len() + self.parser.held() > READ_BYTES;
        self.unsent.is_some_and(|(since, _)| late(since)) || (long && self.half.is_some_and(late))
    }
}

/// Reads once, when there is memory for it. `waits`: other requests are under way, which give
/// memory back. Cancellation-safe.
async fn fill(
    read: &mut (impl AsyncRead + Unpin),
    buffer: &mut BytesMut,
    memory: &mut Memory,
    (held, wanted): (usize, usize),
    waits: bool,
) -> io::Result<usize> {
    if !memory.reserve(held, wanted).await {
        if waits {
            return std::future::pending().await;
        }
        let text = format!("a request of more than {MAX_BATCH_BYTES} bytes");
        return Err(io::Error::other(text));
    }
    buffer.reserve(wanted);
    read.read_buf(buffer).await
}
