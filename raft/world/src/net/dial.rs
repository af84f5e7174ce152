//! The background task of a link: waits for something to send, connects, hands the connection to
//! [`Calling`], and connects again after it broke.

use super::CallError;
use super::calling::Calling;
use super::frame::{Frame, FrameError, Head, Kind};
use super::hello::{Hello, MAX_HELLO, common_protocol};
use super::link::Shared;
use super::wire::{Wire, WireError};
use crate::clock::{Duration, Instant, Sleep, now, sleep_until, timeout};
use crate::log_backoff::LogBackoff;
use std::future::{Future, poll_fn};
use std::net::Ipv4Addr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::Poll;
use tokio::net::TcpStream;
use tracing::{debug, info};

/// Pause after a failed attempt to connect: the first, and the longest after doubling.
const BACKOFF: (Duration, Duration) = (Duration::from_millis(50), Duration::from_secs(1));

/// Longest pause while a call waits.
const CALL_BACKOFF: Duration = Duration::from_millis(100);

/// Longest pause of a link that is kept connected. Much shorter than an election timeout.
const KEPT_BACKOFF: Duration = Duration::from_millis(250);

/// A connection that lasted this long counts as a success: the next attempt follows at once.
const SUCCESS: Duration = Duration::from_secs(1);

/// Why there is no connection.
enum Failure {
    NotConnected(String),
    Refused(String),
}

impl From<WireError> for Failure {
    fn from(e: WireError) -> Self {
        Failure::NotConnected(e.to_string())
    }
}

/// A connection after its hellos: the stream, this end's hello, the peer's hello.
type Connected = (Wire, Hello, Hello);

/// Runs until the last clone of the link is dropped.
pub(super) async fn run(shared: Arc<Shared>) {
    let mut backoff = BACKOFF.0;
    let mut ended: Option<Instant> = None;
    let mut refusals = LogBackoff::default();
    while wait(&shared, ended, backoff).await {
        let Some(attempt) = attempt(&shared).await else {
            break;
        };
        let lasted = match attempt {
            Ok(connected) => {
                refusals.over();
                match drive(&shared, connected).await {
                    Some(lasted) => lasted,
                    None => break,
                }
            }
            Err(failure) => {
                fail_calls(&shared, failure, &mut refusals);
                Duration::ZERO
            }
        };
        if lasted >= SUCCESS {
            (ended, backoff) = (None, BACKOFF.0);
        } else {
            backoff = if ended.is_some() {
                (backoff * 2).min(BACKOFF.1)
            } else {
                BACKOFF.0
            };
            ended = Some(now());
        }
    }
    let error = shared.not_sent("the link is no longer used");
    shared.fail_all(&error, &error);
}

/// Waits until a connection is wanted and the pause since `ended` is over. False when the link is
/// no longer used.
async fn wait(shared: &Shared, ended: Option<Instant>, backoff: Duration) -> bool {
    let mut timer: Option<(Instant, Pin<Box<Sleep>>)> = None;
    poll_fn(|cx| {
        let mut state = shared.lock();
        state.register(cx);
        if state.unused {
            return Poll::Ready(false);
        }
        let pause = if !state.calls.is_empty() {
            backoff.min(CALL_BACKOFF)
        } else if state.kept {
            backoff.min(KEPT_BACKOFF)
        } else if state.wanted {
            backoff
        } else {
            return Poll::Pending;
        };
        drop(state);
        let not_before = match ended {
            Some(ended) if now() < ended + pause => ended + pause,
            _ => return Poll::Ready(true),
        };
        // A call that arrives during the pause shortens it, so the timer may have to be replaced.
        let (_, timer) = match &mut timer {
            Some(timer) if timer.0 == not_before => timer,
            _ => timer.insert((not_before, Box::pin(sleep_until(not_before)))),
        };
        timer.as_mut().poll(cx).map(|()| true)
    })
    .await
}

/// Tries to connect once, for at most `connect_timeout`. `None` when the link is no longer used.
async fn attempt(shared: &Shared) -> Option<Result<Connected, Failure>> {
    let limit = shared.limits.connect_timeout;
    let connected = tokio::select! {
        biased;
        connected = timeout(limit, connect(shared)) => connected,
        () = unused(shared) => return None,
    };
    let late = || format!("no connection within {limit:?}");
    Some(connected.unwrap_or_else(|_| Err(Failure::NotConnected(late()))))
}

/// Resolves when the link is no longer used.
async fn unused(shared: &Shared) {
    poll_fn(|cx| {
        let mut state = shared.lock();
        state.register(cx);
        if state.unused {
            Poll::Ready(())
        } else {
            Poll::Pending
        }
    })
    .await;
}

/// Uses a connection until it ends and returns how long it lasted. `None` when the link is no
/// longer used.
async fn drive(shared: &Arc<Shared>, (wire, own, peer): Connected) -> Option<Duration> {
    let target = &shared.target;
    debug!("{target}: connected: {peer:?}");
    let began = now();
    let why = Calling::new(shared.clone(), wire, own, peer).run().await;
    let lasted = now().duration_since(began);
    shared.fail_all(&shared.not_sent(&why), &shared.no_answer(&why));
    if let WireError::Unused = why {
        return None;
    }
    info!("{target}: connection lost: {why}");
    Some(lasted)
}

/// Answers all waiting calls after a failed attempt to connect.
fn fail_calls(shared: &Shared, failure: Failure, refusals: &mut LogBackoff) {
    let target = &shared.target;
    let error = match failure {
        Failure::NotConnected(reason) => {
            debug!("{target}: cannot connect: {reason}");
            shared.not_sent(reason)
        }
        Failure::Refused(reason) => {
            // Logged at a higher level: two clusters or incompatible versions are mixed up.
            if refusals.is_due(now()) {
                info!("{target}: refused: {reason}");
            }
            CallError::Refused {
                target: target.clone(),
                reason,
            }
        }
    };
    shared.fail_all(&error, &error);
}

/// Resolves the name, connects and exchanges hellos.
async fn connect(shared: &Shared) -> Result<Connected, Failure> {
    let io = |e: std::io::Error| Failure::from(WireError::from(e));
    let target = shared.target.as_str();
    let stream = match (TcpStream::connect(target).await, loopback_name(target)) {
        // The name service takes precedence. Where it does not know the name, RFC 6761 defines it.
        (Err(_), Some(loopback)) => TcpStream::connect(loopback).await,
        (connected, _) => connected,
    };
    let stream = stream.map_err(io)?;
    let addresses = (stream.local_addr().ok(), stream.peer_addr().ok());
    let stream = super::socket::prepare(stream).map_err(io)?;
    let own = (shared.hello)();
    let mut wire = Wire::new(stream, MAX_HELLO);
    wire.send(Head::plain(Kind::Hello, 0), own.to_bytes())
        .await?;
    let Frame { head, body } = wire.receive().await?;
    match head.kind {
        Kind::Hello => {}
        Kind::Refused => {
            return Err(Failure::Refused(
                String::from_utf8_lossy(&body).into_owned(),
            ));
        }
        found => {
            let expected = "a hello or a refusal";
            return Err(WireError::from(FrameError::Unexpected { expected, found }).into());
        }
    }
    let peer = Hello::from_bytes(&body).map_err(WireError::from)?;
    // The kernel can connect a socket to itself when the target is a local port of the ephemeral
    // range on which nobody listens.
    if peer == own && addresses.0 == addresses.1 {
        return Err(Failure::NotConnected(
            "connected to itself: nobody listens".into(),
        ));
    }
    common_protocol(own.protocol, peer.protocol).map_err(Failure::Refused)?;
    (shared.check)(&peer).map_err(Failure::Refused)?;
    wire.set_max_frame(shared.limits.max_frame);
    Ok((wire, own, peer))
}

/// The loopback address for names under ".localhost", which name servers need not know (RFC 6761).
fn loopback_name(target: &str) -> Option<(Ipv4Addr, u16)> {
    let (name, port) = target.rsplit_once(':')?;
    let is_local = name.to_ascii_lowercase().ends_with(".localhost");
    let port = port.parse().ok()?;
    is_local.then_some((Ipv4Addr::LOCALHOST, port))
}
