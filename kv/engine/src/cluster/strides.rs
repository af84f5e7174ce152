//! How many shards a coordinator locks in one step. Pure.
//!
//! A step takes all its locks or none, so it never changes who may wait for whom. Longer steps are
//! cheaper. Shorter ones are surer to be granted, and so follow the refusals.

use ctrler_client::config::{GroupId, ShardId};
use kv_thresholds::Threshold;
use kv_wire::capacity::MAX_SHARDS;

/// Refusals after which a transaction locks shard by shard. A step for many keys may starve.
const REFUSALS: u32 = 4;
/// Shards that are granted in a row, after which its steps grow again.
const GRANTS: usize = 4;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
enum Stride {
    /// All shards of a group.
    #[default]
    Group,
    /// Those that follow each other, so that it holds nothing above a shard that it lacks.
    Run,
    /// One, or as many of those as were granted since the last trouble.
    Shard,
}

#[derive(Default)]
pub(super) struct Strides {
    stride: Stride,
    refusals: u32,
    granted: usize,
}

/// A step that is being filled.
struct Filling {
    group: Option<GroupId>,
    shards: Vec<ShardId>,
    weight: usize,
    is_open: bool,
}

impl Strides {
    /// Whether a step takes all shards of its group.
    pub(super) fn are_groups(&self) -> bool {
        self.stride == Stride::Group
    }

    /// A step has locked so many shards.
    pub(super) fn granted(&mut self, shards: usize) {
        self.granted += shards;
    }

    /// A step has met a lock.
    pub(super) fn refused(&mut self) {
        self.granted = 0;
        self.refusals += 1;
        if self.refusals > REFUSALS {
            self.stride = Stride::Shard;
        }
    }

    /// From now on it holds nothing above a shard that it lacks, and so may wait for any.
    pub(super) fn keep_order(&mut self) {
        self.stride = self.stride.max(Stride::Run);
    }

    /// The shards of a step were not where they seemed. Single steps find each of them.
    pub(super) fn split(&mut self) {
        world::mark!("txn: the shards of a step have parted");
        (self.stride, self.granted) = (Stride::Shard, 0);
    }

    /// The shards of the next steps towards the `wanted` ones: at most one for each group, and of a
    /// slice's weight unless it has one shard. Both lists rise. `missing` has all that may come
    /// along, each with its group if that takes long steps.
    pub(super) fn steps(
        &self,
        wanted: &[ShardId],
        missing: impl Iterator<Item = (ShardId, Option<GroupId>)>,
        weigh: impl Fn(ShardId) -> usize,
    ) -> Vec<Vec<ShardId>> {
        let most = match self.stride {
            Stride::Shard if self.granted < GRANTS => 1,
            Stride::Shard => self.granted.min(MAX_SHARDS),
            Stride::Group | Stride::Run => MAX_SHARDS,
        };
        let (mut steps, mut last) = (Vec::<Filling>::new(), None);
        for (shard, group) in missing {
            let follows = last.replace(group) == Some(group) || self.are_groups();
            let own = group.and_then(|_| steps.iter_mut().find(|step| step.group == group));
            match own {
                Some(step) if step.is_open => {
                    step.weight = step.weight.saturating_add(weigh(shard));
                    step.is_open = follows
                        && step.shards.len() < most
                        && step.weight <= Threshold::SliceBytes.get();
                    step.shards.extend(step.is_open.then_some(shard));
                }
                Some(_) => {}
                None => steps.push(Filling {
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
        let mut strides = Strides::default();
        let steps =
            |strides: &Strides, wanted: &[ShardId]| strides.steps(wanted, (0..).zip(groups), |_| 0);
        assert_eq!(steps(&strides, &[0]), [[0, 1, 3]]);
        assert_eq!(steps(&strides, &[2, 4, 5]), [[2], [4], [5]]);
        strides.keep_order();
        assert_eq!(steps(&strides, &[0]), [[0, 1]]);
        (0..=REFUSALS).for_each(|_| strides.refused());
        assert_eq!(steps(&strides, &[0]), [[0]]);
    }

    /// The lengths of the steps that lock so many shards of one group, if all are granted.
    fn lengths(mut strides: Strides, shards: u32, weigh: fn(ShardId) -> usize) -> Vec<usize> {
        let (mut next, mut lengths) = (0, Vec::new());
        while next < shards {
            let missing = (next..shards).map(|shard| (shard, Some(1)));
            let length = strides.steps(&[next], missing, weigh).concat().len();
            strides.granted(length);
            lengths.push(length);
            next += length as u32;
        }
        lengths
    }

    #[test]
    fn a_step_has_the_limits_of_an_entry() {
        assert_eq!(lengths(Strides::default(), 600, |_| 0), [256, 256, 88]);
        let weigh = |shard| match shard {
            6 => usize::MAX,
            _ => Threshold::SliceBytes.get() / 4,
        };
        assert_eq!(lengths(Strides::default(), 9, weigh), [4, 2, 1, 2]);
    }

    #[test]
    fn steps_grow_again_while_they_are_granted() {
        let mut strides = Strides::default();
        strides.split();
        assert_eq!(lengths(strides, 64, |_| 0), [1, 1, 1, 1, 4, 8, 16, 32]);
    }
}
