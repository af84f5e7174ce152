//! The kill matrix: known bugs ("mutants") are put back one at a time, and a test must notice each.
//!
//! A mutant goes through stages, the cheapest first: the tests that it names; unit tests, models
//! and exhaustive searches of the crates that it changes; scenarios of whole systems; the campaign.
//! The first test that fails kills it, provided that the same test passes on the unchanged tree
//! under the same seed. If it fails there too, or if the mutant does not compile, that is an error.
//!
//! All mutants are built once, into one tree, and an environment variable chooses among them when
//! a test starts (`switch`). Without the variable the same executables are the unchanged tree.

mod bench;
mod judge;
mod stages;
mod switch;

use crate::cores::on_all_cores;
use crate::mutants::{self, Mutant};
use bench::Bench;
use clap::Parser;
use judge::Effort;
use sim_tests::{packages, runner};
use std::process::ExitCode;
use std::time::Duration;

/// Puts known bugs back, one at a time, and reports which test notices each
#[derive(Parser)]
struct Arguments {
    /// Ids or prefixes of ids; default: all
    ids: Vec<String>,
    /// Only check that they compile
    #[arg(long)]
    check: bool,
    /// CPU seconds of tests for each
    #[arg(long, default_value_t = 120)]
    limit: u64,
    /// Run the campaign only: what does it notice without a test written for the bug?
    #[arg(long)]
    campaign_only: bool,
}

/// The program `kill-matrix`. Exit code 0: all were killed; 1: some survived; 2: an error.
pub fn main() -> ExitCode {
    match run(&Arguments::parse()) {
        Ok(all_killed) => ExitCode::from(u8::from(!all_killed)),
        Err(why) => {
            eprintln!("kill-matrix: {why}");
            ExitCode::from(2)
        }
    }
}

fn run(arguments: &Arguments) -> Result<bool, String> {
    let all = mutants::read(packages::root())?;
    let chosen = selected(&all, &arguments.ids)?;
    let place = runner::own_target_directory()?.0.join("mutants");
    let bench = Bench::new(packages::root(), &place, &all)?;
    if arguments.check {
        bench.check()?;
        println!("{} mutants compile", all.len());
        return Ok(true);
    }
    let effort = Effort {
        limit: Duration::from_secs(arguments.limit),
        campaign_only: arguments.campaign_only,
    };
    let survivors = on_all_cores(chosen.iter(), |Mutant { id, what, .. }| {
        let number = all.iter().position(|one| one.id == *id).unwrap_or(0);
        let judged = judge::kill(&bench, &all[number], number + 1, effort);
        match &judged {
            Ok((Some(kill), cpu)) => println!("{id}: killed after {cpu:.1?} by {kill}"),
            Ok((None, cpu)) => println!("{id}: SURVIVED {cpu:.1?}: {what}"),
            Err(why) => println!("{id}: ERROR: {why}"),
        }
        let (kill, _) = judged.map_err(|why| format!("{id}: {why}"))?;
        Ok(kill.is_none().then_some(id))
    })?;
    let survivors = Vec::from_iter(survivors.into_iter().flatten());
    let (count, killed) = (chosen.len(), chosen.len() - survivors.len());
    println!("{killed} of {count} killed; survived: {survivors:?}");
    Ok(survivors.is_empty())
}

/// The mutants that ids select. Errors: one matches none.
fn selected<'a>(all: &'a [Mutant], ids: &[String]) -> Result<Vec<&'a Mutant>, String> {
    let mut chosen = Vec::from_iter(all.iter().filter(|_| ids.is_empty()));
    for id in ids {
        // X10 is a mutant, and no prefix of X100.
        match all.iter().find(|one| one.id == *id) {
            Some(one) => chosen.push(one),
            None if all.iter().any(|one| one.id.starts_with(id)) => {
                chosen.extend(all.iter().filter(|one| one.id.starts_with(id)))
            }
            None => return Err(format!("sim-tests/mutants has no {id}")),
        }
    }
    Ok(chosen)
}
