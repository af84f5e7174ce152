//! Accepts or refuses a change, and computes its effect. Pure functions of the state before the
//! change.
//!
//! A refusal is a text that says what was expected. Replies are replicated and stored, and
//! controllers of different builds apply the same log. So the texts, and the order of the checks,
//! must not change within a feature level.

use crate::history::Version;
use crate::rebalance::rebalance;
use ctrler_client::config::{
    ConfigNum, Group, GroupId, MAX_ADDRESS_BYTES, MAX_GROUPS, MAX_RECORDS, MAX_SERVERS,
    MembershipIndex, Record, ShardId,
};
use std::collections::{BTreeMap, BTreeSet};
use world::net::address::check_address;

/// Follows the group in the refusal of a change that needs it as a member. `kvctl cancel` reads it.
pub const NOT_A_MEMBER: &str = "is not a member";

/// The record of every group that ever joined.
pub type Records = BTreeMap<GroupId, Record>;

/// The effect of an accepted change.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Effect {
    /// The new configuration, if the change makes one.
    pub version: Option<Version>,
    /// The groups that join in it.
    pub joined: BTreeMap<GroupId, Group>,
    /// The records that change.
    pub records: Records,
    /// A group whose addresses are from another membership now.
    pub membership: Option<(GroupId, MembershipIndex)>,
}

/// Adds groups. `latest` is the newest configuration.
pub fn join(
    latest: &Version,
    records: &Records,
    groups: &BTreeMap<GroupId, Group>,
) -> Result<Effect, String> {
    check_count(latest, records, groups)?;
    let mut taken = addresses_of_members(latest, records);
    for (group, info) in groups {
        check_identity(latest, records, *group, info)?;
        check_servers(*group, &info.servers)?;
        for server in &info.servers {
            if let Some(other) = taken.insert(server, *group) {
                return Err(taken_address(server, *group, other));
            }
        }
    }
    check_total(records, groups.iter())?;

    let mut next = latest.next();
    next.members.extend(groups.keys().map(|g| (*g, next.num)));
    reassign(&mut next);
    let records = groups.iter().map(|(group, info)| {
        let old = records.get(group);
        if old.is_some() {
            world::mark!("ctrler: a group joins again");
        }
        let record = Record {
            group: info.clone(),
            settled: old.map_or(0, |r| r.settled),
            holds: old.is_some_and(|r| r.holds),
            left: None,
        };
        (*group, record)
    });
    Ok(Effect {
        records: records.collect(),
        joined: groups.clone(),
        version: Some(next),
        membership: None,
    })
}

/// Checks the number of groups that join, of members, and of groups that ever joined.
fn check_count(
    latest: &Version,
    records: &Records,
    groups: &BTreeMap<GroupId, Group>,
) -> Result<(), String> {
    if groups.is_empty() {
        return Err("a join without groups: expected at least one".into());
    }
    let members = latest.members.len() + groups.len();
    if members > MAX_GROUPS {
        return Err(format!(
            "{members} groups are too many: at most {MAX_GROUPS} are allowed"
        ));
    }
    let new = groups.keys().filter(|g| !records.contains_key(g)).count();
    if records.len() + new > MAX_RECORDS {
        return Err(format!(
            "{} group numbers were used so far, at most {MAX_RECORDS} are allowed: let groups that left join again",
            records.len()
        ));
    }
    Ok(())
}

/// The address of each member's servers.
fn addresses_of_members<'a>(latest: &Version, records: &'a Records) -> BTreeMap<&'a str, GroupId> {
    let mut taken = BTreeMap::new();
    for member in latest.members.keys() {
        let servers = records
            .get(member)
            .map(|r| r.group.servers.as_slice())
            .unwrap_or_default();
        taken.extend(servers.iter().map(|s| (s.as_str(), *member)));
    }
    taken
}

/// Checks that a group may join under this number.
fn check_identity(
    latest: &Version,
    records: &Records,
    group: GroupId,
    info: &Group,
) -> Result<(), String> {
    if group == 0 {
        return Err("group 0 is the controllers' own: expected a number from 1".into());
    }
    if latest.members.contains_key(&group) {
        return Err(format!(
            "group {group} is a member already: expected one that is not"
        ));
    }
    if let Some(known) = records.get(&group).filter(|r| r.group.uid != info.uid) {
        return Err(format!(
            "group {group} is known with birth id {:032x}, not {:032x}: a group number is never given to \
             another birth id; expected a number that was never used, or the old group's data",
            known.group.uid, info.uid
        ));
    }
    Ok(())
}

fn taken_address(server: &str, group: GroupId, other: GroupId) -> String {
    match other == group {
        true => format!("{server} occurs twice in group {group}: expected each server once"),
        false => format!(
            "{server} is named for group {group} and belongs to group {other}: expected each server in one group"
        ),
    }
}

/// Removes groups.
pub fn leave(latest: &Version, records: &Records, groups: &[GroupId]) -> Result<Effect, String> {
    if groups.is_empty() {
        return Err("a leave without groups: expected at least one".into());
    }
    let mut next = latest.next();
    let mut leavers = BTreeSet::new();
    for group in groups {
        if !leavers.insert(*group) {
            return Err(format!(
                "group {group} is named twice: expected each group once"
            ));
        }
        if next.members.remove(group).is_none() {
            return Err(not_a_member(*group, latest));
        }
    }
    if next.members.is_empty() {
        world::mark!("ctrler: the last group leaves");
    }
    // A pin ends when its group leaves.
    let shards = &latest.shards;
    next.pins.retain(|shard| {
        shards
            .get(*shard as usize)
            .copied()
            .flatten()
            .is_some_and(|owner| !leavers.contains(&owner))
    });
    reassign(&mut next);
    let num = next.num;
    let records = leavers.iter().filter_map(|group| {
        let record = records.get(group)?.clone();
        Some((
            *group,
            Record {
                left: Some(num),
                ..record
            },
        ))
    });
    Ok(Effect {
        records: records.collect(),
        version: Some(next),
        ..Effect::default()
    })
}

/// Moves a shard to a group and pins it there. No other shard moves. If the shard is pinned there
/// already, there is no new configuration, because every group would have to enter it for nothing.
pub fn move_shard(latest: &Version, shard: ShardId, group: GroupId) -> Result<Effect, String> {
    check_shard(latest, shard)?;
    if !latest.members.contains_key(&group) {
        return Err(not_a_member(group, latest));
    }
    if latest.shards[shard as usize] == Some(group) && latest.pins.contains(&shard) {
        return Ok(Effect::default());
    }
    let mut next = latest.next();
    let mut shards = next.shards.clone();
    shards[shard as usize] = Some(group);
    next.assign(shards);
    next.pins.insert(shard);
    Ok(Effect {
        version: Some(next),
        ..Effect::default()
    })
}

/// Removes the pin of a shard, which moves at once if that balances the groups. If the shard is not
/// pinned, there is no new configuration.
pub fn unpin(latest: &Version, shard: ShardId) -> Result<Effect, String> {
    check_shard(latest, shard)?;
    if !latest.pins.contains(&shard) {
        return Ok(Effect::default());
    }
    let mut next = latest.next();
    next.pins.remove(&shard);
    reassign(&mut next);
    Ok(Effect {
        version: Some(next),
        ..Effect::default()
    })
}

/// Moves shards to a group without a pin, if the latest configuration is the one that was `seen`.
pub fn place(
    latest: &Version,
    shards: &[ShardId],
    group: GroupId,
    seen: ConfigNum,
) -> Result<Effect, String> {
    if latest.num != seen {
        return Err(format!("configuration {seen} is not the latest"));
    }
    if let Some(shard) = shards.iter().find(|shard| latest.pins.contains(shard)) {
        return Err(format!("shard {shard} is pinned"));
    }
    give_back(latest, &shards.iter().copied().collect(), group)
}

/// Moves shards to a group, and removes their pins.
pub fn give_back(
    latest: &Version,
    shards: &BTreeSet<ShardId>,
    group: GroupId,
) -> Result<Effect, String> {
    if shards.is_empty() {
        return Ok(Effect::default());
    } else if !latest.members.contains_key(&group) {
        return Err(not_a_member(group, latest));
    }
    let (mut next, mut owners) = (latest.next(), latest.shards.clone());
    for shard in shards {
        check_shard(latest, *shard)?;
        owners[*shard as usize] = Some(group);
        next.pins.remove(shard);
    }
    next.assign(owners);
    Ok(Effect {
        version: Some(next),
        ..Effect::default()
    })
}

/// Leaves every shard with a member that holds it. A balance by count would undo one by load.
pub fn keeping_places(latest: &Version, mut effect: Effect) -> Effect {
    if let Some(next) = &mut effect.version {
        let owner = |(holder, new): (&Option<GroupId>, &Option<GroupId>)| {
            let stays = holder.filter(|holder| next.members.contains_key(holder));
            stays.or(*new)
        };
        let owners = latest.holders.iter().zip(&next.shards).map(owner).collect();
        next.assign(owners);
    }
    effect
}

fn check_shard(latest: &Version, shard: ShardId) -> Result<(), String> {
    let count = latest.shards.len();
    match (shard as usize) < count {
        true => Ok(()),
        false => Err(format!(
            "shard {shard} does not exist: expected one from 0 to {}",
            count - 1
        )),
    }
}

/// Takes a group's report that its migrations are complete for every configuration up to `through`.
/// Reports may arrive late and in any order, so one that is older than the record changes nothing.
pub fn settled(
    latest: &Version,
    records: &Records,
    group: GroupId,
    info: &Group,
    through: ConfigNum,
    holds: bool,
) -> Result<Effect, String> {
    let known = reporting(records, group, info)?;
    if through > latest.num {
        return Err(format!(
            "configuration {through} does not exist yet: the latest is {}",
            latest.num
        ));
    }
    if through < known.settled {
        world::mark!("ctrler: a report older than the record");
        return Ok(Effect::default());
    }
    check_servers(group, &info.servers)?;
    check_total(records, std::iter::once((&group, info)))?;
    let record = Record {
        group: info.clone(),
        settled: through,
        holds,
        left: known.left,
    };
    let changed = (record != *known).then_some((group, record));
    Ok(Effect {
        records: changed.into_iter().collect(),
        ..Effect::default()
    })
}

/// Takes a report of where the members of a group are reached. `known`: from which membership the
/// present addresses are. A report from an earlier one was under way for long: its members may all
/// be gone, and nobody would find the group.
pub fn addresses(
    records: &Records,
    known: Option<MembershipIndex>,
    group: GroupId,
    info: &Group,
    at: Option<MembershipIndex>,
) -> Result<Effect, String> {
    let record = reporting(records, group, info)?;
    if at.is_some() && at < known {
        world::mark!("ctrler: addresses of an earlier membership");
        return Ok(Effect::default());
    }
    check_servers(group, &info.servers)?;
    check_total(records, std::iter::once((&group, info)))?;
    let record = Record {
        group: info.clone(),
        ..record.clone()
    };
    Ok(Effect {
        records: [(group, record)].into(),
        membership: at.map(|at| (group, at)),
        ..Effect::default()
    })
}

/// The record of a group that reports something.
fn reporting<'a>(records: &'a Records, group: GroupId, info: &Group) -> Result<&'a Record, String> {
    let Some(known) = records.get(&group) else {
        return Err(format!("group {group} is not known: it never joined"));
    };
    if known.group.uid != info.uid {
        return Err(format!(
            "group {group} is known with birth id {:032x}, not {:032x}: its report is ignored",
            known.group.uid, info.uid
        ));
    }
    Ok(known)
}

/// Assigns the shards to the members. A shard without an owner counts as owned by its holder: if
/// the holder is a member again, it keeps the shard, and no data moves.
fn reassign(next: &mut Version) {
    let present: Vec<Option<GroupId>> = next
        .shards
        .iter()
        .zip(&next.holders)
        .map(|(owner, holder)| owner.or(*holder))
        .collect();
    let members = next.members.keys().copied().collect();
    let shards = rebalance(&present, &members, &next.pins);
    next.assign(shards);
}

fn check_servers(group: GroupId, servers: &[String]) -> Result<(), String> {
    if servers.is_empty() || servers.len() > MAX_SERVERS {
        return Err(format!(
            "group {group} with {} servers: expected 1 to {MAX_SERVERS}",
            servers.len()
        ));
    }
    for server in servers {
        check_address(server).map_err(|e| format!("group {group}: {e}"))?;
    }
    Ok(())
}

/// Checks the total size of all groups' addresses, with those of `new`, which names no group twice.
fn check_total<'a>(
    records: &'a Records,
    new: impl Iterator<Item = (&'a GroupId, &'a Group)>,
) -> Result<(), String> {
    let size = |info: &Group| info.servers.iter().map(String::len).sum::<usize>();
    let mut bytes: usize = records.values().map(|record| size(&record.group)).sum();
    for (group, info) in new {
        bytes += size(info);
        bytes -= records.get(group).map_or(0, |record| size(&record.group));
    }
    if bytes > MAX_ADDRESS_BYTES {
        return Err(format!(
            "the addresses of all groups take {bytes} bytes: at most {MAX_ADDRESS_BYTES} are allowed"
        ));
    }
    Ok(())
}

fn not_a_member(group: GroupId, latest: &Version) -> String {
    // The reply is stored with the session, so it names a bounded number of members.
    const NAMED: usize = 20;
    let members: Vec<String> = latest
        .members
        .keys()
        .take(NAMED)
        .map(u64::to_string)
        .collect();
    let more = if latest.members.len() > NAMED {
        ", …"
    } else {
        ""
    };
    match members.is_empty() {
        true => format!("group {group} {NOT_A_MEMBER}: there are no members"),
        false => format!(
            "group {group} {NOT_A_MEMBER}: expected one of {}{more}",
            members.join(", ")
        ),
    }
}
