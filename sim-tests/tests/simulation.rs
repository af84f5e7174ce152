//! Runs the tests of the simulation as part of `cargo test`.
//!
//! This is an ordinary program, built without `cfg(madsim)`. It lets cargo build the
//! asynchronous tests in simulation mode (see `sim_tests::runner`), lists the tests found, and runs
//! each in a process of its own, once per seed.
//!
//! `MADSIM_TEST_SEED` (default 1) is the first seed, and `MADSIM_TEST_NUM` (default 1) the number
//! of consecutive seeds. A failing test prints the command that replays it. Relative paths in
//! `HOLDFAST_PLAN`, `HOLDFAST_RECORD`, `HOLDFAST_SUMMARY` and `HOLDFAST_PAGE` are resolved where
//! the caller's shell is.

use libtest_mimic::{Arguments, Conclusion, Failed, Trial};
use sim_tests::campaign::plan::Plan;
use sim_tests::packages;
use sim_tests::runner::{self, Build, Executable, Run, Verdict};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

/// Limit of real time for one test under one seed. A busy loop never ends in simulated time.
const TIMEOUT: Duration = Duration::from_secs(1200);

/// The least number of tests of each suite: one that a wrong `cfg` has emptied must not pass.
const AT_LEAST: [(&str, usize); 10] = [
    ("campaign::", 4),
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

fn main() -> ExitCode {
    let arguments = Arguments::from_args();
    match trials() {
        Ok((trials, seeds)) => {
            // A misspelt name would run nothing, and that must not count as passed.
            if let Some(name) = unknown(&arguments, &trials) {
                return fail(&format!(
                    "no test is called {name} (-- --list names them all)"
                ));
            }
            if !arguments.list {
                let (count, last) = (trials.len(), seeds.end - 1);
                eprintln!("simulation: {count} tests, seeds {}..={last}", seeds.start);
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
fn seeds() -> Result<std::ops::Range<u64>, String> {
    let first = number("MADSIM_TEST_SEED", 1)?;
    let count = number("MADSIM_TEST_NUM", 1)?.max(1);
    Ok(first..first.saturating_add(count))
}

/// Builds all tests of the simulation, and lists them.
fn trials() -> Result<(Vec<Trial>, std::ops::Range<u64>), String> {
    let seeds = seeds()?;
    let (target, release) = runner::own_target_directory()?;
    let root = packages::root();
    let files = files(root)?;
    let what = Build::simulation(root, &target.join("sim"), release);
    let mut executables = runner::build(&what)?;
    // The longest tests are those of this package. They start first.
    executables.sort_by_key(|executable| executable.package != "sim-tests");
    let mut trials = Vec::new();
    for executable in executables {
        for test in runner::list(&executable)? {
            let (executable, seeds) = (executable.clone(), seeds.clone());
            let (name, files) = (test.name.clone(), files.clone());
            let run = move || run(&executable, &name, seeds, &files);
            trials.push(Trial::test(test.name, run).with_ignored_flag(test.ignored));
        }
    }
    for (module, least) in AT_LEAST {
        let found = trials
            .iter()
            .filter(|t| t.name().starts_with(module))
            .count();
        if found < least {
            return Err(format!(
                "{found} tests in {module}, expected at least {least}"
            ));
        }
    }
    Ok((trials, seeds))
}

/// Runs a test under each seed, until one fails.
fn run(
    executable: &Executable,
    test: &str,
    seeds: std::ops::Range<u64>,
    files: &[(String, String)],
) -> Result<(), Failed> {
    for seed in seeds {
        let outcome = runner::run(&Run {
            executable,
            test,
            seed,
            environment: files,
            limit: TIMEOUT,
            cpu_limit: None,
        })?;
        let why = match outcome.verdict {
            Verdict::Passed => continue,
            Verdict::Failed(status) => status,
            Verdict::Endless => format!("no end after {} s of real time", TIMEOUT.as_secs()),
        };
        let replay = runner::replay_line(test, seed, files);
        return Err(format!("{}\n{why}\nreplay: {replay}", outcome.output).into());
    }
    Ok(())
}
