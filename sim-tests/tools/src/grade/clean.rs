//! The runs without a mutant, which say what reaches each site, and how often.

use super::costs::Figures;
use super::journal::Journal;
use super::sites;
use crate::case::Case;
use crate::cores::on_all_cores;
use serde::{Deserialize, Serialize};
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::Duration;
use world::sync::lock;

/// What a case does without a mutant.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Baseline {
    passed: bool,
    pub(super) cpu: Duration,
    /// How often it hits each site that it reaches, rounded down to a power of two.
    hits: BTreeMap<usize, u64>,
    /// Only a run of the campaign has them.
    pub(super) figures: Option<Figures>,
}

/// A case that passes without a mutant.
pub(super) struct Clean<T> {
    pub(super) case: T,
    pub(super) baseline: Baseline,
}

/// Those that reach a site, the cheapest first.
pub(super) fn cheapest<T>(all: &[Clean<T>], site: usize) -> Vec<&Clean<T>> {
    let mut reaching = Vec::from_iter(all.iter().filter(|it| it.baseline.hits.contains_key(&site)));
    reaching.sort_by_key(|it| it.baseline.cpu);
    reaching
}

/// Those that reach a site, by falling hits. Among equals, the cheapest is first.
pub(super) fn most_hitting<T>(all: &[Clean<T>], site: usize) -> Vec<&Clean<T>> {
    let mut reaching = cheapest(all, site);
    reaching.sort_by_key(|it| Reverse(it.baseline.hits[&site]));
    reaching
}

/// The highest count of each site, in what a process has written to [`sites::REACHED`].
fn hits(text: &str) -> BTreeMap<usize, u64> {
    let parse = |line: &str| {
        let (site, count) = line.split_once(' ')?;
        Some((site.parse().ok()?, count.parse().ok()?))
    };
    let mut all = Vec::from_iter(text.lines().filter_map(parse));
    all.sort_unstable();
    all.into_iter().collect()
}

/// Runs cases without a mutant, unless an interrupted grade has done so.
pub(super) struct Baselines {
    journal: Journal,
    known: BTreeMap<String, Baseline>,
}

impl Baselines {
    /// Takes over what the journal has, if its first line is `head`.
    pub(super) fn resume(journal: Journal, head: String) -> Result<Baselines, String> {
        let mut lines = journal.read()?;
        if lines.first() != Some(&head) {
            lines = vec![head];
        }
        journal.write(&lines)?;
        let known = lines[1..].iter().flat_map(|it| serde_json::from_str(it));
        let known = known.collect::<BTreeMap<String, Baseline>>();
        Ok(Baselines { journal, known })
    }

    /// Takes cases until they have spent `budget`, and returns those that pass.
    pub(super) fn of<'a>(
        &self,
        cases: impl Iterator<Item = Case<'a>> + Send,
        budget: Duration,
    ) -> Result<Vec<Clean<Case<'a>>>, String> {
        let spent = Mutex::new(Duration::ZERO);
        let all = on_all_cores(cases.take_while(|_| *lock(&spent) < budget), |case| {
            let baseline = self.baseline(&case)?;
            *lock(&spent) += baseline.cpu;
            Ok(baseline.passed.then_some(Clean { case, baseline }))
        })?;
        Ok(all.into_iter().flatten().collect())
    }

    /// Empties the journal: the next grade may have the same mutants, but other tests.
    pub(super) fn forget(self) -> Result<(), String> {
        self.journal.write(&[])
    }

    fn baseline(&self, case: &Case<'_>) -> Result<Baseline, String> {
        let (package, program) = (&case.executable.package, &case.executable.program);
        let name = format!("{package} {program} {} {}", case.test, case.seed);
        if let Some(known) = self.known.get(&name) {
            return Ok(known.clone());
        }
        let file = case.scratch();
        let reached = (sites::REACHED, file.display().to_string());
        let (outcome, figures) = case.measure(&[reached], None)?;
        let counts = std::fs::read_to_string(&file).unwrap_or_default();
        let _ = std::fs::remove_file(file);
        if !outcome.passed() {
            println!("FAILS without a mutant: {}", case.failure(&outcome));
        }
        let baseline = Baseline {
            passed: outcome.passed(),
            cpu: outcome.cpu,
            hits: hits(&counts),
            figures,
        };
        let line = serde_json::to_string(&(name, &baseline)).expect("plain data");
        self.journal.add(&line)?;
        Ok(baseline)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_highest_count_of_a_site_holds() {
        let expected = BTreeMap::from([(3, 16), (10, 1)]);
        assert_eq!(hits("3 1\n10 1\n3 16\n3 2\n4"), expected);
    }

    #[test]
    fn a_mutant_meets_first_what_hits_its_site_most() {
        let clean = |case, seconds, counts| {
            let baseline = Baseline {
                cpu: Duration::from_secs(seconds),
                hits: hits(counts),
                ..Baseline::default()
            };
            Clean { case, baseline }
        };
        let all = [
            clean("elsewhere", 1, "8 4096"),
            clean("slow", 9, "7 64"),
            clean("rare", 2, "7 1\n8 512"),
            clean("quick", 3, "7 64"),
        ];
        let names = |order: Vec<&Clean<_>>| Vec::from_iter(order.iter().map(|it| it.case));
        assert_eq!(names(most_hitting(&all, 7)), ["quick", "slow", "rare"]);
        assert_eq!(names(cheapest(&all, 7)), ["rare", "quick", "slow"]);
    }
}
