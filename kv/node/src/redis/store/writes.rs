//! Consecutive writes of a connection, in their order. A *run* of writes to one group shares a log
//! entry, and many runs share a transaction. Whatever that leaves undone is sent again alone.

use super::refusal::Refusal;
use super::sharing::results;
use super::{Kind, Store, one_slot};
use ctrler_client::config::ShardId;
use futures_util::future::join_all;
use kv_client::api::{Op, Outcome, check_write};
use kv_client::step::{Batch, Lane, Step, Written};
use kv_client::{Client, slot};
use kv_redis::Reply;
use kv_thresholds::Threshold;
use std::collections::BTreeSet;
use std::sync::Arc;

/// The outcomes of a write, or its error.
pub(in crate::redis) type Outcomes = Result<Vec<Outcome>, Reply>;

impl Store {
    /// Like [`Store::write`] for each of these, which together are within the limits of a step.
    pub(in crate::redis) async fn write_each(&self, writes: Vec<Batch>) -> Vec<Outcomes> {
        let shards = match self.shards().await {
            Ok(shards) => shards,
            Err(error) => return vec![Err(error); writes.len()],
        };
        let (mut valid, mut homes) = (
            Vec::with_capacity(writes.len()),
            Vec::with_capacity(writes.len()),
        );
        let sort = |write| {
            homes.push(self.told(shard_of(&write, shards))?);
            valid.push(write);
            Ok(Vec::new())
        };
        let mut all: Vec<Outcomes> = writes.into_iter().map(sort).collect();
        let done = self.write_runs(valid, &homes, shards).await;
        let places = all.iter_mut().filter(|place| place.is_ok());
        places
            .zip(done)
            .for_each(|(place, outcomes)| *place = outcomes);
        all
    }

    /// Carries out valid writes, whose shards are `homes`.
    async fn write_runs(
        &self,
        writes: Vec<Batch>,
        homes: &[ShardId],
        shards: u32,
    ) -> Vec<Outcomes> {
        let config = match self.sends_steps() {
            true => self.any_group().config().await.ok(),
            false => None,
        };
        let owner = |shard: &ShardId| config.as_ref().map(|of| of.shards[*shard as usize]);
        let runs: Vec<usize> = homes
            .chunk_by(|a, b| owner(a) == owner(b))
            .map(<[_]>::len)
            .collect();
        let spread = (runs.len() > Threshold::FewRuns.get()).then(|| self.port.spread.clone());
        let is_rare = spread
            .as_ref()
            .is_some_and(|all| Arc::strong_count(all) - 1 <= Threshold::FewPipelines.get());
        // A transaction takes two entries for each of its shards.
        if is_rare && runs.len() > 2 * BTreeSet::from_iter(homes).len() {
            world::mark!("write: a pipeline becomes a transaction");
            let all = &writes;
            let together = |client: Client| async move { client.write_together(all).await };
            match Box::pin(self.any_group().change_across(homes, together)).await {
                Ok(Some(each)) => return each.into_iter().map(Ok).collect(),
                Err(unknown @ Refusal::Unknown(_)) => {
                    return vec![self.told(Err(unknown)); writes.len()];
                }
                // Nothing has happened, and the reason may concern only some of them.
                Ok(None) | Err(_) => {}
            }
        }
        let (mut done, mut writes) = (Vec::with_capacity(writes.len()), writes.into_iter());
        for length in runs {
            let run = writes.by_ref().take(length).collect();
            done.extend(self.write_in_order(run, shards).await);
        }
        done
    }

    /// Carries out valid writes that seem to be of one group.
    async fn write_in_order(&self, mut rest: Vec<Batch>, shards: u32) -> Vec<Outcomes> {
        if let Err(refusal) = self.settle().await {
            return vec![Err(refusal); rest.len()];
        }
        let mut done = Vec::with_capacity(rest.len());
        // On the proxy port even one write may share its step with other connections.
        let alone = usize::from(self.port.kind == Kind::Cluster);
        while rest.len() > alone && (self.sends_steps() || self.port.service.wakeup.level() >= 3) {
            let home = shard_of(&rest[0], shards).unwrap_or_default();
            world::mark!("write: a run is sent");
            let step = Arc::new(Step::Run(rest));
            let ran = self.run(home, &step).await;
            let Step::Run(mut writes) = Arc::unwrap_or_clone(step) else {
                unreachable!("it was made above");
            };
            let written = match ran {
                Ok(written) => written,
                Err(Refusal::Unknown(reason)) => {
                    if self.port.kind == Kind::Proxy {
                        self.doubts.add(Lane::Steps(home));
                    }
                    let unknown = self.told(Err(Refusal::Unknown(reason)));
                    done.resize(done.len() + writes.len(), unknown);
                    return done;
                }
                Err(_) => Vec::new(),
            };
            rest = writes.split_off(written.len().min(writes.len()));
            done.extend(
                written
                    .into_iter()
                    .map(|w| self.told(w.map_err(Refusal::Full))),
            );
            if rest.is_empty() {
                break;
            }
            world::mark!("write: one of a run is sent again alone");
            done.push(self.write(rest.remove(0).0).await);
            if done.last().is_some_and(Result::is_err) {
                break;
            }
        }
        // One by one, because a write that meets a lock or is heavy lets others pass.
        if self.sends_steps() || self.port.service.wakeup.level() >= 3 {
            for Batch(ops) in rest {
                done.push(self.write(ops).await);
            }
            return done;
        }
        // Together, because writes that waited each for itself might go on in another order. On the
        // proxy port only those of one session keep theirs: one shard's, unless they are steps.
        let session = |write: &Batch| {
            let is_step = write.0.iter().any(|op| op.words().is_some());
            shard_of(write, shards).ok().filter(|_| !is_step)
        };
        let go_together = |a: &Batch, b: &Batch| {
            self.port.kind == Kind::Cluster || session(a).is_some() && session(a) == session(b)
        };
        let lengths: Vec<usize> = rest.chunk_by(go_together).map(<[_]>::len).collect();
        let mut rest = rest.into_iter();
        for length in lengths {
            if let Err(refusal) = self.settle().await {
                done.resize(done.len() + rest.len(), Err(refusal));
                break;
            }
            // One that is refused is not sent again: it would take effect after those behind it.
            let each = rest.by_ref().take(length);
            let each = each.map(|write| self.write_once(write.0, length == 1));
            done.extend(join_all(each).await);
        }
        done
    }

    /// The results of the first writes of a run.
    async fn run(&self, home: ShardId, step: &Arc<Step>) -> Result<Vec<Written>, Refusal> {
        match self.port.kind {
            Kind::Cluster => {
                let own = self.own_group(0, home).map_err(|_| Refusal::Overdue)?;
                Ok(results(own.step(step.clone()).await?)?)
            }
            Kind::Proxy => {
                self.any_group()
                    .carry(home, |client| self.port.sharing.run(client, home, step))
                    .await
            }
        }
    }
}

/// The shard of a write that is within the limits.
fn shard_of(Batch(ops): &Batch, shards: u32) -> Result<ShardId, Refusal> {
    let slot = one_slot(ops.iter().flat_map(Op::key_list))?;
    check_write(ops).map_err(Refusal::Invalid)?;
    Ok(slot::shard_of(slot, shards))
}
