//! How to run a record again: the command lines, and the names of the seed and of the files.

use crate::campaign::plan::Plan;
use crate::campaign::record::Record;

/// The command that runs a record's seed again.
pub fn replay_line(record: &Record) -> String {
    // The runner names a test with its target.
    let test = match record.test.contains("::") {
        true => record.test.clone(),
        false => format!("campaign::{}", record.test),
    };
    format!(
        "MADSIM_TEST_SEED={} cargo sim -- --exact {test}",
        record.plan.seed
    )
}

/// The command that runs exactly a record's plan again, from the file that [`super::failure`]
/// writes into `directory` (which must end with a slash).
pub fn replay_plan_line(record: &Record, directory: &str) -> String {
    let name = file_name(record);
    let line = replay_line(record);
    format!("HOLDFAST_PLAN={directory}{name}.plan.json {line}")
}

/// The name of a run's files without extension, such as `campaign-7`.
pub fn file_name(record: &Record) -> String {
    let test = record.test.rsplit("::").next().unwrap_or_default();
    let letter = |c: char| if c.is_ascii_alphanumeric() { c } else { '_' };
    let test: String = test.chars().map(letter).collect();
    format!("{test}-{}", record.plan.seed)
}

/// `seed 7`, or `seed 7 (run under 9)` if the minimised plan needs another seed.
pub(super) fn seeds(plan: &Plan) -> String {
    let (drawn, run) = (plan.seed, plan.run_seed());
    match drawn == run {
        true => format!("seed {drawn}"),
        false => format!("seed {drawn} (run under {run})"),
    }
}
