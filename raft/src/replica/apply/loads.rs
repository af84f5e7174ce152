//! Loads cold pieces of the state on other threads, for queries and for entries.

use crate::store::{Cold, Store};
use futures_util::future::join_all;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use tokio::sync::Semaphore;
use world::disk::Disk;

/// Jobs of one [`Loader`] that run at a time.
const MAX_LOADS: usize = 32;
/// Work that misses the blocks behind some that it has waited for is taken for a range or a long
/// value. So many bytes are then loaded ahead, and twice as many each time, up to [`MAX_AHEAD`].
const AHEAD: u64 = 64 << 10;
const MAX_AHEAD: u64 = 1 << 20;

/// What one query or entry has waited for. Each wait is a *round*.
#[derive(Default)]
pub(crate) struct Misses {
    /// Each with the bytes that were loaded ahead.
    loaded: BTreeMap<Cold, u64>,
    pub(super) rounds: usize,
    /// The rounds that have missed only what was loaded before, and so did not stay in the caches.
    pub(super) repeated_rounds: usize,
}

impl Misses {
    /// Takes in a round. Returns its pieces, each with the bytes to load ahead.
    pub(super) fn next_round(&mut self, missed: BTreeSet<Cold>) -> Vec<(Cold, u64)> {
        let is_repeated = missed.iter().all(|cold| self.loaded.contains_key(cold));
        self.rounds += 1;
        self.repeated_rounds += usize::from(is_repeated);
        let with_ahead = |cold: Cold| match self.loaded.range(..cold).next_back() {
            Some((earlier, ahead)) if cold.follows(*earlier, ahead + AHEAD) => {
                (cold, (2 * ahead).clamp(AHEAD, MAX_AHEAD))
            }
            _ => (cold, 0),
        };
        let pieces = Vec::from_iter(missed.into_iter().map(with_ahead));
        self.loaded.extend(pieces.iter().copied());
        pieces
    }
}

/// Runs loads in the order in which they were asked for, [`MAX_LOADS`] at a time.
pub(super) struct Loader {
    disk: Disk,
    turns: Arc<Semaphore>,
}

impl Loader {
    pub(super) fn new(disk: &Disk) -> Loader {
        Loader {
            disk: disk.clone(),
            turns: Arc::new(Semaphore::new(MAX_LOADS)),
        }
    }

    /// Brings pieces into the caches, side by side. There is at least one.
    pub(super) fn load(
        &self,
        store: &Store,
        pieces: &[(Cold, u64)],
    ) -> impl Future<Output = ()> + use<> {
        let job = |some: &[(Cold, u64)]| {
            let loads = some.iter().map(|(cold, ahead)| store.loader(*cold, *ahead));
            let (loads, measures) = (Vec::from_iter(loads), store.measures().clone());
            let (disk, turns) = (self.disk.clone(), self.turns.clone());
            async move {
                let _turn = turns.acquire().await;
                let work = move || loads.into_iter().for_each(|load| load());
                let took = disk.read_job(work).await;
                measures.load_micros.add(took.as_micros() as u64);
            }
        };
        let jobs = Vec::from_iter(pieces.chunks(pieces.len().div_ceil(MAX_LOADS)).map(job));
        async move { drop(join_all(jobs).await) }
    }
}
