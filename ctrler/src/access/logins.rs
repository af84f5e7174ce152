//! Checks passwords: fast for a pool of connections, and slowly for somebody who guesses.
//!
//! Argon2id runs once for each user and password. After that a keyed digest of the password
//! decides. Attempts for one user from one address take turns, and each failure delays the next
//! turn. A right password waits for its turn too, or a quick answer would tell it from a wrong one.
//! To repeat a wrong password tells nothing new, and delays nobody else: clients that still have an
//! old one must not lock the others out.

use super::password;
use super::rights::{Denied, ticket};
use ctrler_client::users::{User, Users};
use ring::hmac;
use std::collections::{BTreeMap, VecDeque};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::net::IpAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::Semaphore;
use tracing::warn;
use world::clock::{Instant, now, sleep, sleep_until, timeout};
use world::disk::Disk;
use world::sync::lock;

/// Time that a failed login takes, and by which it delays the next.
const PENALTY: Duration = Duration::from_millis(200);
/// Longest wait for a turn. Then the login is refused.
const PATIENCE: Duration = Duration::from_secs(4);
/// Most pairs of address and user that take turns at once. Further ones are refused.
const MAX_QUEUES: usize = 4096;
/// Shortest time between two lines in the log. Failures in between are counted.
const LOG_EVERY: Duration = Duration::from_secs(1);

/// Wrong passwords that a queue remembers.
const REMEMBERED: usize = 4;

/// Whoever holds it has the turn.
type Queue = Arc<tokio::sync::Mutex<Turns>>;

struct Turns {
    /// When the next attempt may begin.
    next: Instant,
    /// Digests of the latest wrong passwords, each with the [`passwords`] of its time.
    wrong: VecDeque<(Option<u128>, hmac::Tag)>,
}

/// By user and by hash: the digest of the password that was right.
type Verified = Arc<Mutex<BTreeMap<String, BTreeMap<String, hmac::Tag>>>>;

/// Changes with anything that decides which passwords are right.
fn passwords(user: &User) -> u128 {
    let mut state = DefaultHasher::new();
    user.rules()
        .map(|rules| (rules.has("on"), rules.has("nopass")))
        .hash(&mut state);
    password::all_of(user).for_each(|hash| hash.hash(&mut state));
    state.finish().into()
}

pub(super) struct Logins {
    /// Runs the blocking work.
    disk: Disk,
    key: hmac::Key,
    verified: Verified,
    /// One permit: Argon2id takes a core and 19 MiB.
    hashing: Arc<Semaphore>,
    /// All names that are no user's share the queue of the empty name.
    queues: Mutex<BTreeMap<(Option<IpAddr>, String), Queue>>,
    /// When a failure was last logged, and those since.
    failures: Mutex<(Option<Instant>, u64)>,
}

impl Logins {
    pub(super) fn new(disk: Disk) -> Logins {
        let key = world::random::random_u128().to_le_bytes();
        Logins {
            disk,
            key: hmac::Key::new(hmac::HMAC_SHA256, &key),
            verified: Verified::default(),
            hashing: Arc::new(Semaphore::new(1)),
            queues: Mutex::default(),
            failures: Mutex::default(),
        }
    }

    /// The ticket, if the password is that of the user.
    pub(super) async fn check(
        &self,
        from: Option<IpAddr>,
        users: &Users,
        name: &str,
        password: &[u8],
    ) -> Result<u128, Denied> {
        let user = users.by_name.get(name);
        // A name that is no user's may be a password in the wrong field, and is not logged.
        let name = if user.is_some() { name } else { "" };
        lock(&self.verified).retain(|name, _| users.by_name.contains_key(name));
        let checked = self.in_turn(from, name, user, password).await;
        if let Err(why) = checked {
            self.log(from, name, why);
        }
        checked
    }

    async fn in_turn(
        &self,
        from: Option<IpAddr>,
        name: &str,
        user: Option<&User>,
        password: &[u8],
    ) -> Result<u128, Denied> {
        let queue = self.queue(from, name).ok_or(Denied::Throttled)?;
        let turn = timeout(PATIENCE, queue.lock()).await;
        let mut turns = turn.map_err(|_| Denied::Throttled)?;
        let present = user.map(passwords);
        let is_this = |(of, digest): &(Option<u128>, hmac::Tag)| {
            *of == present && hmac::verify(&self.key, password, digest.as_ref()).is_ok()
        };
        if turns.wrong.iter().any(is_this) {
            drop(turns);
            sleep(PENALTY).await;
            return Err(Denied::WrongPassword);
        }
        if turns.next > now() {
            sleep_until(turns.next).await;
        }
        // Before the check, so that it stays if the caller hangs up.
        turns.next = now() + PENALTY;
        if let Some(user) = user
            && self.verify(name, user, password).await
        {
            turns.next = now();
            return Ok(ticket(user));
        }
        turns.wrong.truncate(REMEMBERED - 1);
        (turns.wrong).push_front((present, hmac::sign(&self.key, password)));
        sleep_until(turns.next).await;
        Err(Denied::WrongPassword)
    }

    fn queue(&self, from: Option<IpAddr>, name: &str) -> Option<Queue> {
        let (mut queues, key) = (lock(&self.queues), (from, name.to_owned()));
        if queues.len() >= MAX_QUEUES && !queues.contains_key(&key) {
            let is_due = |queue: &Queue| queue.try_lock().is_ok_and(|turns| turns.next <= now());
            queues.retain(|_, queue| Arc::strong_count(queue) > 1 || !is_due(queue));
            if queues.len() >= MAX_QUEUES {
                return None;
            }
        }
        let (next, wrong) = (now(), VecDeque::new());
        let new = || Arc::new(Turns { next, wrong }.into());
        Some(queues.entry(key).or_insert_with(new).clone())
    }

    async fn verify(&self, name: &str, user: &User, password: &[u8]) -> bool {
        match user.rules() {
            Some(rules) if !rules.has("on") => return false,
            rules if user.hash.is_none() || rules.is_some_and(|rules| rules.has("nopass")) => {
                return true;
            }
            _ => {}
        }
        let (own, digest) = (user.hash.as_deref(), password::digest(password));
        let all = password::all_of(user).filter(|hash| !password::is_unusable(hash));
        let mut all = Vec::from_iter(all.map(|hash| {
            (
                hash,
                if Some(hash) == own {
                    password
                } else {
                    digest.as_bytes()
                },
            )
        }));
        if let Some(known) = lock(&self.verified).get_mut(name) {
            known.retain(|hash, _| all.iter().any(|(own, _)| own == hash));
            // Those that need no hashing first.
            all.sort_by_key(|(hash, _)| !known.contains_key(*hash));
        }
        for (hash, password) in all {
            if self.verify_one(name, hash, password).await {
                return true;
            }
        }
        false
    }

    async fn verify_one(&self, name: &str, hash: &str, password: &[u8]) -> bool {
        let remembered = || {
            let verified = lock(&self.verified);
            let digest = verified.get(name)?.get(hash)?;
            Some(hmac::verify(&self.key, password, digest.as_ref()).is_ok())
        };
        if let Some(is_right) = remembered() {
            return is_right;
        }
        let permit = self.hashing.clone().acquire_owned().await;
        if let Some(is_right) = remembered() {
            return is_right;
        }
        let (hash, digest) = (hash.to_owned(), hmac::sign(&self.key, password));
        let (verified, name, password) =
            (self.verified.clone(), name.to_owned(), password.to_vec());
        // The job ends even if the caller has given up, and its next attempt is fast.
        let check = move || {
            let _permit = permit;
            let is_right = password::verify(&hash, &password);
            if is_right {
                lock(&verified)
                    .entry(name)
                    .or_default()
                    .insert(hash, digest);
            }
            is_right
        };
        self.disk.job(check).await
    }

    pub(super) async fn hashing<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> T {
        let permit = self.hashing.clone().acquire_owned().await;
        self.disk.job(move || (work(), permit).0).await
    }

    fn log(&self, from: Option<IpAddr>, name: &str, why: Denied) {
        let (last, unlogged) = &mut *lock(&self.failures);
        if last.is_some_and(|last| last.elapsed() < LOG_EVERY) {
            *unlogged += 1;
            return;
        }
        *last = Some(now());
        let from = from.map(|from| from.to_canonical().to_string());
        let user = if name.is_empty() { "(unknown)" } else { name };
        let unlogged = std::mem::take(unlogged);
        warn!(target: "audit", user, from, unlogged, "a login has failed: {why}");
    }
}
