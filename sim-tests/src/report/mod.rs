//! The report about a failing run: the command that replays it, its plan, the events on its keys, a
//! smaller plan that still fails, and a timeline; for two runs that should be equal, their first
//! difference.

#[cfg(test)]
pub(crate) mod demo;
pub mod divergence;
pub mod keys;
pub mod minimise;
mod options;
mod replay;
pub mod timeline;

use crate::campaign::record::Record;
use std::fmt::Write;
use std::path::{Path, PathBuf};

pub use divergence::divergence;
pub use options::plan_text;
pub use replay::{file_name, replay_line, replay_plan_line};

/// Longest printed message of a violation (characters).
const MESSAGE: usize = 4000;
/// Directory of the newest plans that once failed. `cargo test` runs each of them.
pub const REGRESSIONS: &str = "sim-tests/regressions/newest";

/// The text to print about a failure: its plan, its violation, what has led to that, and its
/// [`files`].
pub fn failure(record: &Record, directory: &Path) -> String {
    let (replay, plan) = (replay_line(record), plan_text(&record.plan));
    format!(
        "{replay}\n{plan}{}{}",
        violation(record),
        files(record, directory)
    )
}

/// Writes the record (`.json`), the plan (`.plan.json`) and the timeline (`.html`) of a run into
/// `directory`, which is created if necessary. Returns the lines that name them. If a file cannot
/// be written, those say so.
pub fn files(record: &Record, directory: &Path) -> String {
    let mut text = String::new();
    match write(record, directory) {
        Ok(page) => {
            let shown = directory
                .canonicalize()
                .unwrap_or_else(|_| directory.into());
            let shown = format!("{}/", shown.display());
            let plan = format!("{}.plan.json", file_name(record));
            let _ = writeln!(text, "timeline:  {}", page.display());
            let _ = writeln!(text, "this plan: {}", replay_plan_line(record, &shown));
            let _ = writeln!(text, "keep it:   cp {shown}{plan} {REGRESSIONS}/");
        }
        Err(reason) => {
            let _ = writeln!(text, "no timeline: {reason}");
        }
    }
    text
}

/// The violation of a run, and the last events before it.
fn violation(record: &Record) -> String {
    let Some(violation) = &record.violation else {
        return String::new();
    };
    let message: String = violation.message.chars().take(MESSAGE).collect();
    let (invariant, at) = (&violation.invariant, keys::lines::seconds(violation.at_us));
    let explanation = keys::explain(&record.spans, &violation.message, record.last_us());
    let mut text = format!(
        "\n{invariant} violated at {at} s: {message}\n\n{}",
        explanation.text
    );
    let from = record.points.len().saturating_sub(explanation.raft_events);
    let points = record.points[from..].iter();
    text.extend(points.map(|point| divergence::line(point) + "\n"));
    text
}

fn write(record: &Record, directory: &Path) -> Result<PathBuf, String> {
    let name = file_name(record);
    let failed = |path: &Path, e: std::io::Error| format!("{}: {e}", path.display());
    std::fs::create_dir_all(directory).map_err(|e| failed(directory, e))?;
    let put = |ending: &str, text: String| {
        let path = directory.join(format!("{name}.{ending}"));
        std::fs::write(&path, text).map_err(|e| failed(&path, e))?;
        Ok::<_, String>(path)
    };
    let json = serde_json::to_string(record).map_err(|e| e.to_string())?;
    put("json", json)?;
    put("plan.json", record.plan.to_json())?;
    put("html", timeline::page(record))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::campaign::plan::Plan;

    fn directory(name: &str) -> PathBuf {
        std::env::temp_dir().join(format!("holdfast-{name}-{}", std::process::id()))
    }

    #[test]
    fn a_failure_is_written_and_reported() {
        let mut record = demo::record();
        record.plan.options.clients = 6;
        let directory = directory("report");
        let text = failure(&record, &directory);
        let read = |ending: &str| {
            std::fs::read_to_string(directory.join(format!("campaign-7.{ending}")))
                .expect("is there")
        };
        assert_eq!(
            serde_json::from_str::<Record>(&read("json")).expect("a record"),
            record
        );
        assert_eq!(
            Plan::from_json(&read("plan.json")).expect("a plan"),
            record.plan
        );
        assert_eq!(read("html"), timeline::page(&record));
        let replay = "MADSIM_TEST_SEED=7 cargo sim -- --exact campaign::campaign";
        assert!(text.starts_with(&format!("{replay}\n")), "{text}");
        for part in [
            "  clients: 6",
            "PowerCut",
            "I8 violated at 48.000000 s: not linearizable",
            "The last events of Raft:\n",
            "campaign-7.html",
            &format!("campaign-7.plan.json {replay}"),
            REGRESSIONS,
        ] {
            assert!(text.contains(part), "no {part} in\n{text}");
        }
        std::fs::remove_dir_all(directory).expect("is there");
    }

    #[test]
    fn a_directory_that_cannot_be_created_is_reported() {
        let file = directory("report-file");
        std::fs::write(&file, "").expect("writes");
        let text = failure(&demo::record(), &file.join("below"));
        assert!(
            text.contains("MADSIM_TEST_SEED=7") && text.contains("no timeline: "),
            "{text}"
        );
        std::fs::remove_file(file).expect("is there");
    }
}
