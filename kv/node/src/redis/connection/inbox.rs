//! The first stage of a request: buffers the bytes that a client sends, and parses them into
//! requests. The connection's [`read`](super::ConnectionTask::read) decides when to read. This file
//! decides how much, so that the buffer stays within the connection's memory, and an idle
//! connection holds almost none.
//!
//! While no request can begin, bytes may go into the *backlog* instead of the buffer. That lets a
//! client finish sending its pipeline before it reads, and shows whether a blocked one has hung up.

use super::IDLE_BYTES;
use bytes::{Bytes, BytesMut};
use kv_redis::request::{Limits, Parser, ProtocolError};
use kv_wire::capacity::Capacity;
use std::collections::VecDeque;
use std::io;
use std::pin::pin;
use std::task::{Context, Poll, ready};
use tokio::io::AsyncReadExt;
use world::account::Need;
use world::clock::{Instant, now};
use world::net::Memory;
use world::net::Stream;
use world::net::socket::{READ_BYTES, poll_read};

/// The size of a read while little arrives. It is small enough to need nothing of the memory
/// budget.
const SMALL_READ: usize = 2 << 10;
const _: () = assert!(SMALL_READ < world::net::FLOOR);

/// Bytes of overhead that are counted for each piece of the backlog.
const PIECE_BYTES: usize = 48;

/// A request may have this many times as many arguments as a transaction may have keys.
const ARGUMENTS: usize = 4;
/// Each time this many bytes have arrived, `incomplete_since` starts again. So the timers, which
/// disconnect a client whose request stays incomplete, spare a long upload that makes progress.
const PROGRESS: usize = 1 << 20;

/// The result of an attempt to read.
pub(super) enum FillResult {
    /// This many bytes have arrived. 0 means the end of the stream.
    Bytes(usize),
    /// The client has sent nothing more.
    Nothing,
    /// There is no memory for more at the moment.
    Starved,
    /// More would exceed what a connection may hold.
    Full,
}

/// The bytes that were read from a client, and not yet taken as requests.
#[derive(Default)]
pub(super) struct Inbox {
    /// What the parser reads next.
    buffer: BytesMut,
    /// The previous buffer, if it was small. The next request may reuse its allocation.
    spent: BytesMut,
    /// The size of the allocation of `buffer`. Its `capacity` shrinks as requests are split off,
    /// but they keep the allocation alive. This is at most [`READ_BYTES`]: a larger allocation is
    /// for one long argument, which is counted with its request.
    block: usize,
    parser: Parser,
    /// Bytes that follow the buffer, and were read ahead while no request could begin.
    backlog: VecDeque<Bytes>,
    backlog_bytes: usize,
    /// The last read brought at least [`SMALL_READ`].
    was_large_read: bool,
    /// The last read that had a result brought less than it asked for, so it left nothing in the
    /// socket.
    emptied: bool,
    /// The client has closed its direction.
    closed: bool,
    /// The buffer has no complete request.
    dry: bool,
    /// Since when the socket has had nothing to read.
    silent_since: Option<Instant>,
    /// Since when the buffer or the parser has held an incomplete request.
    incomplete_since: Option<Instant>,
    /// Bytes that have arrived towards the next [`PROGRESS`].
    arrived: usize,
}

impl Inbox {
    /// Bytes of memory that the buffer and the parser take. The backlog is not included.
    pub(super) fn held(&self) -> usize {
        self.buffer.capacity().max(self.block) + self.parser.held()
    }

    /// Bytes of memory of the backlog.
    pub(super) fn backlog(&self) -> usize {
        self.backlog_bytes
    }

    /// Whether the next request needs more bytes than the buffer has.
    pub(super) fn is_dry(&self) -> bool {
        self.dry
    }

    /// Whether the last request that was skipped may be a `WATCH`.
    pub(super) fn has_dropped_watch(&self) -> bool {
        self.parser.has_dropped_watch()
    }

    /// Whether the buffer has bytes that the parser has not yet found to be an incomplete request.
    pub(super) fn has_bytes(&self) -> bool {
        !self.dry && !self.buffer.is_empty()
    }

    /// Whether all requests that the client will ever send were taken.
    pub(super) fn is_over(&self) -> bool {
        self.closed && self.dry && self.backlog.is_empty()
    }

    /// Whether the client has closed its direction.
    pub(super) fn is_closed(&self) -> bool {
        self.closed
    }

    /// Since when a request has been incomplete. `None` if no request has partly arrived.
    pub(super) fn incomplete_since(&self) -> Option<Instant> {
        self.incomplete_since
    }

    /// Since when all complete requests are taken and nothing more has arrived. `None` if there are
    /// more, or if that is not known.
    pub(super) fn silent_since(&self) -> Option<Instant> {
        self.silent_since
            .filter(|_| self.dry && self.backlog.is_empty())
    }

    /// Forgets that the socket was empty: it is not being read, so something may have arrived.
    pub(super) fn forget_silence(&mut self) {
        self.silent_since = None;
    }

    /// Whether the last read has brought at least [`SMALL_READ`] bytes, which suggests a pipeline.
    pub(super) fn was_large_read(&self) -> bool {
        self.was_large_read
    }

    /// Whether the last read has left nothing to read.
    pub(super) fn has_emptied(&self) -> bool {
        self.emptied && self.backlog.is_empty()
    }

    /// Whether the connection keeps up with its client: the last bytes did not fill their read, and
    /// a later read has found nothing. After a full read, more may still be on its way.
    pub(super) fn is_caught_up(&self) -> bool {
        self.emptied && self.silent_since().is_some()
    }

    /// Whether the parser can find the next request after this error. It can skip a request with
    /// too many arguments or too long an argument.
    pub(super) fn can_continue_after(&self, error: ProtocolError) -> bool {
        self.parser.goes_on(error)
    }

    /// Skips the request that is arriving, if any, and frees its memory. Returns whether there was
    /// one.
    pub(super) fn drop_request(&mut self) -> bool {
        self.parser.drop_request();
        // Copying the unparsed bytes frees the allocation that a long argument may have got.
        (self.buffer, self.dry) = (BytesMut::from(&self.buffer[..]), false);
        self.parser.is_within_request()
    }

    /// Parses the next request into its words. `Ok(None)` means that it is not complete yet.
    pub(super) fn next(&mut self, capacity: Capacity) -> Result<Option<Vec<Bytes>>, ProtocolError> {
        // The longest argument must fit into a transaction together with its key.
        let limits = Limits {
            arguments: ARGUMENTS * capacity.keys,
            argument_bytes: capacity.bytes - kv_wire::api::MAX_KEY,
        };
        let request = self.parser.next(&mut self.buffer, limits)?;
        if self.arrived >= PROGRESS {
            (self.incomplete_since, self.arrived) = (None, 0);
        }
        self.dry = request.is_none();
        let within = self.parser.is_within_request() || !self.buffer.is_empty();
        self.incomplete_since =
            (self.dry && within).then(|| self.incomplete_since.unwrap_or_else(now));
        // Between requests, only a small buffer is kept.
        if !within {
            let (spent, block) = (
                std::mem::take(&mut self.buffer),
                std::mem::take(&mut self.block),
            );
            if (1..=IDLE_BYTES).contains(&block) {
                self.spent = spent;
            }
        }
        Ok(request)
    }

    /// Gives a request's vector back to the parser, which saves an allocation for the next one.
    pub(super) fn reuse(&mut self, words: Vec<Bytes>) {
        self.parser.reuse(words);
    }

    /// From now on [`Inbox::next`] returns requests without their arguments, which takes no memory.
    /// A connection that refuses them only has to count them, to send one error for each.
    pub(super) fn skip_requests(&mut self) {
        self.parser.skip_arguments();
        (self.buffer, self.dry) = (BytesMut::from(&self.buffer[..]), false);
    }

    /// Forgets all that was read.
    pub(super) fn clear(&mut self) {
        *self = Inbox {
            closed: self.closed,
            ..Inbox::default()
        };
    }

    /// Brings more bytes into the buffer, from the backlog or else from the socket. `held` is the
    /// memory that the connection holds now. With [`Need::Spare`] the read is optional, and does
    /// not wait for memory.
    pub(super) fn fill(
        &mut self,
        socket: &mut Stream,
        memory: &mut Memory,
        held: usize,
        need: Need,
        cx: &mut Context<'_>,
    ) -> io::Result<FillResult> {
        let wanted = self.parser.wanted(&self.buffer).max(SMALL_READ);
        if need == Need::Spare && self.spare() == 0 && !memory.try_hold(held + wanted) {
            return Ok(FillResult::Starved);
        }
        let most = match self.poll_room(memory, held, cx) {
            Poll::Ready(Some(most)) => most,
            Poll::Ready(None) => return Ok(FillResult::Full),
            Poll::Pending => return Ok(FillResult::Starved),
        };
        let filled = if let Some(piece) = self.next_piece(most) {
            self.append(&piece);
            self.silent_since = None;
            FillResult::Bytes(piece.len())
        } else if self.spare() > 0 {
            // The buffer has unused capacity, as for a long argument, so no copy is needed.
            let read = pin!(socket.read_buf(&mut self.buffer)).poll(cx)?;
            self.record_read(read, most)
        } else {
            let read = poll_read(socket, most, cx, |bytes| self.append(bytes))?;
            self.record_read(read, most)
        };
        if let FillResult::Bytes(bytes @ 1..) = filled {
            (self.dry, self.was_large_read) = (false, bytes >= SMALL_READ);
            self.arrived += bytes;
        }
        Ok(filled)
    }

    /// Reads into the backlog. While that is short, reads are small and reserve no memory in
    /// advance, so a client that sends little asks for none.
    pub(super) fn read_ahead(
        &mut self,
        socket: &mut Stream,
        memory: &mut Memory,
        cx: &mut Context<'_>,
    ) -> io::Result<FillResult> {
        let (next, most) = match self.backlog_bytes < SMALL_READ {
            true => (0, SMALL_READ),
            false => (READ_BYTES, READ_BYTES),
        };
        match memory.poll_backlog(self.backlog_bytes + next, cx) {
            Poll::Ready(true) => {}
            Poll::Ready(false) => return Ok(FillResult::Full),
            Poll::Pending => return Ok(FillResult::Starved),
        }
        let keep = |bytes: &[u8]| {
            if !bytes.is_empty() {
                self.backlog.push_back(Bytes::copy_from_slice(bytes));
                self.backlog_bytes += bytes.len() + PIECE_BYTES;
            }
            bytes.len()
        };
        let read = poll_read(socket, most, cx, keep)?;
        Ok(self.record_read(read, most))
    }

    /// Reads bytes and drops them, once the connection takes no more requests. Some clients read
    /// their last replies only after they have sent everything.
    pub(super) fn discard(
        &mut self,
        socket: &mut Stream,
        cx: &mut Context<'_>,
    ) -> io::Result<FillResult> {
        let read = poll_read(socket, READ_BYTES, cx, <[u8]>::len)?;
        Ok(self.record_read(read, READ_BYTES))
    }

    /// Bytes of unused capacity in the buffer.
    fn spare(&self) -> usize {
        self.buffer.capacity() - self.buffer.len()
    }

    /// Waits for memory, and returns the number of bytes that may be read. `None` means that the
    /// request needs more than the connection may hold.
    fn poll_room(
        &mut self,
        memory: &mut Memory,
        held: usize,
        cx: &mut Context<'_>,
    ) -> Poll<Option<usize>> {
        let wanted = self.parser.wanted(&self.buffer);
        // A long argument gets its memory at once: half of it would only keep others waiting.
        if wanted > READ_BYTES && self.spare() == 0 {
            if !ready!(memory.poll_hold(held, wanted, cx)) {
                return Poll::Ready(None);
            }
            self.grow(wanted);
        }
        Poll::Ready(match self.spare() {
            0 if self.was_large_read && memory.try_hold(held + READ_BYTES) => Some(READ_BYTES),
            0 => ready!(memory.poll_hold(held, SMALL_READ, cx)).then_some(SMALL_READ),
            spare => Some(spare),
        })
    }

    /// Moves the buffer into an allocation with exactly this much room.
    fn grow(&mut self, room: usize) {
        let mut block = BytesMut::with_capacity(self.buffer.len() + room);
        block.extend_from_slice(&self.buffer);
        self.block = block.capacity().min(READ_BYTES);
        self.buffer = block;
    }

    /// Adds bytes to the buffer, and returns their number.
    fn append(&mut self, bytes: &[u8]) -> usize {
        if self.buffer.capacity() == 0 && !bytes.is_empty() && self.spent.try_reclaim(bytes.len()) {
            // The size of `spent` was not recorded, so its upper bound is counted.
            (self.buffer, self.block) = (std::mem::take(&mut self.spent), IDLE_BYTES);
        } else if self.spare() < bytes.len() {
            self.grow(bytes.len());
        }
        self.buffer.extend_from_slice(bytes);
        bytes.len()
    }

    /// Takes at most `most` bytes from the backlog.
    fn next_piece(&mut self, most: usize) -> Option<Bytes> {
        let first = self.backlog.front_mut()?;
        let piece = first.split_to(most.min(first.len()));
        self.backlog_bytes -= piece.len();
        if first.is_empty() {
            self.backlog.pop_front();
            self.backlog_bytes -= PIECE_BYTES;
        }
        if self.backlog.is_empty() {
            self.backlog = VecDeque::new();
        }
        Some(piece)
    }

    /// Records the result of reading at most `most` bytes from the socket.
    fn record_read(&mut self, read: Poll<usize>, most: usize) -> FillResult {
        let Poll::Ready(bytes) = read else {
            self.silent_since.get_or_insert_with(now);
            return FillResult::Nothing;
        };
        (self.silent_since, self.emptied, self.closed) = (None, bytes < most, bytes == 0);
        FillResult::Bytes(bytes)
    }
}
