//! Judges histories of shard configurations: is each configuration a correct successor of the last
//! one?

use ctrler_client::config::{Config, GroupId};
use std::collections::BTreeMap;

/// The number of shards that each group owns.
pub fn loads(config: &Config) -> BTreeMap<GroupId, usize> {
    let mut loads: BTreeMap<GroupId, usize> = config.groups.keys().map(|g| (*g, 0)).collect();
    for group in config.shards.iter().flatten() {
        *loads.entry(*group).or_default() += 1;
    }
    loads
}

/// The smallest number of moves from `before` to a balanced assignment to the groups of `after`.
///
/// It is Σ max(0, owned − fair share) over the groups that stay, plus all shards without an owner
/// or of groups that left. The fair share is ⌊shards / groups⌋, plus one for as many groups as the
/// remainder of the division. It is cheapest to give the larger share to groups that already own
/// more than the floor.
pub fn fewest_moves(before: &Config, after: &Config) -> usize {
    let (shards, groups) = (before.shards.len(), after.groups.len());
    if groups == 0 {
        return before.shards.iter().flatten().count();
    }
    let (floor, extra) = (shards / groups, shards % groups);
    let held: Vec<usize> = after
        .groups
        .keys()
        .map(|g| before.shards.iter().filter(|o| **o == Some(*g)).count())
        .collect();
    let orphans = shards - held.iter().sum::<usize>();
    let over: usize = held.iter().map(|h| h.saturating_sub(floor)).sum();
    orphans + over - extra.min(held.iter().filter(|h| **h > floor).count())
}

/// Judges a history of consecutive configurations. Errors: a number is missing, or a configuration
/// is not balanced to within one shard, moves more shards than necessary, moves a pinned shard, or
/// loses the holder of a shard.
pub fn check_history(configs: &[Config]) -> Result<(), String> {
    check_each(configs, check_balance)
}

/// The same while the autopilot places the shards: a join moves none that has an owner, and no
/// pinned one moves beside others.
pub fn check_placed(configs: &[Config]) -> Result<(), String> {
    check_each(configs, |before, after| {
        let moved = Vec::from_iter(moved(before, after));
        let has_joined = !before.groups.is_empty() && after.groups.len() > before.groups.len();
        demand(!has_joined || moved.is_empty(), "a join moves shards")?;
        let is_pinned = |shard: &usize| before.pins.contains(&(*shard as u32));
        demand(
            moved.len() < 2 || !moved.iter().any(is_pinned),
            "a pinned shard moved",
        )
    })
}

fn check_each(
    configs: &[Config],
    check: impl Fn(&Config, &Config) -> Result<(), String>,
) -> Result<(), String> {
    let steps = configs.windows(2);
    steps.into_iter().try_for_each(|pair| {
        let (before, after) = (&pair[0], &pair[1]);
        let checked = check_step(before, after).and_then(|()| check(before, after));
        checked.map_err(|why| format!("{why}: {before:?}\n-> {after:?}"))
    })
}

fn demand(holds: bool, what: &str) -> Result<(), String> {
    holds.then_some(()).ok_or_else(|| what.to_owned())
}

fn moved<'a>(before: &'a Config, after: &'a Config) -> impl Iterator<Item = usize> + 'a {
    (0..after.shards.len()).filter(|s| before.shards[*s] != after.shards[*s])
}

fn check_step(before: &Config, after: &Config) -> Result<(), String> {
    demand(after.num == before.num + 1, "a number is missing")?;
    let shards = after.shards.len();
    demand(
        shards == before.shards.len(),
        "the number of shards changed",
    )?;
    for (shard, owner) in after.shards.iter().enumerate() {
        let holder = owner.or(before.holders[shard]);
        demand(after.holders[shard] == holder, "a holder is lost")?;
        let member = owner.is_none_or(|g| after.groups.contains_key(&g));
        demand(member, "an owner is not a member")?;
        let none = after.groups.is_empty();
        demand(owner.is_none() == none, "a shard has no owner")?;
    }
    Ok(())
}

fn check_balance(before: &Config, after: &Config) -> Result<(), String> {
    let moved = moved(before, after).count();
    let unpinned = before.pins.difference(&after.pins).next().is_some();
    if before.groups.keys().eq(after.groups.keys()) {
        return demand(unpinned || moved <= 1, "a Move moves one shard");
    }
    for pin in &before.pins {
        let owner = before.shards[*pin as usize];
        if owner.is_some_and(|g| after.groups.contains_key(&g)) {
            demand(after.shards[*pin as usize] == owner, "a pinned shard moved")?;
            demand(after.pins.contains(pin), "a pin is lost")?;
        }
    }
    if before.pins.is_empty() {
        let loads = loads(after);
        let spread = loads.values().max().unwrap_or(&0) - loads.values().min().unwrap_or(&0);
        demand(spread <= 1, &format!("not balanced: {loads:?}"))?;
        let fewest = fewest_moves(before, after);
        demand(
            moved == fewest,
            &format!("{moved} moves, {fewest} would do"),
        )?;
    }
    Ok(())
}
