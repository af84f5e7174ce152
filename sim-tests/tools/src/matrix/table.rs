//! The results: a data file, and the page for readers that is made from it.

use crate::mutants::{self, Mutant};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::path::Path;

const DATA: &str = "kill-matrix.json";
const PAGE: &str = "kill-matrix.md";
/// Longest message of a test that the page shows (characters).
const COMPLAINT: usize = 150;

/// The result for one mutant.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Row {
    /// The test that noticed it; `None`: it survived.
    pub kill: Option<Kill>,
    /// CPU seconds of tests until it was noticed or given up.
    pub cpu_seconds: f64,
    /// Date of the run.
    pub date: String,
    /// Commit of the tested tree, with `+` if the tree differed from it.
    pub commit: String,
}

/// The test that noticed a mutant.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Kill {
    /// `package/module::name`.
    pub test: String,
    /// `MADSIM_TEST_SEED`.
    pub seed: u64,
    /// The test's message.
    pub complaint: String,
    /// Events left in the failing plan after minimising, if it was minimised.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub events: Option<u64>,
}

/// All results, by id of the mutant.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Table {
    /// Results of all tests.
    pub all: BTreeMap<String, Row>,
    /// Results of the campaign alone.
    #[serde(default)]
    pub campaign: BTreeMap<String, Row>,
}

impl Table {
    /// Reads the table of earlier runs; empty if there is no readable file.
    pub fn read(directory: &Path) -> Table {
        let text = std::fs::read_to_string(directory.join(DATA)).unwrap_or_default();
        serde_json::from_str(&text).unwrap_or_default()
    }

    /// Writes the table and its page. Errors name the file.
    pub fn write(&self, directory: &Path) -> Result<(), String> {
        let data = serde_json::to_string_pretty(self).map_err(|e| e.to_string())?;
        for (name, text) in [(DATA, data + "\n"), (PAGE, self.page())] {
            std::fs::write(directory.join(name), text).map_err(|e| format!("{name}: {e}"))?;
        }
        Ok(())
    }

    /// The page for readers, in Markdown.
    pub fn page(&self) -> String {
        let mut page = String::from(INTRODUCTION);
        page += &totals("All tests", &self.all);
        page += &totals("The campaign alone", &self.campaign);
        page += &self.beyond();
        page += COLUMNS;
        for mutant in mutants::all() {
            page += &self.line(mutant).unwrap_or_default();
        }
        page
    }

    /// A mutant's line in the page; `None` if it was never run.
    fn line(&self, mutant: &Mutant) -> Option<String> {
        let row = self.all.get(mutant.id);
        let campaign = self.campaign.get(mutant.id);
        let last = row.or(campaign)?;
        let kill = row.and_then(|r| r.kill.as_ref());
        let killed_by = match (row, kill) {
            (None, _) => "–".into(),
            (Some(_), None) => "**survived**".into(),
            (Some(_), Some(kill)) => format!("`{}`", kill.test),
        };
        Some(format!(
            "| {} | {} | {} | {} | {killed_by} | {} | {} | {} | {} | {}, {} |\n",
            mutant.id,
            if mutant.star { "★" } else { "" },
            mutant.what,
            mutant.seen,
            kill.map_or(String::new(), |k| k.seed.to_string()),
            row.map_or(String::new(), |r| format!("{:.1}", r.cpu_seconds)),
            kill.map_or(String::new(), |k| short(&k.complaint)),
            campaign.map_or("–".into(), by_campaign),
            last.date,
            last.commit,
        ))
    }

    /// The mutants that the campaign cannot notice, and its share of the others.
    fn beyond(&self) -> String {
        let (mut text, mut beyond) = (String::new(), 0);
        for (why, ids) in mutants::BEYOND_THE_CAMPAIGN {
            let survived = |id: &&&str| self.campaign.get(**id).is_some_and(|r| r.kill.is_none());
            let ids: Vec<&str> = ids.iter().filter(survived).copied().collect();
            if !ids.is_empty() {
                beyond += ids.len();
                text += &format!("  - {why}: {}.\n", ids.join(", "));
            }
        }
        let killed = killed(&self.campaign);
        let rest = self.campaign.len() - beyond;
        let share = 100 * killed / rest.max(1);
        format!(
            "- The campaign cannot notice {beyond} of them; of the other {rest} it notices {killed} \
             ({share} %):\n{text}"
        )
    }
}

const INTRODUCTION: &str = "# Kill matrix

Each line is a known bug and the test that noticed it after it was put back into a copy of the tree.
`cargo matrix` writes this page; the bugs are in `sim-tests/tools/src/mutants`.

- ★: the bug shows only under an exact interleaving.
- \"Origin or consequence\": a system that had the bug, or what the bug causes, or the rule that it breaks.
- \"Campaign alone\": the result of whole clusters under random faults, without any test written for the
  bug (`--campaign-only`): the violated invariant, the seed, the CPU seconds until then, and the events
  left in the minimised plan.

Results:

";

const COLUMNS: &str = "
| id | | bug put back | origin or consequence | killed by | seed | CPU s | message | campaign alone | run |
|---|---|---|---|---|---|---|---|---|---|
";

fn killed(rows: &BTreeMap<String, Row>) -> usize {
    rows.values().filter(|row| row.kill.is_some()).count()
}

/// How many mutants were killed, and how many of those with a star.
fn totals(what: &str, rows: &BTreeMap<String, Row>) -> String {
    let stars = mutants::all().filter(|m| m.star);
    let stars: Vec<&Row> = stars.filter_map(|m| rows.get(m.id)).collect();
    format!(
        "- {what}: {} of {} killed; ★ {} of {}.\n",
        killed(rows),
        rows.len(),
        stars.iter().filter(|row| row.kill.is_some()).count(),
        stars.len()
    )
}

/// The cell with the result of the campaign alone.
fn by_campaign(row: &Row) -> String {
    let seconds = row.cpu_seconds;
    let Some(kill) = &row.kill else {
        return format!("survived {seconds:.0} s");
    };
    let invariant = kill.complaint.split(' ').next().unwrap_or_default();
    let events = kill
        .events
        .map_or(String::new(), |n| format!(", {n} events"));
    format!("{invariant} seed {}, {seconds:.1} s{events}", kill.seed)
}

/// A message that fits into a cell.
fn short(complaint: &str) -> String {
    let cut: String = complaint.chars().take(COMPLAINT).collect();
    let more = if cut.len() < complaint.len() {
        "…"
    } else {
        ""
    };
    format!("{cut}{more}")
        .replace('|', "\\|")
        .replace(['\n', '`'], " ")
}
