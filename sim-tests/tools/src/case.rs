//! One run of a test in a tree with mutants.

use serde::de::DeserializeOwned;
use sim_tests::runner::{self, Executable, Outcome, Run};
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

/// Real time after which a run is ended.
const WATCHDOG: Duration = Duration::from_secs(600);

/// What the campaign writes to `HOLDFAST_SUMMARY`.
#[derive(serde::Deserialize)]
struct Report<T> {
    summary: T,
}

/// A test under a seed.
pub(crate) struct Case<'a> {
    pub(crate) executable: &'a Executable,
    pub(crate) test: String,
    pub(crate) seed: u64,
}

impl Case<'_> {
    /// A name for a file of one run.
    pub(crate) fn scratch(&self) -> PathBuf {
        static SERIAL: AtomicU64 = AtomicU64::new(0);
        let (process, serial) = (std::process::id(), SERIAL.fetch_add(1, Relaxed));
        (self.executable.path).with_extension(format!("{process}.{serial}.grade"))
    }

    pub(crate) fn run(
        &self,
        variable: (&str, String),
        limit: Option<Duration>,
    ) -> Result<Outcome, String> {
        let (outcome, _) = self.measure::<serde::de::IgnoredAny>(&[variable], limit)?;
        Ok(outcome)
    }

    /// Also returns the fields of the [summary](sim_tests::campaign::record::Summary) that `T` has,
    /// if the test writes one.
    pub(crate) fn measure<T: DeserializeOwned>(
        &self,
        variables: &[(&str, String)],
        limit: Option<Duration>,
    ) -> Result<(Outcome, Option<T>), String> {
        // With a summary to write, a seed that fails does not look for a smaller plan.
        let file = self.scratch();
        let summary = ("HOLDFAST_SUMMARY", file.display().to_string());
        let variables = variables.iter().cloned().chain([summary]);
        let outcome = runner::run(&Run {
            executable: self.executable,
            test: &self.test,
            seed: self.seed,
            environment: &Vec::from_iter(variables.map(|(name, value)| (name.into(), value))),
            limit: WATCHDOG,
            cpu_limit: limit,
        });
        let text = std::fs::read_to_string(&file).unwrap_or_default();
        let _ = std::fs::remove_file(file);
        let report = serde_json::from_str::<Report<T>>(&text).ok();
        Ok((outcome?, report.map(|report| report.summary)))
    }

    pub(crate) fn failure(&self, outcome: &Outcome) -> String {
        let complaint: String = outcome.complaint().chars().take(120).collect();
        format!("{}, seed {}: {complaint}", self.test, self.seed)
    }
}
