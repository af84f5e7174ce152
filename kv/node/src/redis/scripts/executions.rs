//! The scripts that run on a server at the moment: their memory, and how they are killed.
//!
//! Lua cannot wait for memory. So a program begins with little, of which every thread has its own.
//! If it needs more, it charges the next size to the account, and runs again.

use ctrler::access::Rights;
use ctrler_client::users::Right;
use kv_redis::Reply;
use kv_redis::table::Killed;
use kv_script::{Limits, MAX_MEMORY};
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex};
use world::account::{Account, Charge, Use};
use world::clock::{Duration, Instant, now};
use world::sync::lock;

/// Bytes with which a program begins.
pub(super) const LEAST_MEMORY: usize = 2 << 20;
/// The bytes of a program's first execution, and of its second.
const SMALL: [usize; 2] = [LEAST_MEMORY, 16 << 20];
/// Time between two tries of a program to get its memory.
const RETRY: Duration = Duration::from_millis(5);
/// Most bytes of a program with a large input.
const LARGEST: u64 = 8 * MAX_MEMORY as u64;
/// A script that has run for less is not killed. It is somebody's ordinary work.
const BUSY: Duration = Duration::from_millis(10);

pub(super) struct Executions {
    /// The bytes that a program gets, one after the other.
    sizes: [usize; 3],
    /// The most that it gets for a large input.
    largest: usize,
    account: Account,
    running: Mutex<Vec<Running>>,
}

struct Running {
    since: Instant,
    kind: Killed,
    rights: Rights,
    killed: Arc<AtomicBool>,
}

impl Executions {
    /// For a server that may use `memory` bytes, of which one script gets up to a quarter.
    pub(super) fn new(memory: u64, account: &Account) -> Executions {
        let largest = (memory / 4).clamp(SMALL[1] as u64, LARGEST) as usize;
        Executions {
            sizes: [SMALL[0], SMALL[1], largest.min(MAX_MEMORY)],
            largest,
            account: account.clone(),
            running: Mutex::default(),
        }
    }

    /// The bytes of a program that has run out of memory so many times, and whose input takes about
    /// `input` bytes. `None`: it gets no more.
    pub(super) fn size(&self, failures: usize, input: usize) -> Option<usize> {
        match input > SMALL[1] {
            true => (failures < self.sizes.len()).then(|| self.largest.min(self.sizes[2] + input)),
            false => self.sizes.get(failures).copied(),
        }
    }

    /// Blocks until a program may use `bytes`. `None`: its deadline has come first.
    pub(super) fn take(&self, bytes: usize, deadline: Instant) -> Option<Charge> {
        let mut memory = self.account.charge(Use::Scripts);
        while bytes > SMALL[0] && !memory.try_grow_or_overdraw(bytes) {
            if now() >= deadline {
                return None;
            }
            // In the simulation no two programs overlap, so the overdraft is always free.
            std::thread::park_timeout(RETRY);
        }
        Some(memory)
    }

    /// Runs a script of a user, which can be killed meanwhile.
    pub(super) fn run<T>(
        &self,
        kind: Killed,
        rights: &Rights,
        limits: &Limits,
        run: impl FnOnce() -> T,
    ) -> T {
        lock(&self.running).push(Running {
            since: now(),
            kind,
            rights: rights.clone(),
            killed: limits.killed.clone(),
        });
        let result = run();
        lock(&self.running).retain(|one| !Arc::ptr_eq(&one.killed, &limits.killed));
        result
    }

    /// `SCRIPT KILL`, `FUNCTION KILL`. Only an admin ends those of other users.
    pub(super) fn kill(&self, kind: Killed, by: &Rights) -> Reply {
        let name = |rights: &Rights| rights.user().map(|(name, _)| name.to_owned());
        let may = |one: &Running| by.may(Right::Admin, b"") || name(by) == name(&one.rights);
        let running = lock(&self.running);
        let busy = running
            .iter()
            .filter(|one| one.kind == kind && one.since.elapsed() >= BUSY && may(one));
        match busy.map(|one| one.killed.store(true, Relaxed)).count() {
            0 => Reply::Error("NOTBUSY No scripts in execution right now.".into()),
            _ => Reply::ok(),
        }
    }
}
