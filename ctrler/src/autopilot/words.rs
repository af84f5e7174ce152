//! Decisions, orders and waits in words.

use super::{Entry, Order, Waiting};
use ctrler_client::config::GroupId;
use ctrler_planner::{Action, Contact, Decision, Reason, Record, Survey, Wait};
use world::clock::unix_ms;

pub(super) fn order(order: &Order) -> String {
    match order {
        Order::Tune(tuning) => {
            let kept = |kept: Option<u32>| kept.map_or("all".into(), |count| count.to_string());
            let flags = [
                tuning
                    .replace_after
                    .map(|time| format!(" --replace-after {time:?}")),
                tuning
                    .keeps
                    .map(|keeps| format!(" --keep-spares {}", kept(keeps))),
                tuning.grows.map(|grows| format!(" --grow {grows}")),
            ];
            let flags: String = flags.into_iter().flatten().collect();
            format!("set to {}{flags}", tuning.mode.name())
        }
        Order::Drain(machine, None) => format!("drain {machine:?}"),
        Order::Drain(machine, Some(time)) => format!("drain {machine:?} for {time:?}"),
        Order::Undrain(machine) => format!("end the drain of {machine:?}"),
        Order::AddGroups(1) => "add a group".into(),
        Order::AddGroups(count) => format!("add {count} groups"),
        Order::NoGroups => "add no more groups".into(),
        Order::Confirm => "confirm the addresses of the controllers".into(),
        Order::Supervise(voters) => format!("keep {voters} voters in every group"),
        Order::PreferZone(Some(zone)) => format!("prefer the zone {zone:?} for leaders"),
        Order::PreferZone(None) => "prefer no zone for leaders".into(),
    }
}

pub(super) fn ordered(given: &Order, by: &str) -> Entry {
    Entry {
        unix_ms: unix_ms(),
        group: None,
        action: "order".into(),
        reason: "asked".into(),
        text: format!("{}: ordered by {by}", order(given)),
        is_dry: false,
    }
}

/// `record` is that before the decision.
pub(super) fn decided(decision: &Decision, survey: &Survey, record: &Record) -> Entry {
    let group = decision.group;
    let member = |node| {
        let mut all = survey
            .groups
            .get(&group)
            .into_iter()
            .flat_map(|of| &of.members);
        let address = all
            .find(|one| one.node == node)
            .map(|one| &one.server.address);
        format!("node {node} at {}", address.map_or("?", String::as_str))
    };
    let copy = record.copies().get(&group);
    let copy = copy.map_or("?", |copy| &copy.server.address);
    let (action, what) = match &decision.action {
        Action::Begin(new) => match (new.replaces, &new.server.address) {
            (Some(old), new) => ("replace", format!("replace {} by {new}", member(old))),
            (None, new) => ("add", format!("add {new}")),
        },
        Action::Finish => match record.growth(group) {
            Some(growth) => ("finish", format!("{} members have a vote", growth.voters)),
            None => ("finish", format!("{copy} has the data and a vote")),
        },
        Action::Abandon => ("abandon", format!("give up {copy}")),
        Action::Grow(growth) => {
            let new = Vec::from_iter(growth.servers.iter().map(|one| one.address.as_str()));
            ("grow", format!("add {}", new.join(" and ")))
        }
        Action::Release(learner) => ("abandon", format!("give up {}", learner.address)),
        Action::Found(first) => ("found", format!("begin with {}", first.address)),
        Action::Join => ("join", "it is complete, and joins".into()),
        Action::Discard => ("discard", "give the new group up".into()),
        Action::Transfer(to) => ("transfer", format!("let {} lead", member(*to))),
        Action::Place(shards) => {
            let from = shards.first().and_then(|shard| survey.shards.get(shard));
            let mut shards = shards.clone();
            shards.sort();
            let from = from.map_or(0, |shard| shard.owner);
            (
                "place",
                format!("take the shards {shards:?} from group {from}"),
            )
        }
    };
    let sick = match &decision.action {
        Action::Begin(new) => (survey.groups.get(&group))
            .and_then(|of| of.voters().find(|one| Some(one.node) == new.replaces))
            .map(|one| one.server.disk),
        Action::Release(learner) => Some(learner.disk),
        _ => record.copies().get(&group).map(|copy| copy.server.disk),
    };
    let sick = sick.and_then(|disk| survey.sick.get(&disk).copied());
    let sick = format!(", because its disk {}", sick.unwrap_or("is sick"));
    let (reason, why) = match (decision.reason, &decision.action) {
        (Reason::Gone, _) => ("gone", ", because it is gone"),
        (Reason::Sick, _) => ("sick", sick.as_str()),
        (Reason::Emptied, _) => ("emptied", ", because it has lost its directory"),
        (Reason::Drained, _) => ("drained", ", because a machine is drained"),
        (Reason::Asked, _) => ("asked", ", because a group was asked for"),
        (Reason::Full, _) => ("full", ", because the quotas are nearly used up"),
        (Reason::Surplus, _) => ("surplus", ", because there are spares left over"),
        (Reason::TooFew, _) => ("too-few", ", because there are too few copies"),
        (Reason::Preferred, _) => ("preferred", ", because its zone is preferred"),
        (Reason::Next, _) => ("next", ""),
        (Reason::Stuck, _) => ("stuck", ", because it cannot finish"),
        (Reason::Uneven, Action::Transfer(_)) => ("uneven", ", to spread the leaders"),
        (Reason::Uneven, _) => ("uneven", ", to even out size and load"),
    };
    let name = match group {
        0 => "controllers".to_owned(),
        group => format!("group {group}"),
    };
    Entry {
        unix_ms: unix_ms(),
        group: Some(group),
        action: action.into(),
        reason: reason.into(),
        text: format!("{name}: {what}{why}"),
        is_dry: false,
    }
}

/// Says whether a spare has to be started for a group, or whether waiting may help.
fn too_few_spares(survey: &Survey, group: GroupId) -> String {
    let spares = survey.spares.iter();
    let present = spares.filter(|it| it.is_controller == (group == 0)).count();
    // A group that is not begun needs as many spares as the largest one has voters.
    let needed = match survey.groups.contains_key(&group) {
        true => 1,
        false => {
            let others = survey.groups.iter().filter(|(id, _)| **id != 0);
            others
                .map(|(_, of)| of.voters().count())
                .fold(1, usize::max)
        }
    };
    let needs = match needed {
        1 => "it needs a spare".to_owned(),
        _ => format!("it needs {needed} spares"),
    };
    let has = match present {
        0 => "there is none".to_owned(),
        1 => "there is 1".to_owned(),
        _ => format!("there are {present}"),
    };
    match needed.saturating_sub(present) {
        0 => format!("{needs}, and {has}, but too few are free and have been up for a minute"),
        lacking => format!("{needs}, and {has}: {lacking} must be started"),
    }
}

pub(super) fn waiting(survey: &Survey, group: GroupId, wait: Wait) -> Waiting {
    let counted;
    let (cause, text) = match wait {
        Wait::Outage => ("outage", "over a third of all members are not heard"),
        Wait::NoMajority => ("no-majority", "a majority of its members is not heard"),
        Wait::Unsettled => ("unsettled", "it has no leader, or is changing its members"),
        Wait::Copies => ("copies", "three other groups are getting a member"),
        Wait::Resting => (
            "resting",
            "the last attempts have failed, so it rests for an hour, or until the autopilot is \
             turned off and on",
        ),
        Wait::Maintenance => ("maintenance", "the member's machine is drained for a while"),
        Wait::Unconfirmed => (
            "unconfirmed",
            "the controllers' addresses are not confirmed",
        ),
        Wait::NoSpare => {
            counted = too_few_spares(survey, group);
            ("no-spare", counted.as_str())
        }
        Wait::SmallDisk => ("small-disk", "the spares' disks are smaller than its own"),
        Wait::NoRoom => (
            "no-room",
            "the spares' disks have too little free space for its data",
        ),
        Wait::Crowded => (
            "crowded",
            "the spares would put two of its members on one machine, or more in one zone",
        ),
        Wait::Machines(lacking) => {
            let voters = survey.groups.get(&group).map(|of| of.voters().count());
            let has = match voters.unwrap_or(0) {
                1 => "it has one copy, which becomes three in one step".to_owned(),
                voters => format!("it has only {voters} copies"),
            };
            counted = match lacking {
                1 => format!("{has}: it needs a spare on one more machine"),
                _ => format!("{has}: it needs spares on {lacking} more machines"),
            };
            ("few-machines", counted.as_str())
        }
    };
    // Somebody who starts a spare needs to know where.
    let mut voters = survey
        .groups
        .get(&group)
        .into_iter()
        .flat_map(|of| of.voters());
    let lost = voters.find(|one| one.contact == Contact::Lost && !one.server.zone.is_empty());
    let lost = lost.filter(|_| matches!(wait, Wait::Crowded | Wait::NoSpare));
    let zone = lost.map(|one| format!("; its missing member is in the zone {:?}", one.server.zone));
    Waiting {
        group,
        cause: cause.into(),
        text: format!("{text}{}", zone.unwrap_or_default()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ctrler_planner::{Group, Member, Role, Server, Spare};

    #[test]
    fn a_wait_for_spares_says_how_many_must_be_started() {
        let voter = |node| Member {
            node,
            server: Server::default(),
            role: Role::Voter,
            contact: Contact::InStep,
        };
        let mut survey = Survey::default();
        let group = Group {
            members: (1..=3).map(voter).collect(),
            ..Group::default()
        };
        survey.groups.insert(1, group);
        let none = "it needs a spare, and there is none: 1 must be started";
        assert_eq!(too_few_spares(&survey, 1), none);
        survey
            .spares
            .extend([true, false].map(|is_controller| Spare {
                server: Server::default(),
                is_controller,
            }));
        assert!(too_few_spares(&survey, 1).ends_with("up for a minute"));
        let few = "it needs 3 spares, and there is 1: 2 must be started";
        assert_eq!(too_few_spares(&survey, 2), few);
    }
}
