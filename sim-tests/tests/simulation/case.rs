//! Runs one test of an executable under the watchdog.

use libtest_mimic::Trial;
use sim_tests::runner::{self, CAMPAIGN, Executable, Outcome, Run, Verdict};
use std::time::Duration;

/// Limit of real time for one test under one seed. A busy loop never ends in simulated time.
const WATCHDOG: Duration = Duration::from_secs(300);
/// A test that takes this much processor time says so: it may belong in `long.txt`.
const SLOW: Duration = Duration::from_secs(8);

/// The variable for the number of runs that look for a smaller plan when the campaign fails.
pub const SHRINK: &str = "HOLDFAST_SHRINK";
/// That number, unless the variable is set.
pub const SHRINK_RUNS: u64 = 40;

/// What the caller wants of the campaign.
#[derive(Clone, Copy)]
pub struct Wishes {
    /// One run was asked for by its name. It shows its plan and its timeline even if it passes.
    pub is_replay: bool,
    /// Most runs that look for a smaller plan.
    pub shrink: u64,
}

/// A test, and the environment variables that it is run with.
pub struct Case {
    pub executable: Executable,
    pub test: String,
    pub environment: Vec<(String, String)>,
    pub wishes: Wishes,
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

    /// Runs the test. If it is the campaign and fails, it makes so many further runs to `shrink`.
    fn start(&self, seed: u64, shrink: u64) -> Result<Outcome, String> {
        let mut environment = self.environment.clone();
        environment.push((SHRINK.into(), shrink.to_string()));
        environment.extend((self.wishes.is_replay).then(|| ("HOLDFAST_REPLAY".into(), "1".into())));
        runner::run(&Run {
            executable: &self.executable,
            test: &self.test,
            seed,
            environment: &environment,
            limit: WATCHDOG.saturating_mul(u32::try_from(shrink).unwrap_or(u32::MAX).max(1)),
            cpu_limit: None,
        })
    }

    /// Errors: the output of a run that failed, and the command that replays it.
    pub fn run(&self, name: &str, seed: u64) -> Result<(), String> {
        // The first run does not shrink, so that the watchdog soon ends a busy loop.
        let mut outcome = self.start(seed, 0)?;
        if outcome.cpu >= SLOW {
            eprintln!("slow: {name} took {} s", outcome.cpu.as_secs());
        }
        let Wishes { is_replay, shrink } = self.wishes;
        let mut lines = outcome.output.lines();
        let page = lines.find(|line| line.starts_with("timeline:"));
        match page.filter(|_| self.test == CAMPAIGN) {
            Some(_) if outcome.passed() && is_replay => eprintln!("\n{}", told(&outcome.output)),
            Some(page) if !outcome.passed() && shrink > 0 => {
                eprintln!(
                    "\n{name} fails. Up to {shrink} runs look for a smaller plan, unless you set \
                     {SHRINK}=0.\n{page}"
                );
                outcome = self.start(seed, shrink)?;
            }
            _ => {}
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

/// What a test has printed, without the lines of the program that has run it.
fn told(output: &str) -> String {
    let is_own = |line: &&str| !line.starts_with("test ") && !line.starts_with("running ");
    let lines = Vec::from_iter(output.lines().filter(is_own));
    lines.join("\n").trim().into()
}
