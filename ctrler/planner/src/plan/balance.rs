//! Moves shards from groups that carry much to those that carry little.
//!
//! A group has two *measures*: its used share of its quota and its requests, each over the mean.
//! Its *score* is the larger. A move must lower the higher of its two groups in one measure, by
//! more than it costs in the other. So no shard goes back and forth, or moves for another's sake.

use super::Planning;
use crate::record::{Action, REST, Reason};
use crate::survey::{GroupId, Shard, ShardId};
use std::collections::BTreeMap;
use std::time::Duration;

/// Scores within which nothing begins to move. The highest alone would leave a new group empty:
/// beside four full ones, it raises theirs only to 1.25.
const BEGIN: Band = Band {
    low: 0.75,
    high: 1.25,
};
/// Scores within which the moves end.
const END: Band = Band {
    low: 0.9,
    high: 1.1,
};
/// For how long after a move they count as going on.
const GOING_ON: Duration = Duration::from_secs(600);
/// The bytes of the mean shard, below which bytes count less. If it is also below
/// [`LEAST_REQUESTS`], a weight is added to every shard, so that an idle cluster balances by count.
const LEAST_BYTES: f64 = 1e6;
/// The requests of the mean shard, below which requests count less.
const LEAST_REQUESTS: f64 = 300.0;
/// The least load of the mean group, in shards of [`LEAST_BYTES`] and [`LEAST_REQUESTS`]. Above it,
/// a measure that counts less is still not spoiled.
const LEAST_SPARED: f64 = 4.0;
/// A shard below this share of the mean shard is not worth a move.
const SLIGHT: f64 = 0.25;
/// What a move must gain for each unit by which it makes the other measure uneven, while that stays
/// within [`BEGIN`].
const PRICE_WITHIN: f64 = 0.5;
/// What a move must gain for each such unit if the other measure does not stay within [`BEGIN`].
const PRICE_BEYOND: f64 = 4.0;
/// Equal shards must not fail by a rounding.
const ROUNDING: f64 = 1e-9;
/// The share of its quota that a target must stay below.
const ROOM: f64 = 0.8;
/// Most shards of one move.
const BATCH: usize = 8;

/// A range of scores.
#[derive(Clone, Copy)]
struct Band {
    low: f64,
    high: f64,
}

/// The sum of the loads of some groups, and the number of those groups.
#[derive(Clone, Copy)]
struct Total {
    load: Load,
    groups: f64,
}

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

    /// The used share of the quota and the requests, each over the mean of `all`.
    fn measures(self, all: Total) -> [f64; 2] {
        let by_bytes = self.bytes / self.quota / (all.load.bytes / all.load.quota);
        [by_bytes, self.requests / (all.load.requests / all.groups)]
    }

    fn score(self, all: Total) -> f64 {
        let [bytes, requests] = self.measures(all);
        bytes.max(requests)
    }

    /// With at least what so many shards of [`LEAST_BYTES`] and [`LEAST_REQUESTS`] have.
    fn at_least(self, shards: f64) -> Load {
        Load {
            bytes: self.bytes.max(shards * LEAST_BYTES),
            requests: self.requests.max(shards * LEAST_REQUESTS),
            ..self
        }
    }
}

/// What the groups are compared with.
struct Scale {
    /// The total by which the gain of a move is measured.
    all: Total,
    /// The total by which the harm of a move in the other measure is measured.
    spared: Total,
    shards: f64,
}

impl Scale {
    /// In which measures a source is to give to a target.
    fn due(&self, source: Load, target: Load, band: Band) -> [bool; 2] {
        let is_low = target.score(self.all) < band.low;
        (source.measures(self.all)).map(|measure| measure > band.high || is_low)
    }

    /// What the move of a shard gains in a measure, less its price. `None`: it does not help.
    fn worth(&self, shard: &Shard, source: Load, target: Load, measure: usize) -> Option<f64> {
        let (less, more) = (source.with(shard, -1.0), target.with(shard, 1.0));
        let of = |load: Load| load.measures(self.all)[measure];
        let (weight, gain) = (of(source) - of(less), of(source) - of(less).max(of(more)));
        let mean = self.all.groups / self.shards;
        let share = weight * [source.quota * self.all.groups / self.all.load.quota, 1.0][measure];
        // Else the target mostly takes the place of the source.
        let helps = share >= SLIGHT * mean && gain >= weight / 2.0;

        let other = |load: Load| load.measures(self.spared)[1 - measure];
        let is_within = other(more) <= BEGIN.high.min(of(source) - gain) + ROUNDING
            && other(less) >= BEGIN.low - ROUNDING;
        let price = match other(more) <= other(less) + ROUNDING {
            true => 0.0,
            false if is_within => PRICE_WITHIN,
            false => PRICE_BEYOND,
        };
        let worth = gain - price * (other(more) - other(target));
        (helps && worth > 0.0 && more.bytes < ROOM * more.quota).then_some(worth)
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
        let idle =
            missing(LEAST_BYTES, |of| of.bytes).min(missing(LEAST_REQUESTS, |of| of.requests));
        let padding = (idle * LEAST_BYTES, idle * LEAST_REQUESTS);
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
        let groups = loads.len() as f64;
        let total = |shards| Total {
            load: all.at_least(shards),
            groups,
        };
        let scale = Scale {
            all: total(count),
            spared: total(count.min(LEAST_SPARED * groups)),
            shards: count,
        };
        let last = self.record.moved.values().max().copied();
        let band = if self.is_within(GOING_ON, last) {
            END
        } else {
            BEGIN
        };
        let mut able = Vec::from_iter(loads.into_iter().filter(|(id, _)| self.may_move(*id)));
        able.sort_by(|a, b| a.1.score(scale.all).total_cmp(&b.1.score(scale.all)));
        for (from, source) in able.iter().rev() {
            let free = self.free_shards(*from);
            for (to, target) in able.iter().filter(|(to, _)| to != from) {
                let shards = self.shards_for(&free, *source, *to, *target, &scale, band);
                if !shards.is_empty() {
                    return self.decide(*to, Action::Place(shards), Reason::Uneven);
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
            && !self.record.is_copying(id)
    }

    /// Those that a group may give away.
    fn free_shards(&self, owner: GroupId) -> Vec<ShardId> {
        let is_free = |(id, shard): &(&ShardId, &Shard)| {
            let is_resting = || self.is_within(REST, self.record.moved.get(id).copied());
            shard.owner == owner && !shard.is_pinned && !is_resting()
        };
        let free = self.survey.shards.iter().filter(is_free);
        free.map(|(id, _)| *id).collect()
    }

    /// The `free` shards of a source whose moves are worth most, one after the other. The first
    /// needs a measure outside `band`.
    fn shards_for(
        &self,
        free: &[ShardId],
        mut source: Load,
        to: GroupId,
        mut target: Load,
        scale: &Scale,
        band: Band,
    ) -> Vec<ShardId> {
        let (shards, mut chosen) = (&self.survey.shards, Vec::new());
        let mut due = scale.due(source, target, band);
        while chosen.len() < BATCH && due.contains(&true) {
            let is_there = |id: ShardId| {
                chosen.contains(&id) || shards.get(&id).is_some_and(|shard| shard.owner == to)
            };
            let left = free.iter().filter(|id| !chosen.contains(id));
            let judged = left.filter_map(|&id| {
                let worth = |measure| scale.worth(&shards[&id], source, target, measure);
                let each = (0..2).filter(|measure| due[*measure]).filter_map(worth);
                let worth = each.reduce(|a, b| a + b)?;
                let is_apart = !is_there(id.wrapping_sub(1)) && !is_there(id + 1);
                Some((worth, is_apart, id))
            });
            let Some((.., id)) = judged.min_by(|a, b| b.0.total_cmp(&a.0).then(a.1.cmp(&b.1)))
            else {
                break;
            };
            (source, target) = (
                source.with(&shards[&id], -1.0),
                target.with(&shards[&id], 1.0),
            );
            chosen.push(id);
            due = scale.due(source, target, END);
        }
        chosen
    }
}
