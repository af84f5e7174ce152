//! A port for a protocol that is not made of this crate's frames. Its connections count together
//! with those of the other ports.

use super::Limits;
use super::credentials::installed_tls;
use super::listener::Listener;
use super::ports::Ports;
use super::pressure::{Limited, Pressure};
use super::slots::{PeerKind, Slot};
use super::socket::{Socket, close};
use super::stream::Stream;
use super::stream_memory::Memory;
use super::tls::{self, NotAccepted};
use crate::threads::Threads;
use std::future::Future;
use std::io;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use tokio::io::AsyncWriteExt;

/// The permissions of a unix socket: its owner and its group can connect.
const SOCKET_MODE: u32 = 0o660;

/// A second port of a [`Server`](super::Server).
pub struct StreamPort {
    listener: Listener,
    #[cfg(not(madsim))]
    unix: Option<super::unix::Listener>,
    socket_mode: u32,
    threads: Threads,
    ports: Arc<Ports>,
}

/// What a port sends, in its protocol, to a connection that it closes at once.
#[derive(Clone, Copy, Default)]
pub struct Refusals {
    /// There is no room for it.
    pub full: &'static [u8],
    /// It must use TLS.
    pub plain: &'static [u8],
}

enum Arrived {
    Tcp(Socket),
    /// The file's permissions protect it, so it needs no TLS.
    #[cfg(not(madsim))]
    Unix(tokio::net::UnixStream),
}

/// A connection before the handshake of TLS.
pub struct Incoming {
    socket: Arrived,
    peer: SocketAddr,
    slot: Slot,
    has_room: bool,
    refusals: Refusals,
    ports: Arc<Ports>,
}

impl Incoming {
    /// The connection, with TLS if the server has it. `None`: it was refused.
    pub async fn accept(self) -> Option<Connection> {
        let Incoming {
            peer, slot, ports, ..
        } = self;
        let limit = ports.limits.hello_timeout;
        let accepted = match self.socket {
            Arrived::Tcp(socket) => tls::accept(socket, installed_tls(), limit).await,
            #[cfg(not(madsim))]
            Arrived::Unix(socket) => Ok(Stream::unix(socket)),
        };
        let (mut stream, refusal) = match accepted {
            Ok(stream) if self.has_room => {
                let memory = Memory::new(&ports.account, &ports.limits, ports.pressure.clone());
                return Some(Connection {
                    stream,
                    peer,
                    memory,
                    slot,
                });
            }
            Ok(stream) => (stream, self.refusals.full),
            Err(NotAccepted::Plain(stream)) => {
                ports.refused(peer, "it does not use TLS".to_owned());
                (*stream, self.refusals.plain)
            }
            Err(NotAccepted::Failed(reason)) => {
                ports.refused(peer, reason);
                return None;
            }
            Err(NotAccepted::Gone) => return None,
        };
        let _ = stream.write_all(refusal).await;
        close(stream).await;
        None
    }
}

/// A connection that was accepted. Its slot is free again when it is dropped.
pub struct Connection {
    /// Its bytes.
    pub stream: Stream,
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
        Ok(StreamPort {
            listener: Listener::bind(addr).await?,
            #[cfg(not(madsim))]
            unix: None,
            socket_mode: SOCKET_MODE,
            threads: Threads::default(),
            ports,
        })
    }

    /// The address on which the port listens, with the actual port when port 0 was asked for.
    pub fn local_addr(&self) -> SocketAddr {
        self.listener.local_addr()
    }

    /// Sets the permissions that [`listen_at`](Self::listen_at) gives its socket, in place of 660.
    pub fn set_socket_mode(&mut self, mode: u32) {
        self.socket_mode = mode;
    }

    /// Takes connections at a unix socket too. Their peer is 127.0.0.1:0.
    #[cfg(not(madsim))]
    pub fn listen_at(&mut self, path: &Path) -> io::Result<()> {
        self.unix = Some(super::unix::Listener::bind(path, self.socket_mode)?);
        Ok(())
    }

    /// The simulation has no unix sockets.
    #[cfg(madsim)]
    pub fn listen_at(&mut self, _: &Path) -> io::Result<()> {
        let _ = self.socket_mode;
        Err(io::ErrorKind::Unsupported.into())
    }

    /// Serves its connections over TCP on these threads, which take turns.
    pub fn spread(&mut self, threads: Threads) {
        self.threads = threads;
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
    /// its connections last until the [`Server`](super::Server) ends.
    pub async fn serve<F>(self, refusals: Refusals, connection: impl Fn(Incoming) -> F)
    where
        F: Future<Output = ()> + Send + 'static,
    {
        let ports = &self.ports;
        let start = |socket: Arrived, peer, slot: Slot| {
            let has_room = slot.keep(PeerKind::Client, &ports.limits).is_some();
            if !has_room {
                ports.pressure.note(Limited::Rejected);
            }
            connection(Incoming {
                socket,
                peer,
                slot,
                has_room,
                refusals,
                ports: ports.clone(),
            })
        };
        let queue = &ports.gate.run_queue;
        let tcp = ports.accept(&self.listener, |socket, peer, slot| {
            self.threads.serve(socket, queue, |socket| {
                start(Arrived::Tcp(socket), peer, slot)
            })
        });
        #[cfg(not(madsim))]
        if let Some(unix) = &self.unix {
            let peer = SocketAddr::from(([127, 0, 0, 1], 0));
            let next = || async { Ok((Arrived::Unix(unix.accept().await?), peer)) };
            let start = |socket, peer, slot| {
                crate::sync::spawn(queue.run(start(socket, peer, slot))).abort_handle()
            };
            tokio::join!(tcp, ports.admit(next, self.local_addr(), start));
            return;
        }
        tcp.await;
    }
}
