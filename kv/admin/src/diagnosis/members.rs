//! Groups without a leader, and members that do not answer, do not vote, or are far behind.

use super::replacing::{MACHINE, admission, replace};
use super::words::quoted;
use super::{Check, Finding};
use crate::survey::{Group, Phase, Server, Survey};
use crate::table::{count, shards};
use ctrler_client::group::NO_GROUP;
use raft_api::MemberKind;
use raft_api::phrases::{MEMBER_COMMAND, START_EMPTY, split_at_member_command};
use world::net::tls::RENEW_COMMAND;

/// A member that lacks this many entries is far behind: seconds of writes at full speed.
const FAR_BEHIND: u64 = 100_000;

pub(super) fn check(survey: &Survey) -> Vec<Finding> {
    let mut findings = Vec::new();
    for group in &survey.groups {
        findings.extend(leader(survey, group));
        findings.extend(size(survey, group).filter(|_| !survey.is_local()));
        for server in &group.servers {
            let found = down(survey, group, server).or_else(|| vote(survey, group, server));
            let found = found.or_else(|| lag(survey, group, server));
            findings.extend(found.map(|finding| finding.about([(group, server)])));
        }
    }
    findings
}

/// How many members vote, how many should, and how many are a majority.
fn votes(group: &Group) -> (usize, usize, usize) {
    let (voting, voters) = (group.voters().filter(|s| s.votes()), group.voters().count());
    (voting.count(), voters, voters / 2 + 1)
}

fn leader(survey: &Survey, group: &Group) -> Option<Finding> {
    let unread = survey.config_error.as_ref().filter(|_| group.id == 0);
    if group.leader().is_some() {
        let problem = format!("the configuration cannot be read: {}.", unread?);
        let mend = (
            "Check that the controllers reach each other:",
            "kvctl member list 0",
        );
        return Some(Finding::new(Check::Leader, &problem, mend).critical_if(true));
    }
    let (voting, voters, majority) = votes(group);
    let owned = survey
        .config
        .iter()
        .flat_map(|config| (0..).zip(&config.shards));
    let owned = owned.filter(|(_, owner)| **owner == Some(group.id));
    let is_elsewhere = |shard: &u32| {
        let mut moves = survey.moves.iter();
        moves.any(|of| of.shard == *shard && matches!(of.phase, Phase::Waiting | Phase::Copying))
    };
    let owned = owned.map(|(shard, _)| shard);
    let owned: Vec<u32> = owned.filter(|shard| !is_elsewhere(shard)).collect();
    let name = group.name();
    let effect = match (group.id, owned.is_empty()) {
        (0, _) => format!("{name} have no leader, so no shard moves and no new client starts"),
        (_, true) => format!("{name} has no leader"),
        (_, false) => format!("{name} has no leader to serve {}", shards(owned)),
    };
    let silent = group.voters().filter(|server| server.said().is_none());
    let silent: Vec<&Server> = silent.collect();
    let finding = if voting >= majority {
        let problem = format!("{effect}, although {voting} of {voters} members answer and vote.");
        let remedy = "If this lasts, check that the members reach each other, and read their logs. \
                      This shows what they know:";
        let command = format!("kvctl member list {}", group.id);
        Finding::new(Check::Leader, &problem, (remedy, command))
    } else {
        let mut problem =
            format!("{effect}. It takes {majority} of {voters} votes, and has {voting}.");
        for server in &silent {
            let why = server.answer.as_ref().err()?;
            problem += &format!(" No answer from {}: {why}.", server.address);
        }
        let remedy = "Start the members that are down. Only if a majority is gone for good, stop \
                      the others and compare what they have, to continue from one of them:";
        let command = "kvctl recover --data DIR --dry-run";
        Finding::new(Check::Leader, &problem, (remedy, command))
    };
    let finding = finding.about(silent.into_iter().map(|server| (group, server)));
    Some(Finding {
        group: Some(group.id),
        ..finding.critical_if(true)
    })
}

/// What a missing vote means for a group that has a leader.
fn reserve(group: &Group) -> String {
    let (voting, _, majority) = votes(group);
    match voting.checked_sub(majority) {
        Some(0) => format!(" One more failure stops {}.", group.name()),
        _ => String::new(),
    }
}

fn down(survey: &Survey, group: &Group, server: &Server) -> Option<Finding> {
    let why = server.answer.as_ref().err()?;
    if why.contains(RENEW_COMMAND) {
        let problem = format!("{} cannot be asked: {why}.", group.name_of(server));
        let remedy = match survey.is_supervised() {
            true => {
                "With --certs, restart `holdfast start` there: it issues a new certificate, unless \
                 the authority has ended. With --tls-cert, renew that file:"
            }
            false => "Renew the certificate, and put the new file in place of the old one:",
        };
        return Some(
            Finding::new(Check::Certificate, &problem, (remedy, RENEW_COMMAND)).critical_if(true),
        );
    }
    // Without a leader, the finding about that names it.
    group.leader()?;
    let problem = format!("{} does not answer: {why}.", group.name_of(server));
    if let (true, Some(node)) = (server.is_learner(), server.node()) {
        let remedy = "Start it. It is a learner; if it is not needed any more:";
        let command = format!("kvctl member remove {} {node}", group.id);
        return Some(Finding::new(Check::Down, &problem, (remedy, command)));
    }
    let lead = "Start it again. If its machine is gone for good,";
    let admitted = admission(survey, false).filter(|_| why.contains(NO_GROUP));
    let mend = match super::autopilot::copies(survey, group) {
        // A group takes one change at a time.
        Some(_) => (
            "Start it again. If its machine is gone for good, let the copy finish. To see how far \
             it is:"
                .to_owned(),
            format!("kvctl member list {}", group.id),
        ),
        None => admitted.unwrap_or_else(|| replace(survey, group, server, lead, "on another one")),
    };
    let outlook = super::autopilot::outlook(survey, group, server).unwrap_or_default();
    Some(Finding::new(
        Check::Down,
        &(problem + &reserve(group) + &outlook),
        mend,
    ))
}

fn vote(survey: &Survey, group: &Group, server: &Server) -> Option<Finding> {
    let (name, id, node) = (group.name_of(server), group.id, server.node()?);
    let follow = (
        "It needs no help. To see how far it is:",
        format!("kvctl member list {id}"),
    );
    match server.member.as_ref().map(|member| member.kind) {
        Some(MemberKind::Learner(None)) => {
            let problem = format!("{name} is a learner: it receives the log and has no vote.");
            let mend = (
                "To give it one:",
                format!("kvctl member promote {id} {node}"),
            );
            return Some(Finding::new(Check::Vote, &problem, mend));
        }
        Some(MemberKind::Learner(Some(_))) => {
            let problem = format!("{name} is new, and has no vote until it has all the data.");
            return Some(Finding::new(Check::Vote, &problem, follow));
        }
        _ => {}
    }
    let why = server.said()?.status.not_voting.as_ref()?;
    let (mend, why) = match advice(survey, why) {
        Some((remedy, command, reason)) => ((remedy, command), reason),
        None => (("To see how far it is:".to_owned(), follow.1), why.as_str()),
    };
    let outlook = super::autopilot::outlook(survey, group, server).unwrap_or_default();
    let problem = format!("{name} does not vote: {why}.{}{outlook}", reserve(group));
    Some(Finding::new(Check::Vote, &problem, mend))
}

/// Splits a server's own advice, such as "run `kvctl member replace 1 3`; the directory …", into
/// the remedy, its command and the reason.
fn advice<'a>(survey: &Survey, why: &'a str) -> Option<(String, String, &'a str)> {
    let (before, rest) = split_at_member_command(why)?;
    let (arguments, reason) = rest.split_once("`; ")?;
    let admitted = admission(survey, before.contains(START_EMPTY));
    if let Some((remedy, command)) = admitted.filter(|_| arguments.starts_with("replace ")) {
        return Some((remedy, command, reason));
    }
    let arguments: Vec<String> = arguments.split(' ').map(quoted).collect();
    let remedy = match before.contains(START_EMPTY) {
        true => "Stop it, empty its directory, start it, and admit it as a new member:",
        false => "Admit it as a new member:",
    };
    Some((
        remedy.to_owned(),
        format!("{MEMBER_COMMAND} {}", arguments.join(" ")),
        reason,
    ))
}

fn lag(survey: &Survey, group: &Group, server: &Server) -> Option<Finding> {
    let lag = server.lag().filter(|lag| *lag >= FAR_BEHIND)?;
    server.said()?;
    let problem = format!(
        "{} is {lag} entries behind its leader.",
        group.name_of(server)
    );
    let lead = "After a restart it catches up by itself. If the number keeps growing, its machine \
                is too slow:";
    let mend = replace(survey, group, server, lead, "on a faster one");
    Some(Finding::new(Check::Lag, &problem, mend))
}

fn size(survey: &Survey, group: &Group) -> Option<Finding> {
    let voters = group.voters().count();
    let is_known = group.servers.iter().any(|server| server.member.is_some());
    if voters >= 3 || group.left || !is_known {
        return None;
    }
    let (name, members) = (group.name(), count(voters, "voting member"));
    let problem = format!("the loss of one server stops {name}, with only {members}.");
    let mend = match survey.is_supervised() {
        true => (
            "Start machines with the same line until there are three, with the autopilot on:",
            MACHINE.to_owned(),
        ),
        false => (
            "Start servers with --join on other machines, and add them until there are three:",
            format!("kvctl member add {} HOST:PORT", group.id),
        ),
    };
    Some(Finding {
        group: Some(group.id),
        ..Finding::new(Check::Size, &problem, mend)
    })
}
