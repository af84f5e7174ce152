//! The options of all sockets, accepted and dialled, and how one is closed.

use crate::clock::{Duration, timeout};
use std::cell::RefCell;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt, ReadBuf};
use tokio::net::{TcpListener, TcpStream};

/// A connected socket whose options are set.
#[cfg(not(madsim))]
pub type Socket = TcpStream;
#[cfg(madsim)]
pub use super::socket_sim::{Path, Socket, set_paths};

/// Most bytes of one [`poll_read`].
pub const READ_BYTES: usize = 16 << 10;

/// A socket that is closed reads on until its peer has been silent for this time.
const LINGER_SILENCE: Duration = Duration::from_millis(250);

/// It does so for at most this time.
const LINGER: Duration = Duration::from_secs(2);

/// Silence after which the kernel asks whether the peer is still there.
pub const KEEPALIVE_AFTER: Duration = Duration::from_secs(60);

/// Time between two such questions.
const KEEPALIVE_EVERY: Duration = Duration::from_secs(10);

/// Questions without an answer after which the connection ends, and its place is free.
const KEEPALIVE_PROBES: u32 = 3;

/// Connections that the kernel completes before they are accepted. Beyond it, a client tries again
/// after a second. The system may allow fewer (`net.core.somaxconn`).
pub(super) const BACKLOG: i32 = 4096;

/// Sets the options of a new connection.
pub fn prepare(stream: TcpStream) -> io::Result<Socket> {
    // Every writer gathers what is ready, so Nagle's algorithm would only make a second write wait
    // for the peer's delayed acknowledgement.
    stream.set_nodelay(true)?;
    keep_alive(stream)
}

/// Reads at most `most` bytes, and at most [`READ_BYTES`], and hands them to `take`. None means the
/// end of the stream. A connection that waits here needs no buffer.
pub fn poll_read<T>(
    socket: &mut (impl AsyncRead + Unpin),
    most: usize,
    cx: &mut Context<'_>,
    take: impl FnOnce(&[u8]) -> T,
) -> Poll<io::Result<T>> {
    thread_local! {
        // Not on the stack, of which each call would touch every page.
        static SPACE: RefCell<Vec<u8>> = RefCell::new(vec![0; READ_BYTES]);
    }
    SPACE.with_borrow_mut(|space| {
        let mut buffer = ReadBuf::new(&mut space[..most.min(READ_BYTES)]);
        let read = Pin::new(socket).poll_read(cx, &mut buffer);
        read.map_ok(|()| take(buffer.filled()))
    })
}

/// Ends this direction, and drops what the peer still sends. A socket that is closed with unread
/// bytes resets the connection, and the peer may lose what it has not read.
pub async fn close(mut socket: impl AsyncRead + AsyncWrite + Unpin) {
    let drain = async {
        // With TLS this is a write, which waits for a peer that does not read.
        if socket.shutdown().await.is_err() {
            return;
        }
        loop {
            let read =
                std::future::poll_fn(|cx| poll_read(&mut socket, READ_BYTES, cx, <[u8]>::len));
            if !matches!(timeout(LINGER_SILENCE, read).await, Ok(Ok(1..))) {
                return;
            }
        }
    };
    let _ = timeout(LINGER, drain).await;
}

#[cfg(not(madsim))]
fn keep_alive(stream: TcpStream) -> io::Result<Socket> {
    let keepalive = socket2::TcpKeepalive::new()
        .with_time(KEEPALIVE_AFTER)
        .with_interval(KEEPALIVE_EVERY)
        .with_retries(KEEPALIVE_PROBES);
    socket2::SockRef::from(&stream).set_tcp_keepalive(&keepalive)?;
    Ok(stream)
}

/// In simulation the peers of a machine that dies read the end of their streams.
#[cfg(madsim)]
fn keep_alive(stream: TcpStream) -> io::Result<Socket> {
    let _ = (KEEPALIVE_EVERY, KEEPALIVE_PROBES);
    Socket::new(stream)
}

/// Lets the pools of many clients connect at the same moment.
#[cfg(not(madsim))]
pub(super) fn lengthen_backlog(listener: &TcpListener) -> io::Result<()> {
    socket2::SockRef::from(listener).listen(BACKLOG)
}

/// The simulated backlog has no limit.
#[cfg(madsim)]
pub(super) fn lengthen_backlog(_: &TcpListener) -> io::Result<()> {
    let _ = BACKLOG;
    Ok(())
}

#[cfg(all(test, not(madsim)))]
mod tests {
    use super::super::{Limits, Refusals, Server};
    use super::*;

    /// Its replies must not wait for the acknowledgement of those before them.
    #[test]
    fn a_connection_of_a_stream_port_has_its_options() {
        crate::testing::block_on_test(async {
            let server = Server::bind("127.0.0.1:0", Limits::default()).await;
            let port = server.expect("a port").stream_port("127.0.0.1:0").await;
            let port = port.expect("another port");
            let _client = TcpStream::connect(port.local_addr()).await;
            let (sender, mut options) = tokio::sync::mpsc::unbounded_channel();
            crate::sync::spawn(port.serve(Refusals::default(), move |incoming| {
                let sender = sender.clone();
                async move {
                    let connection = incoming.accept().await.expect("no TLS is needed");
                    let socket = socket2::SockRef::from(connection.stream.socket().expect("TCP"));
                    let options = (socket.tcp_nodelay().ok(), socket.tcp_keepalive_time().ok());
                    let _ = sender.send(options);
                }
            }));
            let expected = (Some(true), Some(KEEPALIVE_AFTER));
            assert_eq!(options.recv().await, Some(expected));
        });
    }
}
