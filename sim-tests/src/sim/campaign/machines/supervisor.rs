//! The supervisor of a run: it restarts servers that exited, as a container engine would, and
//! judges whether they had a reason to exit.

use super::{Machines, State};
use crate::campaign::fault::Down;
use crate::sim::nodes::Key;
use crate::sim::trace::now_us;
use crate::sim::{conditions, inside};
use std::time::Duration;
use tokio::time::sleep;

/// A server that exited is started again after this time,
const AGAIN: Duration = Duration::from_millis(500);
/// at most this many times in a row.
const TRIES: u32 = 6;
/// Time between two checks of the servers.
const LOOK: Duration = Duration::from_millis(50);
/// A transaction that has held a key for this long may be waiting for a group in trouble (µs).
const STUCK: u64 = 500_000;
/// A server notices a failure of its disk within this many checks (5 s) after the disk works again.
const NOTICED: u32 = 100;
/// A server that was asked to shut down has exited within this many checks (10 s) in which its disk
/// worked and it was not suspended.
const SHUT_DOWN: u32 = 200;

impl State {
    /// Counts one check for every server that may still notice a disk failure.
    fn count_check(&mut self) {
        let paused = &self.paused;
        self.shaken.retain(|key, seen| {
            *seen += u32::from(!paused.contains(key));
            *seen <= NOTICED
        });
    }
}

impl Machines {
    /// Restarts servers that exited, and watches those that shut down. Runs forever.
    ///
    /// # Panics
    /// When a server exited although its disk worked, or does not exit when it was asked to (I20).
    pub async fn supervise(self) {
        loop {
            sleep(LOOK).await;
            self.restart_exited();
            self.state().count_check();
            self.check_shutdowns();
            let (all, lost) = (self.all().into_iter(), self.lost());
            conditions::ailing(all.filter(|key| !self.serves(*key) || lost.contains(key)));
            if (inside::locked_since().iter()).any(|since| since + STUCK < now_us()) {
                conditions::spread();
            }
        }
    }

    /// # Panics
    /// When a server that was asked to shut down has not exited in time (I20).
    pub(super) fn check_shutdowns(&self) {
        let nodes = &self.cluster.nodes;
        let mut state = self.state();
        let state = &mut *state;
        for key in self.all() {
            if !nodes.is_leaving(key) {
                state.leaving.remove(&key);
                continue;
            }
            let hindered = state.paused.contains(&key)
                || state.late.contains_key(&key)
                || state.failing.contains_key(&key)
                || state.broken_forever.contains(&key);
            let seen = state.leaving.entry(key).or_default();
            *seen += u32::from(!hindered);
            assert!(
                *seen <= SHUT_DOWN,
                "I20: {} was asked to shut down and has not exited after {:?} without hindrance",
                nodes.name(key),
                LOOK * SHUT_DOWN
            );
        }
    }

    /// Judges the servers that exited since the last call.
    ///
    /// # Panics
    /// When a server exited although its disk worked (I20).
    pub fn judge(&self) {
        let ended = self.cluster.nodes.take_fatal();
        let mut state = self.state();
        for (key, why) in ended {
            let disk = self.cluster.nodes.disk(key);
            assert!(
                state.is_excused(key),
                "I20: {} exited although its disk worked: {why}; {} of {} bytes are used, by {:?}",
                self.cluster.nodes.name(key),
                disk.used(),
                disk.options().capacity,
                disk.files()
            );
            *state.errors.entry((key, why)).or_default() += 1;
            state.exited.push(key);
        }
    }

    /// Judges the servers that exited, and starts each again after [`AGAIN`]. After [`TRIES`] exits
    /// in a row a server stays down until everything is healed.
    pub(super) fn restart_exited(&self) {
        self.judge();
        let exited = std::mem::take(&mut self.state().exited);
        for key in exited {
            let mut state = self.state();
            let tries = state.tries.entry(key).or_default();
            *tries += 1;
            if *tries > TRIES {
                state.given_up.insert(key);
                continue;
            }
            drop(state);
            let machines = self.clone();
            world::sync::spawn(async move {
                machines.hold(key, Down::Process).await;
                sleep(AGAIN).await;
                let kept = machines.state().tries.get(&key).copied();
                machines.release(key);
                if let Some(kept) = kept {
                    machines.state().tries.insert(key, kept);
                }
            });
        }
    }

    /// The errors with which servers exited, and how often.
    pub fn exits(&self) -> Vec<String> {
        let shown = |((key, why), times): (&(Key, String), &u32)| {
            format!("{}, {times} times: {why}", self.cluster.nodes.name(*key))
        };
        self.state().errors.iter().map(shown).collect()
    }
}
