//! The two ways in which jobs take effect, which single attempts and transaction batches both use.
//!
//! - Optimistic execution: the group's leader executes the jobs as a read, and one log entry then
//!   validates their read set and applies their write set.
//! - Two-phase locking: the coordinator in [`Cluster`] locks the keys, executes the jobs on a
//!   workspace, and commits.

use super::plan::{LearnedPatterns, Plan};
use crate::cluster::{Cluster, Computation, LONG_RUN, Options, WaitPolicy};
use crate::failure::Failure;
use crate::in_doubt::InDoubtWrites;
use crate::job::Allowance;
use crate::pops;
use crate::priority::Priority;
use crate::route::{Kind, RetryReason};
use crate::shared::{Entries, Queries, Recipient, ShardAddress, request};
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

/// Executes jobs as transactions.
pub(super) struct Transactor {
    pub(super) cluster: Cluster,
    pub(super) entries: Entries,
    pub(super) queries: Queries,
    pub(super) learned: LearnedPatterns,
}

/// The deadline, priority and wait policy of a transaction under locks.
pub(super) struct TxnParameters {
    /// The cluster's number of shards.
    pub(super) shards: u32,
    pub(super) deadline: Instant,
    pub(super) priority: Priority,
    pub(super) waits: WaitPolicy,
    /// Receives the Pub/Sub messages that are still unsent when the commit is answered.
    pub(super) in_doubt: Arc<InDoubtWrites>,
}

/// The result of an execution at a leader: the outcomes of the first jobs, and the effects that
/// must be committed before those count. `None`: there is nothing to commit.
pub(super) type LeaderExecution = (Vec<Vec<Outcome>>, Option<Box<Effects>>);

/// Interprets a leader's reply to a question with this number of jobs. `None`: the leader has not
/// tried them.
pub(crate) fn leader_execution(
    answer: QuestionReply,
    jobs: usize,
) -> Option<Result<LeaderExecution, RetryReason>> {
    match answer {
        QuestionReply::Computed(outcomes, effects) if (1..=jobs).contains(&outcomes.len()) => {
            world::mark!("script: its group's leader has run it");
            Some(Ok((outcomes, effects)))
        }
        QuestionReply::Stopped(obstacle) => Some(Err(obstacle.into())),
        _ => None,
    }
}

/// Decides from what a job has stored in its workspace, the private copy of its keys, whether to
/// discard its outcomes and effects.
type RefusalRule = fn(&Workspace<'static>) -> bool;

impl Transactor {
    /// Lets the leader of a shard's group execute jobs on its rows. That is a read: it changes
    /// nothing until [`Transactor::commit`].
    pub(super) async fn at_leader(
        &self,
        shard: ShardId,
        plans: &[Arc<Plan>],
        deadline: Instant,
    ) -> Result<LeaderExecution, Failure> {
        let to = Recipient::Group(self.cluster.group_of(shard).ok_or(RetryReason::Unshared)?);
        let left = deadline.saturating_duration_since(now());
        // Half of the time is kept for the commit or another route.
        let answer = timeout(left / 2, self.ask_leader(ShardAddress { to, shard }, plans)).await;
        let execution =
            (answer.ok().transpose()?).and_then(|answer| leader_execution(answer, plans.len()));
        Ok(execution.unwrap_or(Err(RetryReason::Unshared))?)
    }

    /// Sends jobs in a shared query, and again in a request of their own if that cannot answer.
    async fn ask_leader(
        &self,
        address: ShardAddress,
        plans: &[Arc<Plan>],
    ) -> Result<QuestionReply, Failure> {
        let question = |with_source: bool| {
            let encode = |(position, plan): (usize, &Arc<Plan>)| {
                plan.job.encode(with_source && position == 0)
            };
            Question::Programs(plans.iter().enumerate().map(encode).collect())
        };
        Ok(
            // The first request is without the script's source, which the leader usually has.
            match self.queries.ask_one(address, question(false)).await? {
                // In a request of its own, the script may wait for the disk.
                QuestionReply::NoSource | QuestionReply::AskAlone => {
                    world::mark!("script: it is sent to the leader again, with its source");
                    let alone = Call::Questions(request(vec![question(true)]).into());
                    match self.cluster.call(address.shard, alone).await {
                        Ok(StepReply::Answered(mut answers)) => {
                            answers.pop().unwrap_or(QuestionReply::AskAlone)
                        }
                        _ => QuestionReply::AskAlone,
                    }
                }
                answer => answer,
            },
        )
    }

    /// Validates and commits the effects of [`Transactor::at_leader`] in a shared entry.
    pub(super) async fn commit(
        &self,
        shard: ShardId,
        effects: Box<Effects>,
        deadline: Instant,
    ) -> Result<(), Failure> {
        let group = (self.cluster.group_of(shard)).filter(|_| now() + LEAST_TIME <= deadline);
        let to = Recipient::Group(group.ok_or(RetryReason::Unshared)?);
        match self
            .entries
            .execute(
                ShardAddress { to, shard },
                Share::Effects(effects),
                deadline,
            )
            .await?
        {
            (_, None) => Ok(()),
            (_, Some((reason, _))) => Err(reason.into()),
        }
    }

    /// Executes one job as a transaction of its own, under locks.
    pub(super) async fn alone(
        &self,
        plan: &Arc<Plan>,
        parameters: &TxnParameters,
    ) -> Result<Vec<Outcome>, Failure> {
        // One transaction. It results in `None` if `refuses` has discarded the job's effects.
        let try_with = async |stores, refuses: RefusalRule| {
            let (job_plan, computed) = (plan.clone(), plan.job.pop().map(|_| Default::default()));
            let pops = computed.clone();
            let run = move |workspace: &mut Workspace<'static>, allowance: Allowance| {
                let (outcomes, used) = job_plan.job.run_on(workspace, &allowance);
                {
                    let last = &mut *lock(&job_plan.last);
                    (last.used, last.shows_time) = (used, workspace.shows_time);
                    // Only scripts are learned about, and a plain write may have a million keys.
                    last.has_changed =
                        job_plan.job.kind() != Kind::Write && workspace.has_changes();
                }
                workspace.replies = reply_bytes(&outcomes);
                let stands = !refuses(workspace);
                if !stands {
                    workspace.discard();
                }
                let write = stands.then_some((job_plan.job.pop(), &outcomes));
                pops::compute(computed.as_ref(), write.into_iter());
                stands.then_some(outcomes)
            };
            Box::pin(self.under_locks(std::slice::from_ref(plan), parameters, stores, pops, run))
                .await
        };
        let may_store = plan.job.may_store();
        // A script's growth is not known in advance. A claim of one byte makes a shard check its
        // quota. `|_| false` discards no result.
        let full = match try_with(may_store.then_some(1), |_| false).await {
            Err(full @ Failure::Full(_)) if may_store => full,
            result => return result.map(Option::unwrap_or_default),
        };
        // The claim to store data was refused, so the job is retried with smaller claims. At the
        // quota a script may still move data and change TTLs, which `Some(0)` claims. Far beyond
        // it, it may read and delete, as one that releases a lock does. That claims `None`.
        let moves: RefusalRule = |workspace| workspace.adds && workspace.stores();
        for (stores, refuses) in [(Some(0), moves), (None, Workspace::stores)] {
            match try_with(stores, refuses).await {
                Ok(None) => break,
                Err(Failure::Full(_)) => {}
                result => return result.map(Option::unwrap_or_default),
            }
        }
        Err(full)
    }

    /// Locks the keys of jobs, calls `run` on a workspace with their values, and commits its
    /// changes.
    ///
    /// `stores` is the growth that is [claimed](Claim::stores) against the quota in the shards of
    /// scripts. `pops` collects the pops that `run` computes.
    pub(super) async fn under_locks<T: Send + 'static>(
        &self,
        plans: &[Arc<Plan>],
        parameters: &TxnParameters,
        stores: Option<u64>,
        pops: Option<pops::ComputedPops>,
        run: impl Fn(&mut Workspace<'static>, Allowance) -> T + Send + Sync + 'static,
    ) -> Result<T, Failure> {
        let unnamed = Claim {
            stores,
            // A script may read the wall clock.
            dated: true,
            ..Claim::default()
        };
        let began = now();
        let mut claims = claims_of(plans, parameters.shards, &parameters.waits, &unnamed);
        // The time for sorting the keys of a large job, perhaps a million, is added to its
        // deadline.
        let is_large = matches!(plans, [only] if only.job.is_large());
        let deadline = parameters.deadline
            + if is_large {
                began.elapsed()
            } else {
                Duration::ZERO
            };
        let local_ms = unix_ms();
        let run: Computation<T> = Arc::new(move |keys: &mut Workspace<'static>| {
            // Jobs see the wall clock of their groups, or this server's if those report none.
            let unix_ms = Some(keys.now().unix_ms as i64).filter(|ms| *ms > 0);
            let allowance = Allowance {
                unix_us: 1000 * unix_ms.unwrap_or(local_ms),
                deadline: if keys.is_long {
                    deadline.max(now() + LONG_RUN)
                } else {
                    deadline
                },
                // A transaction batch overrides the next two in `run`.
                is_light: false,
                max_reply_bytes: usize::MAX,
            };
            run(keys, allowance)
        });
        // A lone job whose keys vary first finds them without locks, which saves a log entry for
        // each. A batch of many shares those entries, and its jobs would change the keys meanwhile.
        let expected = match plans {
            [only] if !std::mem::take(&mut lock(&only.last).is_scouted) => only.varying_keys,
            _ => 0,
        };
        let mut scouted = None;
        if expected > 0 {
            let first = claims.keys().next().copied().unwrap_or(0);
            scouted = self
                .cluster
                .until(deadline)
                .scout(&mut claims, &unnamed, &run, expected)
                .await;
            // The transaction record must be in the shard that has the receipts, so no lower shard
            // may be claimed.
            if matches!(&parameters.waits, WaitPolicy::AsBatch(waiter) if waiter.leader_shard.is_some())
            {
                claims = claims
                    .into_iter()
                    .filter(|(shard, _)| *shard >= first)
                    .collect();
            }
        }
        let options = Options {
            // Anything but a plain write may compute for long, and so runs on another thread.
            blocks: plans.iter().any(|plan| plan.job.kind() != Kind::Write),
            wait_policy: parameters.waits.clone(),
            unnamed,
            is_large,
            is_copier: false,
            scouted,
        };
        self.cluster
            .until(deadline)
            .with_priority(parameters.priority)
            .with_pops(pops)
            .with_in_doubt(parameters.in_doubt.clone())
            .transact(claims, run, options)
            .await
    }
}

/// The claims of a transaction: the keys that its jobs name, and the keys that they are expected to
/// need. `unnamed` is the claim for a shard where it is not known what a job does.
pub(super) fn claims_of(
    plans: &[Arc<Plan>],
    shards: u32,
    waits: &WaitPolicy,
    unnamed: &Claim,
) -> Claims {
    let mut each = (plans.iter()).map(|plan| plan.job.claims(shards, unnamed));
    let mut claims = each.next().unwrap_or_default();
    for (shard, claim) in each.flatten() {
        let Some(sum) = claims.get_mut(&shard) else {
            claims.insert(shard, claim);
            continue;
        };
        sum.dated |= claim.dated;
        sum.stores = [sum.stores, claim.stores]
            .into_iter()
            .flatten()
            .reduce(|a, b| a + b);
        sum.keys.extend(claim.keys);
    }
    // The record of a forwarded batch must be in the batch leader's shard, with the receipts. The
    // lowest claimed shard gets the record, so guessed keys below that shard are skipped, and a
    // hidden key is claimed if no job has a key in it.
    let record = match waits {
        WaitPolicy::AsBatch(waiter) => waiter
            .leader_shard
            .map(|shard| (shard, waiter.places.name())),
        WaitPolicy::Always | WaitPolicy::Never => None,
    };
    // In a claim, each key has a flag that says whether its value is fetched.
    for key in plans.iter().flat_map(|plan| plan.further_keys()) {
        let shard = slot::shard(&key, shards);
        if record.is_none_or(|(leader_shard, _)| leader_shard <= shard)
            && claims
                .entry(shard)
                .or_insert_with(|| unnamed.clone())
                .keys
                .insert(key, true)
        {
            world::mark!("script: it locks a key that it has needed before");
        }
    }
    if let Some((leader_shard, name)) = record.filter(|(shard, _)| !claims.contains_key(shard)) {
        world::mark!("jobs: a round has no key in its home");
        let keys = [(hidden_key(leader_shard, shards, name), false)].into();
        claims.insert(
            leader_shard,
            Claim {
                keys,
                ..Claim::default()
            },
        );
    }
    claims
}

/// A key of a shard that no client can name, and no other transaction wants.
fn hidden_key(shard: ShardId, shards: u32, name: u64) -> Bytes {
    // The checksum takes each value for some two bytes, and so for some three without a brace. So a
    // hash tag for the shard is found.
    let tags = (0..1u32 << 24)
        .map(|number| number.to_le_bytes())
        .filter(|tag| !tag.contains(&b'}'));
    let mut shard_tags = tags
        .filter(|tag| slot::shard_of(u32::from(slot::crc16(tag)) % slot::SLOTS, shards) == shard);
    let tag = shard_tags.next().unwrap_or_default();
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
