//! Tries one mutant: on seeds, on the written tests, and by its cost.

use super::clean::{self, Clean};
use super::costs::{self, Figures, Pair};
use super::sites::{self, Site};
use super::verdicts::{Line, Verdict};
use crate::case::Case;
use crate::tree::said;
use sim_tests::campaign::draw;
use std::time::Duration;

/// Processor time of the written tests that one mutant meets.
const BY_TESTS: Duration = Duration::from_secs(10);
/// Most plans whose higher cost is tried under further schedules, for one mutant.
const SUSPECTS: usize = 2;

/// What the mutants are tried on.
pub(super) struct Trial<'a> {
    pub(super) seeds: Vec<Clean<Case<'a>>>,
    pub(super) written: Vec<Clean<Case<'a>>>,
    /// Processor time of the seeds that one mutant meets.
    pub(super) by_seeds: Duration,
}

/// What a mutant has done to some cases.
#[derive(Default)]
struct Met<'a> {
    count: usize,
    failure: Option<String>,
    /// The seeds that have passed, with their figures.
    passed: Vec<(&'a Clean<Case<'a>>, Pair)>,
}

impl Trial<'_> {
    pub(super) fn judge(&self, number: usize, site: &Site) -> Result<Line, String> {
        let reaching = clean::most_hitting(&self.seeds, number);
        let seeds = meet(number, &reaching, self.by_seeds)?;
        let (verdict, how) = if let Some(how) = seeds.failure {
            (Verdict::Campaign, how)
        } else if let Some(how) =
            meet(number, &clean::cheapest(&self.written, number), BY_TESTS)?.failure
        {
            (Verdict::OtherTests, how)
        } else if let Some(how) = higher_cost(number, &seeds.passed)? {
            (Verdict::Cost, how)
        } else if reaching.is_empty() {
            (Verdict::NotReached, String::new())
        } else {
            (Verdict::Survived, String::new())
        };
        let (met, all) = (seeds.count, reaching.len());
        let evidence = format!("met {met} of the {all} seeds that reach it. {how}");
        Ok(Line {
            number,
            verdict,
            site: site.to_string(),
            evidence: evidence.trim_end().into(),
        })
    }
}

/// Far beyond what a busy machine explains: the mutant is in an endless loop.
fn endless(clean: &Clean<Case<'_>>) -> Option<Duration> {
    Some(5 * clean.baseline.cpu + Duration::from_secs(5))
}

/// Runs a mutant on the cases that begin within `budget`, up to its first failure.
fn meet<'a>(
    number: usize,
    cases: &[&'a Clean<Case<'a>>],
    budget: Duration,
) -> Result<Met<'a>, String> {
    let (mut met, mut spent) = (Met::default(), Duration::ZERO);
    for one in cases {
        let chosen = (sites::CHOSEN, number.to_string());
        let (outcome, figures) = one.case.measure(&[chosen], endless(one))?;
        met.count += 1;
        if !outcome.passed() {
            met.failure = Some(one.case.failure(&outcome));
            break;
        }
        if let (Some(mutated), Some(clean)) = (figures, one.baseline.figures) {
            met.passed.push((one, Pair { mutated, clean }));
        }
        spent += outcome.cpu;
        if spent >= budget {
            break;
        }
    }
    Ok(met)
}

/// Says which of these seeds has a plan that costs more with the mutant, whatever its schedule.
fn higher_cost(
    number: usize,
    passed: &[(&Clean<Case<'_>>, Pair)],
) -> Result<Option<String>, String> {
    let suspect = |&(seed, pair)| Some((costs::excess(&[pair])?.times, seed, pair));
    let mut suspects = Vec::from_iter(passed.iter().filter_map(suspect));
    suspects.sort_by(|a, b| b.0.total_cmp(&a.0));
    for (_, seed, first) in suspects.into_iter().take(SUSPECTS) {
        if let Some(excess) = costs::confirm(first, |schedule| reschedule(number, seed, schedule))?
        {
            return Ok(Some(format!("seed {}: {excess}", seed.case.seed)));
        }
    }
    Ok(None)
}

/// Runs the plan of a seed under another schedule, with and without a mutant. `None`: one fails.
fn reschedule(
    number: usize,
    seed: &Clean<Case<'_>>,
    schedule: u64,
) -> Result<Option<Pair>, String> {
    let (mut plan, file) = (draw::plan(seed.case.seed), seed.case.scratch());
    plan.other_seed = Some(schedule);
    std::fs::write(&file, plan.to_json()).map_err(|e| said(&file, e))?;
    let run = |chosen: String| -> Result<Option<Figures>, String> {
        let plan = ("HOLDFAST_PLAN", file.display().to_string());
        let variables = [plan, (sites::CHOSEN, chosen)];
        let (outcome, figures) = seed.case.measure(&variables, endless(seed))?;
        Ok(figures.filter(|_| outcome.passed()))
    };
    let both = run(number.to_string())?.zip(run(String::new())?);
    let _ = std::fs::remove_file(file);
    Ok(both.map(|(mutated, clean)| Pair { mutated, clean }))
}
