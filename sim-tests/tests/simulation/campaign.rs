//! The tests that run the campaign under a seed or a kept plan. The ignored ones belong to
//! `.ci/long`.
#![allow(
    clippy::disallowed_methods,
    reason = "the runner has real files and threads"
)]

use crate::case::Case;
use libtest_mimic::Trial;
use sim_tests::campaign::marks;
use sim_tests::campaign::record::Summary;
use sim_tests::runner::{CAMPAIGN, Executable};
use std::collections::BTreeMap;
use std::ops::Range;
use std::path::Path;
use std::sync::Mutex;
use walkdir::WalkDir;
use world::sync::lock;

/// Seeds of `cargo test`: 36 crowded plans, twelve mixed ones, and one of each focus.
const SEEDS: u64 = 72;
/// Seeds that together take every path that is not rare: twice as many.
const ENSEMBLE: u64 = 2 * SEEDS;
/// The directory of the kept plans that `cargo test` runs, among the others.
const NEWEST: &str = "newest";

/// The campaign's seed number `n` under a `MADSIM_TEST_SEED`. Those of neighbours do not overlap.
fn nth(seed: u64, n: u64) -> u64 {
    seed.wrapping_mul(1_000_000).wrapping_add(n)
}

fn case(executable: &Executable, file: Option<(&str, &Path)>) -> Case {
    let variable = file.map(|(name, path)| (name.into(), path.display().to_string()));
    Case {
        executable: executable.clone(),
        test: CAMPAIGN.into(),
        environment: variable.into_iter().collect(),
    }
}

/// A trial for each seed and each kept plan, and the ensemble. Errors: a directory is unreadable.
pub fn trials(executable: &Executable, seeds: Range<u64>) -> Result<Vec<Trial>, String> {
    let mut trials = Vec::new();
    for n in 0..SEEDS {
        let seeds = seeds.clone().map(move |seed| nth(seed, n));
        trials.push(case(executable, None).trial(format!("campaign::seed_{n:02}"), seeds));
    }
    for entry in WalkDir::new(executable.directory.join("regressions")).sort_by_file_name() {
        let entry = entry.map_err(|e| e.to_string())?;
        let (path, file) = (entry.path(), entry.file_name().to_string_lossy());
        let Some(name) = file.strip_suffix(".json") else {
            continue;
        };
        let name = format!("campaign::kept::{}", name.trim_end_matches(".plan"));
        // A plan has its own seed.
        let trial = case(executable, Some(("HOLDFAST_PLAN", path))).trial(name, 1..2);
        let is_newest = path.parent().is_some_and(|p| p.ends_with(NEWEST));
        trials.push(trial.with_ignored_flag(!is_newest));
    }
    let (executable, mut seeds) = (executable.clone(), seeds);
    let run = move || Ok(seeds.try_for_each(|seed| ensemble(&executable, seed))?);
    trials.push(Trial::test("campaign::ensemble", run).with_ignored_flag(true));
    Ok(trials)
}

/// Runs the ensemble on all cores. Errors: a seed has failed, or a mark was never hit.
fn ensemble(executable: &Executable, seed: u64) -> Result<(), String> {
    let (left, results) = (Mutex::new(0..ENSEMBLE), Mutex::new(Vec::new()));
    let next = || lock(&left).next();
    let work = || {
        while let Some(n) = next() {
            let result = summary(executable, nth(seed, n));
            lock(&results).push(result);
        }
    };
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    std::thread::scope(|scope| (0..cores).for_each(|_| drop(scope.spawn(work))));
    let mut hits: BTreeMap<String, u64> = BTreeMap::new();
    for summary in lock(&results).drain(..) {
        for (mark, times) in summary?.marks {
            *hits.entry(mark).or_default() += times;
        }
    }
    match marks::missed(&hits) {
        missed if missed.is_empty() => Ok(()),
        missed => Err(format!("never in {ENSEMBLE} seeds: {missed:#?}")),
    }
}

/// The figures of a seed that passes.
fn summary(executable: &Executable, seed: u64) -> Result<Summary, String> {
    #[derive(serde::Deserialize)]
    struct Figures {
        summary: Summary,
    }
    let name = format!("{}.{seed}.summary.json", std::process::id());
    let file = executable.path.with_extension(name);
    let case = case(executable, Some(("HOLDFAST_SUMMARY", &file)));
    let passed = case.run(&format!("seed {seed}"), seed);
    let text = std::fs::read_to_string(&file);
    let _ = std::fs::remove_file(&file);
    passed?;
    let text = text.map_err(|e| format!("{}: {e}", file.display()))?;
    let figures: Figures = serde_json::from_str(&text).map_err(|e| e.to_string())?;
    Ok(figures.summary)
}
