//! Puts the scripts that `EVAL` brings into the library, so that `EVALSHA` finds them on every
//! server. No `EVAL` fails for that.

use super::cache::{MAX_WAIT, RESPITE};
use super::library::max_shared_bytes;
use super::program::Step;
use super::{Caller, Scripts};
use kv_redis::Reply;
use kv_script::Code;
use kv_wire::api::Outcome;
use std::sync::{Arc, Mutex};
use world::clock::{Duration, Instant, now, timeout};
use world::sync::lock;

/// A server shares this many scripts at once, and then one in each `INTERVAL`. A client that writes
/// its values into the source brings a new one with every call, and never asks for it again.
const BURST: u32 = 200;
const INTERVAL: Duration = Duration::from_millis(500);

#[derive(Default)]
pub(super) struct Pace {
    /// When the scripts that were shared would have been, at one in each interval.
    due: Mutex<Option<Instant>>,
    /// When the library has last not taken them.
    failed: Mutex<Option<Instant>>,
}

impl Pace {
    fn admits(&self) -> bool {
        let (mut due, at) = (lock(&self.due), now());
        let next = due.map_or(at, |due| due.max(at)) + INTERVAL;
        let admits = next <= at + INTERVAL * BURST;
        if admits {
            *due = Some(next);
        }
        admits
    }

    fn rests(&self) -> bool {
        lock(&self.failed).is_some_and(|at| at.elapsed() < RESPITE)
    }
}

impl Scripts {
    pub(super) async fn share(&self, caller: &Caller, mut codes: Vec<Arc<Code>>) {
        if self.pace.rests() || self.cache.is_cut_off() {
            return;
        }
        codes.sort_by(|a, b| a.digest.cmp(&b.digest));
        codes.dedup_by(|a, b| a.digest == b.digest);
        codes.retain(|code| code.source.len() <= max_shared_bytes());
        if !matches!(timeout(MAX_WAIT, self.store(caller, codes)).await, Ok(true)) {
            *lock(&self.pace.failed) = Some(now());
        }
    }

    /// Returns whether the library has taken what it was given.
    async fn store(&self, caller: &Caller, all: Vec<Arc<Code>>) -> bool {
        // Apart from the connection: its outcome must not delay any later command.
        let (context, mut codes) = (caller.context.detached(), Vec::new());
        for code in all {
            if !self.cache.is_still_stored(&context, &code).await && self.pace.admits() {
                codes.push(code);
            }
        }
        if codes.is_empty() {
            return true;
        }
        let program = self.program(caller, codes.iter().cloned().map(Step::Share).collect());
        let asked = now();
        let Ok(outcomes) = context.compute(program).await else {
            return false;
        };
        for (code, outcome) in codes.into_iter().zip(outcomes) {
            let is_stored = outcome == Outcome::Reply(Reply::ok());
            self.cache.add(code, is_stored.then_some(asked));
        }
        true
    }
}
