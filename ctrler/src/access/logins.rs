//! Checks passwords: fast for a pool of connections, slowly for somebody who guesses, and once for
//! each user when all of them come at once.
//!
//! An attempt waits for its [turn](turns), and then is [checked](checks). If that needs Argon2id,
//! it enters the [backlog], and from there on it belongs to the server: a caller that gives up and
//! comes back finds it further ahead, or done.

mod backlog;
mod checks;
#[cfg(test)]
mod tests;
mod turns;

use super::rights::{Denied, Named, ticket};
use checks::{Attempt, Checks};
use ring::hmac;
use std::net::IpAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tracing::warn;
use turns::Lines;
use world::clock::{Instant, now, sleep_until};
use world::disk::Disk;
use world::sync::lock;

/// Shortest time between two lines in the log. Failures in between are counted.
const LOG_EVERY: Duration = Duration::from_secs(1);

/// Stands for a password. Its key is random and never leaves the memory, so the time of a
/// comparison tells nothing.
type Digest = [u8; 32];

pub(super) struct Logins {
    key: hmac::Key,
    lines: Mutex<Lines>,
    pub(super) checks: Arc<Checks>,
    /// When a failure was last logged, and those since.
    failures: Mutex<(Option<Instant>, u64)>,
}

impl Logins {
    /// `disk` runs the blocking work, on up to so many `threads`.
    pub(super) fn new(disk: Disk, threads: usize) -> Logins {
        let key = world::random::random_u128().to_le_bytes();
        Logins {
            key: hmac::Key::new(hmac::HMAC_SHA256, &key),
            lines: Mutex::default(),
            checks: Arc::new(Checks::new(disk, threads)),
            failures: Mutex::default(),
        }
    }

    /// The ticket, if the password is that of the user. `None`: the name is no user's.
    pub(super) async fn check(
        &self,
        from: Option<IpAddr>,
        user: Option<Arc<Named>>,
        password: &[u8],
    ) -> Result<u128, Denied> {
        let checked = self.in_turn(from, user.clone(), password).await;
        if let Err(why) = checked {
            self.log(from, user.as_deref(), why);
        }
        checked
    }

    async fn in_turn(
        &self,
        from: Option<IpAddr>,
        user: Option<Arc<Named>>,
        password: &[u8],
    ) -> Result<u128, Denied> {
        let mut digest = Digest::default();
        digest.copy_from_slice(hmac::sign(&self.key, password).as_ref());
        let line = lock(&self.lines).of(from, user.as_deref());
        let turn = line.turn(user.as_deref(), digest).await?;
        let penalty = turn.penalty();
        match user {
            Some(user) => {
                let ticket = ticket(&user.user);
                let attempt = Attempt {
                    user,
                    password: password.to_vec(),
                    digest,
                };
                if self.checks.check(from, attempt, turn).await {
                    return Ok(ticket);
                }
            }
            None => turn.end(false),
        }
        sleep_until(penalty).await;
        Err(Denied::WrongPassword)
    }

    fn log(&self, from: Option<IpAddr>, user: Option<&Named>, why: Denied) {
        let (last, unlogged) = &mut *lock(&self.failures);
        if last.is_some_and(|last| last.elapsed() < LOG_EVERY) {
            *unlogged += 1;
            return;
        }
        *last = Some(now());
        let from = from.map(|from| from.to_canonical().to_string());
        // A name that is no user's may be a password in the wrong field.
        let user = user.map_or("(unknown)", |user| &user.name);
        let unlogged = std::mem::take(unlogged);
        warn!(target: "audit", user, from, unlogged, "a login has failed: {why}");
    }
}

impl Drop for Logins {
    fn drop(&mut self) {
        self.checks.stop();
    }
}
