//! The headline of `status`: which shards are not served, and why.

use super::table;
use ctrler_client::config::{Config, GroupId, ShardId};
use kv_client::api::{ShardState, ShardStatus};
use std::collections::{BTreeMap, BTreeSet};

/// The shards that no group serves, by reason. `leaders`: the shards of each group according to its
/// leader; groups without a leader that answers are missing. `converting`: the groups that
/// serve nothing while their rows of level 1 are converted.
pub fn not_served(
    config: &Config,
    leaders: &BTreeMap<GroupId, &[ShardStatus]>,
    converting: &BTreeSet<GroupId>,
) -> BTreeMap<String, Vec<ShardId>> {
    let served: BTreeSet<ShardId> = leaders
        .iter()
        .filter(|(group, _)| !converting.contains(group))
        .flat_map(|(_, shards)| *shards)
        .filter(|shard| match shard.state {
            ShardState::Serving => true,
            // The old owner serves the shard until the new one fetches it.
            ShardState::Leaving => !shard.frozen,
            ShardState::Absent | ShardState::Arriving | ShardState::Held => false,
        })
        .map(|shard| shard.shard)
        .collect();
    let mut unserved: BTreeMap<String, Vec<ShardId>> = BTreeMap::new();
    for (owner, shard) in config.shards.iter().zip(0..) {
        if served.contains(&shard) {
            continue;
        }
        let why = match owner {
            None if config.groups.is_empty() => "no group has joined".into(),
            None => "without an owner".into(),
            Some(group) if !leaders.contains_key(group) => {
                format!("group {group} has no leader that answers")
            }
            Some(group) if converting.contains(group) => {
                format!("group {group} is converting its data from feature level 1")
            }
            Some(group) => format!("moving to group {group}"),
        };
        unserved.entry(why).or_default().push(shard);
    }
    unserved
}

/// These shards and reasons in one line; `None` if all shards are served.
pub fn headline(unserved: &BTreeMap<String, Vec<ShardId>>) -> Option<String> {
    let parts: Vec<String> = unserved
        .iter()
        .map(|(why, shards)| format!("{} ({why})", table::shards(shards.iter().copied())))
        .collect();
    (!parts.is_empty()).then(|| format!("NOT SERVED: {}", parts.join(", ")))
}

#[cfg(test)]
mod tests {
    use super::*;
    use ctrler_client::config::Group;

    fn of_shards<const N: usize>(shards: [(u32, ShardState, bool); N]) -> [ShardStatus; N] {
        shards.map(|(shard, state, frozen)| ShardStatus {
            shard,
            state,
            incarnation: 1,
            frozen,
            peer: None,
            keys: 0,
            bytes: 0,
        })
    }

    #[test]
    fn a_shard_is_served_where_a_leader_says_so() {
        use ShardState::{Arriving, Held, Leaving, Serving};
        let groups = [1, 2, 3].map(|id| {
            let servers = vec!["a:1".into()];
            (id, Group { servers, uid: 1 })
        });
        let config = Config {
            num: 1,
            shards: vec![Some(1), Some(1), Some(2), Some(2), Some(3), None],
            groups: groups.into(),
            ..Config::default()
        };
        // Shard 0 is served by its owner and 2 by its former owner. 1 is frozen, 3 is arriving, 4
        // belongs to a group that does not answer, and 5 has no owner.
        let one = of_shards([(0, Serving, false), (1, Leaving, true)]);
        let two = of_shards([(2, Leaving, false), (3, Arriving, false), (5, Held, false)]);
        let leaders = BTreeMap::from([(1, &one[..]), (2, &two[..])]);
        let line = headline(&not_served(&config, &leaders, &[].into())).expect("some are not");
        assert_eq!(
            line,
            "NOT SERVED: shard 4 (group 3 has no leader that answers), shard 1 (moving to group 1), \
             shard 3 (moving to group 2), shard 5 (without an owner)"
        );
        let all = of_shards([0, 1, 2, 3, 4, 5].map(|shard| (shard, Serving, false)));
        let leaders = BTreeMap::from([(3, &all[..])]);
        assert_eq!(headline(&not_served(&config, &leaders, &[].into())), None);
        let converting = not_served(&config, &leaders, &[3].into());
        let why = "group 3 is converting its data from feature level 1";
        assert_eq!(converting[why], [4]);
        let nobody = not_served(
            &Config {
                groups: BTreeMap::new(),
                shards: vec![None; 6],
                ..config
            },
            &BTreeMap::new(),
            &[].into(),
        );
        assert_eq!(
            headline(&nobody).as_deref(),
            Some("NOT SERVED: shards 0-5 (no group has joined)")
        );
    }
}
