//! Requests, replies and one-way mail between processes, as frames over TCP.
//!
//! A [`Server`] accepts connections and hands what arrives to a [`Service`]. A [`Link`] is the
//! connecting end. The [crate's page](crate#frames) shows the bytes of a frame; its kinds are:
//!
//! | kind | sent by | meaning |
//! |---|---|---|
//! | 1 hello | both | introduces the sender; the first frame in each direction |
//! | 2 refused | server | rejects a hello; the body is the reason |
//! | 3 request | link | expects a reply with the same id |
//! | 4 reply | server | answers a request, in any order |
//! | 5 mail | both | a one-way message; may be lost, but keeps its order |
//! | 6 ping | link | expects a pong |
//! | 7 pong | server | a sign of life, also sent without a ping |
//!
//! The link sends its hello first. The server answers with its own or with a refusal. Bytes that
//! are not a valid frame close the connection, because nothing after them can be trusted.
//!
//! With [`tls`], the handshake comes before the hellos. [`credentials`] says what each end proves.
//!
//! # Dead peers
//!
//! TCP may take minutes to report that the other end is gone, and calls would hang for as long. So
//! the link pings when it expects something and hears nothing, and reconnects after
//! [`Limits::idle_limit`]. A server that is busy, or has stopped reading for lack of memory, sends
//! unasked pongs, so that its clients do not take it for dead. It closes connections whose peer is
//! silent, or does not read its replies, for twenty idle limits.
//!
//! # Not provided
//!
//! Priorities on a connection: bulk transfers use their own `Link`.

pub mod address;
mod budget;
mod calling;
mod completions;
mod connect;
pub mod credentials;
mod dial;
mod drain;
mod frame;
mod heartbeat;
mod hello;
pub mod inject;
mod link;
mod link_state;
mod listener;
mod names;
mod ports;
mod pressure;
mod race;
mod server;
mod serving;
mod slots;
pub mod socket;
#[cfg(madsim)]
mod socket_sim;
mod stream;
mod stream_memory;
mod stream_port;
pub mod tls;
pub mod trust;
#[cfg(not(madsim))]
mod unix;
mod usage;
mod way_back;
mod wire;

pub use budget::FLOOR;
pub use frame::{Frame, FrameError, HEADER, Head, Kind, MARK, header, take};
pub use hello::{Hello, MAX_HELLO, PROTOCOL, ProtocolRange, STARTS, TOO_OLD, common_protocol};
pub use link::Link;
pub use link_state::{HelloCheck, HelloSource, MailSink};
pub use listener::Listener;
pub use names::resolve;
pub use pressure::{Limited, Pressure};
pub use race::connect_tcp;
pub use server::Server;
pub use stream::Stream;
pub use stream_memory::Memory;
pub use stream_port::{Connection, Incoming, Refusals, StreamPort};
pub use usage::Usage;
pub use way_back::WayBack;

use bytes::Bytes;
use std::future::Future;
use std::pin::Pin;
use std::time::Duration;

/// The limits of a server and its connections, and of a link. Sizes are in bytes.
#[derive(Clone, Debug)]
pub struct Limits {
    /// Longest body of a frame, sent or accepted.
    pub max_frame: usize,
    /// Bytes queued for sending on one connection. Beyond it, a link's calls wait and its mail is
    /// dropped; a server stops reading the connection.
    pub send_queue: usize,
    /// Requests of one connection in service at once. Beyond it, the server stops reading the
    /// connection.
    pub max_calls: usize,
    /// Bytes of one connection's requests in service at once. Beyond it, the server stops reading
    /// the connection.
    pub max_call_bytes: usize,
    /// Connections of clients that a server serves at once, on all its ports. Beyond it, they are
    /// refused.
    pub max_connections: usize,
    /// Further connections of a server, for those whom clients must not lock out: 3/8 for other
    /// servers, 1/8 for operators, and the rest for members of its own group and for peers that
    /// have not sent their hello. When all are in use, a newcomer replaces the connection that has
    /// owed its hello longest. If there is none, the newcomer is closed at once.
    pub reserve: usize,
    /// Memory for all connections with frames that a server accepts: incomplete frames, requests in
    /// service and replies. See [`LEAST_MEMORY`].
    pub memory: usize,
    /// The size of the server's [account](crate::account), which covers its stream ports.
    pub account: usize,
    /// The size of the process from which on that covers only small charges.
    pub watermark: u64,
    /// Bytes that a stream port reads at least from a client that takes no replies meanwhile. A
    /// request or a reply may have as many.
    pub large_memory: usize,
    /// Time for a frame to arrive completely once its first byte is here. A tenth of it while
    /// others wait for the memory that the frame takes. For a member of the server's own group, it
    /// is the time in which any further byte has to arrive.
    pub frame_timeout: Duration,
    /// Time for a new connection to send its hello.
    pub hello_timeout: Duration,
    /// Time for a link to connect to one address, and the same again for the hellos. The lookup of
    /// a name has its own time.
    pub connect_timeout: Duration,
    /// Silence after which a link that expects something drops its connection. It pings after half
    /// of this time, and after five times this when idle (once this, when kept by [`Link::keep`]).
    /// A server closes a connection after twenty times this without a sign of life, or without its
    /// peer reading the replies that wait.
    pub idle_limit: Duration,
}

impl Default for Limits {
    fn default() -> Self {
        Limits {
            max_frame: 10 << 20,
            send_queue: 32 << 20,
            max_calls: 4096,
            max_call_bytes: 64 << 20,
            max_connections: 10_000,
            reserve: 512,
            memory: DEFAULT_MEMORY,
            account: crate::account::DEFAULT_BYTES,
            watermark: u64::MAX,
            large_memory: 64 << 20,
            frame_timeout: Duration::from_secs(10),
            hello_timeout: Duration::from_secs(5),
            connect_timeout: Duration::from_millis(1500),
            idle_limit: Duration::from_secs(1),
        }
    }
}

/// Lowest [`Limits::memory`] in bytes with which the longest frame fits into each pool of the
/// budget. With less, each pool still has the size of that frame.
pub const LEAST_MEMORY: usize = 64 << 20;

/// Default of [`Limits::memory`] in bytes.
pub const DEFAULT_MEMORY: usize = 128 << 20;

/// Open files of a server besides the connections that it accepts: its log and state, directories
/// being synced (at most 64), its links to members and controllers (64) and to other groups (64).
pub const OTHER_FILES: usize = 192;

/// Fewest connections of clients with which a server starts.
pub const LEAST_CONNECTIONS: usize = 16;

/// Lowest number to which a lack of open files lowers [`Limits::reserve`].
const LEAST_RESERVE: usize = 64;

impl Limits {
    /// The part of [`Limits::memory`] for values that were read from the state and are not sent
    /// yet.
    pub fn reply_budget(&self) -> usize {
        self.memory / 4
    }

    /// Lowers `max_connections` and `reserve` to what a process with this limit of open files can
    /// serve. The error is the lowest limit that suffices.
    ///
    /// The disk's files come first: a server whose log cannot open a file must exit, whereas a
    /// refused client comes back.
    pub fn within(self, open_files: u64) -> Result<Limits, usize> {
        let files = usize::try_from(open_files).unwrap_or(usize::MAX);
        let reserve = self.reserve.min((files / 16).max(LEAST_RESERVE));
        let most = files.saturating_sub(OTHER_FILES + reserve);
        match most >= LEAST_CONNECTIONS {
            true => Ok(Limits {
                max_connections: self.max_connections.min(most),
                reserve,
                ..self
            }),
            false => Err(OTHER_FILES + reserve + LEAST_CONNECTIONS),
        }
    }
}

/// The future of a reply.
pub type BoxFuture<T> = Pin<Box<dyn Future<Output = T> + Send>>;

/// What a server does with what arrives. `channel` distinguishes the protocols on one port.
pub trait Service: Send + Sync + 'static {
    /// Checks the login in a peer's hello, before [`Service::welcome`]. Returns the
    /// [`Origin::ticket`](credentials::Origin::ticket), or the reason for a refusal.
    fn log_in(&self, _peer: &Hello) -> BoxFuture<Result<Option<u128>, String>> {
        Box::pin(std::future::ready(Ok(None)))
    }
    /// Whether a peer's login still holds. Asked several times a second; no ends the connection.
    fn is_logged_in(&self, _peer: &Hello) -> bool {
        true
    }
    /// Judges a peer's hello. Returns this server's own hello, or the reason for a refusal, which
    /// should name what both ends expect.
    fn welcome(&self, peer: &Hello) -> Result<Hello, String>;
    /// Receives a one-way message. Must not block.
    fn mail(&self, peer: &Hello, channel: u8, body: Bytes);
    /// Takes in that a connection has ended, after its last mail. Must not block.
    fn closed(&self, _peer: &Hello) {}
    /// Serves a request. `deadline` is the time that the caller will still wait.
    ///
    /// Futures are first polled in the order in which their requests arrived, and then run
    /// concurrently. A future is dropped unfinished when its deadline has passed or the connection
    /// has ended. The body is a slice of a read buffer of 64 KiB or more, which it keeps in memory:
    /// copy what is kept for long.
    fn call(&self, peer: &Hello, channel: u8, deadline: Duration, body: Bytes) -> BoxFuture<Bytes>;
}

/// Why a call failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CallError {
    /// The request did not leave this process, so it has had no effect.
    #[error("{target}: not sent: {reason}")]
    NotSent {
        /// The link's address.
        target: String,
        /// What went wrong.
        reason: String,
    },
    /// The request was sent. It may or may not have taken effect.
    #[error("{target}: no answer: {reason}")]
    NoAnswer {
        /// The link's address.
        target: String,
        /// What went wrong.
        reason: String,
    },
    /// One end refused the other's hello. The request was not sent.
    #[error("{target} refused: {reason}")]
    Refused {
        /// The link's address.
        target: String,
        /// The reason for the refusal.
        reason: String,
    },
    /// The body is longer than [`Limits::max_frame`]. Nothing was sent.
    #[error("frame of {size} bytes is larger than the limit of {limit}")]
    TooLarge {
        /// Length of the body in bytes.
        size: usize,
        /// The limit in bytes.
        limit: usize,
    },
}

impl CallError {
    /// Whether TLS or a login stands in the way.
    pub fn is_denial(&self) -> bool {
        matches!(self, CallError::Refused { reason, .. } if reason.starts_with(credentials::DENIED))
    }
}
