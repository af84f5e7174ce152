//! The archiver's loop of cuts.

use super::archiver::{Archiver, REVIEW};
use super::chain::{Chain, Known};
use super::objects::{CUTS, LONGER};
use super::origin::Witness;
use super::retention::{self, Times};
use super::shard::Kept;
use super::takeover::has_rival;
use super::{Index, stamps};
use crate::backup::groups::ATTEMPT;
use crate::backup::hold::{abandon, attempt_cut, backup_hold};
use crate::backup::{BackupError, Progress};
use crate::table::time;
use futures_util::future::join_all;
use kv_machine::archive::Stamp;
use kv_machine::backup::Step;
use std::sync::Arc;
use std::time::Duration;
use world::clock::{Instant, now, sleep_until};
use world::net::CallError;
use world::random::random_u128;
use world::sync::lock;

/// How far an archiver has got.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
enum Stage {
    /// A refusal of the store or the cluster ends it.
    #[default]
    Starting,
    /// The archiver has written to the store, and from here on outlasts refusals. Its cut is a
    /// *trial*, whose hold is that of a backup, and so ends no other archiver.
    Writes,
    /// The archiver has shown that it can store a cut, so it may end another one.
    Able,
    /// All groups have taken its stamp once. From here on a higher one ends it.
    InCharge,
}

/// What the loop remembers.
#[derive(Default)]
struct State {
    stage: Stage,
    stamp: Stamp,
    /// `None`: it is to be read from the store.
    chain: Option<Chain>,
    known: Known,
    witness: Witness,
    /// The number of the last cut that it has stored, and the ids of those that it has tried since.
    tried: (u64, Vec<u128>),
    /// The number of the newest cut, and since when it has known that cut.
    newest: Option<(u64, Instant)>,
    /// The retention that it has announced.
    keep: Option<Duration>,
    /// No cut may follow a stored one yet.
    needs_whole: bool,
    /// The last cut that was made.
    kept: Option<Arc<Kept>>,
    /// The id of the last trial, while members may keep its state.
    trial: Option<u128>,
    /// The number of the cut that the first trial was to follow.
    trial_follows: Option<u64>,
}

impl State {
    /// The times of the newest cut, advanced by what this archiver has seen pass since.
    fn times(&self, chain: &Chain) -> Times {
        let newest = chain.newest.as_ref().map(Times::of).unwrap_or_default();
        newest.after(self.newest.map_or(Duration::ZERO, |(_, at)| at.elapsed()))
    }
}

impl Archiver<'_> {
    pub(super) async fn make_cuts(&self) -> BackupError {
        let mut own = State {
            stamp: stamps::above(Stamp::default()),
            needs_whole: self.options.begins_whole,
            ..State::default()
        };
        let (mut round, mut worked) = (0, now());
        loop {
            // One attempt at a hold, however it ends: a slow group must not keep pausing all.
            let due = now() + self.options.every;
            round = (round + 1) % REVIEW;
            own.chain
                .take_if(|_| round == 0 || own.stage < Stage::InCharge);
            if round == 0 {
                own.known.forget_some();
            }
            let made = self.make_cut(&mut own).await;
            match &made {
                Ok(()) => worked = now(),
                Err(error) => {
                    if let Some(why) = self.denial(error, own.stage, worked).await {
                        return BackupError::Unavailable(format!(
                            "the archiver ends, so that a restart reads its credentials anew: {why}"
                        ));
                    }
                }
            }
            match made {
                Ok(()) if own.stage < Stage::InCharge => continue,
                Ok(()) => {}
                Err(BackupError::Superseded(other)) if own.stage < Stage::InCharge => {
                    own.stamp = stamps::above(other);
                }
                Err(error @ (BackupError::Superseded(_) | BackupError::Unusable(_))) => {
                    return error;
                }
                Err(error)
                    if own.stage == Stage::Starting
                        && !matches!(error, BackupError::Unavailable(_)) =>
                {
                    return error;
                }
                Err(error) => (self.report)(Progress::Note(format!("no cut is stored: {error}"))),
            }
            sleep_until(due).await;
        }
    }

    /// The refusal of its credentials, if it is to end for that: variables are only renewed by a
    /// restart. `worked` is when it has stored its last cut.
    async fn denial(&self, error: &BackupError, stage: Stage, worked: Instant) -> Option<String> {
        let deadline = self.options.backup.deadline;
        let has_lasted = worked.elapsed() >= deadline.saturating_mul(LONGER);
        if let BackupError::Denied(why) = error {
            return (has_lasted || stage == Stage::Starting).then(|| why.clone());
        } else if !has_lasted {
            return None;
        }
        // A login is refused slowly.
        let reached = self.groups.ctrlers.reach(deadline.max(ATTEMPT)).await;
        let denial = reached.err()?.into_iter().find(CallError::is_denial)?;
        Some(denial.to_string())
    }

    /// Reads the end of the archive, and checks whose it is. Also returns whether another archiver
    /// may be at work.
    async fn load(&self, own: &mut State) -> Result<(Chain, bool), BackupError> {
        let chain = Chain::load(&self.archive, &mut own.known, self.report).await?;
        let is_mine = |cut: &&Index| {
            cut.stamp
                .is_some_and(|by| by.archiver == own.stamp.archiver)
        };
        let mine = chain.newest.as_ref().filter(is_mine);
        // A running machine was cloned, with this process.
        let is_untried = |cut: &&Index| !own.tried.1.contains(&cut.manifest.id);
        if let Some(cut) = mine
            .filter(is_untried)
            .filter(|cut| cut.number > own.tried.0)
        {
            return Err(self.foreign(cut));
        }
        let mut has_other = false;
        if mine.is_none() {
            let stamps = stamps::of_groups(self.groups).await?;
            if let Some(cut) = &chain.newest {
                self.check_origin(cut, &mut own.witness, &stamps)?;
            }
            let highest = stamps.values().max().copied().unwrap_or_default();
            if own.stage < Stage::InCharge && highest > own.stamp {
                own.stamp = stamps::above(highest);
            }
            has_other = has_rival(&stamps);
        }
        own.newest.take_if(|(number, _)| *number != chain.number);
        own.newest.get_or_insert((chain.number, now()));
        let stored = retention::stored(&self.archive, chain.newest.as_ref()).await?;
        let keep = self.options.keep.unwrap_or(stored);
        if own.keep.replace(keep) != Some(keep) {
            let change = match chain.newest.is_some() && keep != stored {
                true => format!(", and no longer {}", time(stored)),
                false => String::new(),
            };
            let line = format!("the retention is {}{change}", time(keep));
            (self.report)(Progress::Retention(line));
        }
        // The groups have answered. While they are down, no cut ages.
        if mine.is_none() {
            self.set_age(own.times(&chain), keep);
        }
        Ok((chain, has_other))
    }

    async fn make_cut(&self, own: &mut State) -> Result<(), BackupError> {
        // While the store is down this fails, and so no writer waits for a hold.
        let (mut chain, has_other) = match own.chain.take() {
            Some(chain) => (chain, false),
            None => self.load(own).await?,
        };
        chain.base.take_if(|_| own.needs_whole);
        if own.stage < Stage::Able {
            self.try_store(&chain).await?;
            own.stage = if has_other {
                Stage::Writes
            } else {
                Stage::Able
            };
        }
        if own.stage < Stage::Able {
            self.end_trial(own).await;
        }
        let new = match self.hold(own, &chain).await {
            Ok(new) => Arc::new(new),
            Err(error) => {
                own.chain = Some(chain);
                return Err(error);
            }
        };
        let (held, keep) = (now(), own.keep.expect("the chain was loaded"));
        let times = Times {
            clock_ms: new.manifest.time_ms,
            ..own.times(&chain)
        };
        // Also if the store is full, so that it recovers.
        self.set_age(times, keep);
        chain.complete(&self.archive).await?;
        // The other archiver gives up the state of each cut after its next. If that has ended one
        // trial it may end all, so the next is whole.
        if own.stage < Stage::Able && *own.trial_follows.get_or_insert(chain.number) < chain.number
        {
            chain.base = None;
        }
        own.kept = match chain.parent() {
            Some(parent) => self.kept(parent, own.kept.take()).await,
            None => None,
        };
        own.tried.1.push(new.manifest.id);
        let (mut index, has_flush) = self
            .write(chain.number + 1, own.kept.as_deref(), &new)
            .await?;
        (index.run_ms, index.keep_ms) = (Some(times.run_ms), Some(keep.as_millis() as u64));
        index.stamp = (own.stage == Stage::InCharge).then(|| own.stamp.into());
        if let Some(last) = &chain.newest {
            index.follow(last, has_flush);
        }
        if !self.archive.add_index(CUTS, &index).await? {
            let _ = self.archive.once().discard(&index.data).await;
            if own.stage == Stage::InCharge {
                let why = format!("another archiver has written cut {}", index.number);
                return Err(BackupError::Unavailable(why));
            }
            // The trial has lacked nothing but a free number.
            own.stage = Stage::Able;
            return Ok(());
        }
        if index.is_whole() {
            self.add_base(index.clone()).await?;
        }
        (own.needs_whole, own.tried) = (false, (index.number, Vec::new()));
        (own.newest, own.kept) = (Some((index.number, held)), Some(new.clone()));
        (self.report)(Progress::Archived(index.clone().into()));
        if own.stage < Stage::InCharge {
            own.stage = Stage::Able;
            return Ok(());
        }
        self.end_trial(own).await;
        let keep = self.plan_base(&mut chain, &index, &new);
        let newest_ms = Some(index.time_ms());
        (chain.number, chain.newest) = (index.number, Some(index));
        own.chain = Some(chain);
        self.tell_groups(&Step::Archived {
            stamp: self.next_stamp(own),
            newest_ms,
            keep,
        })
        .await
    }

    /// Lets the members give up the state of a trial, which takes the place of a backup's.
    async fn end_trial(&self, own: &mut State) {
        if let Some(id) = own.trial.take() {
            abandon(self.groups, &self.groups.all(), id).await;
        }
    }

    fn next_stamp(&self, own: &mut State) -> Stamp {
        own.stamp = stamps::next(own.stamp, lock(&self.shared).retention_fails());
        own.stamp
    }

    /// A group that misses the step hears of the next cut.
    async fn tell_groups(&self, step: &Step) -> Result<(), BackupError> {
        let tell = |group| self.groups.try_step(group, step, ATTEMPT);
        let answers = join_all(self.groups.all().into_iter().map(tell)).await;
        let mut answers = answers.into_iter();
        let refusal = answers.find(|answer| matches!(answer, Err(BackupError::Superseded(_))));
        refusal.transpose().map(drop)
    }

    async fn hold(&self, own: &mut State, chain: &Chain) -> Result<Kept, BackupError> {
        let (id, limit) = (random_u128(), self.options.backup.max_hold);
        let hold = match own.stage < Stage::Able {
            true => backup_hold(*own.trial.insert(id), limit),
            false => Step::Cut {
                id,
                unix_ms: 0,
                limit_ms: limit.as_millis() as u64,
                stamp: self.next_stamp(own),
                keep: self.states_to_keep(chain.parent()),
            },
        };
        let mut cut = attempt_cut(self.groups, id, &hold, limit, self.report).await?;
        if cut.all_parts.is_empty() {
            return Err(BackupError::Unavailable("no group has a shard".to_owned()));
        }
        if own.stage == Stage::Able {
            own.stage = Stage::InCharge;
        }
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
        let kept = Kept::read(self.groups, manifest.clone()).await;
        kept.ok().map(Arc::new)
    }
}
