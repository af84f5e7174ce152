//! What the autopilot waits for, and what it would lack at the next failure.

use super::replacing::MACHINE;
use super::words::{list, time};
use super::{Check, Finding};
use crate::survey::{Group, Server, Survey};
use ctrler::autopilot::{Mode, Overview, Waiting};

const SPARE: &str = "kv --spare HOST:PORT --zone ZONE --ctrlers HOST:PORT,… --data DIR";
const CONTROLLER: &str = "ctrler --spare HOST:PORT --zone ZONE --ctrlers HOST:PORT,… --data DIR";
const CONFIRM_ADVICE: &str = "Put the addresses that `kvctl member list 0` prints into --ctrlers \
                              of all servers and clients, and then:";
const CONFIRM: &str = "kvctl autopilot confirm";

fn running(survey: &Survey) -> Option<&Overview> {
    let overview = survey.autopilot.as_ref();
    overview.filter(|overview| overview.settings.mode == Mode::On)
}

pub(super) fn check(survey: &Survey) -> Vec<Finding> {
    let Some(overview) = running(survey) else {
        return Vec::new();
    };
    let waits = &overview.outlook.waits;
    let mut findings = Vec::from_iter(waits.iter().filter_map(|wait| waiting(overview, wait)));
    let is_named = |cause: &str| waits.iter().any(|wait| wait.cause == cause);
    // Three machines are a complete cluster, and a further one is started when it is needed.
    if overview.spares.iter().all(|one| one.is_controller)
        && !is_named("no-spare")
        && !overview.is_supervised
    {
        let problem =
            "there is no spare, so the autopilot cannot replace the next member that fails.";
        findings.push(Finding::new(
            Check::Autopilot,
            problem,
            ("Start one:", SPARE),
        ));
    }
    if overview.unconfirmed > 0 && !is_named("unconfirmed") {
        let problem = "the autopilot has replaced a controller, and may not replace a majority.";
        findings.push(Finding::new(
            Check::Autopilot,
            problem,
            (CONFIRM_ADVICE, CONFIRM),
        ));
    }
    findings
}

/// `None`: it passes by itself, an operator wants it, or another check reports it.
fn waiting(overview: &Overview, wait: &Waiting) -> Option<Finding> {
    let (name, spare) = match wait.group {
        0 => ("the controllers".to_owned(), CONTROLLER),
        group => (format!("group {group}"), SPARE),
    };
    let spare = if overview.is_supervised {
        MACHINE
    } else {
        spare
    };
    let mend = match wait.cause.as_str() {
        "copies" | "maintenance" | "unsettled" | "no-majority" => return None,
        "no-spare" => ("Start a spare, unless one has just been started:", spare),
        "small-disk" => ("Start a spare with a larger disk:", spare),
        "no-room" => (
            "Free some space on a spare's disk, or start another spare:",
            spare,
        ),
        "crowded" => (
            "Start a spare on another machine, in the zone that lacks a member:",
            spare,
        ),
        "few-machines" => (
            "Start another machine with the same line as the others:",
            MACHINE,
        ),
        "unconfirmed" => (CONFIRM_ADVICE, CONFIRM),
        "outage" => ("Mend the network, or start the servers:", "kvctl status"),
        _ => ("See what has failed:", "kvctl autopilot log"),
    };
    let problem = format!("the autopilot does nothing for {name}: {}.", wait.text);
    Some(Finding {
        group: Some(wait.group),
        ..Finding::new(Check::Autopilot, &problem, mend)
    })
}

/// The addresses to which the autopilot copies the data of a group.
pub(super) fn copies(survey: &Survey, group: &Group) -> Option<String> {
    let own = running(survey)?.copies.iter();
    let own = own.filter(|(id, _)| *id == group.id);
    Some(list(own.map(|(_, address)| address.clone()))).filter(|all| !all.is_empty())
}

/// What the autopilot does about a member that it misses, as sentences after another.
pub(super) fn outlook(survey: &Survey, group: &Group, server: &Server) -> Option<String> {
    let overview = running(survey)?;
    let mut missing = overview.outlook.missing.iter();
    let (.., absence) = missing.find(|(_, address, _)| *address == server.address)?;
    if let Some(new) = copies(survey, group) {
        return Some(format!(" The autopilot is copying the data to {new}."));
    }
    let mut text = match overview.settings.replace_after.checked_sub(*absence) {
        _ if server.sight().is_some_and(|sight| sight.is_empty) => {
            " The autopilot admits an empty directory after 30 s, once an hour.".to_owned()
        }
        Some(left) => format!(" The autopilot looks for a spare in {}.", time(left)),
        None => String::new(),
    };
    // A server that does not answer cannot say where it runs.
    let spared = list(overview.drains.iter().filter_map(|drain| {
        let (machine, left) = (drain.machine.escape_debug(), time(drain.ends_in?));
        Some(format!("{machine} for another {left}"))
    }));
    if !spared.is_empty() {
        text += &format!(" No member is replaced while its machine is drained: {spared}.");
    }
    Some(text)
}
