//! Decides whether a spread pipeline gains by a transaction, or by going in lockstep with others.
//!
//! A transaction saves round trips, but its locks cost processor time for each command. The runs of
//! many pipelines share their entries, and cost little of it. So the choice depends on the time of
//! a round trip, and on how many commands the server's spread pipelines have under way.
//!
//! The pipelines of a crowd end together, and the first clients to return would find an idle
//! server. So when a pipeline ends, the commands of the others keep counting for as long as their
//! locks would take. Its own commands do not, or a lone client would be taken for a crowd.

use kv_thresholds::Threshold;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use world::clock::{Duration, Instant};
use world::sync::lock;

/// About how much more processor time a command takes in a transaction than in a shared entry.
const LOCK_COST: Duration = Duration::from_micros(20);

/// The load of the spread pipelines of a server.
#[derive(Default)]
pub(in crate::engine) struct SpreadLoad {
    /// The number of commands that are under way, on any route.
    commands: Arc<AtomicUsize>,
    /// Until when the locks of a recent crowd would keep the processor busy.
    busy_until: Mutex<Option<Instant>>,
}

/// One connection's part of the load of spread pipelines. It counts until it is dropped.
#[derive(Default)]
pub struct LoadShare(Option<(Arc<AtomicUsize>, usize)>);

impl LoadShare {
    /// The number of commands that this share counts.
    pub(in crate::engine) fn commands(&self) -> usize {
        self.0.as_ref().map_or(0, |(_, commands)| *commands)
    }
}

impl Drop for LoadShare {
    fn drop(&mut self) {
        if let Some((all, commands)) = &self.0 {
            all.fetch_sub(*commands, Relaxed);
        }
    }
}

impl SpreadLoad {
    /// Counts a pipeline of so many commands, unless it is the rest of one that `share` counts.
    pub(in crate::engine) fn count(&self, share: &mut LoadShare, commands: usize) {
        let (all, counted) = share.0.get_or_insert_with(|| (self.commands.clone(), 0));
        all.fetch_add(commands.saturating_sub(*counted), Relaxed);
        *counted = commands.max(*counted);
    }

    /// Records the load of the other pipelines, when one whose share counts `own` commands ends.
    pub(in crate::engine) fn note_end(&self, own: usize, at: Instant) {
        let until = at + self.lock_time(own, at);
        let mut busy_until = lock(&self.busy_until);
        *busy_until = Some(until).max(*busy_until);
    }

    /// How long the locks would take of all but `own` of the commands under way, or those of a
    /// recent crowd if that is longer.
    fn lock_time(&self, own: usize, at: Instant) -> Duration {
        let current = LOCK_COST * self.commands.load(Relaxed).saturating_sub(own) as u32;
        let busy_until = lock(&self.busy_until).unwrap_or(at);
        current.max(busy_until.saturating_duration_since(at))
    }

    /// Whether a transaction is quicker than so many requests, of which each takes `commit_time`.
    pub(in crate::engine) fn favours_transaction(
        &self,
        requests: usize,
        commit_time: Option<Duration>,
        at: Instant,
    ) -> bool {
        let saved = requests.saturating_sub(Threshold::FewRuns.get()) as u32;
        saved > 0 && commit_time.is_none_or(|time| time * saved > self.lock_time(0, at))
    }

    /// Whether the pipelines besides that of `share` have so many commands that the processor is
    /// their bottleneck: their locks would take longer than the commits of a transaction.
    pub(in crate::engine) fn is_crowded(
        &self,
        share: &LoadShare,
        commit_time: Option<Duration>,
        at: Instant,
    ) -> bool {
        let cost = self.lock_time(share.commands(), at);
        commit_time.is_some_and(|time| time * (Threshold::FewRuns.get() as u32) < cost)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use world::clock::now;
    use world::testing::block_on_test;

    const NEAR: Option<Duration> = Some(Duration::from_micros(500));
    const FAR: Option<Duration> = Some(Duration::from_millis(8));

    /// The shares of so many pipelines of 16 commands.
    fn pipelines(load: &SpreadLoad, count: usize) -> Vec<LoadShare> {
        let mut shares = Vec::new();
        shares.resize_with(count, LoadShare::default);
        for share in &mut shares {
            load.count(share, 16);
            load.count(share, 8);
        }
        shares
    }

    #[test]
    fn a_crowd_of_short_pipelines_takes_transactions_only_where_commits_are_slow() {
        block_on_test(async {
            let (load, at) = (SpreadLoad::default(), now());
            let mut shares = pipelines(&load, 64);
            assert!(!load.favours_transaction(8, NEAR, at));
            assert!(load.favours_transaction(8, FAR, at) && load.favours_transaction(8, None, at));
            assert!(load.is_crowded(&shares[0], NEAR, at) && !load.is_crowded(&shares[0], FAR, at));
            shares.truncate(1);
            assert!(!load.is_crowded(&shares[0], Some(Duration::ZERO), at));
            assert!(load.favours_transaction(8, NEAR, at));
            assert!(!load.favours_transaction(Threshold::FewRuns.get(), FAR, at));
        });
    }

    #[test]
    fn the_first_client_of_a_crowd_to_return_still_counts_as_one_of_it() {
        block_on_test(async {
            let (load, ended) = (SpreadLoad::default(), now());
            for share in pipelines(&load, 64) {
                load.note_end(share.commands(), ended);
            }
            let first = pipelines(&load, 1);
            let [soon, late] = [5, 25].map(|ms| ended + Duration::from_millis(ms));
            assert!(load.is_crowded(&first[0], NEAR, soon));
            assert!(!load.favours_transaction(8, NEAR, soon));
            assert!(load.favours_transaction(8, NEAR, late));
            load.note_end(first[0].commands(), late);
            assert!(!load.is_crowded(&first[0], Some(Duration::ZERO), late));
        });
    }
}
