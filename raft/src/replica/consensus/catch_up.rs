//! What the Raft task does for followers that lag: it keeps the log for them, reads old entries
//! from disk, and sends snapshots when those entries are gone.

use super::Consensus;
use super::events::Internal;
use crate::log::{LogError, Place};
use crate::replica::apply::events::Apply;
use crate::replica::flow::throttle::CatchUp;
use crate::replica::log_task::LogOp;
use crate::replica::snapshot::send;
use crate::store::Snapshot;
use raft_protocol::{Entry, Fetch, Index, Input, NodeId, Role, SnapshotMeta};
use std::sync::Arc;
use std::time::Duration;
use world::clock::now;
use world::{Event, observe};

impl Consensus {
    /// The durable state covers the log through `durable`. Removes the log up to there, except for
    /// what lagging followers may still need.
    pub(super) fn compact(&mut self, durable: &SnapshotMeta) {
        self.snapshots.durable = durable.index;
        self.cut();
    }

    /// Notes the progress of the followers, at every tick. Entries that were kept for them are
    /// removed when they are not needed any more; the next flush may be far away.
    pub(super) fn follow_progress(&mut self) {
        let status = self.core.status();
        if status.role != Role::Leader {
            return;
        }
        let near = self.within_from_end(status.last_index);
        self.snapshots.progress(near, &status.matched);
        if self.snapshots.log_is_kept {
            self.cut();
        }
    }

    /// The first index such that the log from there through `last` takes about `keep_log_bytes` of
    /// the disk.
    fn within_from_end(&self, last: Index) -> Index {
        let keep = self.shared.space.within(self.shared.options.keep_log_bytes);
        let entry_bytes = keep as f64 / self.shared.log.expansion();
        self.core.within(last, entry_bytes as usize)
    }

    /// Limit for the log on disk when it is kept for followers, in bytes: half of the space that
    /// would be free without it, and less on a short disk.
    fn longest_log(&self) -> u64 {
        let shared = &self.shared;
        let used = shared.log.bytes();
        let half = shared.space.free().saturating_add(used) / 2;
        let longest = half.min(shared.options.max_kept_log_bytes);
        let within = shared.space.within(usize::MAX);
        longest.min(within as u64)
    }

    /// Slows down proposals if the log that is kept for a follower becomes long.
    pub(super) fn throttle(&mut self) {
        let log = self.shared.log.bytes() as f64;
        // A sick member would set the speed of the group.
        let is_well = |node| self.shared.ailment_of(node).is_none();
        let receives = self.snapshots.active.iter().any(|(to, _)| is_well(*to));
        let heard = self.shared.transfers.receiver_heard().filter(|_| receives);
        // After a loss of leadership, a transfer may take some time to end, but throttling ends at
        // once.
        let base = self.leads_from.map(|_| self.core.base().index);
        let catching_up = base.and_then(|base| self.snapshots.catching_up(heard, base, is_well));
        let catch_up = catching_up.map(|acknowledged| CatchUp {
            fill: log / (self.longest_log() as f64).max(1.0),
            acknowledged,
        });
        let (before, site) = (self.throttle.is_on(), self.shared.site);
        let begins = self.throttle.update(now(), catch_up);
        let slowed = self.throttle.is_on();
        self.shared.flow.set_throttled(slowed);
        if begins {
            tracing::warn!(
                group = site.group,
                node = site.node,
                "writes are slowed down: a member receives a snapshot or catches up after one, and the log kept \
                 for it has {log} bytes, half of its limit"
            );
        } else if before && !slowed {
            tracing::info!(
                group = site.group,
                node = site.node,
                "writes are no longer slowed down"
            );
        }
    }

    /// Reads entries for a follower from disk, in a task of its own.
    pub(super) fn fetch(&mut self, fetch: Fetch) {
        let (shared, reader) = (self.shared.clone(), self.reader.clone());
        let place = self.snapshots.places.remove(&fetch.to);
        world::sync::spawn(async move {
            let to = fetch.to;
            let read = shared.disk.job(move || reader.read(&fetch, place)).await;
            let (entries, place) = match read {
                Err(LogError::Io(error)) => {
                    return shared.lifecycle.fail(LogError::Io(error).into());
                }
                Err(error) => {
                    tracing::error!(%error, to, "cannot read the log for a follower: it gets a snapshot");
                    (Vec::new(), None)
                }
                Ok(read) => read,
            };
            shared.raft.notify(Internal::Fetched { to, entries, place });
        });
    }

    /// Takes in the entries that were read for a follower; none if they cannot be read any more.
    pub(super) fn fetched(&mut self, to: NodeId, entries: Vec<Entry>, place: Option<Place>) {
        match entries.is_empty() {
            true => world::mark!("log: what a follower needs is gone when it is read"),
            false => world::mark!("log: a follower is fed from the disk"),
        }
        if let Some(place) = place {
            self.snapshots.places.insert(to, place);
        }
        self.step(Input::Fetched { to, entries });
    }

    /// Removes the beginning of the log, as far as neither the state nor a follower needs it.
    fn cut(&mut self) {
        let status = self.core.status();
        let mut through = self.snapshots.durable.min(status.commit);
        let log_bytes = self.shared.log.bytes();
        if log_bytes <= self.longest_log() {
            through = self.within_from_end(through);
            let snapshot = self.snapshots.taken.as_ref().map(|s| s.stamp.index);
            for needed in [snapshot, self.snapshots.requested].into_iter().flatten() {
                if needed < through {
                    world::mark!("compaction: the log behind a snapshot in transfer is kept");
                }
                through = through.min(needed);
            }
            // For a follower that only lags, the log is kept while it is too short to slow down
            // clients.
            let timeout = match log_bytes <= self.longest_log() / 3 {
                true => self.shared.options.patience,
                false => Duration::ZERO,
            };
            through = self.snapshots.keep_for_followers(through, timeout);
            if self.snapshots.log_is_kept {
                world::mark!("compaction: the log is kept for a member that lags");
            }
        } else {
            world::mark!("compaction: the log is too long to be kept for anybody");
            self.snapshots.log_is_kept = false;
        }
        if through > status.base_index {
            self.step(Input::Compact(through));
            let base = self.core.base().clone();
            observe(self.shared.site, Event::Compact { index: base.index });
            let _ = self.log.send(LogOp::Purge(base));
        }
    }

    /// Starts the transfers that are due. If there is no usable snapshot, asks the apply task to
    /// write one.
    pub(super) fn start_transfers(&mut self) {
        let snapshots = &self.snapshots;
        if !snapshots.waiting.iter().any(|to| snapshots.is_due(*to)) {
            return;
        }
        let base = self.core.status().base_index;
        match &self.snapshots.taken {
            Some(snapshot) if snapshot.stamp.index >= base && !snapshot.is_closed() => {
                let term = self.core.status().term;
                for to in std::mem::take(&mut self.snapshots.waiting) {
                    if !self.snapshots.is_due(to) {
                        self.snapshots.waiting.push(to);
                        continue;
                    }
                    if self.snapshots.active.contains(&(to, term)) {
                        continue; // The core will be notified when that transfer ends.
                    }
                    self.snapshots.active.push((to, term));
                    let link = self.peers.bulk(to);
                    send::start(self.shared.clone(), to, term, link, snapshot.clone());
                }
            }
            _ if self.snapshots.requested.is_none() => {
                self.drop_snapshot();
                self.snapshots.requested = Some(self.shared.apply.applied());
                self.shared.apply.send(Apply::TakeSnapshot);
            }
            _ => {}
        }
    }

    /// Takes the snapshot that the apply task has written.
    pub(super) fn snapshot_taken(&mut self, result: Result<Arc<Snapshot>, String>) {
        self.snapshots.requested = None;
        match result {
            Ok(snapshot) => {
                self.snapshots.taken = Some(snapshot);
                self.start_transfers();
                self.release_snapshot();
            }
            Err(reason) => {
                tracing::warn!(%reason, "cannot write a snapshot for a lagging follower");
                for to in std::mem::take(&mut self.snapshots.waiting) {
                    self.snapshots.ended(to, None);
                    self.step(Input::SnapshotSent {
                        to,
                        installed: None,
                    });
                }
            }
        }
    }

    /// Drops the snapshot if no transfer of it runs or is due.
    pub(super) fn release_snapshot(&mut self) {
        let snapshots = &self.snapshots;
        if snapshots.active.is_empty() && !snapshots.waiting.iter().any(|to| snapshots.is_due(*to))
        {
            self.drop_snapshot();
        }
    }

    /// Drops the snapshot in a job: if this is the last reference, that removes the file, which
    /// blocks.
    fn drop_snapshot(&mut self) {
        if let Some(snapshot) = self.snapshots.taken.take() {
            let disk = self.shared.disk.clone();
            world::sync::spawn(async move { disk.job(move || drop(snapshot)).await });
        }
    }
}
