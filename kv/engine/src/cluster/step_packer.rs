//! Decides which shards a coordinator locks together in one *step*: a request that becomes one log
//! entry. It does no I/O.
//!
//! A step takes all its locks or none, so packing never changes who may wait for whom. A step
//! usually has all the transaction's shards in one group. It has fewer if the transaction locks in
//! order, if they are too much for one log entry, or if shards have turned out to have moved.

use ctrler_client::config::{GroupId, ShardId};
use kv_thresholds::Threshold;
use kv_wire::capacity::MAX_SHARDS;

/// After a split, steps grow again once this many shards have been granted one by one.
const GRANTS_BEFORE_GROWTH: usize = 4;

/// Packs the shards of one transaction into steps.
#[derive(Default)]
pub(super) struct StepPacker {
    /// How many shards were granted since the last [split](StepPacker::split), which is also the
    /// limit of a step. `None` if there was no split.
    granted: Option<usize>,
}

/// A step that is being filled.
struct OpenStep {
    group: Option<GroupId>,
    shards: Vec<ShardId>,
    weight: usize,
    /// The step may take further shards.
    is_open: bool,
}

impl StepPacker {
    /// Records that a step has locked so many shards.
    pub(super) fn granted(&mut self, shards: usize) {
        self.granted = self.granted.map(|before| before + shards);
    }

    /// Records that the shards of a step were not all in one group. The next steps have one shard
    /// each, so that each is routed to its own group.
    pub(super) fn split(&mut self) {
        world::mark!("txn: the shards of a step have parted");
        self.granted = Some(0);
    }

    /// Returns the shards of each of the next steps towards the `wanted` shards. There is at most
    /// one step for each known group. The sum of `weigh` over a step's shards is at most
    /// [`Threshold::SliceBytes`], unless it has only one shard.
    ///
    /// `missing` has all shards that may come along, each with its group. A shard whose group is
    /// unknown gets a step of its own. Both lists must be sorted. With `is_in_order`, a step takes
    /// only shards that are neighbours in `missing`.
    pub(super) fn steps(
        &self,
        wanted: &[ShardId],
        missing: impl Iterator<Item = (ShardId, Option<GroupId>)>,
        weigh: impl Fn(ShardId) -> usize,
        is_in_order: bool,
    ) -> Vec<Vec<ShardId>> {
        let max_shards = match self.granted {
            Some(..GRANTS_BEFORE_GROWTH) => 1,
            granted => granted.unwrap_or(MAX_SHARDS).min(MAX_SHARDS),
        };
        let (mut steps, mut last) = (Vec::<OpenStep>::new(), None);
        for (shard, group) in missing {
            let follows = last.replace(group) == Some(group) || !is_in_order;
            let group_step = group.and_then(|_| steps.iter_mut().find(|step| step.group == group));
            match group_step {
                Some(step) if step.is_open => {
                    step.weight = step.weight.saturating_add(weigh(shard));
                    step.is_open = follows
                        && step.shards.len() < max_shards
                        && step.weight <= Threshold::SliceBytes.get();
                    step.shards.extend(step.is_open.then_some(shard));
                }
                Some(_) => {}
                None => steps.push(OpenStep {
                    group,
                    shards: vec![shard],
                    weight: weigh(shard),
                    is_open: true,
                }),
            }
        }
        let is_wanted = |shard: &ShardId| wanted.binary_search(shard).is_ok();
        steps.retain(|step| step.shards.iter().any(is_wanted));
        steps.into_iter().map(|step| step.shards).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn steps_get_shorter_with_each_kind_of_trouble() {
        let groups = [Some(1), Some(1), Some(2), Some(1), None, None];
        let mut packer = StepPacker::default();
        let steps = |packer: &StepPacker, wanted: &[ShardId], is_in_order| {
            packer.steps(wanted, (0..).zip(groups), |_| 0, is_in_order)
        };
        assert_eq!(steps(&packer, &[0], false), [[0, 1, 3]]);
        assert_eq!(steps(&packer, &[2, 4, 5], false), [[2], [4], [5]]);
        assert_eq!(steps(&packer, &[0], true), [[0, 1]]);
        packer.split();
        assert_eq!(steps(&packer, &[0], false), [[0]]);
    }

    /// The lengths of the steps that lock so many shards of one group, if all are granted.
    fn lengths(mut packer: StepPacker, shards: u32, weigh: fn(ShardId) -> usize) -> Vec<usize> {
        let (mut next, mut lengths) = (0, Vec::new());
        while next < shards {
            let missing = (next..shards).map(|shard| (shard, Some(1)));
            let length = packer.steps(&[next], missing, weigh, false).concat().len();
            packer.granted(length);
            lengths.push(length);
            next += length as u32;
        }
        lengths
    }

    #[test]
    fn a_step_has_the_limits_of_an_entry() {
        assert_eq!(lengths(StepPacker::default(), 600, |_| 0), [256, 256, 88]);
        let weigh = |shard| match shard {
            6 => usize::MAX,
            _ => Threshold::SliceBytes.get() / 4,
        };
        assert_eq!(lengths(StepPacker::default(), 9, weigh), [4, 2, 1, 2]);
    }

    #[test]
    fn steps_grow_again_while_they_are_granted() {
        let mut packer = StepPacker::default();
        packer.split();
        assert_eq!(lengths(packer, 64, |_| 0), [1, 1, 1, 1, 4, 8, 16, 32]);
    }
}
