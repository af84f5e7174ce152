//! Moves shards from groups that carry much to those that carry little.
//!
//! The *score* of a group is the larger of its used share of its quota and its requests, each over
//! the mean. No move leaves its target above its source, so no shard goes back and forth.

use super::Planning;
use crate::record::{Action, REST, Reason};
use crate::survey::{GroupId, Shard, ShardId};
use std::collections::BTreeMap;
use std::time::Duration;

/// Scores within which nothing begins to move. The highest alone would leave a new group empty:
/// beside four full ones, it raises theirs only to 1.25.
const BEGIN: (f64, f64) = (0.75, 1.25);
/// Those within which the moves end.
const END: (f64, f64) = (0.9, 1.1);
/// For how long after a move they count as going on.
const GOING_ON: Duration = Duration::from_secs(600);
/// The bytes and the requests of the mean shard, below which they count less. Below both, a weight
/// is added to every shard, so that an idle cluster balances by count.
const LEAST: (f64, f64) = (1e6, 300.0);
/// The share of its quota that a target must stay below.
const ROOM: f64 = 0.8;
/// Most shards of one move.
const BATCH: usize = 8;

/// What a group carries.
#[derive(Clone, Copy, Default)]
struct Load {
    bytes: f64,
    requests: f64,
    quota: f64,
    /// What is added to the bytes and the requests of each shard.
    padding: (f64, f64),
}

impl Load {
    /// With a shard more for the `sign` 1, and less for -1.
    fn with(self, shard: &Shard, sign: f64) -> Load {
        let bytes = self.bytes + sign * (shard.bytes as f64 + self.padding.0);
        let requests = self.requests + sign * (shard.requests as f64 + self.padding.1);
        Load {
            bytes,
            requests,
            ..self
        }
    }

    /// `all`: the sum of so many groups.
    fn score(self, (all, groups): (Load, f64)) -> f64 {
        let by_bytes = self.bytes / self.quota / (all.bytes / all.quota);
        by_bytes.max(self.requests / (all.requests / groups))
    }
}

impl Planning<'_> {
    pub(super) fn balance(&mut self) {
        let survey = self.survey;
        let joined = survey.groups.iter().filter(|(_, group)| group.quota > 0);
        let count = survey.shards.len() as f64;
        let missing = |least: f64, of: fn(&Shard) -> u64| {
            let sum: f64 = survey.shards.values().map(|shard| of(shard) as f64).sum();
            (1.0 - sum / count / least).max(0.0)
        };
        let idle = missing(LEAST.0, |of| of.bytes).min(missing(LEAST.1, |of| of.requests));
        let padding = (idle * LEAST.0, idle * LEAST.1);
        let empty = |quota| Load {
            quota: quota as f64,
            padding,
            ..Load::default()
        };
        let mut loads = BTreeMap::from_iter(joined.map(|(id, group)| (*id, empty(group.quota))));
        let mut all = Load {
            quota: loads.values().map(|load| load.quota).sum(),
            ..empty(0)
        };
        for shard in survey.shards.values() {
            if let Some(load) = loads.get_mut(&shard.owner) {
                (*load, all) = (load.with(shard, 1.0), all.with(shard, 1.0));
            }
        }
        all.bytes = all.bytes.max(count * LEAST.0);
        all.requests = all.requests.max(count * LEAST.1);
        let all = (all, loads.len() as f64);
        let last = self.record.moved.values().max().copied();
        let (low, high) = if self.is_within(GOING_ON, last) {
            END
        } else {
            BEGIN
        };
        let mut able = Vec::from_iter(loads.into_iter().filter(|(id, _)| self.may_move(*id)));
        able.sort_by(|a, b| a.1.score(all).total_cmp(&b.1.score(all)));
        for (rank, source) in able.iter().enumerate().rev() {
            for target in &able[..rank] {
                if source.1.score(all) > high || target.1.score(all) < low {
                    let shards = self.shards_for(*source, *target, all);
                    if !shards.is_empty() {
                        return self.decide(target.0, Action::Place(shards), Reason::Uneven);
                    }
                }
            }
        }
    }

    /// A move cannot be cancelled after its freeze, and holds up both groups until it ends.
    fn may_move(&self, id: GroupId) -> bool {
        let group = &self.survey.groups[&id];
        group.is_settled
            && group.is_at_rest()
            // For that minute, a new leader has measured the load too.
            && group.voters().all(|one| self.watch.is_steady(one.server.disk))
            && !self.record.copies.contains_key(&id)
    }

    /// The shards that relieve a source most, one after the other.
    fn shards_for(
        &self,
        (from, mut source): (GroupId, Load),
        (to, mut target): (GroupId, Load),
        all: (Load, f64),
    ) -> Vec<ShardId> {
        let (shards, mut chosen) = (&self.survey.shards, Vec::new());
        while chosen.len() < BATCH && (source.score(all) > END.1 || target.score(all) < END.0) {
            let is_there = |id: ShardId| {
                chosen.contains(&id) || shards.get(&id).is_some_and(|shard| shard.owner == to)
            };
            let free = shards.iter().filter(|(id, shard)| {
                let is_resting = self.is_within(REST, self.record.moved.get(id).copied());
                shard.owner == from && !shard.is_pinned && !is_resting && !chosen.contains(id)
            });
            let judged = free.filter_map(|(id, shard)| {
                let (less, more) = (source.with(shard, -1.0), target.with(shard, 1.0));
                // Equal shards must not fail by a rounding.
                let fits =
                    more.score(all) <= less.score(all) + 1e-9 && more.bytes < ROOM * more.quota;
                let is_apart = !is_there(id.wrapping_sub(1)) && !is_there(id + 1);
                fits.then_some((less.score(all), is_apart, *id))
            });
            let Some((.., id)) = judged.min_by(|a, b| a.0.total_cmp(&b.0).then(a.1.cmp(&b.1)))
            else {
                break;
            };
            (source, target) = (
                source.with(&shards[&id], -1.0),
                target.with(&shards[&id], 1.0),
            );
            chosen.push(id);
        }
        chosen
    }
}
