//! Carries out one batch of jobs: at its group's leader and in one entry, or else under locks.

use crate::cluster::{Cluster, Computation, LONG_RUN, Options};
use crate::drive::{Task, drive};
use crate::failure::Failure;
use crate::job::{Done, Job};
use crate::route::{Kind, Route, Shape, Span, Stop, View};
use crate::router::Novelty;
use crate::shared::{Entries, Queries, To, request};
use bytes::Bytes;
use ctrler_client::config::{GroupId, ShardId};
use kv_redis::Keyspace;
use kv_wire::api::Outcome;
use kv_wire::question::{Answered, Question};
use kv_wire::slot;
use kv_wire::step::{Share, Stepped};
use kv_wire::txn::scratch::Scratch;
use kv_wire::txn::{Call, Claim, Claims};
use std::sync::Arc;
use world::clock::{Duration, Instant, now, timeout, unix_ms};

/// The jobs of a batch.
pub(super) struct Members {
    pub(super) jobs: Vec<Arc<dyn Job>>,
    /// Keys that they may need without naming them.
    pub(super) learned: Vec<Bytes>,
    /// It pays to look for the others before taking locks.
    pub(super) scouts: bool,
    /// One of their shards, if all seem to be of one group.
    pub(super) only_group_of: Option<ShardId>,
    /// The cluster's number of shards.
    pub(super) shards: u32,
    pub(super) deadline: Instant,
}

pub(super) struct Transactor {
    pub(super) cluster: Cluster,
    pub(super) entries: Entries,
    pub(super) queries: Queries,
}

/// Whether there are to be no outcomes and no effects, because of what the jobs have stored.
type Refuses = fn(&Scratch<'static>) -> bool;

/// A batch whose keys seem to be of one group, on its way.
struct InOneGroup<'a> {
    transactor: &'a Transactor,
    members: &'a Members,
    place: (GroupId, ShardId),
}

impl Task for InOneGroup<'_> {
    type Done = Vec<Done>;

    fn view(&self) -> View {
        let has = |novelty| self.transactor.cluster.may_have(self.place.0, novelty);
        View {
            level: 3 + u32::from(has(Novelty::Level4) && has(Novelty::Questions)),
            has_sessions: true,
            shares: true,
            is_contended: false,
        }
    }

    async fn attempt(&mut self, route: Route) -> Result<Vec<Done>, Failure> {
        match route {
            Route::Leader => self.transactor.at_leader(self.place, self.members).await,
            _ => Box::pin(self.transactor.under_locks(self.members)).await,
        }
    }
}

impl Transactor {
    /// What has come of the first jobs, at least of one. The others have had no effect.
    pub(super) async fn carry_out(&self, members: Members) -> Result<Vec<Done>, Failure> {
        let place =
            (members.only_group_of).and_then(|shard| Some((self.cluster.group_of(shard)?, shard)));
        let are_scripts = members.jobs.iter().all(|job| job.kind() == Kind::Script);
        let Some(place) = place.filter(|_| are_scripts) else {
            return Box::pin(self.under_locks(&members)).await;
        };
        let mut task = InOneGroup {
            transactor: self,
            members: &members,
            place,
        };
        drive(Shape::new(Kind::Script, Span::Group), &mut task).await
    }

    /// No outcome leaves before the entry, or the quorum round of the query, confirms what was
    /// read.
    async fn at_leader(
        &self,
        (group, shard): (GroupId, ShardId),
        members: &Members,
    ) -> Result<Vec<Done>, Failure> {
        let (to, left) = ((To::Group(group), shard), || {
            members.deadline.saturating_duration_since(now())
        });
        let answered = timeout(left() / 2, self.ask_leader(to, &members.jobs)).await;
        let (outcomes, effects) = match answered {
            Ok(Answered::Computed(all, effects))
                if (1..=members.jobs.len()).contains(&all.len()) =>
            {
                (all, effects)
            }
            Ok(Answered::Stopped(obstacle)) => return Err(obstacle.into()),
            _ => return Err(Stop::Unshared.into()),
        };
        world::mark!("script: its group's leader has run it");
        let done = outcomes.into_iter().map(|one| (one, Vec::new())).collect();
        let Some(effects) = effects else {
            return Ok(done);
        };
        if left() < Entries::LEAST_TIME || !self.cluster.may_have(group, Novelty::Level4) {
            return Err(Stop::Unshared.into());
        }
        let share = Share::Effects(effects);
        match self.entries.carry(to, share, members.deadline).await? {
            (_, None) => Ok(done),
            (_, Some((stop, _))) => Err(stop.into()),
        }
    }

    async fn ask_leader(&self, to: (To, ShardId), jobs: &[Arc<dyn Job>]) -> Answered {
        let question = |with_source: bool| {
            let ship = |(place, job): (usize, &Arc<dyn Job>)| job.ship(with_source && place == 0);
            Question::Programs(jobs.iter().enumerate().map(ship).collect())
        };
        match self.queries.ask_one(to, question(false)).await {
            // Alone it may wait for the disk.
            Answered::NoSource | Answered::Open => {
                world::mark!("script: it is sent to the leader again, with its source");
                let alone = Call::Questions(request(vec![question(true)]).into());
                match self.cluster.call(to.1, alone).await {
                    Ok(Stepped::Answered(mut one)) => one.pop().unwrap_or(Answered::Open),
                    _ => Answered::Open,
                }
            }
            answered => answered,
        }
    }

    async fn under_locks(&self, members: &Members) -> Result<Vec<Done>, Failure> {
        let may_store = members.jobs.iter().any(|job| job.may_store());
        let first = self.transact(members, may_store.then_some(1), |_| false);
        let full = match first.await {
            Err(full @ Failure::Full(_)) if may_store && members.jobs.len() == 1 => full,
            ran => return ran,
        };
        // At the quota a script may still move data and change deadlines. Far beyond it, it may
        // read and delete, as one that releases a lock does.
        let moves: Refuses = |keys| keys.adds && keys.stores();
        for (stores, refuses) in [(Some(0), moves), (None, Scratch::stores)] {
            match Box::pin(self.transact(members, stores, refuses)).await {
                Ok(all) if all.is_empty() => break,
                Err(Failure::Full(_)) => {}
                ran => return ran,
            }
        }
        Err(full)
    }

    /// `stores`: what the shards of scripts are [claimed](Claim::stores) for.
    async fn transact(
        &self,
        members: &Members,
        stores: Option<u64>,
        refuses: Refuses,
    ) -> Result<Vec<Done>, Failure> {
        let unknown = Claim {
            stores,
            dated: true,
            ..Claim::default()
        };
        let (began, mut claims) = (now(), claims_of(members, &unknown));
        // Sorting a million keys is no waiting.
        let is_large = matches!(&members.jobs[..], [only] if only.is_large());
        let deadline = members.deadline
            + if is_large {
                began.elapsed()
            } else {
                Duration::ZERO
            };
        let (jobs, own_ms) = (members.jobs.clone(), unix_ms());
        let blocks = jobs.iter().any(|job| job.kind() != Kind::Write);
        let run = move |keys: &mut Scratch<'static>| {
            let unix_ms = Some(keys.now().unix_ms as i64)
                .filter(|ms| *ms > 0)
                .unwrap_or(own_ms);
            let deadline = if keys.is_long {
                deadline.max(now() + LONG_RUN)
            } else {
                deadline
            };
            let mut all = Vec::with_capacity(jobs.len());
            for (unix_us, job) in (1000 * unix_ms..).zip(&jobs) {
                let done = job.run_on(keys, unix_us, deadline);
                // They share the limits, so only the first can have met one by itself.
                let is_too_large = |outcome: &Outcome| matches!(outcome, Outcome::TooLarge(_));
                if done.0.iter().any(is_too_large) && keys.lack().is_none() {
                    return if all.is_empty() { vec![done] } else { all };
                }
                all.push(done);
            }
            if refuses(keys) {
                keys.discard();
                all.clear();
            }
            all
        };
        let run: Computation<_> = Arc::new(run);
        let cluster = || {
            self.cluster
                .with_timeout(deadline.saturating_duration_since(now()))
        };
        if members.scouts {
            cluster().scout(&mut claims, &unknown, &run).await;
        }
        let options = Options {
            unnamed: unknown,
            blocks,
            is_large,
        };
        cluster().transact(claims, run, options).await
    }
}

fn claims_of(members: &Members, unknown: &Claim) -> Claims {
    let mut each = (members.jobs.iter()).map(|job| job.claims(members.shards, unknown));
    let mut all = each.next().unwrap_or_default();
    for (shard, claim) in each.flatten() {
        let Some(sum) = all.get_mut(&shard) else {
            all.insert(shard, claim);
            continue;
        };
        sum.dated |= claim.dated;
        sum.stores = [sum.stores, claim.stores]
            .into_iter()
            .flatten()
            .reduce(|a, b| a + b);
        sum.keys.extend(claim.keys);
    }
    for key in &members.learned {
        world::mark!("script: it locks a key that it has needed before");
        let claim = all.entry(slot::shard(key, members.shards));
        claim
            .or_insert_with(|| unknown.clone())
            .keys
            .insert(key.clone(), true);
    }
    all
}
