//! Begins TLS on a connection, and says in plain words why that has failed.

use super::certificate::{fault, server_name};
use super::{Mode, Tls};
use crate::clock::{Duration, timeout};
use crate::net::Stream;
use crate::net::socket::{Socket, close};
use rustls::pki_types::ServerName;
use rustls::{AlertDescription, Error};
use std::io;
use tokio::io::AsyncReadExt;
use tokio_rustls::{TlsAcceptor, TlsConnector};

/// The first byte that a client of TLS sends. No frame, command or HTTP request begins with it.
const HANDSHAKE: u8 = 0x16;

/// Why a port does not serve a connection.
pub enum NotAccepted {
    /// The peer does not use TLS, and must. The caller tells it so in its own protocol.
    Plain(Box<Stream>),
    /// The handshake failed for this reason. The peer has been told.
    Failed(String),
    /// The peer went away, or was silent.
    Gone,
}

/// Begins TLS on a connection that a port has accepted, if the server has `tls` and the peer wants
/// it. Each of the two steps, the first byte and the handshake, may take `limit`. Where plain text
/// is allowed, a peer may be silent for any time.
pub async fn accept(
    mut socket: Socket,
    tls: Option<&Tls>,
    limit: Duration,
) -> Result<Stream, NotAccepted> {
    let Some(tls) = tls else {
        return Ok(socket.into());
    };
    let first = match tls.mode {
        Mode::Prefer => socket.read_u8().await.ok(),
        _ => (timeout(limit, socket.read_u8()).await.ok()).and_then(Result::ok),
    };
    match (first.ok_or(NotAccepted::Gone)?, tls.mode) {
        (HANDSHAKE, _) => {}
        (_, Mode::Prefer) => return Ok(Stream::after(first, socket)),
        _ => return Err(NotAccepted::Plain(Stream::after(first, socket).into())),
    }
    let config = tls.loaded().server.clone();
    let config = config.ok_or(NotAccepted::Failed("this end has no certificate".into()))?;
    let handshake = TlsAcceptor::from(config).accept_with(socket, |connection| {
        // An empty buffer has room for one byte.
        let _ = connection.read_tls(&mut &[HANDSHAKE][..]);
    });
    // In a box, so that the task of a connection without TLS stays small.
    match timeout(limit, Box::pin(handshake.into_fallible())).await {
        Ok(Ok(stream)) => Ok(Stream::encrypted(stream)),
        Ok(Err((error, socket))) => {
            // A reset could overtake the alert.
            close(socket).await;
            Err(explain(&error).map_or(NotAccepted::Gone, NotAccepted::Failed))
        }
        Err(_) => Err(NotAccepted::Gone),
    }
}

/// Why a link has no connection with TLS.
pub(in crate::net) enum NotConnected {
    /// The server closed the connection, or answered in another protocol.
    Plain,
    /// One end does not accept the other.
    Refused(String),
}

impl Tls {
    /// Begins TLS with the server at `target` ("host:port").
    pub(in crate::net) async fn connect(
        &self,
        target: &str,
        socket: Socket,
    ) -> Result<Stream, NotConnected> {
        let loaded = self.loaded();
        let own = loaded.own.as_ref().filter(|_| self.to_itself);
        let name = match own.and_then(|own| own.hosts().first()) {
            Some(own) => ServerName::try_from(own.replace('*', "any")).map_err(|e| e.to_string()),
            None => server_name(target),
        };
        let name = name.map_err(NotConnected::Refused)?;
        let connector = TlsConnector::from(loaded.client.clone());
        match Box::pin(connector.connect(name, socket)).await {
            Ok(stream) => Ok(Stream::encrypted(stream)),
            Err(error) => Err(explain(&error).map_or(NotConnected::Plain, NotConnected::Refused)),
        }
    }
}

/// What is wrong between two ends that both speak TLS. `None` for any other error.
pub(in crate::net) fn explain(error: &io::Error) -> Option<String> {
    let refused = |why: &str| format!("the other end refuses the certificate of this one: {why}");
    Some(match error.get_ref()?.downcast_ref::<Error>()? {
        Error::InvalidMessage(_) => return None,
        Error::InvalidCertificate(why) => format!("its certificate {}", fault(why)),
        Error::NoCertificatesPresented => "it has shown no certificate, and needs one".to_owned(),
        Error::AlertReceived(alert) => match alert {
            AlertDescription::CertificateRequired => {
                "the server takes only clients with a certificate (--tls-cert, --tls-key)".into()
            }
            AlertDescription::CertificateExpired => refused("it has expired, or is not valid yet"),
            AlertDescription::UnknownCA | AlertDescription::DecryptError => {
                refused("it is of an authority that the other end does not trust")
            }
            AlertDescription::BadCertificate => refused("it is for another host, or damaged"),
            other => format!("the other end ends TLS with the alert {other:?}"),
        },
        other => format!("TLS: {other}"),
    })
}
