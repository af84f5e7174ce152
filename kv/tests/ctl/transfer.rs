//! `transfer --balance`: which groups get new leaders.

use kv_ctl::transfer::{Led, plan};
use std::collections::BTreeMap;
use world::rng::Rng;

type Groups = BTreeMap<u64, Led>;

/// Groups whose members are on these machines. The first one leads.
fn groups(hosts: &[&[u64]]) -> Groups {
    let led = |hosts: &&[u64]| Led {
        leader: 1,
        hosts: (1..).zip(hosts.iter().map(u64::to_string)).collect(),
    };
    (1..).zip(hosts.iter().map(led)).collect()
}

/// The most groups that one machine leads.
fn most(groups: &Groups, leaders: &BTreeMap<u64, u64>) -> usize {
    let mut load: BTreeMap<&str, usize> = BTreeMap::new();
    for (group, led) in groups {
        let leader = leaders.get(group).unwrap_or(&led.leader);
        *load.entry(&led.hosts[leader]).or_default() += 1;
    }
    load.into_values().max().unwrap_or(0)
}

/// The least that [`most`] can be, by trying everything.
fn least(groups: &Groups) -> usize {
    let mut all = vec![BTreeMap::new()];
    for (group, led) in groups {
        let choices = |leaders: &BTreeMap<u64, u64>| {
            let with = |node: &u64| {
                leaders
                    .clone()
                    .into_iter()
                    .chain([(*group, *node)])
                    .collect()
            };
            led.hosts.keys().map(with).collect::<Vec<_>>()
        };
        all = all.iter().flat_map(choices).collect();
    }
    let most = all.iter().map(|leaders| most(groups, leaders));
    most.min().unwrap_or(0)
}

#[test]
fn leaders_are_spread_over_the_machines() {
    assert_eq!(
        plan(&groups(&[&[1, 2, 3], &[1, 2, 3], &[1, 2, 3]])).len(),
        2
    );
    assert_eq!(
        plan(&groups(&[&[1, 2, 3], &[2, 1, 3], &[1, 1, 1]])),
        [(1, 3)]
    );
    assert_eq!(plan(&groups(&[&[1, 1, 1], &[1, 1, 1]])), [], "one machine");
    // Only by way of the second machine.
    assert_eq!(
        plan(&groups(&[&[1, 2], &[1, 2], &[2, 3]])),
        [(1, 2), (3, 2)]
    );
}

/// No other choice of leaders is more even, and a second call finds nothing to do.
#[test]
fn no_choice_of_leaders_is_more_even() {
    let mut rng = Rng::new(7);
    for _ in 0..500 {
        let machines = 2 + rng.below(4);
        let hosts: Vec<Vec<u64>> = (0..1 + rng.below(6))
            .map(|_| (0..1 + rng.below(3)).map(|_| rng.below(machines)).collect())
            .collect();
        let hosts: Vec<&[u64]> = hosts.iter().map(Vec::as_slice).collect();
        let mut groups = groups(&hosts);
        let plan_made = plan(&groups);
        let leaders: BTreeMap<u64, u64> = plan_made.iter().copied().collect();
        assert_eq!(most(&groups, &leaders), least(&groups), "{groups:?}");
        for (group, leader) in plan_made {
            groups.get_mut(&group).expect("it exists").leader = leader;
        }
        assert_eq!(plan(&groups), []);
    }
}
