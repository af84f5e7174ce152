//! The archiver: one loop makes the cuts, and another the bases and the retention.

use super::chain::Chain;
use super::leases::Leases;
use super::objects::BASES;
use super::retention::{Retention, Times};
use super::shard::{Kept, Source};
use super::{Archive, Index, Key, Store, difference, stamps, stream};
use crate::backup::groups::Groups;
use crate::backup::throttle::Throttle;
use crate::backup::{BackupError, BackupOptions, Progress, Report};
use ctrler_client::Client;
use kv_machine::archive::Stamp;
use kv_machine::backup::Step;
use kv_redis::level::ARCHIVES;
use kv_thresholds::Threshold;
use std::convert::Infallible;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::Notify;
use world::Boxed;
use world::clock::{sleep, timeout};
use world::sync::lock;

/// A base is made at least this often.
const BASE_EVERY: Duration = Duration::from_secs(86_400);
/// And when the cuts since the last have so many times its bytes.
const BASE_SHARE: u64 = 4;
/// After so many bases have failed in a row, retention counts as failing.
const FAILED_BASES: u32 = 2;
/// After so many intervals the chain is read from the store again, which somebody may have emptied.
/// Retention has the same period, and a base that has failed waits as long.
pub(super) const REVIEW: u32 = 30;

/// How a cluster is archived.
#[derive(Clone, Copy, Debug)]
pub struct ArchiveOptions {
    /// Those of a cut. The rate limits reads of whole shards.
    pub backup: BackupOptions,
    /// The time from one cut to the next.
    pub every: Duration,
    /// For how long each moment can be restored from now on. `None`: as the archive has stored.
    pub keep: Option<Duration>,
    /// The first cut is a full copy, so it needs nothing that is stored.
    pub begins_whole: bool,
}

/// Archives a cluster until the future is dropped. It ends by itself only if it cannot begin, or
/// with [`BackupError::Superseded`] or [`BackupError::Unusable`], or with
/// [`BackupError::Unavailable`] if it needs a restart to get new credentials. Other failures are
/// reported as notes, and tried again.
pub fn run<'a>(
    ctrlers: &'a Client,
    store: &'a dyn Store,
    key: Option<Key>,
    options: ArchiveOptions,
    report: Report<'a>,
) -> Boxed<'a, Result<Infallible, BackupError>> {
    Box::pin(async move {
        let groups = &find(ctrlers, options.backup.deadline).await?;
        let archiver = Archiver {
            groups,
            archive: Archive::of(store, groups.cluster, key, options.backup.deadline),
            throttle: Throttle::new(options.backup.rate),
            options,
            report,
            shared: Mutex::default(),
            work_due: Notify::new(),
        };
        tokio::select! {
            biased;
            error = archiver.make_cuts() => Err(error),
            never = archiver.make_bases_and_trim() => match never {},
        }
    })
}

/// Tells all groups that archiving is over. They give up its states, nothing complains of its age,
/// and an archiver that runs ends.
pub fn stop(ctrlers: &Client, deadline: Duration) -> Boxed<'_, Result<(), BackupError>> {
    Box::pin(async move {
        let (groups, mut stamp) = (
            find(ctrlers, deadline).await?,
            stamps::above(Stamp::default()),
        );
        loop {
            let over = Step::Archived {
                stamp,
                newest_ms: None,
                keep: Vec::new(),
            };
            match groups.step_everywhere(&over).await {
                Err(BackupError::Superseded(other)) => stamp = stamps::above(other),
                result => return result,
            }
        }
    })
}

async fn find(ctrlers: &Client, deadline: Duration) -> Result<Groups<'_>, BackupError> {
    let groups = Groups::find(ctrlers, deadline).await?;
    match ctrlers.level(deadline).await? {
        Some(ARCHIVES..) => Ok(groups),
        _ => Err(BackupError::Refused(format!(
            "an archive needs feature level {ARCHIVES}: run `kvctl upgrade finish`"
        ))),
    }
}

pub(super) struct Archiver<'a> {
    pub(super) groups: &'a Groups<'a>,
    pub(super) archive: Archive<'a>,
    throttle: Throttle,
    pub(super) options: ArchiveOptions,
    pub(super) report: Report<'a>,
    pub(super) shared: Mutex<Shared>,
    /// Wakes the loop of bases and retention.
    work_due: Notify,
}

/// What both loops use.
#[derive(Default)]
pub(super) struct Shared {
    /// The cut that a base is being made of.
    basing: Option<(Index, Arc<Kept>)>,
    /// The base that was made last, until the chain has it.
    made: Option<Index>,
    /// The moment from which ages count, and the retention. `None`: the archive may be a clone's.
    age: Option<(Times, Duration)>,
    /// The last attempt to remove old cuts has failed, or has met a damaged base.
    trim_fails: bool,
    /// The attempts to store a base that have failed since the last was stored.
    failed_bases: u32,
}

impl Shared {
    /// Whether old cuts stay. Without a new base, none can be removed.
    pub(super) fn retention_fails(&self) -> bool {
        self.trim_fails || self.failed_bases >= FAILED_BASES
    }
}

impl Archiver<'_> {
    /// Lets ages count from a moment. Retention runs at once after the first, as the store may be
    /// full.
    pub(super) fn set_age(&self, now: Times, keep: Duration) {
        if lock(&self.shared).age.replace((now, keep)).is_none() {
            self.work_due.notify_one();
        }
    }

    /// The states that members go on keeping beside that of `cut`.
    pub(super) fn states_to_keep(&self, cut: Option<&Index>) -> Vec<u128> {
        let shared = lock(&self.shared);
        let base = shared.basing.as_ref().map(|(index, _)| index);
        Vec::from_iter(cut.into_iter().chain(base).map(|index| index.manifest.id))
    }

    /// Stores the edits from `old` to `new`. Returns their index, which follows no other yet, and
    /// whether a shard was flushed.
    pub(super) async fn write(
        &self,
        number: u64,
        old: Option<&Kept>,
        new: &Kept,
    ) -> Result<(Index, bool), BackupError> {
        let report: Report<'_> = match old {
            Some(_) => &drop,
            None => self.report,
        };
        report(Progress::Stage("copying", new.manifest.totals().bytes));
        let source = &Source {
            groups: self.groups,
            throttle: &self.throttle,
            report,
            turns: Mutex::default(),
        };
        let fill =
            |writer| -> Boxed<'_, _> { Box::pin(difference::write(source, old, new, writer)) };
        let (data, written) =
            stream::write(&self.archive, number, Threshold::ObjectBytes.get(), fill).await?;
        let index = Index {
            number,
            parent: old.map_or(0, |old| old.manifest.id),
            manifest: new.manifest.clone(),
            emptied: written.emptied,
            data,
            chain_bytes: data.bytes,
            every_ms: self.options.every.as_millis() as u64,
            falls: Vec::new(),
            gaps: Vec::new(),
            keep_ms: None,
            run_ms: None,
            rising_since: 0,
            stamp: None,
        };
        Ok((index, written.has_flush))
    }

    pub(super) async fn add_base(&self, base: Index) -> Result<(), BackupError> {
        if !self.archive.add_index(BASES, &base).await? {
            let why = format!("another archiver has written base {}", base.number);
            return Err(BackupError::Unavailable(why));
        }
        lock(&self.shared).failed_bases = 0;
        (self.report)(Progress::Based(base.clone().into()));
        let made = &mut lock(&self.shared).made;
        if made.as_ref().is_none_or(|made| made.number < base.number) {
            *made = Some(base);
        }
        Ok(())
    }

    /// Hands a cut that was just stored to the other loop, if a base is due. Returns what to keep.
    pub(super) fn plan_base(&self, chain: &mut Chain, cut: &Index, kept: &Arc<Kept>) -> Vec<u128> {
        let mut shared = lock(&self.shared);
        let is_newer = |made: &Index| chain.base.as_ref().is_none_or(|b| b.number < made.number);
        if let Some(made) = shared.made.take().filter(is_newer) {
            chain.base = Some(made);
        }
        let is_due = chain.base.as_ref().is_some_and(|base| {
            let by_clock = cut.time_ms().saturating_sub(base.time_ms());
            let age_ms = by_clock.max(cut.run_ms().saturating_sub(base.run_ms()));
            let every_ms = (BASE_EVERY.as_millis() as u64).min(cut.keep_ms.unwrap_or(u64::MAX));
            let bytes = cut.chain_bytes.saturating_sub(base.chain_bytes);
            let most = (BASE_SHARE * base.data.bytes).max(Threshold::ChainBytes.get() as u64);
            age_ms >= every_ms || bytes >= most
        });
        if is_due && shared.basing.is_none() {
            shared.basing = Some((cut.clone(), kept.clone()));
            self.work_due.notify_one();
        }
        drop(shared);
        self.states_to_keep(Some(cut))
    }

    async fn make_bases_and_trim(&self) -> Infallible {
        let period = self.options.every * REVIEW;
        let mut retention = Retention::new(Leases::Watched(Default::default()));
        loop {
            let _ = timeout(period, self.work_due.notified()).await;
            let (basing, mut pause) = (lock(&self.shared).basing.clone(), Duration::ZERO);
            if let Some((cut, kept)) = basing {
                let stored = self.store_base(cut, &kept).await;
                lock(&self.shared).basing = None;
                if let Err(error) = stored {
                    (self.report)(Progress::Note(format!("no base is stored: {error}")));
                    lock(&self.shared).failed_bases += 1;
                    pause = period;
                }
            }
            let Some((time, keep)) = lock(&self.shared).age else {
                continue;
            };
            let trimmed = retention.trim(&self.archive, time, keep, self.report).await;
            lock(&self.shared).trim_fails = !trimmed.as_ref().is_ok_and(|done| !done.is_blocked);
            if let Err(error) = trimmed {
                (self.report)(Progress::Note(format!("old cuts stay for now: {error}")));
            }
            sleep(pause).await;
        }
    }

    async fn store_base(&self, cut: Index, kept: &Kept) -> Result<(), BackupError> {
        let (Index { emptied, data, .. }, _) = self.write(cut.number, None, kept).await?;
        world::mark!("archive: a base is made beside further cuts");
        self.add_base(Index {
            emptied,
            data,
            ..cut
        })
        .await
    }
}
