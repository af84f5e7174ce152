//! The tests that run the campaign under a seed or a kept plan. The ignored seeds belong to
//! `.ci/run`, and the ignored plans to `.ci/long`.

use crate::case::{Case, Wishes};
use libtest_mimic::Trial;
use sim_tests::runner::{CAMPAIGN, Executable};
use std::ops::Range;
use std::path::Path;
use walkdir::WalkDir;

/// Seeds of `.ci/run`: 36 crowded or supervised plans, twelve mixed ones, and one of each focus.
const SEEDS: u64 = 72;
/// The first of them, which `cargo test` runs.
const FIRST: u64 = 24;
/// The directory of the kept plans that `cargo test` runs, among the others.
const NEWEST: &str = "newest";

/// The campaign's seed number `n` under a `MADSIM_TEST_SEED`. Those of neighbours do not overlap.
fn nth(seed: u64, n: u64) -> u64 {
    seed.wrapping_mul(1_000_000).wrapping_add(n)
}

fn case(executable: &Executable, file: Option<(&str, &Path)>, wishes: Wishes) -> Case {
    let variable = file.map(|(name, path)| (name.into(), path.display().to_string()));
    Case {
        executable: executable.clone(),
        test: CAMPAIGN.into(),
        environment: variable.into_iter().collect(),
        wishes,
    }
}

/// A trial for each seed and each kept plan. Errors: a directory is unreadable.
pub fn trials(
    executable: &Executable,
    seeds: Range<u64>,
    wishes: Wishes,
) -> Result<Vec<Trial>, String> {
    let mut trials = Vec::new();
    for n in 0..SEEDS {
        let seeds = seeds.clone().map(move |seed| nth(seed, n));
        let trial = case(executable, None, wishes).trial(format!("campaign::seed_{n:02}"), seeds);
        trials.push(trial.with_ignored_flag(n >= FIRST));
    }
    for entry in WalkDir::new(executable.directory.join("regressions")).sort_by_file_name() {
        let entry = entry.map_err(|e| e.to_string())?;
        let (path, file) = (entry.path(), entry.file_name().to_string_lossy());
        let Some(name) = file.strip_suffix(".json") else {
            continue;
        };
        let name = format!("campaign::kept::{}", name.trim_end_matches(".plan"));
        let is_newest = path.parent().is_some_and(|own| own.ends_with(NEWEST));
        // A plan has its own seed.
        let trial = case(executable, Some(("HOLDFAST_PLAN", path)), wishes).trial(name, 1..2);
        trials.push(trial.with_ignored_flag(!is_newest));
    }
    Ok(trials)
}
