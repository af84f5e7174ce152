//! The background task of a link: waits for something to send, connects, hands the connection to
//! [`Calling`], and connects again after it broke.

use super::CallError;
use super::calling::Calling;
use super::connect::{Connected, Failure, connect};
use super::link_state::Shared;
use super::wire::WireError;
use crate::clock::{Duration, Instant, Sleep, now, sleep_until};
use crate::log_backoff::LogBackoff;
use std::future::{Future, poll_fn};
use std::pin::Pin;
use std::sync::Arc;
use std::task::Poll;
use tracing::{debug, info, warn};

/// First pause after a failed attempt to connect.
const FIRST_BACKOFF: Duration = Duration::from_millis(50);
/// Longest pause between attempts to connect, after doubling.
const MAX_BACKOFF: Duration = Duration::from_secs(1);

/// Longest pause while a call waits.
const CALL_BACKOFF: Duration = Duration::from_millis(100);

/// Longest pause of a link that is kept connected. Much shorter than an election timeout.
const KEPT_BACKOFF: Duration = Duration::from_millis(250);

/// Its pause after a connection has broken. The peer takes a longer one for a sign of death.
const BROKEN_PAUSE: Duration = Duration::from_millis(10);

/// A connection that lasted this long counts as a success: the next attempt follows at once.
const SUCCESS: Duration = Duration::from_secs(1);

/// The reason of a refusal when the peer answers in RESP.
const REDIS: &str = "this is a port for clients of Redis: expected a server's own port, the one in \
                     its --peers";

/// Runs until the last clone of the link is dropped.
pub(super) async fn run(shared: Arc<Shared>) {
    let mut backoff = FIRST_BACKOFF;
    let mut ended: Option<Instant> = None;
    let mut refusals = LogBackoff::default();
    let mut if_kept = KEPT_BACKOFF;
    while wait(&shared, ended, backoff, if_kept).await {
        let Some(attempt) = attempt(&shared).await else {
            break;
        };
        if_kept = if attempt.is_ok() {
            BROKEN_PAUSE
        } else {
            KEPT_BACKOFF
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
            (ended, backoff) = (None, FIRST_BACKOFF);
        } else {
            backoff = if ended.is_some() {
                (backoff * 2).min(MAX_BACKOFF)
            } else {
                FIRST_BACKOFF
            };
            ended = Some(now());
        }
    }
    let error = shared.not_sent("the link is no longer used");
    shared.fail_all(&error, &error);
}

/// Waits until a connection is wanted and the pause since `ended` is over. False when the link is
/// no longer used. `if_kept` limits the pause of a link that is kept connected.
async fn wait(
    shared: &Shared,
    ended: Option<Instant>,
    backoff: Duration,
    if_kept: Duration,
) -> bool {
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
            backoff.min(if_kept)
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

/// Tries to connect once. `None` when the link is no longer used.
async fn attempt(shared: &Shared) -> Option<Result<Connected, Failure>> {
    tokio::select! {
        biased;
        connected = connect(shared) => Some(connected),
        () = unused(shared) => None,
    }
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
async fn drive(shared: &Arc<Shared>, connected: Connected) -> Option<Duration> {
    let (wire, own, peer) = connected;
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
        Failure::Redis => {
            if refusals.is_due(now()) {
                warn!("{target}: {REDIS}");
            }
            CallError::Refused {
                target: target.clone(),
                reason: REDIS.into(),
            }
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
