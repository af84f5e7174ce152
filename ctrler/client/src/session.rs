//! The client's session: changes in order, each exactly once.

use crate::api::{Change, Request, Response};
use crate::config::ConfigNum;
use crate::connection::{ControllerConn, Failure};
use crate::error::{ClientError, unexpected};
use raft_api::{Refusal, Seq};
use world::clock::{Duration, Instant, Retry};

/// Pause before a retry while the controllers cannot store more sessions or replies.
const FULL_PAUSE: Duration = Duration::from_millis(100);

/// The session, opened by the first change.
#[derive(Debug, Default)]
pub(crate) struct Session {
    open: Option<Open>,
}

#[derive(Clone, Copy, Debug)]
struct Open {
    session: u64,
    /// Every change up to this number has a known outcome. The one in flight has the next number.
    answered: u64,
}

impl Open {
    fn next(self) -> Seq {
        Seq {
            session: self.session,
            seq: self.answered + 1,
            acked: self.answered,
        }
    }
}

fn retry(until: Instant) -> Retry {
    Retry::every(FULL_PAUSE).within(left(until))
}

impl Session {
    /// Abandons the session, and returns its id.
    pub fn take(&mut self) -> Option<u64> {
        self.open.take().map(|open| open.session)
    }

    /// Makes one change. Every attempt has the same number, until the outcome is known. If that
    /// takes longer than `until`, the session is abandoned: a later change must not use the same
    /// number, nor the one after a number that may never arrive.
    pub async fn change(
        &mut self,
        conn: &ControllerConn,
        change: Change,
        until: Instant,
    ) -> Result<ConfigNum, ClientError> {
        loop {
            let open = match self.open {
                Some(open) => open,
                None => self.open_session(conn, until).await?,
            };
            let request = Request::Write(open.next(), change.clone());
            match conn.send(&request, left(until)).await {
                Ok(Response::Done(num)) => {
                    self.answered(open);
                    return Ok(num);
                }
                Ok(Response::Invalid(reason)) => {
                    self.answered(open);
                    return Err(ClientError::Invalid(reason));
                }
                Ok(Response::Refused(Refusal::Window | Refusal::Busy)) => {
                    if !retry(until).again().await || left(until).is_zero() {
                        return Err(ClientError::Unavailable(
                            "the session's table is full".into(),
                        ));
                    }
                }
                // The number was not used.
                Ok(Response::Full(reason)) => return Err(ClientError::Full(reason)),
                // No attempt had an effect, and none will: session ids are never reused. If an
                // attempt were in doubt, this would be a `Failure`.
                Ok(Response::Refused(Refusal::SessionExpired | Refusal::Gap(_))) => {
                    self.open = None;
                }
                Ok(other) => {
                    self.open = None;
                    return Err(ClientError::Unknown(unexpected(other).to_string()));
                }
                Err(failure) => {
                    self.open.take_if(|_| failure.in_doubt);
                    return Err(failure.into());
                }
            }
        }
    }

    async fn open_session(
        &mut self,
        conn: &ControllerConn,
        until: Instant,
    ) -> Result<Open, ClientError> {
        loop {
            // If only the answer is lost, the session that was opened expires unused.
            match conn.send(&Request::Open, left(until)).await {
                Ok(Response::Session(session)) => {
                    let open = Open {
                        session,
                        answered: 0,
                    };
                    self.open = Some(open);
                    return Ok(open);
                }
                Ok(Response::Refused(Refusal::Busy)) if retry(until).again().await => {}
                Ok(Response::Refused(refusal)) => {
                    return Err(ClientError::Unavailable(format!("no session: {refusal}")));
                }
                Ok(Response::Invalid(why)) => return Err(ClientError::Invalid(why)),
                Ok(other) => return Err(unexpected(other)),
                Err(Failure { reason, .. }) => return Err(ClientError::Unavailable(reason)),
            }
        }
    }

    fn answered(&mut self, open: Open) {
        self.open = Some(Open {
            answered: open.answered + 1,
            ..open
        });
    }
}

fn left(until: Instant) -> Duration {
    until.saturating_duration_since(world::clock::now())
}
