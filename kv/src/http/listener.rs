//! Accepts HTTP connections, and bounds what they take. They do not count as clients, so a probe is
//! answered also when `--max-clients` is reached.

use super::login;
use super::routes::route;
use crate::subject::Subject;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use std::collections::VecDeque;
use std::convert::Infallible;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::AsyncWriteExt;
use tokio::task::JoinHandle;
use tracing::{debug, info};
use world::clock::{sleep, timeout};
use world::net::credentials::installed_tls;
use world::net::socket::{Socket, close, prepare};
use world::net::tls::{self, NotAccepted};

/// Connections at once. Beyond it, the oldest is closed: idle ones cannot lock a probe out.
pub(super) const MAX_CONNECTIONS: usize = 32;
/// Bytes of a request's line and headers. A longer one gets status 431.
const MAX_HEAD: usize = 16 << 10;
/// A connection is closed when it has not sent the head of its next request for this long.
const IDLE: Duration = Duration::from_secs(75);
/// After this time a connection is closed, as soon as it has its response.
const LIFETIME: Duration = Duration::from_secs(600);
/// It has this long to take that response.
const LAST_RESPONSE: Duration = Duration::from_secs(10);
/// Time for each step of the handshake of TLS.
const HANDSHAKE: Duration = Duration::from_secs(5);
/// The response to a request in plain text, where TLS is required.
const NEEDS_TLS: &[u8] = b"HTTP/1.1 400 Bad Request\r\ncontent-type: text/plain\r\n\
    connection: close\r\ncontent-length: 39\r\n\r\nthis port takes only TLS: use https://\n";
/// Pause after a failed accept, for example for lack of file descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

pub(super) struct Listener {
    listener: world::net::Listener,
    /// The tasks of the connections, the oldest first.
    open: VecDeque<JoinHandle<()>>,
}

impl Listener {
    /// The error names the address.
    pub(super) async fn bind(address: &str) -> Result<Listener, String> {
        let bound = world::net::Listener::bind(address).await;
        let listener = bound.map_err(|error| error.to_string())?;
        info!(listen = %address, "HTTP port");
        let open = VecDeque::new();
        Ok(Listener { listener, open })
    }

    pub(super) fn local_addr(&self) -> SocketAddr {
        self.listener.local_addr()
    }

    /// Serves until the future is dropped, which closes all connections.
    pub(super) async fn serve(mut self, subject: Arc<Subject>) {
        loop {
            let Ok((stream, peer)) = self.listener.accept().await else {
                sleep(ACCEPT_PAUSE).await;
                continue;
            };
            // It fails when the peer has reset the connection already.
            let Ok(socket) = prepare(stream) else {
                continue;
            };
            self.open.retain(|task| !task.is_finished());
            if self.open.len() >= MAX_CONNECTIONS
                && let Some(oldest) = self.open.pop_front()
            {
                subject.evicted.add(1);
                oldest.abort();
                // Its socket is closed before another one is accepted.
                let _ = oldest.await;
            }
            let task = world::sync::spawn(connection(socket, peer, subject.clone()));
            self.open.push_back(task);
        }
    }
}

impl Drop for Listener {
    fn drop(&mut self) {
        self.open.iter().for_each(JoinHandle::abort);
    }
}

/// Serves one connection to its end.
async fn connection(socket: Socket, peer: SocketAddr, subject: Arc<Subject>) {
    let stream = match tls::accept(socket, installed_tls(), HANDSHAKE).await {
        Ok(stream) => stream,
        Err(NotAccepted::Plain(mut stream)) => {
            let _ = stream.write_all(NEEDS_TLS).await;
            return close(*stream).await;
        }
        Err(NotAccepted::Failed(why)) => return debug!("{peer}: HTTP connection refused: {why}"),
        Err(NotAccepted::Gone) => return,
    };
    let answer = service_fn(move |request: hyper::Request<_>| {
        // No route takes a body.
        let (request, subject) = (request.into_parts().0, subject.clone());
        async move {
            Ok::<_, Infallible>(match login::admit(&subject, &request, peer.ip()).await {
                Ok(rights) => route(&subject, &request, &rights).await,
                Err(denied) => login::refusal(&subject, &denied),
            })
        }
    });
    let serving = http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(IDLE)
        .max_buf_size(MAX_HEAD)
        .max_header_size(MAX_HEAD)
        // `echo GET … | nc` closes its direction before it has the response.
        .half_close(true)
        .serve_connection(TokioIo::new(stream), answer);
    let mut serving = pin!(serving);
    match timeout(LIFETIME, serving.as_mut()).await {
        Ok(Ok(())) => {}
        Ok(Err(error)) => debug!("{peer}: HTTP connection ended: {error}"),
        Err(_) => {
            serving.as_mut().graceful_shutdown();
            let _ = timeout(LAST_RESPONSE, serving).await;
        }
    }
}
