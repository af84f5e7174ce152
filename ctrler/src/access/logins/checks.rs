//! Whether a password is a user's. Argon2id runs once for each user and right password. After that
//! the password's [`Digest`] decides, which is kept only in memory.

use super::Digest;
use super::backlog::{Backlog, Waiting};
use super::turns::Turn;
use crate::access::password;
use crate::access::rights::Named;
use ctrler_client::users::Users;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Arc, Mutex};
use tokio::sync::{Semaphore, oneshot};
use world::disk::Disk;
use world::sync::{lock, spawn};

pub(super) struct Attempt {
    pub(super) user: Arc<Named>,
    pub(super) password: Vec<u8>,
    pub(super) digest: Digest,
}

/// An attempt in the backlog. It holds its turn, so a line has one at most.
struct Queued {
    from: Option<IpAddr>,
    attempt: Attempt,
    turn: Turn,
    answer: oneshot::Sender<bool>,
}

/// By user and by hash: the password that was right.
#[derive(Default)]
struct Verified(BTreeMap<String, BTreeMap<String, Digest>>);

/// What is known of an attempt without Argon2id.
enum Verdict {
    Decided(bool),
    /// It is right if it has one of these hashes.
    Open(Vec<String>),
}

pub(in crate::access) struct Checks {
    /// Runs the blocking work.
    disk: Disk,
    threads: usize,
    /// One for each thread. Argon2id takes a core and 19 MiB.
    permits: Arc<Semaphore>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    verified: Verified,
    backlog: Backlog<Queued>,
    /// Tasks that work off the backlog.
    workers: usize,
    hashed: u64,
}

impl Checks {
    pub(super) fn new(disk: Disk, threads: usize) -> Checks {
        Checks {
            disk,
            threads,
            permits: Arc::new(Semaphore::new(threads)),
            state: Mutex::default(),
        }
    }

    /// Whether the password is right. The check goes on, and ends the turn, if this is dropped.
    pub(super) async fn check(
        self: &Arc<Checks>,
        from: Option<IpAddr>,
        attempt: Attempt,
        turn: Turn,
    ) -> bool {
        let (answer, answered) = oneshot::channel();
        let needs_worker = {
            let mut state = lock(&self.state);
            if let Verdict::Decided(is_right) = state.verified.verdict(&attempt) {
                turn.end(is_right);
                return is_right;
            }
            state.backlog.push(Queued {
                from,
                attempt,
                turn,
                answer,
            });
            let needs_worker = state.workers < self.threads;
            state.workers += usize::from(needs_worker);
            needs_worker
        };
        if needs_worker {
            spawn(self.clone().work());
        }
        // An attempt that is awaited stays in the backlog.
        answered.await.unwrap_or(false)
    }

    async fn work(self: Arc<Checks>) {
        while let Some((mut queued, verdict)) = self.next() {
            let (is_right, found, runs) = match verdict {
                Verdict::Decided(is_right) => (is_right, None, 0),
                Verdict::Open(hashes) => {
                    let password = std::mem::take(&mut queued.attempt.password);
                    let named = queued.attempt.user.clone();
                    let find = move || password::find(&named.user, &hashes, &password);
                    let (found, runs) = self.hashing(find).await;
                    (found.is_some(), found, runs)
                }
            };
            let State {
                verified,
                backlog,
                hashed,
                ..
            } = &mut *lock(&self.state);
            *hashed += runs;
            if let Some(hash) = found {
                verified.insert(&queued.attempt, hash);
            }
            let decision = |other: &Queued| match verified.verdict(&other.attempt) {
                Verdict::Decided(is_right) => Some(is_right),
                Verdict::Open(_) => None,
            };
            for other in backlog.end(&queued, is_right, |other| decision(other).is_some()) {
                let is_right = decision(&other) == Some(true);
                other.end(is_right);
            }
            queued.end(is_right);
        }
    }

    /// `None`: the worker that asks ends.
    fn next(&self) -> Option<(Queued, Verdict)> {
        let mut state = lock(&self.state);
        let next = state.backlog.begin();
        state.workers -= usize::from(next.is_none());
        next.map(|next| {
            let verdict = state.verified.verdict(&next.attempt);
            (next, verdict)
        })
    }

    /// Runs work that hashes passwords. It waits for one hash of the backlog at most.
    pub(in crate::access) async fn hashing<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> T {
        let permit = self.permits.clone().acquire_owned().await;
        self.disk.job(move || (work(), permit).0).await
    }

    /// How often Argon2id has run for a login, and the attempts that wait for it.
    pub(in crate::access) fn counts(&self) -> (u64, usize) {
        let state = lock(&self.state);
        (state.hashed, state.backlog.len())
    }

    /// Forgets the passwords of removed users, once there are more of those than of present ones.
    pub(in crate::access) fn sweep(&self, users: &Users) {
        let Verified(verified) = &mut lock(&self.state).verified;
        if verified.len() > 2 * users.by_name.len() {
            verified.retain(|name, _| users.by_name.contains_key(name));
        }
    }

    /// Drops the backlog, because the server has ended.
    pub(super) fn stop(&self) {
        lock(&self.state).backlog = Backlog::default();
    }
}

impl Verified {
    fn verdict(&self, attempt: &Attempt) -> Verdict {
        let Named { name, user } = &*attempt.user;
        match user.rules() {
            Some(rules) if !rules.has("on") => return Verdict::Decided(false),
            rules if user.hash.is_none() || rules.is_some_and(|rules| rules.has("nopass")) => {
                return Verdict::Decided(true);
            }
            _ => {}
        }
        let (known, mut open) = (self.0.get(name), Vec::new());
        for hash in password::all_of(user).filter(|hash| !password::is_unusable(hash)) {
            match known.and_then(|known| known.get(hash)) {
                Some(right) if *right == attempt.digest => return Verdict::Decided(true),
                Some(_) => {}
                None => open.push(hash.to_owned()),
            }
        }
        match open.is_empty() {
            true => Verdict::Decided(false),
            false => Verdict::Open(open),
        }
    }

    fn insert(&mut self, attempt: &Attempt, hash: String) {
        let Named { name, user } = &*attempt.user;
        let known = self.0.entry(name.clone()).or_default();
        known.retain(|old, _| password::all_of(user).any(|own| own == old));
        known.insert(hash, attempt.digest);
    }
}

impl Queued {
    fn end(self, is_right: bool) {
        self.turn.end(is_right);
        // The caller may have given up.
        let _ = self.answer.send(is_right);
    }
}

impl Waiting for Queued {
    fn address(&self) -> Option<IpAddr> {
        self.from
    }

    fn user(&self) -> &str {
        &self.attempt.user.name
    }

    fn password_bytes(&self) -> usize {
        self.attempt.password.len()
    }

    fn is_awaited(&self) -> bool {
        self.turn.is_awaited()
    }
}
