//! Runs the tests of the simulation as part of `cargo test`.
//!
//! This is an ordinary program, built without `cfg(madsim)`. It lets cargo build the tests of all
//! crates below the programs in simulation mode (see `sim_tests::runner`), lists the tests found,
//! and runs each in a process of its own, once per seed. `--package NAME`, as the first argument,
//! builds and runs only those of one crate.
//!
//! `MADSIM_TEST_SEED` (default 1) is the first seed, and `MADSIM_TEST_NUM` (default 1) the number
//! of consecutive seeds. A failing test prints the command that replays it. Relative paths in
//! `HOLDFAST_PLAN`, `HOLDFAST_RECORD`, `HOLDFAST_SUMMARY` and `HOLDFAST_PAGE` are resolved where
//! the caller's shell is. `HOLDFAST_SHRINK` is the number of runs that look for a smaller plan when
//! the campaign fails.

mod campaign;
mod case;

use case::{Case, SHRINK, SHRINK_RUNS, Wishes};
use libtest_mimic::{Arguments, Conclusion, Trial};
use sim_tests::campaign::plan::Plan;
use sim_tests::packages::{self, SIM};
use sim_tests::runner::{self, Build, Executable};
use std::collections::BTreeSet;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

/// The least number of tests of each suite: one that a wrong `cfg` has emptied must not pass.
const AT_LEAST: [(&str, usize); 15] = [
    ("campaign::", 3),
    ("campaign::seed_", 54),
    ("campaign::kept::", 10),
    ("machine::", 50),
    ("shards::", 50),
    ("paper::", 20),
    ("invariants::", 46),
    ("kv_scenarios::", 76),
    ("raft_scenarios::", 81),
    ("redis::", 25),
    ("net_", 50),
    ("log_", 32),
    ("store", 52),
    ("server::", 3),
    ("fake::", 24),
];

/// The tests that only the long tier runs, because of their cost.
const LONG: &str = include_str!("long.txt");

fn main() -> ExitCode {
    let mut words: Vec<String> = std::env::args().collect();
    let package = match words.get(1).is_some_and(|word| word == "--package") {
        true => Some(
            words
                .drain(1..words.len().min(3))
                .nth(1)
                .unwrap_or_default(),
        ),
        false => None,
    };
    let mut arguments = Arguments::from_iter(words);
    // The line that replays a failure works for a test of any tier.
    arguments.include_ignored |= arguments.exact;
    match trials(package.as_deref(), arguments.exact) {
        Ok((trials, seeds)) => {
            // A misspelt name would run nothing, and that must not count as passed.
            if let Some(name) = unknown(&arguments, &trials) {
                return fail(&format!(
                    "no test is called {name} (-- --list names them all)"
                ));
            }
            if !arguments.list {
                eprintln!("simulation: seeds {}..={}", seeds.start, seeds.end - 1);
            }
            let conclusion: Conclusion = libtest_mimic::run(&arguments, trials);
            conclusion.exit_code()
        }
        Err(reason) => fail(&reason),
    }
}

/// The exact name that was asked for, when no test has it.
fn unknown<'a>(arguments: &'a Arguments, trials: &[Trial]) -> Option<&'a str> {
    let name = arguments.filter.as_deref().filter(|_| arguments.exact)?;
    trials
        .iter()
        .all(|trial| trial.name() != name)
        .then_some(name)
}

/// The files that the caller names in environment variables, as absolute paths: tests run in
/// other directories.
fn files(root: &Path) -> Result<Vec<(String, String)>, String> {
    let shell = std::env::var_os("PWD").map(PathBuf::from);
    let mut files = Vec::new();
    for (variable, must_exist) in runner::FILES {
        let Some(said) = std::env::var_os(variable).filter(|path| !path.is_empty()) else {
            continue;
        };
        let path = runner::resolve(said.as_ref(), must_exist, shell.as_deref(), root)
            .map_err(|e| format!("{variable}={}: {e}", said.display()))?;
        if variable == "HOLDFAST_PLAN" {
            let text = std::fs::read_to_string(&path).map_err(|e| e.to_string());
            text.and_then(|text| Plan::from_json(&text).map_err(|e| e.to_string()))
                .map_err(|e| format!("{variable}={}: {e}", path.display()))?;
        }
        files.push((variable.into(), path.to_string_lossy().into_owned()));
    }
    Ok(files)
}

fn fail(reason: &str) -> ExitCode {
    eprintln!("simulation: {reason}");
    ExitCode::FAILURE
}

/// The number in an environment variable.
fn number(variable: &str, default: u64) -> Result<u64, String> {
    let Ok(text) = std::env::var(variable) else {
        return Ok(default);
    };
    let expected = format!(
        "{variable}={text}: expected a number from 0 to {}",
        u64::MAX
    );
    text.parse().map_err(|_| expected)
}

/// The seeds that each test is run under.
fn seeds() -> Result<Range<u64>, String> {
    let first = number("MADSIM_TEST_SEED", 1)?;
    let count = number("MADSIM_TEST_NUM", 1)?.max(1);
    Ok(first..first.saturating_add(count))
}

/// Builds the tests of one package, or of all.
fn executables(package: Option<&str>) -> Result<Vec<Executable>, String> {
    let all: Vec<&str> = packages::simulated().collect();
    let selected = match package {
        None => all,
        Some(package) if all.contains(&package) => vec![package],
        Some(other) => return Err(format!("--package {other}: expected {}", all.join(", "))),
    };
    let (target, release) = runner::own_target_directory()?;
    let what = Build::simulation(packages::root(), &target.join("sim"), release, &selected);
    let mut executables = runner::build(&what)?;
    // The longest tests start first.
    executables.sort_by_key(|e| (e.package != "explore", e.package != "sim-tests"));
    Ok(executables)
}

/// Builds the tests, and lists them. `is_exact`: only one of them will run.
fn trials(package: Option<&str>, is_exact: bool) -> Result<(Vec<Trial>, Range<u64>), String> {
    let seeds = seeds()?;
    let files = files(packages::root())?;
    let wishes = Wishes {
        is_replay: is_exact && seeds.end - seeds.start == 1,
        shrink: number(SHRINK, SHRINK_RUNS)?,
    };
    let mut trials = Vec::new();
    let mut long = BTreeSet::from_iter(LONG.lines().filter(|line| !line.starts_with('#')));
    for executable in executables(package)? {
        if executable.package == "sim-tests" && executable.program == SIM {
            trials.extend(campaign::trials(&executable, seeds.clone(), wishes)?);
        }
        for test in runner::list(&executable)? {
            let case = Case {
                executable: executable.clone(),
                test: test.name.clone(),
                environment: files.clone(),
                wishes,
            };
            let is_long = long.remove(test.name.as_str());
            let trial = case.trial(test.name, seeds.clone());
            trials.push(match is_long {
                true => trial.with_kind("slow").with_ignored_flag(true),
                false => trial.with_ignored_flag(test.ignored),
            });
        }
    }
    if let Some(name) = long.first().filter(|_| package.is_none()) {
        return Err(format!("long.txt names {name}, and no test is called so"));
    }
    for (module, least) in AT_LEAST.into_iter().filter(|_| package.is_none()) {
        let names = trials.iter().map(Trial::name);
        let found = names.filter(|name| name.starts_with(module)).count();
        if found < least {
            return Err(format!(
                "{found} tests in {module}, expected at least {least}"
            ));
        }
    }
    Ok((trials, seeds))
}
