//! A copier: it begins or resumes the plan, and runs its lanes.

use super::lane::{Copier, Options};
use super::notice::{Notice, Stop, Tell, persist};
use super::origin;
use super::source::{Finder, Slots, Source};
use super::spool;
use super::state::{self, End, Lane, Plan, lane_key, plan_key};
use futures_util::future::select_all;
use kv_client::Client;
use kv_redis::database;
use kv_wire::feed::Pause;
use kv_wire::txn::Claims;
use kv_wire::txn::workspace::Workspace;
use std::time::Duration;
use world::Boxed;
use world::clock::{Retry, sleep};
use world::disk::Disk;

/// The time between two questions for the slots.
const LOOK: Duration = Duration::from_millis(250);
/// Slots that have moved must stay for this long before they are copied again.
const SETTLE: Duration = Duration::from_secs(3);

/// Follows a source until [`finish`](super::finish) or [`cancel`](super::cancel). It may be dropped
/// at any time, and then goes on where it was, with any spool. The cluster must be empty at first.
///
/// # Errors
/// Why it cannot go on. It waits out failures of either side, once it has begun.
pub fn follow<'a>(
    client: &'a Client,
    source: &'a Source,
    spool: &'a Disk,
    options: &'a Options,
    tell: Tell<'a>,
) -> Boxed<'a, Result<End, Stop>> {
    Box::pin(
        Copier {
            client,
            source,
            spool,
            options,
            tell,
        }
        .run(),
    )
}

impl Copier<'_> {
    async fn run(self) -> Result<End, Stop> {
        let (mut plan, mut owner) = self.begin().await?;
        persist(self.tell, || {
            origin::record(self.client, self.source, false)
        })
        .await?;
        loop {
            let lanes = (0..plan.slots.len()).map(|lane| Box::pin(self.lane(&plan, lane, owner)));
            let (Err(stop), ..) = select_all(lanes).await;
            let next = match stop {
                Stop::Anew(why) => {
                    (self.tell)(Notice::Warning(format!(
                        "{why}, so everything is copied again"
                    )));
                    self.begin_anew(&plan, owner).await
                }
                stop => Err(stop),
            };
            (plan, owner) = match next {
                Ok(next) => next,
                Err(Stop::Lost) => return self.end(&plan).await,
                Err(stop) => {
                    // If that fails, the doctor tells.
                    if self.check_empty().await.is_ok() {
                        let _ = self.withdraw(&plan, owner).await;
                    }
                    return Err(stop);
                }
            };
        }
    }

    /// Returns the plan, and the number under which it owns the lanes.
    async fn begin(&self) -> Result<(Plan, u64), Stop> {
        let client = self.client;
        let found = persist(self.tell, || state::plan(client)).await?;
        let slots = match &found {
            Some(Plan {
                end: Some(end),
                stamp,
                ..
            }) if !self.options.begins_anew => {
                state::pause(client, *stamp, true).await?;
                let end = if *end == End::Finished {
                    "cut over"
                } else {
                    "cancelled that"
                };
                return Err(Stop::Refused(format!(
                    "this cluster has followed a Redis, and has {end}. To follow again, empty it with FLUSHALL \
                     and pass --anew"
                )));
            }
            Some(plan @ Plan { end: None, .. }) => {
                if !self.options.begins_anew {
                    persist(self.tell, || origin::check_followed(client, self.source)).await?;
                }
                let pause = Pause {
                    stamp: plan.stamp,
                    is_over: false,
                };
                // Otherwise keys may have expired, as in a cluster that was restored.
                let pauses = persist(self.tell, || state::pauses(client)).await?;
                if pauses.iter().all(|own| *own == pause) && !self.options.begins_anew {
                    match self.take_over(plan).await {
                        // A flush has deleted a record.
                        Err(Stop::Lost) => {}
                        owner => return owner.map(|owner| (plan.clone(), owner)),
                    }
                }
                if pauses.iter().all(|own| own.lasts()) {
                    return self.replace(found.clone(), None, plan.slots.clone()).await;
                }
                // Other clients may have written since.
                self.check_empty().await?;
                plan.slots.clone()
            }
            _ => {
                self.check_empty().await?;
                self.slots(Retry::every(LOOK).within(self.source.timeout))
                    .await?
            }
        };
        let (plan, owner) = self.replace(found, None, slots).await?;
        // A write may have come between the check of the keys and the pause.
        match persist(self.tell, || self.check_empty()).await {
            Ok(()) => Ok((plan, owner)),
            Err(stop) => self.withdraw(&plan, owner).await.and(Err(stop)),
        }
    }

    async fn check_empty(&self) -> Result<(), Stop> {
        let shards = Vec::from_iter(0..state::shards(self.client).await?);
        let sizes = self.client.cluster().sizes(&shards).await?;
        match sizes
            .iter()
            .find(|size| size.keys > 0 && size.database < database::COUNT)
        {
            Some(size) => Err(Stop::Refused(format!(
                "database {} of the cluster has keys, which a copier would delete: expected an empty cluster",
                size.database
            ))),
            None => Ok(()),
        }
    }

    /// Those of the masters, while none is on its way.
    async fn slots(&self, retry: Retry) -> Result<Vec<Slots>, Stop> {
        let mut finder = Finder::new(self.source);
        loop {
            let look = async {
                let masters = finder.masters().await?;
                finder.check_quiet(&masters).await.map(|()| masters)
            };
            match look.await {
                Ok(masters) => return Ok(masters.into_iter().map(|one| one.slots).collect()),
                Err(stop) if stop.may_pass() && retry.again().await => {
                    (self.tell)(Notice::Warning(format!("{stop}; trying again")))
                }
                Err(stop) => return Err(stop),
            }
        }
    }

    async fn take_over(&self, plan: &Plan) -> Result<u64, Stop> {
        let (owner, count) = (world::random::random_u64(), plan.slots.len());
        let take = move |keys: &mut Workspace<'static>| {
            (0..count).map(lane_key).try_for_each(|key| {
                let lane: Lane = state::get(keys, &key)?.ok_or(Stop::Lost)?;
                state::put(keys, &key, &Lane { owner, ..lane })
            })
        };
        let keys = || state::all_keys(count);
        persist(self.tell, || {
            state::transact(self.client, Claims::new(), keys(), false, take)
        })
        .await?;
        Ok(owner)
    }

    async fn begin_anew(&self, plan: &Plan, owner: u64) -> Result<(Plan, u64), Stop> {
        let mut slots = plan.slots.clone();
        loop {
            sleep(SETTLE).await;
            let before = std::mem::replace(&mut slots, self.slots(Retry::every(LOOK)).await?);
            if before == slots {
                return self.replace(Some(plan.clone()), Some(owner), slots).await;
            }
        }
    }

    /// Puts a new plan in the place of the one that was `found`, whose lanes may have to be of a
    /// `former` owner.
    async fn replace(
        &self,
        found: Option<Plan>,
        former: Option<u64>,
        slots: Vec<Slots>,
    ) -> Result<(Plan, u64), Stop> {
        let pauses = persist(self.tell, || state::pauses(self.client)).await?;
        let stamps = pauses
            .iter()
            .map(|pause| pause.stamp)
            .chain(found.as_ref().map(|plan| plan.stamp));
        let plan = Plan {
            stamp: stamps.max().unwrap_or(0) + 1,
            slots,
            end: None,
        };
        let count = plan
            .slots
            .len()
            .max(found.as_ref().map_or(0, |plan| plan.slots.len()));
        let (new, owner) = (plan.clone(), world::random::random_u64());
        let replace = move |keys: &mut Workspace<'static>| {
            let first = state::get::<Lane>(keys, &lane_key(0))?.map(|lane| lane.owner);
            if first == Some(owner) {
                return Ok(());
            } else if state::get(keys, &plan_key())? != found || former.is_some() && first != former
            {
                return Err(Stop::Lost);
            }
            for lane in 0..count {
                match lane < new.slots.len() {
                    true => state::put(
                        keys,
                        &lane_key(lane),
                        &Lane {
                            owner,
                            ..Lane::default()
                        },
                    )?,
                    false => state::delete_lane(keys, lane)?,
                }
            }
            state::put(keys, &plan_key(), &new)
        };
        let keys = || state::all_keys(count);
        persist(self.tell, || {
            state::transact(self.client, Claims::new(), keys(), false, replace.clone())
        })
        .await?;
        persist(self.tell, || state::pause(self.client, plan.stamp, false)).await?;
        spool::clear(self.spool).await.map(|()| (plan, owner))
    }

    /// Leaves no trace of a plan that has failed before it has copied a key.
    async fn withdraw(&self, plan: &Plan, owner: u64) -> Result<(), Stop> {
        let count = plan.slots.len();
        let delete = move |keys: &mut Workspace<'static>| {
            let first = state::get::<Lane>(keys, &lane_key(0))?;
            first.filter(|lane| lane.owner == owner).ok_or(Stop::Lost)?;
            state::all_keys(count)
                .iter()
                .try_for_each(|key| state::delete(keys, key))
        };
        state::transact(
            self.client,
            Claims::new(),
            state::all_keys(count),
            false,
            delete,
        )
        .await?;
        state::pause(self.client, plan.stamp, true).await?;
        spool::clear(self.spool).await
    }

    /// Finds out why it owns no lanes any more.
    async fn end(&self, plan: &Plan) -> Result<End, Stop> {
        let end = match persist(self.tell, || state::plan(self.client)).await? {
            Some(Plan { end: None, .. }) => {
                return Err(Stop::Refused(
                    "another copier has taken over, or somebody has flushed the cluster".into(),
                ));
            }
            found => found.and_then(|plan| plan.end),
        };
        // Whoever has ended it may have died before this.
        persist(self.tell, || state::pause(self.client, plan.stamp, true)).await?;
        spool::clear(self.spool).await?;
        end.ok_or_else(|| {
            Stop::Refused("somebody has flushed the cluster, so it follows no more".into())
        })
    }
}
