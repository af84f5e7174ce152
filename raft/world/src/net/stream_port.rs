//! A port for a protocol that is not made of this crate's frames. What its connections hold in
//! memory is limited together with those of the other ports.

use super::budget::Share;
use super::ports::{Ports, listen};
use super::slots::{PeerKind, Slot};
use super::socket::Socket;
use std::future::{Future, poll_fn};
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::task::Poll;
use tokio::io::AsyncWriteExt;
use tokio::net::TcpListener;

/// A second port of a [`Server`](super::Server).
pub struct StreamPort {
    listener: TcpListener,
    addr: SocketAddr,
    ports: Arc<Ports>,
}

/// A connection that was accepted. Its slot is free again when it is dropped.
pub struct Connection {
    /// The socket.
    pub stream: Socket,
    /// The other end.
    pub peer: SocketAddr,
    /// What the connection may hold.
    pub memory: Memory,
    _slot: Slot,
}

/// The memory that one connection may hold: a small part of its own, and more from a pool that all
/// clients share.
pub struct Memory(Share);

impl Memory {
    /// Waits until a connection that holds `held` bytes may hold `more`. Returns false when that
    /// would be more than one connection ever gets. Ask for all that a request takes at once: a
    /// connection that waits with half of it would block others. Cancellation-safe: the place in
    /// the queue is kept.
    pub async fn reserve(&mut self, held: usize, more: usize) -> bool {
        poll_fn(|cx| match self.0.poll_grant(held, more, cx) {
            true => Poll::Ready(true),
            false if self.0.is_waiting() => Poll::Pending,
            false => Poll::Ready(false),
        })
        .await
    }

    /// Gives back what a connection that holds `held` bytes does not need.
    pub fn release(&mut self, held: usize) {
        self.0.trim(held);
    }

    /// Whether others wait for memory that this connection holds.
    pub fn is_contended(&self) -> bool {
        self.0.is_contended()
    }
}

impl StreamPort {
    pub(super) async fn bind(addr: &str, ports: Arc<Ports>) -> io::Result<StreamPort> {
        let (listener, addr) = listen(addr).await?;
        Ok(StreamPort {
            listener,
            addr,
            ports,
        })
    }

    /// The address on which the port listens, with the actual port when port 0 was asked for.
    pub fn local_addr(&self) -> SocketAddr {
        self.addr
    }

    /// Runs `connection` for each connection, until the future is dropped. One for which there is
    /// no room is sent `refusal` and closed.
    pub async fn serve<F>(self, refusal: &'static [u8], connection: impl Fn(Connection) -> F)
    where
        F: Future<Output = ()> + Send + 'static,
    {
        let ports = &self.ports;
        let start = |mut stream: Socket, peer, slot: Slot| {
            if !slot.keep(PeerKind::Client, &ports.limits) {
                ports.warn(|| format!("{peer}: refused: all connections for clients are in use"));
                let refuse = async move {
                    let _ = stream.write_all(refusal).await;
                    drop(slot);
                };
                return tokio::spawn(refuse).abort_handle();
            }
            let memory = Memory(ports.budget.share(PeerKind::Client));
            tokio::spawn(connection(Connection {
                stream,
                peer,
                memory,
                _slot: slot,
            }))
            .abort_handle()
        };
        ports.accept(&self.listener, self.addr, start).await;
    }
}
