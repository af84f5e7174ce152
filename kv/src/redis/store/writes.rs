//! Consecutive writes of a connection. Those of one group share a log entry, which saves most of
//! what a write costs. Whatever that leaves undone is sent again alone.

use super::refusal::Refusal;
use super::{Kind, Store, one_slot};
use ctrler_client::config::{GroupId, ShardId};
use futures_util::future::join_all;
use kv_client::api::{Op, Outcome, check_write};
use kv_client::slot;
use kv_client::step::{Batch, Lane, Step, Stepped, Written};
use kv_redis::Reply;
use std::collections::BTreeMap;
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
        let config = match self.port.kind {
            Kind::Proxy => self.any_group().config().await.ok(),
            Kind::Cluster => None,
        };
        let mut all = Vec::with_capacity(writes.len());
        // The writes of each group, and their places in `all`.
        let mut groups: BTreeMap<Option<GroupId>, (Vec<Batch>, Vec<usize>)> = BTreeMap::new();
        for write in writes {
            let shard = self.told(shard_of(&write, shards));
            if let Ok(shard) = shard {
                let owner = config.as_ref().and_then(|c| c.shards[shard as usize]);
                let (writes, places) = groups.entry(owner).or_default();
                writes.push(write);
                places.push(all.len());
            }
            all.push(shard.map(|_| Vec::new()));
        }
        let runs = groups.into_values().map(|(writes, places)| async move {
            places
                .into_iter()
                .zip(self.write_in_order(writes, shards).await)
        });
        for (place, outcomes) in join_all(runs).await.into_iter().flatten() {
            all[place] = outcomes;
        }
        all
    }

    /// Carries out valid writes that seem to be of one group.
    async fn write_in_order(&self, mut rest: Vec<Batch>, shards: u32) -> Vec<Outcomes> {
        if let Err(refusal) = self.settle(shards_of(&rest, shards)).await {
            return vec![Err(refusal); rest.len()];
        }
        let mut done = Vec::with_capacity(rest.len());
        while rest.len() > 1 && self.port.service.wakeup.level() >= 3 {
            let home = shard_of(&rest[0], shards).unwrap_or_default();
            let step = Arc::new(Step::Run(rest));
            let ran = self.run(home, &step).await;
            let Step::Run(mut writes) = Arc::unwrap_or_clone(step) else {
                unreachable!("it was made above");
            };
            let written = match ran {
                Ok(written) => written,
                Err(Refusal::Unknown(reason)) => {
                    if self.port.kind == Kind::Proxy {
                        self.doubts
                            .add(Lane::Steps(home), shards_of(&writes, shards));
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
        // One by one, because a write that meets a lock lets others pass.
        if self.sends_steps() {
            for Batch(ops) in rest {
                done.push(self.write(ops).await);
            }
            return done;
        }
        // Together, because writes that waited each for itself might go on in another order.
        if let Err(refusal) = self.settle(shards_of(&rest, shards)).await {
            done.resize(done.len() + rest.len(), Err(refusal));
            return done;
        }
        // One that is refused is not sent again: it would take effect after those behind it.
        let repeats = rest.len() == 1;
        let each = rest
            .into_iter()
            .map(|write| self.write_once(write.0, repeats));
        done.extend(join_all(each).await);
        done
    }

    /// The results of the first writes of a run.
    async fn run(&self, home: ShardId, step: &Arc<Step>) -> Result<Vec<Written>, Refusal> {
        let stepped = match self.port.kind {
            Kind::Cluster => {
                let own = self.own_group(0, home).map_err(|_| Refusal::Overdue)?;
                own.step(step.clone()).await?
            }
            Kind::Proxy => self.any_group().step(home, step.clone()).await?,
        };
        match stepped {
            Stepped::Ran(written, _) => Ok(written),
            other => Err(Refusal::Unknown(format!("unexpected answer {other:?}"))),
        }
    }
}

fn shards_of(writes: &[Batch], shards: u32) -> impl Iterator<Item = ShardId> + Send {
    writes
        .iter()
        .filter_map(move |write| shard_of(write, shards).ok())
}

/// The shard of a write that is within the limits.
fn shard_of(Batch(ops): &Batch, shards: u32) -> Result<ShardId, Refusal> {
    let slot = one_slot(ops.iter().flat_map(Op::key_list))?;
    check_write(ops).map_err(Refusal::Invalid)?;
    Ok(slot::shard_of(slot, shards))
}
