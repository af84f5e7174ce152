//! A port for connections that send frames: checks their hellos. [`Serving`] does the rest.

use super::credentials::{DENIED, Login, Origin, installed_tls};
use super::frame::{Frame, FrameError, Head, Kind};
use super::hello::{Hello, MAX_HELLO, PROTOCOL, common_protocol};
use super::listener::Listener;
use super::ports::Ports;
use super::pressure::Limited;
use super::serving::Serving;
use super::slots::{PeerKind, Slot};
use super::socket::Socket;
use super::stream_port::StreamPort;
use super::tls::{self, NotAccepted};
use super::trust::{self, End, Handshake, Trust, UNPROVED};
use super::wire::{Wire, WireError};
use super::{Limits, Service};
use crate::Boxed;
use crate::clock::timeout;
use crate::random::random_u128;
use bytes::Bytes;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use tracing::debug;

/// A server that listens on a port.
pub struct Server {
    listener: Listener,
    ports: Arc<Ports>,
}

impl Server {
    /// Listens on `addr` ("host:port"). The error names the address.
    pub fn bind(addr: &str, limits: Limits) -> Boxed<'_, io::Result<Server>> {
        Box::pin(async move {
            Ok(Server {
                listener: Listener::bind(addr).await?,
                ports: Arc::new(Ports::new(limits)),
            })
        })
    }

    /// The address on which the server listens, with the actual port when port 0 was asked for.
    pub fn local_addr(&self) -> SocketAddr {
        self.listener.local_addr()
    }

    /// Tells about the connections of all ports.
    pub fn usage(&self) -> super::Usage {
        super::Usage(self.ports.clone())
    }

    /// Listens on a second port, for another protocol than that of frames. Its connections count
    /// towards the same limits. The error names the address.
    pub fn stream_port<'a>(&'a self, addr: &'a str) -> Boxed<'a, io::Result<StreamPort>> {
        Box::pin(async move { StreamPort::bind(addr, self.ports.clone()).await })
    }

    /// Serves until the future is dropped, which closes all connections, those of other ports
    /// included.
    pub fn serve(self, service: Arc<dyn Service>) -> Boxed<'static, ()> {
        Box::pin(async move {
            let state = Arc::new(ServerState {
                service,
                ports: self.ports.clone(),
            });
            let start = |stream, peer, slot| {
                crate::sync::spawn(connection(stream, peer, state.clone(), slot)).abort_handle()
            };
            let _open = self.ports.open_connections();
            self.ports.accept(&self.listener, start).await;
        })
    }
}

/// Shared by the connections of a server.
struct ServerState {
    service: Arc<dyn Service>,
    ports: Arc<Ports>,
}

/// Serves one connection, from its hello to its end.
async fn connection(stream: Socket, addr: SocketAddr, state: Arc<ServerState>, slot: Slot) {
    let hello_timeout = state.ports.limits.hello_timeout;
    let ended = match timeout(hello_timeout, shake_hands(stream, addr, &state, &slot)).await {
        Ok(Ok((wire, peer, own, counted))) => {
            debug!("{addr}: connected: {peer:?}");
            let limits = state.ports.limits.clone();
            let share = state.ports.budget.share(counted);
            Serving::new(wire, state.service.clone(), limits, peer, own, share)
                .run()
                .await
        }
        Ok(Err(HandshakeError::Wire(e))) => e,
        Ok(Err(HandshakeError::Refused(reason))) => {
            state.ports.refused(addr, reason);
            return;
        }
        Err(_) => {
            state
                .ports
                .warn(|| format!("{addr}: closed: no hello within {hello_timeout:?}"));
            return;
        }
    };
    match ended {
        WireError::Frame(FrameError::Mark { found: 0x16 }) => {
            let reason = "it begins with TLS, and this server has no --tls-cert";
            state.ports.refused(addr, reason.to_owned());
        }
        WireError::Frame(e) => state.ports.warn(|| format!("{addr}: closed: {e}")),
        e => {
            if let WireError::Slow(..) = e {
                state.ports.pressure.note(Limited::Slow);
            }
            debug!("{addr}: ended: {e}");
        }
    }
    drop(slot);
}

/// Why a connection ended before its hellos were exchanged.
enum HandshakeError {
    Wire(WireError),
    Refused(String),
}

impl<E: Into<WireError>> From<E> for HandshakeError {
    fn from(e: E) -> Self {
        HandshakeError::Wire(e.into())
    }
}

/// Receives the peer's hello and answers it. Returns the peer's hello, this end's, and as what the
/// peer counts.
async fn shake_hands(
    socket: Socket,
    addr: SocketAddr,
    state: &ServerState,
    slot: &Slot,
) -> Result<(Wire, Hello, Hello, PeerKind), HandshakeError> {
    let limit = state.ports.limits.hello_timeout;
    let (stream, is_allowed) = match tls::accept(socket, installed_tls(), limit).await {
        Ok(stream) => (stream, true),
        Err(NotAccepted::Plain(stream)) => (*stream, false),
        Err(NotAccepted::Failed(reason)) => return Err(HandshakeError::Refused(reason)),
        Err(NotAccepted::Gone) => return Err(WireError::Closed.into()),
    };
    let origin = Origin {
        address: Some(addr),
        encrypted: stream.is_encrypted(),
        certificate: stream.certificate(),
        ..Origin::default()
    };
    let mut wire = Wire::new(stream, MAX_HELLO);
    let frame = wire.receive().await?;
    if frame.head.kind != Kind::Hello {
        Err(FrameError::Unexpected {
            expected: "a hello",
            found: frame.head.kind,
        })?;
    }
    let mut peer = Hello {
        origin,
        ..Hello::from_bytes(&frame.body)?
    };
    let identified = match is_allowed {
        true => {
            peer.origin.has_secret = challenge(&mut wire, &frame).await?;
            identify(&mut peer, &*state.service).await
        }
        false => Err(NEEDS_TLS.to_owned()),
    };
    let judged = identified
        .map_err(|why| format!("{DENIED}{why}"))
        .and_then(|()| common_protocol(PROTOCOL, peer.protocol))
        .and_then(|_| state.service.welcome(&peer))
        .and_then(
            |own| match slot.keep(PeerKind::of(&peer, &own), &state.ports.limits) {
                Some(counted) => Ok((own, counted)),
                None => {
                    state.ports.pressure.note(Limited::Rejected);
                    let most = state.ports.limits.max_connections;
                    Err(format!("all {most} connections for clients are in use"))
                }
            },
        );
    match judged {
        Ok((own, counted)) => {
            wire.send(Head::plain(Kind::Hello, 0), own.to_bytes())
                .await?;
            wire.set_max_frame(state.ports.limits.max_frame);
            Ok((wire, peer, own, counted))
        }
        Err(mut reason) => {
            while reason.len() > MAX_HELLO {
                reason.pop();
            }
            wire.send(Head::plain(Kind::Refused, 0), Bytes::from(reason.clone()))
                .await?;
            Err(HandshakeError::Refused(reason))
        }
    }
}

/// Whether the sender of a hello proves that it has the secret. Only then does this end prove it.
async fn challenge(wire: &mut Wire, hello: &Frame) -> Result<bool, WireError> {
    let nonce = hello.head.id;
    let Some(secret) = (trust::installed().and_then(Trust::secret)).filter(|_| nonce != 0) else {
        return Ok(false);
    };
    let (head, challenge) = (Head::plain(Kind::Proof, 0), random_u128().to_le_bytes());
    wire.send(head, Bytes::copy_from_slice(&challenge)).await?;
    let handshake = Handshake {
        nonce,
        challenge: &challenge,
        hello: &hello.body,
    };
    let is_right = secret.verifies(End::Caller, &handshake, &wire.receive().await?.body);
    if is_right {
        wire.send(head, secret.prove(End::Server, &handshake))
            .await?;
    }
    Ok(is_right)
}

/// The refusal of a peer without TLS.
const NEEDS_TLS: &str = "this server takes only connections with TLS: name the certificate of the \
                         cluster's authority in --tls-ca or KV_TLS_CA";

/// Checks what a hello claims against the sender's certificate or proof, and its login.
async fn identify(peer: &mut Hello, service: &dyn Service) -> Result<(), String> {
    match &peer.origin.certificate {
        Some(certificate) if peer.is_server() => {
            let address = peer.group.map(|_| peer.address.as_str());
            certificate.check_server(peer.group, address)?;
        }
        None if peer.is_server() && peer.origin.encrypted => {
            return Err("the caller says that it is a server, and has shown no certificate".into());
        }
        None if peer.is_server() && !peer.origin.is_proof_enough() => return Err(UNPROVED.into()),
        Some(certificate) if certificate.is_server() && peer.credentials.login == Login::Nobody => {
            peer.credentials.login = Login::Server;
        }
        _ => {}
    }
    peer.origin.ticket = service.log_in(peer).await?;
    if let Login::User { password, .. } = &mut peer.credentials.login {
        *password = Bytes::new();
    }
    Ok(())
}
