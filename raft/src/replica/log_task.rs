//! The log task: writes and syncs the log.
//!
//! One write is in flight at a time. Writes that arrive meanwhile become the next batch and share a
//! sync (group commit). Maintenance of the log runs beside the writes, one piece at a time.

pub(super) mod handle;

use crate::log::{Batch, Finished, Log, LogError};
use crate::replica::apply::events::Apply;
use crate::replica::consensus::events::Internal;
use crate::replica::error::Fatal;
use crate::replica::shared::Shared;
use crate::replica::trace;
use raft_protocol::{SnapshotMeta, Write};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};
use world::clock::{Alarm, Instant, now};
use world::net::BoxFuture;

/// After this long without a write, an empty batch is appended; see [`Log::seal`].
const IDLE: Duration = Duration::from_secs(1);
/// Space that a batch needs besides its entries: for the headers of a new segment, and for what is
/// flushed meanwhile.
const BESIDE: u64 = 128 << 10;
/// A batch takes no further write when it has this many bytes of entries.
const MAX_BATCH_BYTES: usize = 4 << 20;

/// Work for the log, done in the order in which it was sent. The core bounds the queue: by the
/// uncommitted bytes of a leader, and by the append window of a follower.
pub(crate) enum LogOp {
    /// Append entries, or begin a new log after a snapshot. Reported with [`Internal::Persisted`].
    Write(Write),
    /// Remove segments that end at or before this base.
    Purge(SnapshotMeta),
    /// Time a sync, although there is nothing to write.
    Probe,
}

/// Runs until the Raft task drops its end of `ops`, or the disk fails.
pub(crate) async fn run(
    shared: Arc<Shared>,
    mut log: Log,
    mut ops: mpsc::UnboundedReceiver<LogOp>,
) -> Result<(), Fatal> {
    let mut pending: Option<LogOp> = None;
    // The last record of the previous run may not be proven durable yet. `Log::seal` does nothing
    // if it is.
    let (mut seal_at, mut alarm) = (Some(now() + IDLE), Alarm::default());
    // Polled by this task, not spawned, so that aborting the task ends the maintenance too.
    let mut maintenance: Option<BoxFuture<Result<Finished, LogError>>> = None;
    loop {
        if maintenance.is_none()
            && let Some(due) = log.maintenance()
        {
            let disk = shared.disk.clone();
            maintenance = Some(Box::pin(async move { disk.job(move || due.run()).await }));
        }
        let op = tokio::select! {
            biased;
            finished = running(&mut maintenance) => {
                maintenance = None;
                log.finished(finished)?;
                continue;
            }
            op = next(&mut pending, &mut ops) => op,
            () = alarm.by(seal_at.unwrap_or_else(now)), if seal_at.is_some() => {
                if seal_at.take_if(|at| now() >= *at).is_some() {
                    log = job(&shared, log, Log::seal).await?;
                }
                continue;
            }
        };
        match op {
            None => {
                if let Some(maintenance) = maintenance {
                    maintenance.await?;
                }
                return Ok(());
            }
            Some(LogOp::Purge(base)) => {
                log = job(&shared, log, move |log| log.purge(&base)).await?;
            }
            Some(LogOp::Probe) => log = timed(&shared, log, 0, Log::probe).await?,
            Some(LogOp::Write(write)) if write.reset.is_some() => {
                log = reset(&shared, log, write).await?;
                seal_at = Some(now() + IDLE);
            }
            Some(LogOp::Write(first)) => {
                let (batch, number) = gather(first, &mut ops, &mut pending);
                let (began, bytes) = (now(), entry_bytes(&batch));
                if shared.space.is_short() {
                    make_room(&shared, &batch).await?;
                }
                log = timed(&shared, log, bytes, move |log| log.append(&batch)).await?;
                shared.raft.notify(Internal::Persisted(number));
                trace::logged(shared.site, number, &log);
                measure(&shared, began, bytes);
                if log.prepare_due() && pending.is_none() && ops.is_empty() {
                    log = job(&shared, log, Log::prepare).await?;
                }
                seal_at = Some(now() + IDLE);
            }
        }
    }
}

/// Puts `first`, and the writes already in the queue, into one batch. Returns it with the number of
/// its last write. A queued operation that cannot join the batch is left in `pending`.
fn gather(
    first: Write,
    ops: &mut mpsc::UnboundedReceiver<LogOp>,
    pending: &mut Option<LogOp>,
) -> (Batch, u64) {
    let mut number = first.number;
    let mut bytes = size(&first);
    let mut batch = Batch {
        hard_state: first.hard_state,
        commit: first.commit,
        runs: Vec::new(),
    };
    push(&mut batch, first);
    while bytes < MAX_BATCH_BYTES {
        match ops.try_recv() {
            Ok(LogOp::Write(write)) if write.reset.is_none() => {
                world::mark!("log: several writes share a sync");
                number = write.number;
                bytes += size(&write);
                batch.hard_state = write.hard_state;
                batch.commit = write.commit;
                push(&mut batch, write);
            }
            Ok(other) => {
                *pending = Some(other);
                break;
            }
            Err(_) => break,
        }
    }
    (batch, number)
}

/// The next operation; `None` when the queue is closed and empty. Cancellation-safe.
async fn next(
    pending: &mut Option<LogOp>,
    ops: &mut mpsc::UnboundedReceiver<LogOp>,
) -> Option<LogOp> {
    match pending.take() {
        Some(op) => Some(op),
        None => ops.recv().await,
    }
}

/// The end of the running maintenance; never resolves if there is none.
async fn running(
    maintenance: &mut Option<BoxFuture<Result<Finished, LogError>>>,
) -> Result<Finished, LogError> {
    match maintenance {
        Some(maintenance) => maintenance.await,
        None => std::future::pending().await,
    }
}

/// Takes in a batch that is synced now.
fn measure(shared: &Shared, began: Instant, bytes: u64) {
    let (measures, took) = (&shared.measures, began.elapsed());
    measures.log_syncs.observe(took);
    measures.log_bytes.add(bytes);
    (shared.log).note_record(bytes, shared.options.flush_log_bytes / 8);
    measures.spikes.note("log-sync", took);
}

/// Bytes of the entries of a batch.
fn entry_bytes(batch: &Batch) -> u64 {
    batch.runs.iter().flatten().map(|e| e.size() as u64).sum()
}

/// Bytes of the entries of a write.
fn size(write: &Write) -> usize {
    write.entries.iter().map(|e| e.size()).sum()
}

/// Adds the entries of a write behind those of the batch. A write that replaces a suffix begins a
/// new run.
fn push(batch: &mut Batch, write: Write) {
    if write.entries.is_empty() {
        return;
    }
    match batch.runs.last_mut() {
        Some(run) if run.last().map(|e| e.index + 1) == write.entries.first().map(|e| e.index) => {
            run.extend(write.entries);
        }
        _ => batch.runs.push(write.entries),
    }
}

/// Replaces state and log by a received snapshot. All earlier writes are durable at this point.
///
/// First `CURRENT` is switched to the new state, then the log is reset to begin after it. After a
/// crash between the two, opening the log resets it.
async fn reset(shared: &Arc<Shared>, log: Log, write: Write) -> Result<Log, Fatal> {
    let Some(meta) = write.reset else {
        return Ok(log);
    };
    let (reply, switched) = oneshot::channel();
    shared.apply.send(Apply::Switch {
        meta: meta.clone(),
        reply,
    });
    if switched.await.is_err() {
        // The apply task has failed. Its error ends the replica, and this task with it. Until then,
        // no later write may reach the log, since that was not reset.
        return std::future::pending().await;
    }
    let (hard_state, entries) = (write.hard_state, write.entries);
    let log = job(shared, log, move |log| {
        log.reset(hard_state, &meta, &entries)
    })
    .await?;
    shared.raft.notify(Internal::Persisted(write.number));
    trace::logged(shared.site, write.number, &log);
    Ok(log)
}

/// Waits for space if the disk has too little for a batch: a copy of the state may take it, and a
/// failed write would stop the server. Copies leave some space for the log, but less than a large
/// batch takes.
async fn make_room(shared: &Arc<Shared>, batch: &Batch) -> Result<(), Fatal> {
    let needed = entry_bytes(batch) + BESIDE;
    let running = shared.vitals.job();
    let free = shared.space.ledger.refresh().await;
    drop(running);
    if free.map_err(LogError::from)? >= needed {
        return Ok(());
    }
    world::mark!("log: a batch waits for the space of a copy of the state");
    let (reply, done) = oneshot::channel();
    shared.apply.send(Apply::MakeRoom(reply));
    // Without an answer the apply task has failed, and its error ends the replica.
    let _ = done.await;
    Ok(())
}

/// Does blocking work on the log.
async fn job(
    shared: &Arc<Shared>,
    log: Log,
    work: impl FnOnce(&mut Log) -> Result<(), LogError> + Send + 'static,
) -> Result<Log, Fatal> {
    Ok(on_disk(shared, log, work).await?.0)
}

/// The same for one sync of `bytes` bytes, by which the disk is judged.
async fn timed(
    shared: &Arc<Shared>,
    log: Log,
    bytes: u64,
    work: impl FnOnce(&mut Log) -> Result<(), LogError> + Send + 'static,
) -> Result<Log, Fatal> {
    let (log, took) = on_disk(shared, log, work).await?;
    shared.vitals.synced(took, bytes);
    Ok(log)
}

/// Runs the work, then publishes the size of the log. Also returns how long the disk took.
async fn on_disk(
    shared: &Arc<Shared>,
    mut log: Log,
    work: impl FnOnce(&mut Log) -> Result<(), LogError> + Send + 'static,
) -> Result<(Log, Duration), Fatal> {
    let (base, _running) = (log.base_index(), shared.vitals.job());
    let (log, took) = (shared.disk.timed_job(move || work(&mut log).map(|()| log))).await;
    let log = log?;
    if log.base_index() != base {
        let index = log.base_index();
        world::observe(shared.site, world::Event::Purge { index });
    }
    shared.log.publish(log.bytes());
    Ok((log, took))
}

#[cfg(test)]
mod tests;
