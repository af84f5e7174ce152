//! Judges one mutant: runs its stages until a test fails, and verifies that test on the unchanged
//! tree.

use super::bench::{Bench, Subject};
use super::stages::{self, Stage};
use super::table::Kill;
use crate::mutants::Mutant;
use crate::tree::Target;
use sim_tests::campaign::draw;
use sim_tests::packages::LIB;
use sim_tests::runner::{self, CAMPAIGN, Run};
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// Limit of real time for one run of one test.
const TIMEOUT: Duration = Duration::from_secs(600);

/// How much is tried on each mutant.
#[derive(Clone, Copy, Debug)]
pub struct Effort {
    /// Limit of CPU time for tests; building is not counted.
    pub limit: Duration,
    /// Run the campaign only.
    pub campaign_only: bool,
    /// The campaign runs only the seeds that have one of these focuses. Empty: all.
    pub focuses: &'static [String],
    /// Run only the tests that the mutant names.
    pub named_only: bool,
    /// Real time for minimising a failing plan.
    pub minimise: Duration,
}

impl Effort {
    fn wants(&self, stage: &Stage, seed: u64) -> bool {
        let is_free = stage.name != CAMPAIGN || self.focuses.is_empty();
        is_free || self.focuses.contains(&draw::plan(seed).options.focus)
    }
}

/// What the tests run against one mutant have cost.
#[derive(Default)]
struct Spent {
    cpu: Duration,
    runs: u64,
}

/// Runs the first stages of these mutants on the unchanged tree. Errors: a test fails there.
pub fn baseline(bench: &impl Bench, mutants: &[&Mutant], effort: Effort) -> Result<(), String> {
    let mut seen = Vec::new();
    for mutant in mutants {
        let named = match effort.campaign_only {
            true => vec![stages::campaign(1)],
            false => stages::named(mutant),
        };
        for stage in named {
            for (clean, test) in chosen(&stage, |target| bench.clean(target))? {
                let key = (clean.target, test.clone());
                if !seen.contains(&key) {
                    must_pass(&clean, &test, 1)?;
                    seen.push(key);
                }
            }
            if effort.named_only {
                break; // The other tests are built only if the first does not notice the mutant.
            }
        }
    }
    eprintln!("baseline: {} tests pass on the unchanged tree", seen.len());
    Ok(())
}

fn must_pass(clean: &Subject, test: &str, seed: u64) -> Result<(), String> {
    let outcome = one(clean, test, seed, None, None)?;
    if outcome.passed() {
        return Ok(());
    }
    let test = full_name(clean.target, test);
    let complaint = outcome.complaint();
    Err(format!(
        "{test} under seed {seed} fails on the unchanged tree: {complaint}"
    ))
}

/// Puts a mutant through its stages. Returns the kill, or `None` if it survived, and the CPU
/// seconds spent. Errors: a replacement that no longer applies, a mutant that does not compile, a
/// test that also fails on the unchanged tree.
///
/// `pages`: the directory that receives the minimised plan and the timeline when the campaign kills
/// it.
pub fn kill(
    bench: &impl Bench,
    mutant: &Mutant,
    effort: Effort,
    pages: Option<&Path>,
) -> Result<(Option<Kill>, f64), String> {
    let mut all = Vec::new();
    if effort.campaign_only {
        all.push(stages::campaign(u64::MAX));
    } else {
        all.extend(stages::named(mutant));
        if !effort.named_only {
            all.extend(stages::models(mutant));
            all.extend(stages::simulation(mutant));
        }
    }
    let mut spent = Spent::default();
    for stage in all {
        if spent.cpu >= effort.limit.mul_f64(stage.share) {
            continue;
        }
        let tests = chosen(&stage, |target| bench.mutated(mutant, target))?;
        let found = try_stage(&stage, &tests, effort, &mut spent)?;
        let (id, runs, cpu) = (mutant.id, spent.runs, spent.cpu.as_secs_f64());
        eprintln!("{id}: {}: {runs} runs, {cpu:.1} CPU s so far", stage.name);
        if let Some(((subject, test), mut kill)) = found {
            if let Some(pages) = pages.filter(|_| stage.name == CAMPAIGN) {
                kill.events = explain(mutant, subject, kill.seed, effort, pages)?;
            }
            must_pass(&bench.clean(subject.target)?, test, kill.seed)?;
            return Ok((Some(kill), spent.cpu.as_secs_f64()));
        }
    }
    Ok((None, spent.cpu.as_secs_f64()))
}

/// An executable, and the name of a test in it.
type Chosen = (Subject, String);

/// The name of a test as mutants give it.
fn full_name(target: Target, test: &str) -> String {
    match target.program {
        LIB => format!("{}/lib::{test}", target.package),
        _ => format!("{}/{test}", target.package),
    }
}

/// The tests of a stage, each with the executable that `build` gives for it. Errors: there are
/// none, which would make the mutant look like a survivor.
fn chosen(
    stage: &Stage,
    build: impl Fn(Target) -> Result<Subject, String>,
) -> Result<Vec<Chosen>, String> {
    let mut tests: Vec<Chosen> = Vec::new();
    for target in &stage.targets {
        let subject = build(*target)?;
        for test in runner::list(&subject.executable)? {
            // Also if the simulation has it too: some bugs show only on real sockets.
            if stage.has(&test) {
                tests.push((subject.clone(), test.name));
            }
        }
        if !stage.tests.is_empty() && !tests.is_empty() {
            break;
        }
    }
    match tests.is_empty() {
        true => Err(format!("no test {:?} in {:?}", stage.tests, stage.targets)),
        false => Ok(tests),
    }
}

fn try_stage<'a>(
    stage: &Stage,
    tests: &'a [Chosen],
    effort: Effort,
    spent: &mut Spent,
) -> Result<Option<(&'a Chosen, Kill)>, String> {
    let share = effort.limit.mul_f64(stage.share);
    for seed in stage
        .seeds
        .clone()
        .filter(|seed| effort.wants(stage, *seed))
    {
        for killer @ (subject, test) in tests {
            let Some(left) = share.checked_sub(spent.cpu).filter(|left| !left.is_zero()) else {
                return Ok(None);
            };
            let outcome = one(subject, test, seed, Some(left), None)?;
            spent.cpu += outcome.cpu;
            spent.runs += 1;
            // A run that was killed because the stage's time was up might have passed.
            let cut_short = outcome.verdict == runner::Verdict::Endless && outcome.cpu >= left;
            if !outcome.passed() && !cut_short {
                let kill = Kill {
                    test: full_name(subject.target, test),
                    seed,
                    complaint: outcome.complaint(),
                    events: None,
                };
                return Ok(Some((killer, kill)));
            }
        }
    }
    Ok(None)
}

/// Runs one test. With `explained` (time for minimising, the bug's name), a failing campaign
/// minimises its plan and writes a timeline that names the bug.
fn one(
    subject: &Subject,
    test: &str,
    seed: u64,
    cpu_limit: Option<Duration>,
    explained: Option<(Duration, &str)>,
) -> Result<runner::Outcome, String> {
    // Runs of the same executable overlap, so each has its own summary file.
    static SERIAL: AtomicU64 = AtomicU64::new(0);
    let serial = SERIAL.fetch_add(1, Ordering::Relaxed);
    let path = &subject.executable.path;
    let summary = path.with_extension(format!("{}.{serial}.summary.json", std::process::id()));
    let mut environment = match explained {
        None => vec![("HOLDFAST_SUMMARY".into(), summary.to_string_lossy().into())],
        Some((time, bug)) => vec![
            ("HOLDFAST_MINIMISE".into(), time.as_secs().to_string()),
            (sim_tests::report::BUG.into(), bug.into()),
        ],
    };
    environment.extend(subject.choice());
    let outcome = runner::run(&Run {
        executable: &subject.executable,
        test,
        seed,
        environment: &environment,
        limit: TIMEOUT,
        cpu_limit,
    });
    let _ = std::fs::remove_file(&summary);
    outcome
}

/// Runs a failing seed of the campaign again so that it minimises its plan, and keeps plan and
/// timeline as `ID.plan.json` and `ID.html` in `pages`. Returns the number of events left in the
/// plan.
fn explain(
    mutant: &Mutant,
    subject: &Subject,
    seed: u64,
    effort: Effort,
    pages: &Path,
) -> Result<Option<u64>, String> {
    let bug = format!("{}, {}", mutant.id, mutant.what);
    let outcome = one(subject, CAMPAIGN, seed, None, Some((effort.minimise, &bug)))?;
    let line = outcome.output.lines().find(|l| l.starts_with("from "));
    let (Some(line), Some(page)) = (line, rest_of_line(&outcome.output, "timeline:")) else {
        return Err(format!(
            "seed {seed} does not explain itself: {}",
            outcome.output
        ));
    };
    let said = |e: std::io::Error| format!("{}: {e}", pages.display());
    std::fs::create_dir_all(pages).map_err(said)?;
    let page = Path::new(page);
    for (from, to) in [("html", "html"), ("plan.json", "plan.json")] {
        let to = pages.join(format!("{}.{to}", mutant.id));
        std::fs::copy(page.with_extension(from), to).map_err(said)?;
    }
    eprintln!("{}: {line}", mutant.id);
    let events = line.split(" to ").nth(1).and_then(|t| t.split(' ').next());
    Ok(events.and_then(|n| n.parse().ok()))
}

/// The rest of the first line that begins with `word`.
fn rest_of_line<'a>(output: &'a str, word: &str) -> Option<&'a str> {
    let line = output.lines().find_map(|l| l.strip_prefix(word))?;
    Some(line.trim())
}
