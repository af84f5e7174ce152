//! A port for a protocol that is not made of this crate's frames. Its connections count together
//! with those of the other ports.

use super::Limits;
use super::ports::{Ports, listen};
use super::pressure::{Limited, Pressure};
use super::slots::{PeerKind, Slot};
use super::socket::{Socket, close};
use super::stream_memory::Memory;
use std::future::Future;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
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
    slot: Slot,
}

impl Connection {
    /// Ends the connection without a reset, so that the client gets all that was written.
    pub async fn close(self) {
        drop(self.memory);
        self.slot.vacate();
        close(self.stream).await;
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

    /// The limits of the server.
    pub fn limits(&self) -> &Limits {
        &self.ports.limits
    }

    /// How often the limits of the server were met.
    pub fn pressure(&self) -> Pressure {
        self.ports.pressure.clone()
    }

    /// Runs `connection` for each connection, until the future is dropped. That closes the port;
    /// its connections last until the [`Server`](super::Server) ends. One for which there is no
    /// room is sent `refusal` and closed.
    pub async fn serve<F>(self, refusal: &'static [u8], connection: impl Fn(Connection) -> F)
    where
        F: Future<Output = ()> + Send + 'static,
    {
        let ports = &self.ports;
        let start = |mut stream: Socket, peer, slot: Slot| {
            if slot.keep(PeerKind::Client, &ports.limits).is_none() {
                ports.pressure.note(Limited::Rejected);
                let refuse = async move {
                    let _ = stream.write_all(refusal).await;
                    close(stream).await;
                    drop(slot);
                };
                return tokio::spawn(refuse).abort_handle();
            }
            let memory = Memory::new(ports.budget.stream_share(), ports.backlogs.clone());
            tokio::spawn(connection(Connection {
                stream,
                peer,
                memory,
                slot,
            }))
            .abort_handle()
        };
        ports.accept(&self.listener, self.addr, start).await;
    }
}
