//! How many shards a coordinator locks in one step. Pure.
//!
//! A step takes all its locks or none, so it never changes who may wait for whom. It has all shards
//! of a group, unless their order matters, or they are not where they seemed.

use ctrler_client::config::{GroupId, ShardId};
use kv_thresholds::Threshold;
use kv_wire::capacity::MAX_SHARDS;

/// Shards that are granted in a row, after which its steps grow again.
const GRANTS: usize = 4;

#[derive(Default)]
pub(super) struct StepPacker {
    /// The shards that were granted since those of a step have parted.
    granted: Option<usize>,
}

/// A step that is being filled.
struct OpenStep {
    group: Option<GroupId>,
    shards: Vec<ShardId>,
    weight: usize,
    is_open: bool,
}

impl StepPacker {
    /// A step has locked so many shards.
    pub(super) fn granted(&mut self, shards: usize) {
        self.granted = self.granted.map(|before| before + shards);
    }

    /// The shards of a step were not where they seemed. Single steps find each of them.
    pub(super) fn split(&mut self) {
        world::mark!("txn: the shards of a step have parted");
        self.granted = Some(0);
    }

    /// The shards of the next steps towards the `wanted` ones: at most one for each group, and of a
    /// slice's weight unless it has one shard. Both lists rise. `missing` has all that may come
    /// along, each with its group if that takes long steps. In order, a step skips none of those.
    pub(super) fn steps(
        &self,
        wanted: &[ShardId],
        missing: impl Iterator<Item = (ShardId, Option<GroupId>)>,
        weigh: impl Fn(ShardId) -> usize,
        is_in_order: bool,
    ) -> Vec<Vec<ShardId>> {
        let most = match self.granted {
            Some(..GRANTS) => 1,
            granted => granted.unwrap_or(MAX_SHARDS).min(MAX_SHARDS),
        };
        let (mut steps, mut last) = (Vec::<OpenStep>::new(), None);
        for (shard, group) in missing {
            let follows = last.replace(group) == Some(group) || !is_in_order;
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
        let mut strides = StepPacker::default();
        let steps = |strides: &StepPacker, wanted: &[ShardId], is_in_order| {
            strides.steps(wanted, (0..).zip(groups), |_| 0, is_in_order)
        };
        assert_eq!(steps(&strides, &[0], false), [[0, 1, 3]]);
        assert_eq!(steps(&strides, &[2, 4, 5], false), [[2], [4], [5]]);
        assert_eq!(steps(&strides, &[0], true), [[0, 1]]);
        strides.split();
        assert_eq!(steps(&strides, &[0], false), [[0]]);
    }

    /// The lengths of the steps that lock so many shards of one group, if all are granted.
    fn lengths(mut strides: StepPacker, shards: u32, weigh: fn(ShardId) -> usize) -> Vec<usize> {
        let (mut next, mut lengths) = (0, Vec::new());
        while next < shards {
            let missing = (next..shards).map(|shard| (shard, Some(1)));
            let length = strides.steps(&[next], missing, weigh, false).concat().len();
            strides.granted(length);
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
        let mut strides = StepPacker::default();
        strides.split();
        assert_eq!(lengths(strides, 64, |_| 0), [1, 1, 1, 1, 4, 8, 16, 32]);
    }
}
