//! The follower's side of a snapshot transfer.

use super::old_state;
use crate::replica::apply::events::Apply;
use crate::replica::consensus::events::Internal;
use crate::replica::net::wire::{Answer, Offer};
use crate::replica::shared::Shared;
use crate::store::{Install, StoreError};
use bytes::Bytes;
use raft_protocol::{DiskId, Index};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Mutex, OwnedMutexGuard, oneshot};
use world::clock::{Instant, now, sleep, timeout};
use world::net::Hello;
use world::sync::lock;

/// A transfer is abandoned, and its files removed, when nothing has arrived for this long. That is
/// longer than the sender keeps trying.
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
    density: Density,
    install: Install,
    /// When the sender was last heard from.
    heard: Instant,
}

/// The receiver. It handles one transfer at a time; a new one replaces the old one.
#[derive(Clone, Default)]
pub(crate) struct Receiver {
    incoming: Arc<Mutex<Option<Incoming>>>,
    density: Density,
}

/// The share of a snapshot's bytes that its runs take of the disk, as the last transfer that did
/// not fit has shown. With compression nothing else tells it in advance.
#[derive(Clone, Default)]
struct Density(Arc<std::sync::Mutex<f64>>);

impl Density {
    /// The bytes of disk that a snapshot of so many chunks is expected to need. All members cut
    /// snapshots into chunks of the same length.
    fn bytes(&self, shared: &Shared, chunks: u64) -> u64 {
        let store = &shared.options.store;
        let length = chunks
            .saturating_sub(1)
            .saturating_mul(store.chunk_bytes as u64);
        match store.compress {
            true => (length as f64 * *lock(&self.0)) as u64,
            false => length,
        }
    }

    fn learn(&self, density: f64) {
        *lock(&self.0) = density;
    }

    /// Lowers the estimate. It is of the first chunks only, and must not refuse a snapshot forever.
    fn doubt(&self) {
        *lock(&self.0) *= 0.98;
    }
}

impl Receiver {
    /// Answers [`Call::Offer`].
    pub(crate) async fn offer(&self, shared: &Arc<Shared>, peer: &Hello, offer: Offer) -> Answer {
        let Offer {
            term,
            stamp,
            snapshot,
            chunks,
        } = offer;
        let mut incoming = self.incoming.clone().lock_owned().await;
        let (reply, accepted) = oneshot::channel();
        let index = stamp.index;
        shared.raft.notify(Internal::Offered {
            from: peer.node,
            term,
            meta: stamp.meta(),
            reply,
        });
        if accepted.await != Ok(true) {
            world::mark!("snapshot: an offer is not wanted");
            let applied = shared.apply.applied();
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
        let bytes = self.density.bytes(shared, chunks);
        shared.apply.send(Apply::Install {
            stamp,
            bytes,
            reply,
        });
        let install = match install.await {
            Ok(Ok(install)) => install,
            Ok(Err(error)) => {
                self.density.doubt();
                return refused(shared, index, bytes, error).await;
            }
            Err(_) => return Answer::Refused("shutting down".into()),
        };
        *incoming = Some(Incoming {
            from: peer.disk,
            snapshot,
            chunks,
            density: self.density.clone(),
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
    pub(crate) async fn chunk(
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
        world::sync::spawn(async move {
            let (stopped, step) = (shared.clone(), step(&shared, incoming, index, chunk));
            tokio::select! {
                biased;
                () = stopped.lifecycle.stopped() => Answer::Refused("shutting down".into()),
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
        world::sync::spawn(async move {
            loop {
                tokio::select! {
                    biased;
                    () = shared.lifecycle.stopped() => return,
                    () = sleep(LOOK) => {}
                }
                let mut incoming = incoming.lock().await;
                match incoming.as_ref() {
                    Some(known) if known.snapshot == snapshot => {
                        let applied = shared.apply.applied();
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

/// The answer when a snapshot (its index, and its bytes on disk) cannot be stored. If that is for
/// lack of space, the old state may have to make way.
async fn refused(shared: &Arc<Shared>, index: Index, bytes: u64, error: StoreError) -> Answer {
    if error.is_full() {
        old_state::make_way(shared, index, bytes).await;
        note_outgrown(shared, index, bytes);
    }
    Answer::Refused(error.to_string())
}

/// Tells the operator of a snapshot at `index` with `bytes` bytes that did not fit, unless this
/// replica ends to make way for it.
fn note_outgrown(shared: &Shared, index: Index, bytes: u64) {
    if shared.lifecycle.is_stopping() {
        return;
    }
    let applied = shared.apply.applied();
    if let Some(advice) = shared.transfers.note_no_space(index, bytes, applied) {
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
    let (chunks, density) = (known.chunks, known.density.clone());
    let failed = async |error: StoreError, seen: f64| {
        if error.is_full() {
            density.learn(seen);
        }
        refused(shared, index, density.bytes(shared, chunks), error).await
    };
    if let Some((number, data)) = chunk {
        let add = move || match known.install.add(number, &data) {
            Ok(()) => Ok(known),
            Err(error) => Err((error, known.install.density())),
        };
        let _running = shared.vitals.job();
        known = match shared.disk.job(add).await {
            Ok(known) => known,
            Err((error, seen)) => {
                tracing::warn!(%error, "cannot store a snapshot chunk");
                return failed(error, seen).await;
            }
        };
        known.heard = now();
    }
    if known.install.next() < known.chunks {
        let next = known.install.next();
        *incoming = Some(known);
        return Answer::Want(next);
    }
    let seen = known.install.density();
    let finished = shared.disk.job(move || known.install.finish()).await;
    match finished {
        Ok(installed) => {
            shared.apply.send(Apply::Filled(installed));
        }
        Err(error) => {
            tracing::warn!(%error, "cannot use a received snapshot");
            return failed(error, seen).await;
        }
    }
    let switched = async {
        let mut seen = 0;
        loop {
            let applied = shared.apply.applied();
            if applied >= index {
                return Answer::Installed(applied);
            }
            seen = shared.version.changed(seen).await;
        }
    };
    let late = |_| Answer::Refused("installing the snapshot takes long".into());
    timeout(SWITCH, switched).await.unwrap_or_else(late)
}
