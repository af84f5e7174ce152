//! Grades the campaign by mechanical mutants of the machine, the node and the client.
//!
//! All mutants are in one build, behind a switch. Fresh seeds and the written tests first run
//! without any, and count their hits of each site. Each mutant then meets the seeds that hit it
//! most, and if it survives them, the written tests that reach it. Its verdict goes into a file at
//! once, so the same command continues a grade that was interrupted.

mod clean;
mod costs;
mod draw;
mod journal;
mod sites;
mod trial;
mod verdicts;

use crate::case::Case;
use crate::cores::on_all_cores;
use clap::Parser;
use clean::Baselines;
use journal::Journal;
use sim_tests::packages;
use sim_tests::runner::{self, CAMPAIGN, Executable};
use std::path::PathBuf;
use std::process::{Command, ExitCode};
use std::time::Duration;
use trial::Trial;
use verdicts::{Line, Verdicts};
use world::rng::Rng;

/// The written tests that take no part: those of the campaign, and those that read the sources.
const LEFT_OUT: [&str; 2] = ["campaign::", "floors::"];

/// Draws mechanical mutants, and counts how many the campaign and the other tests notice
#[derive(Parser)]
struct Arguments {
    /// Draws the mutants and the seeds of the campaign, in hexadecimal; default: the commit's hash
    #[arg(value_parser = |text: &str| u64::from_str_radix(text, 16))]
    seed: Option<u64>,
    /// How many mutants
    #[arg(long, default_value_t = 120)]
    mutants: usize,
    /// Processor seconds of fresh seeds
    #[arg(long, default_value_t = 600)]
    campaign: u64,
    /// Processor seconds of the seeds that each mutant meets
    #[arg(long, default_value_t = 20)]
    each: u64,
    /// The file of the verdicts. The command in its first line continues an unfinished one
    #[arg(long, default_value_os_t = packages::root().join("sim-tests/grade.txt"))]
    file: PathBuf,
}

/// The program `grade`. Exit code 0: it has counted; 2: it could not.
pub fn main() -> ExitCode {
    match grade(&Arguments::parse()) {
        Ok(()) => ExitCode::SUCCESS,
        Err(why) => {
            eprintln!("grade: {why}");
            ExitCode::from(2)
        }
    }
}

fn commit() -> Result<u64, String> {
    let git = Command::new("git").args(["rev-parse", "HEAD"]).output();
    let hash = git.ok().and_then(|git| String::from_utf8(git.stdout).ok());
    let seed = hash.and_then(|hash| u64::from_str_radix(hash.get(..8)?, 16).ok());
    seed.ok_or_else(|| "git names no commit here: give a seed".into())
}

fn grade(arguments: &Arguments) -> Result<(), String> {
    let seed = arguments.seed.map_or_else(commit, Ok)?;
    let command = format!(
        "cargo grade {seed:x} --mutants {} --campaign {} --each {}",
        arguments.mutants, arguments.campaign, arguments.each
    );
    println!("{command}");
    let (journal, name) = (Journal::at(&arguments.file), arguments.file.display());
    let earlier = journal.read()?;
    let mut verdicts = Verdicts::resume(&command, &earlier).map_err(|e| format!("{name}: {e}"))?;

    let mut rng = Rng::new(seed);
    let first = rng.below(1 << 40);
    let place = runner::own_target_directory()?.0.join("grade");
    let built = draw::build(&place, &mut rng, arguments.mutants)?;
    let is_drawn = |line: &Line| {
        (built.mutants.get(&line.number)).is_some_and(|site| site.to_string() == line.site)
    };
    if !verdicts.lines.values().all(is_drawn) {
        return Err(format!(
            "{name} has the mutants of other sources: check those out, or delete it"
        ));
    }
    journal.write(&verdicts.file(false))?;

    let cache = Journal::at(&place.join("baselines.jsonl"));
    let baselines = Baselines::resume(cache, format!("{command} {:?}", built.mutants))?;
    let (executable, written) = cases(&built.executables)?;
    let fresh = (first..).map(|seed| Case {
        executable,
        test: CAMPAIGN.into(),
        seed,
    });
    let seeds = baselines.of(fresh, Duration::from_secs(arguments.campaign))?;
    println!("{} seeds from {first} pass without a mutant", seeds.len());
    let written = baselines.of(written.into_iter(), Duration::MAX)?;
    println!("so do {} written tests", written.len());
    let trial = Trial {
        seeds,
        written,
        by_seeds: Duration::from_secs(arguments.each),
    };

    let open = (built.mutants.iter()).filter(|(number, _)| !verdicts.lines.contains_key(number));
    let judged = on_all_cores(open, |(number, site)| {
        let line = trial.judge(*number, site)?;
        println!("{line}");
        journal.add(&line.to_string())?;
        Ok((*number, line))
    })?;
    verdicts.lines.extend(judged);
    journal.write(&verdicts.file(true))?;
    println!(
        "{}\nthe verdicts are in {name}",
        verdicts.totals().join("\n")
    );
    baselines.forget()
}

/// The executable of the campaign, and the written tests.
fn cases(executables: &[Executable]) -> Result<(&Executable, Vec<Case<'_>>), String> {
    let (mut written, mut campaign) = (Vec::new(), None);
    for executable in executables {
        let case = |test| Case {
            executable,
            test,
            seed: 1,
        };
        for test in runner::list(executable)? {
            if test.name == CAMPAIGN {
                campaign = Some(executable);
            } else if !test.ignored && !LEFT_OUT.iter().any(|it| test.name.starts_with(it)) {
                written.push(case(test.name));
            }
        }
    }
    Ok((campaign.ok_or("the campaign was not built")?, written))
}
