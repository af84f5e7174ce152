//! How many shards a coordinator locks in one step. Pure.
//!
//! A step takes all its locks or none, so it never changes who may wait for whom. Longer steps are
//! cheaper. Shorter ones are surer to be granted, and so follow the refusals.

use ctrler_client::config::{GroupId, ShardId};

/// Refusals after which a transaction locks shard by shard. A step for many keys may starve.
const REFUSALS: u32 = 4;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
enum Stride {
    /// All shards of a group.
    #[default]
    Group,
    /// Those that follow each other, so that it holds nothing above a shard that it lacks.
    Run,
    /// One.
    Shard,
}

#[derive(Default)]
pub(super) struct Strides {
    stride: Stride,
    refusals: u32,
}

impl Strides {
    /// Whether a step takes all shards of its group.
    pub(super) fn are_groups(&self) -> bool {
        self.stride == Stride::Group
    }

    /// A step has met a lock.
    pub(super) fn refused(&mut self) {
        self.refusals += 1;
        if self.refusals > REFUSALS {
            self.stride = Stride::Shard;
        }
    }

    /// An attempt had to give up its locks to wait for a lower shard.
    pub(super) fn aborted(&mut self) {
        self.stride = self.stride.max(Stride::Run);
    }

    /// The shards of a step were not where they seemed. Single steps find each of them.
    pub(super) fn split(&mut self) {
        world::mark!("txn: the shards of a step have parted");
        self.stride = Stride::Shard;
    }

    /// The keys of each shard take several steps.
    pub(super) fn shard_by_shard(&mut self) {
        self.stride = Stride::Shard;
    }

    /// The shards of each of the steps that lock the `wanted` ones. Both lists rise. `missing` has
    /// all that may come along, each with its group if that takes long steps.
    pub(super) fn steps(
        &self,
        wanted: &[ShardId],
        missing: impl Iterator<Item = (ShardId, Option<GroupId>)>,
    ) -> Vec<Vec<ShardId>> {
        let mut steps: Vec<(Option<GroupId>, Vec<ShardId>)> = Vec::new();
        for (shard, group) in missing {
            let own = match self.stride {
                Stride::Group => steps.iter_mut().find(|step| step.0 == group),
                Stride::Run => steps.last_mut().filter(|step| step.0 == group),
                Stride::Shard => None,
            };
            match own.filter(|_| group.is_some()) {
                Some((_, shards)) => shards.push(shard),
                None => steps.push((group, vec![shard])),
            }
        }
        let is_wanted = |shard: &ShardId| wanted.binary_search(shard).is_ok();
        steps.retain(|(_, shards)| shards.iter().any(is_wanted));
        steps.into_iter().map(|(_, shards)| shards).collect()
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
            |strides: &Strides, wanted: &[ShardId]| strides.steps(wanted, (0..).zip(groups));
        assert_eq!(steps(&strides, &[0]), [[0, 1, 3]]);
        assert_eq!(steps(&strides, &[2, 4, 5]), [[2], [4], [5]]);
        strides.aborted();
        assert_eq!(steps(&strides, &[0]), [[0, 1]]);
        (0..=REFUSALS).for_each(|_| strides.refused());
        assert_eq!(steps(&strides, &[0]), [[0]]);
    }
}
