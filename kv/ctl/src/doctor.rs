//! `doctor`: what is wrong with the cluster, and the commands that mend it.

pub use super::args::Doctor;

use super::args::Common;
use super::follow::is_followed;
use super::table::{WIDTH, count};
use super::{Failure, Io, exit};
use clap::ValueEnum;
use kv_admin::diagnosis::{Check, Expectations, Finding, STUCK, Severity, diagnose, unreached};
use kv_admin::survey::{Survey, Surveyor};
use kv_client::Client;
use serde_json::json;
use std::time::Duration;
use world::clock::sleep;
use world::net::Hello;

/// Pause before another check: longer than an election.
const PAUSE: Duration = Duration::from_millis(1500);
/// Longest wait for the controllers in one check.
const CTRLERS_DEADLINE: Duration = Duration::from_secs(4);

pub(super) async fn doctor(
    client: &Client,
    common: &Common,
    args: &Doctor,
    io: &mut Io<'_>,
) -> Result<(), Failure> {
    let deadline = common.deadline().min(CTRLERS_DEADLINE);
    let surveyor = Surveyor::new(common.ctrlers.0.clone(), Hello::operator, deadline);
    let (survey, mut findings) = examine(surveyor, args, io).await;
    if !args.ignore.contains(&Check::Reach) {
        findings.splice(0..0, unreached(client, &survey).await);
    }
    if !args.ignore.contains(&Check::Follow) && is_followed(client).await {
        findings.push(Finding::following());
    }
    if !args.ignore.contains(&Check::Tag) {
        findings.extend(Finding::untagged(&survey.families(Hello::operator).await));
    }
    let printed = match args.json.json {
        true => io.json(&json!({
            "healthy": findings.is_empty(),
            "servers": survey.servers().count(),
            "findings": findings,
        })),
        false => print(&survey, &findings, io),
    };
    // With a closed pipe, the exit code still tells.
    if let Err(error) = printed
        && error.kind() != std::io::ErrorKind::BrokenPipe
    {
        return Err(error.into());
    }
    match (&survey.config, survey.config_error) {
        (None, Some(error)) => Err(Failure {
            message: format!("the groups were not examined: {error}"),
            code: exit::UNAVAILABLE,
        }),
        _ if findings.is_empty() => Ok(()),
        _ => Err(Failure::no("")),
    }
}

/// Looks again if something is wrong, because an election or a restart passes. Watches moves until
/// they advance or count as stuck.
async fn examine(mut surveyor: Surveyor, args: &Doctor, io: &mut Io<'_>) -> (Survey, Vec<Finding>) {
    let expected = Expectations {
        max_backup_age: args.max_backup_age,
    };
    let mut still = None;
    loop {
        let survey = surveyor.take().await;
        let mut findings = diagnose(&survey, expected);
        findings.retain(|finding| !args.ignore.contains(&finding.check));
        let is_open = !survey.moves.is_empty()
            && survey.moves_still < STUCK
            && !args.ignore.contains(&Check::Move)
            && findings.iter().all(|finding| finding.check != Check::Move);
        let looks_again = match still {
            None => is_open || !findings.is_empty(),
            Some(before) => is_open && survey.moves_still >= before + PAUSE,
        };
        if !looks_again {
            return (survey, findings);
        }
        if is_open && still.is_none() {
            io.note("shards are moving; watching whether they advance");
        }
        still = Some(survey.moves_still);
        sleep(PAUSE).await;
    }
}

fn print(survey: &Survey, findings: &[Finding], io: &mut Io<'_>) -> std::io::Result<()> {
    for finding in findings {
        let severity = match finding.severity {
            Severity::Critical => "CRITICAL",
            Severity::Warning => "warning",
        };
        let check = finding.check.to_possible_value();
        let check = check.as_ref().map_or("", |check| check.get_name());
        let (problem, remedy) = (paragraph(&finding.problem), paragraph(&finding.remedy));
        let command = &finding.command;
        writeln!(
            io.out,
            "{severity} [{check}]\n{problem}\n{remedy}\n      {command}\n"
        )?;
    }
    let found = match findings.len() {
        0 => "nothing is wrong".to_owned(),
        findings => count(findings, "finding"),
    };
    let servers = count(survey.servers().count(), "server");
    writeln!(io.out, "{found} ({servers} examined)")?;
    io.out.flush()
}

/// A text in indented lines of at most [`WIDTH`] columns.
fn paragraph(text: &str) -> String {
    let mut lines: Vec<String> = Vec::new();
    for word in text.split(' ') {
        match lines.last_mut() {
            Some(line) if line.chars().count() + word.chars().count() < WIDTH => {
                line.push(' ');
                line.push_str(word);
            }
            _ => lines.push(format!("  {word}")),
        }
    }
    lines.join("\n")
}
