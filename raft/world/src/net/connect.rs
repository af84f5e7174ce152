//! One attempt of a link to connect: to the addresses of its target side by side, each with its own
//! time for the connection and for the hellos.

use super::credentials::DENIED;
use super::frame::{Frame, FrameError, Head, Kind, MARK};
use super::hello::{Hello, MAX_HELLO, common_protocol};
use super::link_state::Shared;
use super::race::first_success;
use super::stream::Stream;
use super::tls::{Mode, NotConnected, Tls, explain};
use super::trust::{self, End, Handshake, Trust, UNPROVED};
use super::wire::{Wire, WireError};
use crate::clock::{Duration, sleep, timeout};
use crate::random::random_u64;
use std::future::pending;
use std::io;
use std::net::SocketAddr;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

/// While only addresses in doubt are tried, calls fail after this time and turn to other servers:
/// such an address is likely to be dead.
const DOUBT: Duration = Duration::from_millis(100);

/// Silence after a hello, after which a peer that never answered is asked if it speaks RESP.
const SUSPICION: Duration = Duration::from_millis(200);

/// First bytes of the replies in RESP to something that is no command.
const RESP: &[u8] = b"-+";

/// Why there is no connection.
pub(super) enum Failure {
    NotConnected(String),
    Refused(String),
    /// The peer answers in the protocol of Redis.
    Redis,
}

impl Failure {
    fn denied(reason: String) -> Failure {
        Failure::Refused(format!("{DENIED}{reason}"))
    }
}

impl From<WireError> for Failure {
    fn from(e: WireError) -> Self {
        match e {
            WireError::Frame(FrameError::Mark { found }) if RESP.contains(&found) => Failure::Redis,
            // A server judges this end's certificate after the handshake has ended here.
            WireError::Io(e) => match explain(&e) {
                Some(reason) => Failure::denied(reason),
                None => Failure::NotConnected(e.to_string()),
            },
            e => Failure::NotConnected(e.to_string()),
        }
    }
}

/// A connection after its hellos: the stream, this end's hello, the peer's hello.
pub(super) type Connected = (Wire, Hello, Hello);

/// Finds the target's addresses, connects and exchanges hellos.
pub(super) async fn connect(shared: &Shared) -> Result<Connected, Failure> {
    let found = shared.names.find(&shared.target).await;
    let found = found.map_err(Failure::NotConnected)?;
    let Some(doubt) = found.doubt else {
        return race(shared, &found.list).await;
    };
    let mut racing = std::pin::pin!(race(shared, &found.list));
    loop {
        match timeout(DOUBT, racing.as_mut()).await {
            // Whoever refuses there need not be the target.
            Ok(ended) => return ended.map_err(|_| Failure::NotConnected(doubt)),
            Err(_) => {
                let error = shared.not_sent(&doubt);
                shared.fail_all(&error, &error);
            }
        }
    }
}

/// The first connection to one of the addresses whose hellos succeed.
async fn race(shared: &Shared, addresses: &[SocketAddr]) -> Result<Connected, Failure> {
    let first = first_success(addresses, |address| reach(shared, address)).await;
    let (address, connected) = first.map_err(summary)?;
    shared.names.connected(&shared.target, address);
    Ok(connected)
}

/// One failure for all addresses. An answer says more than the lack of one.
fn summary(failures: Vec<Failure>) -> Failure {
    let mut reasons = Vec::new();
    for failure in failures {
        match failure {
            Failure::NotConnected(reason) if reasons.contains(&reason) => {}
            Failure::NotConnected(reason) => reasons.push(reason),
            answer => return answer,
        }
    }
    Failure::NotConnected(reasons.join(", and "))
}

/// Connects to one address and exchanges hellos.
async fn reach(shared: &Shared, address: SocketAddr) -> Result<Connected, Failure> {
    let limit = shared.limits.connect_timeout;
    let late = |what| Failure::NotConnected(format!("no {what} within {limit:?}"));
    let stream = timeout(limit, TcpStream::connect(address)).await;
    let stream = stream.map_err(|_| late("connection"))?;
    let stream = stream.map_err(WireError::from)?;
    let redis = async {
        if shared.lock().connection == 0 {
            sleep(SUSPICION).await;
            if speaks_resp(address).await.unwrap_or(false) {
                return;
            }
        }
        pending().await
    };
    tokio::select! {
        biased;
        met = timeout(limit, shake_hands(shared, address, stream)) => met.map_err(|_| late("hello"))?,
        () = redis => Err(Failure::Redis),
    }
}

/// Redis takes a hello for the beginning of a line, and waits for the rest. So this sends a whole
/// line on a connection of its own. A server of frames takes it for the beginning of a header.
async fn speaks_resp(address: SocketAddr) -> io::Result<bool> {
    let mut stream = super::socket::prepare(TcpStream::connect(address).await?)?;
    stream.write_all(&[MARK, b'\r', b'\n']).await?;
    stream.flush().await?;
    Ok(RESP.contains(&stream.read_u8().await?))
}

/// Begins TLS, if this end has it.
async fn secure(
    shared: &Shared,
    tls: Option<&Tls>,
    address: SocketAddr,
    stream: TcpStream,
) -> Result<Stream, Failure> {
    let socket = super::socket::prepare(stream).map_err(WireError::from)?;
    let Some(tls) = tls else {
        return Ok(socket.into());
    };
    match tls.connect(&shared.target, socket).await {
        Ok(stream) => Ok(stream),
        Err(NotConnected::Refused(reason)) => Err(Failure::denied(reason)),
        Err(NotConnected::Plain) if tls.mode() == Mode::Prefer => {
            let again = TcpStream::connect(address).await;
            let again = again.and_then(super::socket::prepare);
            Ok(again.map_err(WireError::from)?.into())
        }
        Err(NotConnected::Plain) => Err(Failure::NotConnected(
            "no answer in TLS: the server runs without --tls-cert, or has just ended".into(),
        )),
    }
}

/// Sends this end's hello, and proves the secret if it acts as a server and is challenged. Returns
/// the answer to the hello, and whether the peer has proved the secret too.
async fn greet(wire: &mut Wire, own: &Hello) -> Result<(Frame, bool), WireError> {
    let secret = (trust::installed().and_then(Trust::secret)).filter(|_| own.is_server());
    let nonce = secret.as_ref().map_or(0, |_| random_u64().max(1));
    let (head, hello) = (Head::plain(Kind::Hello, 0), own.to_bytes());
    wire.send(Head { id: nonce, ..head }, hello.clone()).await?;
    let first = wire.receive().await?;
    let Some(secret) = secret.filter(|_| first.head.kind == Kind::Proof) else {
        return Ok((first, false));
    };
    let handshake = Handshake {
        nonce,
        challenge: &first.body,
        hello: &hello,
    };
    let proof = secret.prove(End::Caller, &handshake);
    wire.send(Head::plain(Kind::Proof, 0), proof).await?;
    let second = wire.receive().await?;
    if second.head.kind != Kind::Proof {
        return Ok((second, false));
    }
    let has_secret = secret.verifies(End::Server, &handshake, &second.body);
    Ok((wire.receive().await?, has_secret))
}

async fn shake_hands(
    shared: &Shared,
    address: SocketAddr,
    stream: TcpStream,
) -> Result<Connected, Failure> {
    let addresses = (stream.local_addr().ok(), stream.peer_addr().ok());
    let mut own = (shared.hello)();
    own.credentials = own.credentials.or_installed();
    let stream = secure(shared, own.credentials.tls.as_ref(), address, stream).await?;
    let certificate = stream.certificate();
    let mut wire = Wire::new(stream, MAX_HELLO);
    let (Frame { head, body }, has_secret) = greet(&mut wire, &own).await?;
    match head.kind {
        Kind::Hello => {}
        Kind::Refused => return Err(Failure::Refused(super::hello::refusal(&body))),
        found => {
            let expected = "a hello or a refusal";
            return Err(WireError::from(FrameError::Unexpected { expected, found }).into());
        }
    }
    let mut peer = Hello::from_bytes(&body).map_err(WireError::from)?;
    peer.origin.has_secret = has_secret;
    // The kernel can connect a socket to itself when the target is a local port of the ephemeral
    // range on which nobody listens.
    if addresses.0 == addresses.1 && body == own.to_bytes() {
        return Err(Failure::NotConnected(
            "connected to itself: nobody listens".into(),
        ));
    }
    common_protocol(own.protocol, peer.protocol).map_err(Failure::Refused)?;
    if let Some(certificate) = certificate {
        // The handshake has checked the host. Ports may be mapped on the way.
        let fits = certificate.check_server(peer.group, None);
        fits.map_err(Failure::denied)?;
    } else if !has_secret && trust::needs_proof(address.ip()) {
        return Err(Failure::denied(UNPROVED.into()));
    }
    (shared.check)(&peer).map_err(Failure::Refused)?;
    wire.set_max_frame(shared.limits.max_frame);
    Ok((wire, own, peer))
}
