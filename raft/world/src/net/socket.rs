//! The options of all sockets, accepted and dialled.

use std::io;
use std::time::Duration;
use tokio::net::{TcpListener, TcpStream};

/// A connected socket whose options are set.
pub type Socket = TcpStream;

/// Silence after which the kernel asks whether the peer is still there.
const KEEPALIVE_AFTER: Duration = Duration::from_secs(60);

/// Time between two such questions.
const KEEPALIVE_EVERY: Duration = Duration::from_secs(10);

/// Questions without an answer after which the connection ends, and its place is free.
const KEEPALIVE_PROBES: u32 = 3;

/// Connections that the kernel completes before they are accepted. Beyond it, a client tries again
/// after a second. The system may allow fewer (`net.core.somaxconn`).
const BACKLOG: i32 = 4096;

/// Sets the options of a new connection.
pub fn prepare(stream: TcpStream) -> io::Result<Socket> {
    // Every writer gathers what is ready, so Nagle's algorithm would only make a second write wait
    // for the peer's delayed acknowledgement.
    stream.set_nodelay(true)?;
    keep_alive(&stream)?;
    Ok(stream)
}

#[cfg(not(madsim))]
fn keep_alive(stream: &TcpStream) -> io::Result<()> {
    let keepalive = socket2::TcpKeepalive::new()
        .with_time(KEEPALIVE_AFTER)
        .with_interval(KEEPALIVE_EVERY)
        .with_retries(KEEPALIVE_PROBES);
    socket2::SockRef::from(stream).set_tcp_keepalive(&keepalive)
}

/// In simulation the peers of a machine that dies read the end of their streams.
#[cfg(madsim)]
fn keep_alive(_: &TcpStream) -> io::Result<()> {
    let _ = (KEEPALIVE_AFTER, KEEPALIVE_EVERY, KEEPALIVE_PROBES);
    Ok(())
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
