//! Attempts for one user from one address take turns, and each failure delays the next turn.
//!
//! A right password waits for its turn too, or a quick answer would tell it from a wrong one. To
//! repeat a wrong password tells nothing new, and delays nobody else: clients that still have an
//! old one must not lock the others out. Only failures ahead of it get an attempt refused, never
//! time.

use super::Digest;
use crate::access::password;
use crate::access::rights::{Denied, Named};
use ctrler_client::users::User;
use std::collections::{BTreeMap, VecDeque};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;
use tokio::sync::{Mutex, OwnedMutexGuard};
use world::clock::{Instant, now, sleep, sleep_until};

/// Time that a failed login takes, and by which it delays the next.
const PENALTY: Duration = Duration::from_millis(200);
/// Most turns that fail while an attempt waits for its own. Then it is refused.
pub(super) const MAX_FAILED_AHEAD: u64 = 20;
/// Wrong passwords that a line remembers.
const REMEMBERED: usize = 4;
/// Lines from which on the idle ones are dropped. Each of the others has a connection, an attempt
/// in the backlog, or a penalty that still runs.
pub(super) const IDLE_LINES: usize = 4096;

/// A password, with the [`passwords`] that its user had then.
type Guess = (Option<u64>, Digest);

/// Changes with anything that decides which passwords are right.
fn passwords(user: &User) -> u64 {
    let mut state = DefaultHasher::new();
    user.rules()
        .map(|rules| (rules.has("on"), rules.has("nopass")))
        .hash(&mut state);
    password::all_of(user).for_each(|hash| hash.hash(&mut state));
    state.finish()
}

#[derive(Default)]
pub(super) struct Lines {
    /// All names that are no user's share the line of the empty name.
    pub(super) all: BTreeMap<(Option<IpAddr>, String), Arc<Line>>,
    /// Those that were in use when the idle ones were last dropped.
    were_in_use: usize,
}

/// The attempts for one user from one address. Whoever waits in it holds a reference.
pub(super) struct Line {
    /// Whoever holds it has the turn.
    turns: Arc<Mutex<Turns>>,
    failed: AtomicU64,
}

struct Turns {
    /// When the next attempt may begin.
    next: Instant,
    /// The latest wrong passwords.
    wrong: VecDeque<Guess>,
}

/// The right to check one password. If it is dropped without an end, its penalty stays.
pub(super) struct Turn {
    line: Arc<Line>,
    turns: OwnedMutexGuard<Turns>,
    guess: Guess,
}

impl Lines {
    pub(super) fn of(&mut self, from: Option<IpAddr>, user: Option<&Named>) -> Arc<Line> {
        if self.all.len() >= IDLE_LINES.max(2 * self.were_in_use) {
            let is_due = |line: &Line| line.turns.try_lock().is_ok_and(|own| own.next <= now());
            (self.all).retain(|_, line| Arc::strong_count(line) > 1 || !is_due(line));
            self.were_in_use = self.all.len();
        }
        let new = || {
            let (next, wrong) = (now(), VecDeque::new());
            Arc::new(Line {
                turns: Arc::new(Turns { next, wrong }.into()),
                failed: AtomicU64::new(0),
            })
        };
        let name = user.map(|user| user.name.clone()).unwrap_or_default();
        self.all.entry((from, name)).or_insert_with(new).clone()
    }
}

impl Line {
    /// Waits for a turn, unless the password is known to be wrong.
    pub(super) async fn turn(
        self: &Arc<Line>,
        user: Option<&Named>,
        password: Digest,
    ) -> Result<Turn, Denied> {
        let guess = (user.map(|named| passwords(&named.user)), password);
        let failed_before = self.failed.load(Relaxed);
        let mut turns = self.turns.clone().lock_owned().await;
        if turns.wrong.contains(&guess) {
            drop(turns);
            sleep(PENALTY).await;
            return Err(Denied::WrongPassword);
        }
        if self.failed.load(Relaxed) - failed_before > MAX_FAILED_AHEAD {
            return Err(Denied::Throttled);
        }
        if turns.next > now() {
            sleep_until(turns.next).await;
        }
        turns.next = now() + PENALTY;
        let line = self.clone();
        Ok(Turn { line, turns, guess })
    }
}

impl Turn {
    /// When a failure may be told.
    pub(super) fn penalty(&self) -> Instant {
        self.turns.next
    }

    /// Whether anybody waits in its line. The table and the turn hold the other references.
    pub(super) fn is_awaited(&self) -> bool {
        Arc::strong_count(&self.line) > 2
    }

    pub(super) fn end(mut self, is_right: bool) {
        if is_right {
            self.turns.next = now();
            return;
        }
        self.line.failed.fetch_add(1, Relaxed);
        self.turns.wrong.truncate(REMEMBERED - 1);
        self.turns.wrong.push_front(self.guess);
    }
}
