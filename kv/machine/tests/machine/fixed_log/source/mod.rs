//! The source of a fixed log. A release keeps the two files that [`record`] writes.

mod backups;
mod caches;
mod clients;
mod indexes;
mod large;
mod moves;
mod recorder;
mod redis;
mod requests;
mod txn_batches;

pub use redis::GROUP as REDIS_GROUP;

use kv_redis::level::NEWEST;
use recorder::Recorder;

/// The source still yields a log, which does the same again on new groups. It is left in the
/// directory `tmp` of the build.
#[test]
fn record() {
    let log = &mut Recorder::default();
    redis::record(log);
    clients::record(log);
    backups::record(log);
    moves::record(log);
    large::record(log);
    caches::record(log);
    txn_batches::record(log);
    indexes::record(log);
    log.check_replay();
    log.save(&format!("{}/level-{NEWEST}", env!("CARGO_TARGET_TMPDIR")));
}
