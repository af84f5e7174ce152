//! Tries the addresses of a name side by side, so that a dead or silent one holds nothing up.

use super::names::Names;
use crate::clock::{Duration, timeout};
use std::future::poll_fn;
use std::io;
use std::net::SocketAddr;
use std::task::Poll;
use tokio::net::TcpStream;

/// Head start of an address over the next one, unless it fails sooner (RFC 8305).
const HEAD_START: Duration = Duration::from_millis(250);

/// Connects to whichever address of `target` ("host:port") accepts first. It is for other protocols
/// than that of a [`Link`](super::Link), and has no time limit.
pub async fn connect_tcp(target: &str) -> io::Result<TcpStream> {
    let found = Names::system().find(target).await;
    let addresses = found.map_err(io::Error::other)?.list;
    match first_success(&addresses, TcpStream::connect).await {
        Ok((_, stream)) => Ok(stream),
        Err(mut errors) => Err(errors.swap_remove(0)),
    }
}

/// The first address at which `attempt` succeeds, and its result. Otherwise all failures, in the
/// order in which they happened.
pub(super) async fn first_success<T, E, F: Future<Output = Result<T, E>>>(
    addresses: &[SocketAddr],
    attempt: impl Fn(SocketAddr) -> F,
) -> Result<(SocketAddr, T), Vec<E>> {
    let mut waiting = addresses.iter().copied();
    let (mut running, mut failures) = (Vec::new(), Vec::new());
    loop {
        running.extend(waiting.next().map(|a| (a, Box::pin(attempt(a)))));
        if running.is_empty() {
            return Err(failures);
        }
        let first = poll_fn(|cx| {
            let mut all = running.iter_mut().enumerate();
            let ended = all.find_map(|(at, (_, one))| match one.as_mut().poll(cx) {
                Poll::Ready(ended) => Some((at, ended)),
                Poll::Pending => None,
            });
            ended.map_or(Poll::Pending, Poll::Ready)
        });
        let ended = match waiting.len() {
            0 => Some(first.await),
            _ => timeout(HEAD_START, first).await.ok(),
        };
        let Some((at, ended)) = ended else { continue };
        let (address, _) = running.remove(at);
        match ended {
            Ok(result) => return Ok((address, result)),
            Err(failure) => failures.push(failure),
        }
    }
}
