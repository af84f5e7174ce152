//! The two ways in which jobs take effect: at their leader and in one entry, or under locks.

use super::plan::{LearnedPatterns, Plan};
use crate::cluster::{Cluster, Computation, LONG_RUN, Options, WaitPolicy};
use crate::engine::InDoubtWrites;
use crate::failure::Failure;
use crate::job::Allowance;
use crate::pops;
use crate::priority::Priority;
use crate::route::{Kind, RetryReason};
use crate::shared::{Entries, Queries, Recipient, request};
use crate::timeouts::LEAST_TIME;
use bytes::Bytes;
use ctrler_client::config::ShardId;
use kv_redis::{Keyspace, database};
use kv_wire::api::Outcome;
use kv_wire::execute::reply_bytes;
use kv_wire::question::{Question, QuestionReply};
use kv_wire::slot;
use kv_wire::step::{Share, StepReply};
use kv_wire::txn::effects::Effects;
use kv_wire::txn::workspace::Workspace;
use kv_wire::txn::{Call, Claim, Claims};
use std::sync::Arc;
use world::clock::{Duration, Instant, now, timeout, unix_ms};
use world::sync::lock;

pub(super) struct Transactor {
    pub(super) cluster: Cluster,
    pub(super) entries: Entries,
    pub(super) queries: Queries,
    pub(super) learned: LearnedPatterns,
}

/// What a transaction is given.
pub(super) struct TxnParameters {
    /// The cluster's number of shards.
    pub(super) shards: u32,
    pub(super) deadline: Instant,
    pub(super) priority: Priority,
    pub(super) waits: WaitPolicy,
    /// Takes the messages that are still unsent when the commit is answered.
    pub(super) doubts: Arc<InDoubtWrites>,
}

/// The outcomes of the first jobs, and the effects without which those do not count.
pub(super) type Computed = (Vec<Vec<Outcome>>, Option<Box<Effects>>);

/// What a leader has made of so many jobs. `None`: it has not tried them.
pub(crate) fn computed(
    answered: QuestionReply,
    jobs: usize,
) -> Option<Result<Computed, RetryReason>> {
    match answered {
        QuestionReply::Computed(all, effects) if (1..=jobs).contains(&all.len()) => {
            world::mark!("script: its group's leader has run it");
            Some(Ok((all, effects)))
        }
        QuestionReply::Stopped(obstacle) => Some(Err(obstacle.into())),
        _ => None,
    }
}

/// Whether there are to be no outcomes and no effects, because of what a job has stored.
type Refuses = fn(&Workspace<'static>) -> bool;

impl Transactor {
    /// Lets the leader of a shard's group run jobs on its rows. That is a read.
    pub(super) async fn at_leader(
        &self,
        shard: ShardId,
        plans: &[Arc<Plan>],
        deadline: Instant,
    ) -> Result<Computed, Failure> {
        let to = Recipient::Group(self.cluster.group_of(shard).ok_or(RetryReason::Unshared)?);
        let left = deadline.saturating_duration_since(now());
        let answered = timeout(left / 2, self.ask_leader((to, shard), plans)).await;
        let ran = (answered.ok().transpose()?).and_then(|one| computed(one, plans.len()));
        Ok(ran.unwrap_or(Err(RetryReason::Unshared))?)
    }

    async fn ask_leader(
        &self,
        to: (Recipient, ShardId),
        plans: &[Arc<Plan>],
    ) -> Result<QuestionReply, Failure> {
        let question = |with_source: bool| {
            let ship =
                |(place, plan): (usize, &Arc<Plan>)| plan.job.ship(with_source && place == 0);
            Question::Programs(plans.iter().enumerate().map(ship).collect())
        };
        Ok(match self.queries.ask_one(to, question(false)).await? {
            // Alone it may wait for the disk.
            QuestionReply::NoSource | QuestionReply::Open => {
                world::mark!("script: it is sent to the leader again, with its source");
                let alone = Call::Questions(request(vec![question(true)]).into());
                match self.cluster.call(to.1, alone).await {
                    Ok(StepReply::Answered(mut one)) => one.pop().unwrap_or(QuestionReply::Open),
                    _ => QuestionReply::Open,
                }
            }
            answered => answered,
        })
    }

    /// Commits the effects of such a run in a shared entry.
    pub(super) async fn commit(
        &self,
        shard: ShardId,
        effects: Box<Effects>,
        deadline: Instant,
    ) -> Result<(), Failure> {
        let group = (self.cluster.group_of(shard)).filter(|_| now() + LEAST_TIME <= deadline);
        let to = (Recipient::Group(group.ok_or(RetryReason::Unshared)?), shard);
        match self
            .entries
            .carry(to, Share::Effects(effects), deadline)
            .await?
        {
            (_, None) => Ok(()),
            (_, Some((stop, _))) => Err(stop.into()),
        }
    }

    /// Carries out one job under locks of its own.
    pub(super) async fn alone(
        &self,
        plan: &Arc<Plan>,
        terms: &TxnParameters,
    ) -> Result<Vec<Outcome>, Failure> {
        let try_with = async |stores, refuses: Refuses| {
            let (own, computed) = (plan.clone(), plan.job.pop().map(|_| Default::default()));
            let pops = computed.clone();
            let run = move |keys: &mut Workspace<'static>, allowed: Allowance| {
                let (outcomes, used) = own.job.run_on(keys, &allowed);
                lock(&own.last).used = used;
                keys.replies = reply_bytes(&outcomes);
                let stands = !refuses(keys);
                if !stands {
                    keys.discard();
                }
                let write = stands.then_some((own.job.pop(), &outcomes));
                pops::compute(computed.as_ref(), write.into_iter());
                stands.then_some(outcomes)
            };
            Box::pin(self.under_locks(std::slice::from_ref(plan), terms, stores, pops, run)).await
        };
        let may_store = plan.job.may_store();
        let full = match try_with(may_store.then_some(1), |_| false).await {
            Err(full @ Failure::Full(_)) if may_store => full,
            ran => return ran.map(Option::unwrap_or_default),
        };
        // At the quota a script may still move data and change deadlines. Far beyond it, it may
        // read and delete, as one that releases a lock does.
        let moves: Refuses = |keys| keys.adds && keys.stores();
        for (stores, refuses) in [(Some(0), moves), (None, Workspace::stores)] {
            match try_with(stores, refuses).await {
                Ok(None) => break,
                Err(Failure::Full(_)) => {}
                ran => return ran.map(Option::unwrap_or_default),
            }
        }
        Err(full)
    }

    /// Locks the keys of jobs, and commits what `run` makes of them. `stores`: what the shards of
    /// scripts are [claimed](Claim::stores) for. `pops`: those that `run` computes.
    pub(super) async fn under_locks<T: Send + 'static>(
        &self,
        plans: &[Arc<Plan>],
        terms: &TxnParameters,
        stores: Option<u64>,
        pops: Option<pops::Computed>,
        run: impl Fn(&mut Workspace<'static>, Allowance) -> T + Send + Sync + 'static,
    ) -> Result<T, Failure> {
        let unnamed = Claim {
            stores,
            dated: true,
            ..Claim::default()
        };
        let (began, mut claims) = (now(), claims_of(plans, terms, &unnamed));
        // Sorting a million keys is no waiting.
        let is_large = matches!(plans, [only] if only.job.is_large());
        let deadline = terms.deadline
            + if is_large {
                began.elapsed()
            } else {
                Duration::ZERO
            };
        let own_ms = unix_ms();
        let run: Computation<T> = Arc::new(move |keys: &mut Workspace<'static>| {
            let unix_ms = Some(keys.now().unix_ms as i64).filter(|ms| *ms > 0);
            let allowed = Allowance {
                unix_us: 1000 * unix_ms.unwrap_or(own_ms),
                deadline: if keys.is_long {
                    deadline.max(now() + LONG_RUN)
                } else {
                    deadline
                },
                is_light: false,
                room: usize::MAX,
            };
            run(keys, allowed)
        });
        // A crowd shares the entries of further keys, and would change them meanwhile.
        if matches!(plans, [only] if only.roams) {
            let first = claims.keys().next().copied().unwrap_or(0);
            self.cluster
                .until(deadline)
                .scout(&mut claims, &unnamed, &run)
                .await;
            // The record must be where the receipts are.
            if matches!(&terms.waits, WaitPolicy::AsRound(seat) if seat.home.is_some()) {
                claims = claims
                    .into_iter()
                    .filter(|(shard, _)| *shard >= first)
                    .collect();
            }
        }
        let options = Options {
            blocks: plans.iter().any(|plan| plan.job.kind() != Kind::Write),
            waits: terms.waits.clone(),
            unnamed,
            is_large,
            is_copier: false,
        };
        self.cluster
            .until(deadline)
            .with_priority(terms.priority)
            .with_pops(pops)
            .with_doubts(terms.doubts.clone())
            .transact(claims, run, options)
            .await
    }
}

fn claims_of(plans: &[Arc<Plan>], terms: &TxnParameters, unnamed: &Claim) -> Claims {
    let mut each = (plans.iter()).map(|plan| plan.job.claims(terms.shards, unnamed));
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
    let home = match &terms.waits {
        WaitPolicy::AsRound(seat) => seat.home.map(|shard| (shard, seat.places.name())),
        WaitPolicy::Always | WaitPolicy::Never => None,
    };
    for key in plans.iter().flat_map(|plan| plan.further_keys()) {
        let shard = slot::shard(&key, terms.shards);
        if home.is_none_or(|(home, _)| home <= shard)
            && all
                .entry(shard)
                .or_insert_with(|| unnamed.clone())
                .keys
                .insert(key, true)
        {
            world::mark!("script: it locks a key that it has needed before");
        }
    }
    if let Some((home, name)) = home.filter(|(home, _)| !all.contains_key(home)) {
        world::mark!("jobs: a round has no key in its home");
        let keys = [(hidden_key(home, terms.shards, name), false)].into();
        all.insert(
            home,
            Claim {
                keys,
                ..Claim::default()
            },
        );
    }
    all
}

/// A key of a shard that no client can name, and no other transaction wants.
fn hidden_key(shard: ShardId, shards: u32, name: u64) -> Bytes {
    // The checksum takes each value for some two bytes, and so for some three without a brace.
    let tags = (0..1u32 << 24)
        .map(|number| number.to_le_bytes())
        .filter(|tag| !tag.contains(&b'}'));
    let mut own = tags
        .filter(|tag| slot::shard_of(u32::from(slot::crc16(tag)) % slot::SLOTS, shards) == shard);
    let tag = own.next().unwrap_or_default();
    let name = [&b"{"[..], &tag, b"}", &name.to_le_bytes()].concat();
    database::key(database::CODE, &name.into())
}

#[test]
fn every_shard_has_a_hidden_key() {
    for (shards, step) in [(1, 1), (10, 1), (slot::SLOTS, 97)] {
        for shard in (0..shards).step_by(step) {
            assert_eq!(
                slot::shard(&hidden_key(shard, shards, u64::MAX), shards),
                shard
            );
        }
    }
}
