//! The archiver: one loop makes the cuts, and another the bases and the retention.

use super::chain::{Chain, Known};
use super::objects::{BASES, CUTS};
use super::shard::{Kept, Source};
use super::{Archive, Index, Key, Store, difference, retention, stream};
use crate::backup::groups::{ATTEMPT, Groups};
use crate::backup::hold::attempt_cut;
use crate::backup::throttle::Throttle;
use crate::backup::{BackupError, BackupOptions, Progress, Report};
use ctrler_client::Client;
use futures_util::future::join_all;
use kv_machine::archive::Stamp;
use kv_machine::backup::Step;
use kv_thresholds::Threshold;
use std::convert::Infallible;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::Notify;
use world::Boxed;
use world::clock::{now, sleep, sleep_until, timeout};
use world::random::{random_u64, random_u128};
use world::sync::lock;

/// The feature level that an archive needs.
const LEVEL: u32 = 5;
/// A base is made at least this often.
const BASE_EVERY: Duration = Duration::from_secs(86_400);
/// And when the cuts since the last have so many times its bytes.
const BASE_SHARE: u64 = 4;
/// After so many intervals the chain is read from the store again, which somebody may have emptied.
/// Retention has the same period, and a base that has failed waits as long.
const REVIEW: u32 = 30;

/// How a cluster is archived.
#[derive(Clone, Copy, Debug)]
pub struct ArchiveOptions {
    /// Those of a cut. The rate limits reads of whole shards.
    pub backup: BackupOptions,
    /// The time from one cut to the next.
    pub every: Duration,
    /// For how long each moment can be restored.
    pub keep: Duration,
    /// The first cut is a full copy, so it needs nothing that is stored.
    pub begins_whole: bool,
}

/// Archives a cluster until the future is dropped. It ends by itself only if it cannot begin, or
/// with [`BackupError::Superseded`]. Other failures are reported as notes, and tried again.
pub fn run<'a>(
    ctrlers: &'a Client,
    (store, key): (&'a dyn Store, Option<Key>),
    options: ArchiveOptions,
    report: Report<'a>,
) -> Boxed<'a, Result<Infallible, BackupError>> {
    Box::pin(async move {
        let groups = &find(ctrlers, options.backup.deadline).await?;
        let archiver = Archiver {
            groups,
            archive: Archive::of(store, (groups.cluster, key), options.backup.deadline),
            throttle: Throttle::new(options.backup.rate),
            options,
            report,
            shared: Mutex::default(),
            base_due: Notify::new(),
        };
        tokio::select! {
            biased;
            error = archiver.make_cuts() => Err(error),
            never = archiver.keep_house() => match never {},
        }
    })
}

/// Tells all groups that archiving is over. They give up its states, nothing complains of its age,
/// and an archiver that runs ends.
pub fn stop(ctrlers: &Client, deadline: Duration) -> Boxed<'_, Result<(), BackupError>> {
    Box::pin(async move {
        let (groups, mut stamp) = (find(ctrlers, deadline).await?, stamp_above(0));
        loop {
            let over = Step::Archived {
                stamp,
                newest_ms: None,
                keep: Vec::new(),
            };
            match groups.step_everywhere(&over).await {
                Err(BackupError::Superseded(other)) => stamp = stamp_above(other),
                result => return result,
            }
        }
    })
}

async fn find(ctrlers: &Client, deadline: Duration) -> Result<Groups<'_>, BackupError> {
    let groups = Groups::find(ctrlers, deadline).await?;
    match ctrlers.level(deadline).await? {
        Some(LEVEL..) => Ok(groups),
        _ => Err(BackupError::Refused(format!(
            "an archive needs feature level {LEVEL}: run `kvctl upgrade finish`"
        ))),
    }
}

/// The first stamp of an archiver that takes over from this one. With the time in it, the first
/// guess is usually high enough.
fn stamp_above(archiver: u128) -> Stamp {
    let (theirs, unix_ms) = (
        (archiver >> 64) as u64,
        world::clock::unix_ms().max(0) as u64,
    );
    let archiver = u128::from(theirs.saturating_add(1).max(unix_ms)) << 64;
    Stamp {
        archiver: archiver | u128::from(random_u64()),
        step: 0,
    }
}

struct Archiver<'a> {
    groups: &'a Groups<'a>,
    archive: Archive<'a>,
    throttle: Throttle,
    options: ArchiveOptions,
    report: Report<'a>,
    shared: Mutex<Shared>,
    base_due: Notify,
}

/// What both loops use.
#[derive(Default)]
struct Shared {
    /// The cut that a base is being made of.
    basing: Option<(Index, Arc<Kept>)>,
    /// The base that was made last, until the chain has it.
    made: Option<Index>,
    /// The time of the newest cut that this archiver has stored.
    newest_ms: u64,
}

/// What the loop of cuts remembers.
struct Progression {
    stamp: Stamp,
    /// All groups have taken the stamp once. From then on, a higher one ends the archiver.
    has_taken_over: bool,
    /// The store has been found fit. From then on, no failure of it ends the archiver.
    has_begun: bool,
    /// `None`: it is to be read from the store.
    chain: Option<Chain>,
    known: Known,
    /// No cut may follow a stored one yet.
    needs_whole: bool,
    /// The last cut that was made.
    kept: Option<Arc<Kept>>,
}

impl Archiver<'_> {
    async fn make_cuts(&self) -> BackupError {
        let mut own = Progression {
            stamp: stamp_above(0),
            has_taken_over: false,
            has_begun: false,
            chain: None,
            known: Known::new(),
            needs_whole: self.options.begins_whole,
            kept: None,
        };
        let mut round = 0;
        loop {
            // One attempt at a hold, however it ends: a slow group must not keep pausing all.
            let due = now() + self.options.every;
            round = (round + 1) % REVIEW;
            own.chain.take_if(|_| round == 0);
            match self.make_cut(&mut own).await {
                Ok(()) => {}
                Err(BackupError::Superseded(other)) if !own.has_taken_over => {
                    own.stamp = stamp_above(other);
                }
                Err(error @ BackupError::Superseded(_)) => return error,
                Err(error) if !own.has_begun && !matches!(error, BackupError::Unavailable(_)) => {
                    return error;
                }
                Err(error) => (self.report)(Progress::Note(format!("no cut is stored: {error}"))),
            }
            sleep_until(due).await;
        }
    }

    async fn make_cut(&self, own: &mut Progression) -> Result<(), BackupError> {
        // While the store is down this fails, and so no writer waits for a hold.
        let mut chain = match own.chain.take() {
            Some(chain) => chain,
            None => Chain::load(&self.archive, &mut own.known, self.report).await?,
        };
        chain.base.take_if(|_| own.needs_whole);
        own.has_begun = true;
        let new = match self.hold(own, &chain).await {
            Ok(new) => Arc::new(new),
            Err(error) => {
                own.chain = Some(chain);
                return Err(error);
            }
        };
        own.kept = match chain.parent() {
            Some(parent) => self.kept(parent, own.kept.take()).await,
            None => None,
        };
        let index = self.store_cut(&chain, own.kept.as_deref(), &new).await?;
        own.needs_whole = false;
        (self.report)(Progress::Archived(index.clone().into()));
        let keep = self.plan_base(&mut chain, &index, &new);
        let newest_ms = Some(index.time_ms());
        (chain.number, chain.last) = (index.number, Some(index));
        (own.chain, own.kept) = (Some(chain), Some(new));
        own.stamp.step += 1;
        let stored = &Step::Archived {
            stamp: own.stamp,
            newest_ms,
            keep,
        };
        // A group that misses it hears of the next cut.
        let tell = |group| self.groups.try_step(group, stored, ATTEMPT);
        let mut answers = join_all(self.groups.all().into_iter().map(tell))
            .await
            .into_iter();
        let refusal = answers.find(|answer| matches!(answer, Err(BackupError::Superseded(_))));
        refusal.transpose().map(drop)
    }

    /// The states that members go on keeping beside that of `cut`.
    fn keep(&self, cut: Option<&Index>) -> Vec<u128> {
        let shared = lock(&self.shared);
        let base = shared.basing.as_ref().map(|(index, _)| index);
        Vec::from_iter(cut.into_iter().chain(base).map(|index| index.manifest.id))
    }

    async fn hold(&self, own: &mut Progression, chain: &Chain) -> Result<Kept, BackupError> {
        let (id, limit) = (random_u128(), self.options.backup.max_hold);
        own.stamp.step += 1;
        let hold = Step::Cut {
            id,
            unix_ms: 0,
            limit_ms: limit.as_millis() as u64,
            stamp: own.stamp,
            keep: self.keep(chain.parent()),
        };
        let mut cut = attempt_cut(self.groups, (id, &hold), limit, self.report).await?;
        if cut.all_parts.is_empty() {
            return Err(BackupError::Unavailable("no group has a shard".to_owned()));
        }
        own.has_taken_over = true;
        cut.manifest.parts = cut.all_parts;
        Kept::read(self.groups, cut.manifest).await
    }

    /// The states of a stored cut. `None`: it is not known which transactions it has completed.
    async fn kept(&self, index: &Index, known: Option<Arc<Kept>>) -> Option<Arc<Kept>> {
        let manifest = &index.manifest;
        if let Some(known) = known.filter(|known| known.manifest.id == manifest.id) {
            return Some(known);
        }
        for part in &manifest.parts {
            self.groups.keeps(manifest.id, part).await.then_some(())?;
        }
        world::mark!("archive: an archiver goes on from a stored cut");
        Kept::read(self.groups, manifest.clone())
            .await
            .ok()
            .map(Arc::new)
    }

    /// Stores the edits from `old` to `new`. Returns their index, which follows no other yet, and
    /// whether a shard was flushed.
    async fn write(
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
        let (data, written) = stream::write(&self.archive, number, fill).await?;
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
        };
        Ok((index, written.has_flush))
    }

    async fn store_cut(
        &self,
        chain: &Chain,
        old: Option<&Kept>,
        new: &Kept,
    ) -> Result<Index, BackupError> {
        let (mut index, has_flush) = self.write(chain.number + 1, old, new).await?;
        if let Some(last) = &chain.last {
            index.follow(last, has_flush);
        }
        self.archive.add_index(CUTS, &index).await?;
        if index.is_whole() {
            self.add_base(index.clone()).await?;
        }
        Ok(index)
    }

    async fn add_base(&self, base: Index) -> Result<(), BackupError> {
        self.archive.add_index(BASES, &base).await?;
        (self.report)(Progress::Based(base.clone().into()));
        let made = &mut lock(&self.shared).made;
        if made.as_ref().is_none_or(|made| made.number < base.number) {
            *made = Some(base);
        }
        Ok(())
    }

    /// Hands a cut that was just stored to the other loop, if a base is due. Returns what to keep.
    fn plan_base(&self, chain: &mut Chain, cut: &Index, kept: &Arc<Kept>) -> Vec<u128> {
        let mut shared = lock(&self.shared);
        shared.newest_ms = cut.time_ms();
        let is_newer = |made: &Index| chain.base.as_ref().is_none_or(|b| b.number < made.number);
        if let Some(made) = shared.made.take().filter(is_newer) {
            chain.base = Some(made);
        }
        let is_due = chain.base.as_ref().is_some_and(|base| {
            let age = Duration::from_millis(cut.time_ms().saturating_sub(base.time_ms()));
            let bytes = cut.chain_bytes.saturating_sub(base.chain_bytes);
            let most = (BASE_SHARE * base.data.bytes).max(Threshold::ChainBytes.get() as u64);
            age >= BASE_EVERY.min(self.options.keep) || bytes >= most
        });
        if is_due && shared.basing.is_none() {
            shared.basing = Some((cut.clone(), kept.clone()));
            self.base_due.notify_one();
        }
        drop(shared);
        self.keep(Some(cut))
    }

    async fn keep_house(&self) -> Infallible {
        let (period, mut trimmed) = (self.options.every * REVIEW, 0);
        loop {
            let _ = timeout(period, self.base_due.notified()).await;
            let basing = lock(&self.shared).basing.clone();
            if let Some((cut, kept)) = basing {
                let stored = self.store_base(cut, &kept).await;
                lock(&self.shared).basing = None;
                if let Err(error) = stored {
                    (self.report)(Progress::Note(format!("no base is stored: {error}")));
                    sleep(period).await;
                    continue;
                }
            }
            // The cluster's time counts. So nothing goes while no cut comes.
            let (newest_ms, keep) = (lock(&self.shared).newest_ms, self.options.keep);
            let Some(since_ms) = newest_ms.checked_sub(keep.as_millis() as u64) else {
                continue;
            };
            if let Err(error) = retention::trim(&self.archive, since_ms, &mut trimmed).await {
                (self.report)(Progress::Note(format!("old cuts stay for now: {error}")));
            }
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
