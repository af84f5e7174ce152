//! Grades the campaign by mechanical mutants of the machine, the node and the client.
//!
//! All mutants are in one build, behind a switch. Fresh seeds and the written tests first run
//! without any, and note which sites they reach. Each mutant then meets the seeds that reach it,
//! the cheapest first, and if it survives them, the written tests that do.

mod draw;
mod sites;

use crate::case::Case;
use crate::cores::on_all_cores;
use clap::Parser;
use sim_tests::runner::{self, CAMPAIGN};
use std::collections::BTreeSet;
use std::process::{Command, ExitCode};
use std::sync::Mutex;
use std::time::Duration;
use world::rng::Rng;
use world::sync::lock;

/// Processor time of the seeds that one mutant meets.
const BY_SEEDS: Duration = Duration::from_secs(20);
/// That of the written tests.
const BY_TESTS: Duration = Duration::from_secs(10);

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
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Verdict {
    Campaign,
    OtherTests,
    /// The campaign ran it, and no test failed.
    Survived,
    /// The campaign did not run it, and no other test failed.
    NotReached,
}

/// The words for each [`Verdict`].
const VERDICTS: [&str; 4] = [
    "killed by the campaign",
    "killed only by other tests",
    "survived",
    "not reached",
];

/// A case that passes without a mutant.
struct Clean<'a> {
    case: Case<'a>,
    cpu: Duration,
    reached: BTreeSet<usize>,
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
    println!("seed {seed:x}");
    let mut rng = Rng::new(seed);
    let first = rng.below(1 << 40);
    let place = runner::own_target_directory()?.0.join("grade");
    let built = draw::build(&place, &mut rng, arguments.mutants)?;

    let (mut written, mut campaign) = (Vec::new(), None);
    for executable in &built.executables {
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
    let executable = campaign.ok_or("the campaign was not built")?;
    let fresh = (first..).map(|seed| Case {
        executable,
        test: CAMPAIGN.into(),
        seed,
    });
    let seeds = clean(fresh, Duration::from_secs(arguments.campaign))?;
    println!("{} seeds from {first} pass without a mutant", seeds.len());
    let written = clean(written.into_iter(), Duration::MAX)?;
    println!("so do {} written tests", written.len());

    let verdicts = on_all_cores(built.mutants.iter(), |(number, site)| {
        let reaching = seeds.iter().filter(|seed| seed.reached.contains(number));
        let reaching = reaching.count();
        let (verdict, how) = match kill(*number, &seeds, BY_SEEDS)? {
            Some(how) => (Verdict::Campaign, how),
            None => match kill(*number, &written, BY_TESTS)? {
                Some(how) => (Verdict::OtherTests, how),
                None if reaching > 0 => (Verdict::Survived, String::new()),
                None => (Verdict::NotReached, String::new()),
            },
        };
        let words = VERDICTS[verdict as usize];
        println!("{number:3} {words}: {site} ({reaching} seeds reach it) {how}");
        Ok(verdict)
    })?;
    for (index, words) in VERDICTS.iter().enumerate() {
        let count = verdicts
            .iter()
            .filter(|one| **one as usize == index)
            .count();
        println!("{count:4} {words}");
    }
    Ok(())
}

/// Runs cases without a mutant until they have taken `budget`. Returns those that pass, the
/// cheapest first.
fn clean<'a>(
    cases: impl Iterator<Item = Case<'a>> + Send,
    budget: Duration,
) -> Result<Vec<Clean<'a>>, String> {
    let spent = Mutex::new(Duration::ZERO);
    let all = on_all_cores(cases.take_while(|_| *lock(&spent) < budget), |case| {
        let file = case.scratch();
        let outcome = case.run((sites::REACHED, file.display().to_string()), None)?;
        let numbers = std::fs::read_to_string(&file).unwrap_or_default();
        let _ = std::fs::remove_file(file);
        *lock(&spent) += outcome.cpu;
        if !outcome.passed() {
            println!("FAILS without a mutant: {}", case.failure(&outcome));
        }
        Ok(outcome.passed().then(|| Clean {
            case,
            cpu: outcome.cpu,
            reached: numbers.lines().flat_map(str::parse).collect(),
        }))
    })?;
    let mut all = Vec::from_iter(all.into_iter().flatten());
    all.sort_by_key(|clean| clean.cpu);
    Ok(all)
}

/// The first failure of a mutant, in the cases that reach it and begin within `budget`.
fn kill(number: usize, cases: &[Clean<'_>], budget: Duration) -> Result<Option<String>, String> {
    let mut spent = Duration::ZERO;
    for Clean { case, cpu, .. } in cases.iter().filter(|it| it.reached.contains(&number)) {
        // Far beyond what a busy machine explains: the mutant is in an endless loop.
        let endless = 5 * *cpu + Duration::from_secs(5);
        let outcome = case.run((sites::CHOSEN, number.to_string()), Some(endless))?;
        if !outcome.passed() {
            return Ok(Some(case.failure(&outcome)));
        }
        spent += outcome.cpu;
        if spent >= budget {
            break;
        }
    }
    Ok(None)
}
