//! The leader's side of a snapshot transfer.

use super::handle::Sent;
use super::window::{LONGEST, Window};
use crate::replica::consensus::events::Internal;
use crate::replica::net::wire::{Answer, Call, Offer, decode, encode};
use crate::replica::shared::Shared;
use crate::store::{Cursor, Snapshot, StoreError};
use bytes::Bytes;
use raft_protocol::{Index, NodeId, Term};
use std::sync::Arc;
use std::time::Duration;
use world::clock::{now, sleep};
use world::net::Link;

/// Time for the next answer. It doubles with each call in a row that fails, up to [`LONGEST`]. A
/// lost answer costs only this first deadline. Installing the last chunk may take the longest one;
/// the receiver continues with that after the call has timed out, and the next offer gets the
/// result.
const FIRST_DEADLINE: Duration = Duration::from_secs(1);
/// The sender gives up after this many calls in a row without an answer (two and a half minutes).
const MAX_FAILURES: u32 = 10;
/// Pause after a call without an answer.
const RETRY: Duration = Duration::from_millis(200);

/// Sends a snapshot to follower `to` in a task of its own, and reports the end to the Raft task.
/// `term` is the one in which this node leads.
pub(crate) fn start(
    shared: Arc<Shared>,
    to: NodeId,
    term: Term,
    link: Option<Link>,
    snapshot: Arc<Snapshot>,
) {
    world::sync::spawn(async move {
        let installed = match link {
            Some(link) => {
                tokio::select! {
                    biased;
                    () = shared.lifecycle.stopped() => None,
                    installed = transfer(&shared, to, term, &link, &snapshot) => installed,
                }
            }
            None => None,
        };
        shared.raft.notify(Internal::SnapshotSent {
            to,
            term,
            installed,
        });
        // Dropping the last reference may remove files, which blocks.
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
    let (mut failures, mut window, mut began) = (0, Window::new(link), None);
    window.offer(offer.clone());
    loop {
        if shared.raft.term() != term {
            world::mark!("snapshot: its sender is deposed");
            return None; // The new leader sends a snapshot if it is still needed.
        }
        let deadline = LONGEST.min(FIRST_DEADLINE * (1 << failures.min(8)));
        let answer = window.answer(deadline).await.and_then(|body| {
            shared.transfers.note_answer();
            decode::<Answer>(&body)
        });
        match answer {
            Ok(Answer::Want(number)) if is_outdated(shared, snapshot, number) => {
                tracing::info!(
                    to,
                    "a transfer ends: a new snapshot is shorter than its rest"
                );
                return None;
            }
            Ok(Answer::Want(number)) => {
                failures = 0;
                let sent = Sent {
                    chunks: number,
                    all_chunks: snapshot.chunks,
                    bytes: snapshot.bytes,
                    began: *began.get_or_insert((now(), number)),
                    heard: now(),
                };
                shared.transfers.note_sent(to, sent);
                window.wanted(number);
                while let Some((number, cursor)) = window.fill(snapshot.chunks) {
                    let (bytes, next) = chunk(shared, snapshot, number, cursor).await?;
                    window.add(bytes, next);
                }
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
                sleep(RETRY).await;
                window.offer(offer.clone());
            }
        }
    }
}

/// Whether the chunks from `number` on are not worth sending: the log behind the snapshot is gone,
/// so another one has to follow, and the state has shrunk to less than half of them.
fn is_outdated(shared: &Shared, snapshot: &Snapshot, number: u64) -> bool {
    let rest = snapshot.chunks.saturating_sub(number) * (snapshot.bytes / snapshot.chunks.max(1));
    shared.apply.snapshot_bytes() < rest / 2
        && shared.raft.status().base_index > snapshot.stamp.index
}

/// The call with chunk `number`, and the cursor behind it; `None` if that cannot be read.
///
/// An error of a run ends this replica. A damaged block stays so: no transfer would succeed again,
/// and if the group needs one to commit, nothing else would read the file and notice.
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
        Err(error) if number < snapshot.chunks => {
            shared.lifecycle.fail(error.into());
            None
        }
        Err(error) => {
            tracing::error!(%error, "a snapshot cannot be read");
            None
        }
    }
}

#[cfg(test)]
#[path = "send_tests.rs"]
mod tests;
