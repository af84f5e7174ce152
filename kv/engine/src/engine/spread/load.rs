//! Decides whether a spread pipeline gains by a transaction, or by going in lockstep with others.
//!
//! A transaction saves round trips, but its locks cost processor time for each command. The runs of
//! many pipelines share their entries, and cost little of it. So the choice depends on the time of
//! a round trip, and on how many commands the server's spread pipelines have under way.

use kv_thresholds::Threshold;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use world::clock::Duration;

/// About how much more processor time a command takes in a transaction than in a shared entry.
const LOCK_COST: Duration = Duration::from_micros(20);

/// The number of commands that the spread pipelines of a server have under way, on any route.
#[derive(Clone, Default)]
pub(in crate::engine) struct SpreadLoad(Arc<AtomicUsize>);

/// One connection's part of the load of spread pipelines. It counts until it is dropped.
#[derive(Default)]
pub struct LoadShare(Option<(SpreadLoad, usize)>);

impl Drop for LoadShare {
    fn drop(&mut self) {
        if let Some((load, commands)) = &self.0 {
            load.0.fetch_sub(*commands, Relaxed);
        }
    }
}

impl SpreadLoad {
    /// Counts a pipeline of so many commands, unless it is the rest of one that `share` counts.
    pub(in crate::engine) fn count(&self, share: &mut LoadShare, commands: usize) {
        let (_, counted) = share.0.get_or_insert_with(|| (self.clone(), 0));
        self.0.fetch_add(commands.saturating_sub(*counted), Relaxed);
        *counted = commands.max(*counted);
    }

    /// Whether a transaction is quicker than so many requests, of which each takes `commit_time`.
    pub(in crate::engine) fn favours_transaction(
        &self,
        requests: usize,
        commit_time: Option<Duration>,
    ) -> bool {
        let saved = requests.saturating_sub(Threshold::FewRuns.get()) as u32;
        let cost = LOCK_COST * self.0.load(Relaxed) as u32;
        saved > 0 && commit_time.is_none_or(|time| time * saved > cost)
    }

    /// Whether the pipelines besides that of `share` have so many commands that the processor is
    /// their bottleneck: their locks would take longer than the commits of a transaction.
    pub(in crate::engine) fn is_crowded(
        &self,
        share: &LoadShare,
        commit_time: Option<Duration>,
    ) -> bool {
        let own = share.0.as_ref().map_or(0, |(_, commands)| *commands);
        let cost = LOCK_COST * self.0.load(Relaxed).saturating_sub(own) as u32;
        commit_time.is_some_and(|time| time * (Threshold::FewRuns.get() as u32) < cost)
    }
}

#[test]
fn a_crowd_of_short_pipelines_takes_transactions_only_where_commits_are_slow() {
    let (load, mut shares) = (SpreadLoad::default(), Vec::new());
    let [near, far] = [500, 8000].map(|us| Some(Duration::from_micros(us)));
    shares.resize_with(64, LoadShare::default);
    for share in &mut shares {
        load.count(share, 16);
        load.count(share, 8);
    }
    assert!(!load.favours_transaction(8, near));
    assert!(load.favours_transaction(8, far) && load.favours_transaction(8, None));
    assert!(load.is_crowded(&shares[0], near) && !load.is_crowded(&shares[0], far));
    shares.truncate(1);
    assert!(!load.is_crowded(&shares[0], Some(Duration::ZERO)));
    assert!(load.favours_transaction(8, near));
    assert!(!load.favours_transaction(Threshold::FewRuns.get(), far));
}
