//! Judges one mutant: runs its stages until a test fails, and verifies that test on the unchanged
//! tree.

use super::bench::Bench;
use super::stages::{self, Stage};
use super::switch::VARIABLE;
use crate::case::Case;
use crate::mutants::Mutant;
use sim_tests::runner::{self, Executable, Verdict};
use std::time::Duration;

/// How much is tried on each mutant.
#[derive(Clone, Copy, Debug)]
pub(super) struct Effort {
    /// Limit of CPU time for tests; building is not counted.
    pub(super) limit: Duration,
    pub(super) campaign_only: bool,
}

/// Puts the mutant with a number through its stages. Returns the failure that killed it, and the
/// CPU time spent. Errors: it does not compile, or that test also fails on the unchanged tree.
pub(super) fn kill(
    bench: &Bench,
    mutant: &Mutant,
    number: usize,
    effort: Effort,
) -> Result<(Option<String>, Duration), String> {
    let mut spent = Duration::ZERO;
    'stages: for stage in stages::all(mutant, effort.campaign_only) {
        let share = effort.limit.mul_f64(stage.share);
        if spent >= share {
            continue;
        }
        let tests = chosen(bench, &stage)?;
        for seed in stage.seeds {
            for (executable, test) in &tests {
                let Some(left) = share.checked_sub(spent) else {
                    continue 'stages;
                };
                let case = Case {
                    executable,
                    test: test.clone(),
                    seed,
                };
                let outcome = case.run((VARIABLE, number.to_string()), Some(left))?;
                spent += outcome.cpu;
                // A run that was killed because the stage's time was up might have passed.
                if outcome.passed() || outcome.verdict == Verdict::Endless && outcome.cpu >= left {
                    continue;
                }
                let clean = case.run((VARIABLE, "0".into()), None)?;
                return match clean.passed() {
                    true => Ok((Some(case.failure(&outcome)), spent)),
                    false => Err(format!("without the bug: {}", case.failure(&clean))),
                };
            }
        }
    }
    Ok((None, spent))
}

/// The tests of a stage. Errors: there are none, which would make the mutant look like a survivor.
fn chosen(bench: &Bench, stage: &Stage) -> Result<Vec<(Executable, String)>, String> {
    let mut tests = Vec::new();
    for target in &stage.targets {
        let executable = bench.executable(*target)?;
        let own = runner::list(&executable)?.into_iter();
        // Also if the simulation has it too: some bugs show only on real sockets.
        let own = own.filter(|test| stage.has(test));
        tests.extend(own.map(|test| (executable.clone(), test.name)));
        if !stage.tests.is_empty() && !tests.is_empty() {
            break;
        }
    }
    match tests.is_empty() {
        true => Err(format!("no test {:?} in {:?}", stage.tests, stage.targets)),
        false => Ok(tests),
    }
}
