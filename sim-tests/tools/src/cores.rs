//! Jobs on all cores.

use std::sync::Mutex;
use world::sync::lock;

/// The results of a job for each item, in any order. Errors: the first of a job.
pub(crate) fn on_all_cores<T, R: Send>(
    items: impl Iterator<Item = T> + Send,
    job: impl Fn(T) -> Result<R, String> + Sync,
) -> Result<Vec<R>, String> {
    let items = Mutex::new(items);
    let next = || lock(&items).next();
    let work = || Vec::from_iter(std::iter::from_fn(next).map(&job));
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    std::thread::scope(|scope| {
        let workers = Vec::from_iter((0..cores).map(|_| scope.spawn(work)));
        let ended = workers.into_iter().map(|worker| worker.join());
        ended.flat_map(|all| all.expect("no job panics")).collect()
    })
}
