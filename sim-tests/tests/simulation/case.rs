//! Runs one test of an executable under the watchdog.

use libtest_mimic::Trial;
use sim_tests::runner::{self, Executable, Run, Verdict};
use std::time::Duration;

/// Limit of real time for one test under one seed. A busy loop never ends in simulated time.
const WATCHDOG: Duration = Duration::from_secs(300);
/// A test that takes this much processor time says so: it may belong in `long.txt`.
const SLOW: Duration = Duration::from_secs(8);

/// A test, and the environment variables that it is run with.
pub struct Case {
    pub executable: Executable,
    pub test: String,
    pub environment: Vec<(String, String)>,
}

impl Case {
    /// A trial that runs it under each seed, until one fails.
    pub fn trial(
        self,
        name: String,
        mut seeds: impl Iterator<Item = u64> + Send + 'static,
    ) -> Trial {
        let (package, shown) = (self.executable.package.clone(), name.clone());
        let run = move || Ok(seeds.try_for_each(|seed| self.run(&shown, seed))?);
        Trial::test(name, run).with_kind(package)
    }

    /// Errors: the output of a run that failed, and the command that replays it.
    pub fn run(&self, name: &str, seed: u64) -> Result<(), String> {
        let outcome = runner::run(&Run {
            executable: &self.executable,
            test: &self.test,
            seed,
            environment: &self.environment,
            limit: WATCHDOG,
            cpu_limit: None,
        })?;
        if outcome.cpu >= SLOW {
            eprintln!("slow: {name} took {} s", outcome.cpu.as_secs());
        }
        let why = match outcome.verdict {
            Verdict::Passed => return Ok(()),
            Verdict::Failed(status) => status,
            Verdict::Endless => format!("no end after {} s of real time", WATCHDOG.as_secs()),
        };
        let replay = runner::replay_line(&self.test, seed, &self.environment);
        Err(format!("{}\n{why}\nreplay: {replay}", outcome.output))
    }
}
