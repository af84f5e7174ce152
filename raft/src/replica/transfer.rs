//! Snapshot transfers between members: the sender of the leader, and the receiver of a follower.
//!
//! A snapshot is sent in chunks, over a connection of its own. Each answer says which chunk the
//! receiver wants next, so an interrupted transfer resumes where it stopped. The sender's disk and
//! the id of the snapshot identify a transfer.

use super::CHANNEL;
use super::old_state;
use super::shared::{Apply, Internal, Shared};
use super::wire::{Answer, Call, Offer, decode, encode};
use crate::store::{Cursor, Install, Snapshot, StoreError};
use bytes::Bytes;
use raft_protocol::{DiskId, Index, NodeId, Term};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::sync::{Mutex, OwnedMutexGuard, oneshot};
use world::clock::{Instant, now, sleep, timeout};
use world::net::{Hello, Link};
use world::sync::lock;

/// Deadline of one call: of the first one, and the longest. It doubles with each call in a row that
/// fails. A lost answer costs only the first deadline. Installing the last chunk may take the
/// longest one; the receiver continues with that after the call has timed out, and the next offer
/// gets the result.
const DEADLINE: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(20));
/// The sender gives up after this many calls in a row without an answer (two and a half minutes).
const MAX_FAILURES: u32 = 10;
/// Pause after a call without an answer.
const RETRY: Duration = Duration::from_millis(200);

/// Sends a snapshot to follower `to` in a task of its own, and reports the end to the Raft task.
/// `term` is the one in which this node leads.
pub(super) fn send(
    shared: Arc<Shared>,
    to: NodeId,
    term: Term,
    link: Option<Link>,
    snapshot: Arc<Snapshot>,
) {
    tokio::spawn(async move {
        let installed = match link {
            Some(link) => {
                tokio::select! {
                    biased;
                    () = shared.stopped() => None,
                    installed = transfer(&shared, to, term, &link, &snapshot) => installed,
                }
            }
            None => None,
        };
        shared.notify(Internal::SnapshotSent {
            to,
            term,
            installed,
        });
        // Dropping the last reference removes the file, which blocks.
        let disk = shared.disk.clone();
        disk.job(move || drop(snapshot)).await;
    });
}

/// Offers the snapshot, then sends the chunks that the follower asks for. Returns the index that
/// the follower has applied in the end, or `None` if it did not take the snapshot.
async fn transfer(
    shared: &Arc<Shared>,
    to: NodeId,
    term: Term,
    link: &Link,
    snapshot: &Arc<Snapshot>,
) -> Option<Index> {
    tracing::info!(
        to,
        index = snapshot.stamp.index,
        bytes = snapshot.bytes,
        "sending a snapshot"
    );
    let offer = Offer {
        term,
        stamp: snapshot.stamp.clone(),
        snapshot: snapshot.id,
        chunks: snapshot.chunks,
    };
    let offer = encode(&offer.call());
    let (mut failures, mut next) = (0, offer.clone());
    let mut cursor = Cursor::default();
    loop {
        if lock(&shared.view).status.term != term {
            world::mark!("snapshot: its sender is deposed");
            return None; // The new leader sends a snapshot if it is still needed.
        }
        match call(shared, link, next, failures).await {
            Ok(Answer::Want(number)) => {
                failures = 0;
                (next, cursor) = chunk(shared, snapshot, number, cursor).await?;
            }
            Ok(Answer::Installed(index)) => return Some(index),
            Ok(other) => {
                let reason = match other {
                    Answer::Refused(reason) => reason,
                    _ => "the receiver is of another version".to_owned(),
                };
                tracing::info!(to, reason, "snapshot not taken");
                return None;
            }
            Err(reason) => {
                failures += 1;
                if failures >= MAX_FAILURES {
                    tracing::info!(to, %reason, "gave up sending a snapshot");
                    return None;
                }
                // The answer to an offer says which chunk is wanted next.
                next = offer.clone();
                sleep(RETRY).await;
            }
        }
    }
}

/// One call, after `failures` in a row without an answer.
async fn call(
    shared: &Shared,
    link: &Link,
    request: Bytes,
    failures: u32,
) -> Result<Answer, String> {
    let deadline = DEADLINE.1.min(DEADLINE.0 * (1 << failures.min(8)));
    let answer = link.call(CHANNEL, request, deadline).await;
    let body = answer.map_err(|error| error.to_string())?;
    *lock(&shared.receiver_heard) = Some(now());
    decode::<Answer>(&body)
}

/// The call with chunk `number`, and the cursor behind it; `None` if that cannot be read.
///
/// An error of the state file ends this replica. After a failed read redb refuses all later ones,
/// and a damaged page stays so. No transfer would succeed again, and if the group needs one to
/// commit, nothing else would read the file and notice.
async fn chunk(
    shared: &Shared,
    snapshot: &Arc<Snapshot>,
    number: u64,
    mut cursor: Cursor,
) -> Option<(Bytes, Cursor)> {
    let from = snapshot.clone();
    let read = move || {
        let data = from.chunk(number, &mut cursor)?;
        Ok::<_, StoreError>((data, cursor))
    };
    match shared.disk.job(read).await {
        Ok((data, cursor)) => {
            let chunk = Call::Chunk {
                snapshot: snapshot.id,
                number,
                data,
            };
            Some((encode(&chunk), cursor))
        }
        Err(error) if error.is_full() => {
            tracing::info!(%error, "a transfer ends");
            None
        }
        // The number is the receiver's choice, and a wrong one says nothing about this disk.
        Err(error) if snapshot.is_direct() && number < snapshot.chunks => {
            shared.fail(error.into());
            None
        }
        Err(error) => {
            tracing::error!(%error, "a snapshot cannot be read");
            None
        }
    }
}

/// A transfer is abandoned, and its file removed, when nothing has arrived for this long. That is
/// longer than the sender keeps trying. The file must not stay: while it exists, the store rewrites
/// no state file.
const ABANDONED: Duration = Duration::from_secs(300);
/// How often the receiver checks whether a transfer is still useful.
const LOOK: Duration = Duration::from_secs(5);
/// How long a complete snapshot may take to become the state. No other transfer starts in this
/// time.
const SWITCH: Duration = Duration::from_secs(60);

/// A transfer that is being received.
struct Incoming {
    /// The sender's disk.
    from: DiskId,
    /// Id of the snapshot there.
    snapshot: u128,
    /// Number of chunks.
    chunks: u64,
    install: Install,
    /// When the sender was last heard from.
    heard: Instant,
}

/// The receiver. It handles one transfer at a time; a new one replaces the old one.
#[derive(Clone, Default)]
pub(super) struct Receiver {
    incoming: Arc<Mutex<Option<Incoming>>>,
}

impl Receiver {
    /// Answers [`Call::Offer`].
    pub(super) async fn offer(&self, shared: &Arc<Shared>, peer: &Hello, offer: Offer) -> Answer {
        let Offer {
            term,
            stamp,
            snapshot,
            chunks,
        } = offer;
        let mut incoming = self.incoming.clone().lock_owned().await;
        let (reply, accepted) = oneshot::channel();
        let index = stamp.index;
        shared.notify(Internal::Offered {
            from: peer.node,
            term,
            meta: stamp.meta(),
            reply,
        });
        if accepted.await != Ok(true) {
            world::mark!("snapshot: an offer is not wanted");
            let applied = shared.applied.load(Ordering::Relaxed);
            if applied >= index {
                return Answer::Installed(applied);
            }
            return Answer::Refused("not wanted".into());
        }
        if let Some(known) = incoming.as_mut()
            && (known.from, known.snapshot) == (peer.disk, snapshot)
        {
            world::mark!("snapshot: a transfer resumes");
            known.heard = now();
            return Answer::Want(known.install.next());
        }
        if let Some(old) = incoming.take() {
            world::mark!("snapshot: a transfer is replaced by another");
            shared.disk.job(move || drop(old)).await;
        }
        let (reply, install) = oneshot::channel();
        let bytes = length(shared, chunks);
        let _ = shared.apply.send(Apply::Install {
            stamp,
            bytes,
            reply,
        });
        let install = match install.await {
            Ok(Ok(install)) => install,
            Ok(Err(error)) => return refused(shared, (index, chunks), error).await,
            Err(_) => return Answer::Refused("shutting down".into()),
        };
        *incoming = Some(Incoming {
            from: peer.disk,
            snapshot,
            chunks,
            install,
            heard: now(),
        });
        self.watch(shared.clone(), snapshot);
        if chunks > 0 {
            return Answer::Want(0);
        }
        self.step(shared, incoming, index, None).await
    }

    /// Answers [`Call::Chunk`].
    pub(super) async fn chunk(
        &self,
        shared: &Arc<Shared>,
        peer: &Hello,
        snapshot: u128,
        number: u64,
        data: Bytes,
    ) -> Answer {
        let incoming = self.incoming.clone().lock_owned().await;
        let index = match incoming.as_ref() {
            Some(known) if (known.from, known.snapshot) == (peer.disk, snapshot) => {
                if known.install.next() != number {
                    return Answer::Want(known.install.next());
                }
                known.install.stamp.index
            }
            _ => return Answer::Refused("no such transfer: offer it again".into()),
        };
        let chunk = Some((number, data));
        self.step(shared, incoming, index, chunk).await
    }

    /// Runs [`step`] in a task of its own. The call that it serves is dropped with its connection
    /// or at its deadline, and the received data must not be lost then.
    async fn step(
        &self,
        shared: &Arc<Shared>,
        incoming: OwnedMutexGuard<Option<Incoming>>,
        index: Index,
        chunk: Option<(u64, Bytes)>,
    ) -> Answer {
        let shared = shared.clone();
        tokio::spawn(async move {
            let (stopped, step) = (shared.clone(), step(&shared, incoming, index, chunk));
            tokio::select! {
                biased;
                () = stopped.stopped() => Answer::Refused("shutting down".into()),
                answer = step => answer,
            }
        })
        .await
        .unwrap_or_else(|error| Answer::Refused(error.to_string()))
    }

    /// Drops the transfer when its sender has given up, or when the log has brought this member
    /// past it.
    fn watch(&self, shared: Arc<Shared>, snapshot: u128) {
        let incoming = self.incoming.clone();
        tokio::spawn(async move {
            loop {
                tokio::select! {
                    biased;
                    () = shared.stopped() => return,
                    () = sleep(LOOK) => {}
                }
                let mut incoming = incoming.lock().await;
                match incoming.as_ref() {
                    Some(known) if known.snapshot == snapshot => {
                        let applied = shared.applied.load(Ordering::Relaxed);
                        let overtaken = applied >= known.install.stamp.index;
                        if overtaken || known.heard.elapsed() >= ABANDONED {
                            let old = incoming.take();
                            return shared.disk.job(move || drop(old)).await;
                        }
                    }
                    _ => return,
                }
            }
        });
    }
}

/// Least length of a snapshot in bytes: all members cut them into chunks of the same length.
fn length(shared: &Shared, chunks: u64) -> u64 {
    let chunk_bytes = shared.options.store.chunk_bytes as u64;
    chunks.saturating_sub(1).saturating_mul(chunk_bytes)
}

/// The answer when a snapshot (its index and number of chunks) cannot be stored. If that is for
/// lack of space, the old state may have to make way.
async fn refused(shared: &Arc<Shared>, (index, chunks): (Index, u64), error: StoreError) -> Answer {
    if error.is_full() {
        old_state::make_way(shared, index, length(shared, chunks)).await;
        note_outgrown(shared, (index, length(shared, chunks)));
    }
    Answer::Refused(error.to_string())
}

/// Tells the operator of a snapshot (its index and bytes) that did not fit, unless this replica
/// ends to make way for it.
fn note_outgrown(shared: &Shared, snapshot: (Index, u64)) {
    if shared.is_stopping() {
        return;
    }
    let applied = shared.applied.load(Ordering::Relaxed);
    let mut outgrown = lock(&shared.outgrown);
    if outgrown.refused(snapshot, applied, now())
        && let Some(advice) = outgrown.advice(applied)
    {
        let (group, node) = (shared.site.group, shared.site.node);
        tracing::warn!(group, node, "this member stores no writes: {advice}");
    }
}

/// Adds a chunk. After the last one, makes the snapshot durable, and waits until it is the state of
/// this member. The guard is held for all that time, so that no other transfer begins.
async fn step(
    shared: &Arc<Shared>,
    mut incoming: OwnedMutexGuard<Option<Incoming>>,
    index: Index,
    chunk: Option<(u64, Bytes)>,
) -> Answer {
    let Some(mut known) = incoming.take() else {
        return Answer::Refused("no such transfer: offer it again".into());
    };
    let chunks = known.chunks;
    if let Some((number, data)) = chunk {
        let add = move || known.install.add(number, &data).map(|()| known);
        known = match shared.disk.job(add).await {
            Ok(known) => known,
            Err(error) => {
                tracing::warn!(%error, "cannot store a snapshot chunk");
                return refused(shared, (index, chunks), error).await;
            }
        };
        known.heard = now();
    }
    if known.install.next() < known.chunks {
        let next = known.install.next();
        *incoming = Some(known);
        return Answer::Want(next);
    }
    let finished = shared.disk.job(move || known.install.finish()).await;
    match finished {
        Ok(installed) => {
            let _ = shared.apply.send(Apply::Filled(installed));
        }
        Err(error) => {
            tracing::warn!(%error, "cannot use a received snapshot");
            return refused(shared, (index, chunks), error).await;
        }
    }
    let switched = async {
        let mut seen = 0;
        loop {
            let applied = shared.applied.load(Ordering::Relaxed);
            if applied >= index {
                return Answer::Installed(applied);
            }
            seen = shared.changed(seen).await;
        }
    };
    let late = |_| Answer::Refused("installing the snapshot takes long".into());
    timeout(SWITCH, switched).await.unwrap_or_else(late)
}

#[cfg(test)]
#[path = "transfer_tests.rs"]
mod tests;
