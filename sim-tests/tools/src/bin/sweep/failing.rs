//! Writes the files about a failed seed: its record, a smaller plan that still fails, and their
//! timelines.

use crate::seed::{Campaign, Ran, class};
use sim_tests::campaign::record::Violation;
use sim_tests::report::{self, minimise};
use std::path::Path;

/// Runs a failed seed again and writes into `directory`: `output.txt`; `drawn/` with the record
/// under the plan that the seed draws; `minimised/` with the record under the smaller plan; and
/// `report.txt` with the text that is also returned. The search for a smaller plan ends early when
/// `stopped` returns true.
pub fn write(
    campaign: &Campaign,
    seed: u64,
    ran: &Ran,
    violation: &Violation,
    runs: usize,
    stopped: impl Fn() -> bool,
    directory: &Path,
) -> Result<String, String> {
    let io = |e: std::io::Error| format!("{}: {e}", directory.display());
    std::fs::create_dir_all(directory).map_err(io)?;
    std::fs::write(directory.join("output.txt"), &ran.outcome.output).map_err(io)?;
    let (record, _) = campaign.record(seed, None)?;
    let mut text = report::failure(&record, &directory.join("drawn"));
    if record.violation.as_ref().map(class) != Some(class(violation)) {
        text += "the run with its record failed otherwise than the run without: see I22\n";
    } else if runs > 0 {
        let wanted = class(violation);
        let fails = |plan: &_| {
            let same = |ran: Ran| ran.violation.as_ref().map(class) == Some(wanted.clone());
            !stopped() && campaign.run(seed, Some(plan)).is_ok_and(same)
        };
        let found = minimise::minimise(&record.plan, runs, minimise::simpler, fails);
        let (before, after) = (record.plan.events.len(), found.plan.events.len());
        let (runs, end) = (
            found.runs,
            if found.complete {
                "no event can be left out"
            } else {
                "the runs are used up"
            },
        );
        text += &format!("\nminimised: {after} of {before} events, after {runs} runs; {end}\n");
        let (smaller, _) = campaign.record(seed, Some(&found.plan))?;
        text += &report::failure(&smaller, &directory.join("minimised"));
    }
    std::fs::write(directory.join("report.txt"), &text).map_err(io)?;
    Ok(text)
}

/// Two runs of one seed differed: runs it twice more with whole records, and reports the first
/// difference.
pub fn divergence(campaign: &Campaign, seed: u64, directory: &Path) -> Result<String, String> {
    let ((a, _), (b, _)) = (campaign.record(seed, None)?, campaign.record(seed, None)?);
    let text = match report::divergence(&a, &b) {
        Some(text) => format!("seed {seed} does not replay: {text}"),
        None => format!(
            "seed {seed} did not replay, but two runs with whole records are the same: run it more often\n"
        ),
    };
    report::failure(&a, &directory.join("first"));
    report::failure(&b, &directory.join("second"));
    let path = directory.join("report.txt");
    std::fs::write(&path, &text).map_err(|e| format!("{}: {e}", path.display()))?;
    Ok(text)
}
