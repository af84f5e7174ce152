//! Builds the simulation's tests and runs them, from an ordinary program. `cargo test`, the kill
//! matrix and the sweep all use it.
//!
//! Cargo builds the test executables with `--cfg madsim` into a target directory of their own,
//! because the path of a final binary is the same in both modes. Each test runs once per seed, in
//! its own process: a run that found thread-locals of an earlier one would not replay.

mod cargo;
mod process;

pub use cargo::{Build, Executable, build, build_programs, check, errors};
pub use process::{KEEP_OUTPUT, Outcome, Run, Test, Verdict, list, run};

use std::path::{Path, PathBuf};

/// The test that runs one plan of the campaign.
pub const CAMPAIGN: &str = "campaign::campaign";

/// The command line that repeats a run.
pub fn replay_line(test: &str, seed: u64, environment: &[(String, String)]) -> String {
    // Files that a run writes do not influence it. Only the campaign reads a plan.
    let reads = |name: &str| test.starts_with("campaign::") && FILES.contains(&(name, true));
    let variables = environment.iter().filter(|(name, _)| reads(name));
    let variables: String = variables
        .map(|(name, value)| format!("{name}={value} "))
        .collect();
    format!("{variables}MADSIM_TEST_SEED={seed} cargo sim -- --exact {test}")
}

/// Whether no test has exactly this name.
pub fn is_unknown<'a>(name: &str, mut tests: impl Iterator<Item = &'a str>) -> bool {
    tests.all(|test| test != name)
}

/// Environment variables that name files of a campaign run. True: the run reads the file, so it
/// must exist.
pub const FILES: [(&str, bool); 4] = [
    ("HOLDFAST_PLAN", true),
    ("HOLDFAST_RECORD", false),
    ("HOLDFAST_SUMMARY", false),
    ("HOLDFAST_PAGE", false),
];

/// Resolves a path that the caller gave on the command line. Tests run in their package's
/// directory, not in the caller's. A file to be read is looked for relative to the shell's
/// directory (`PWD`), the workspace and the package, in this order; a file to be written is
/// relative to the shell's. Errors: `must_exist`, and no such file was found.
pub fn resolve(
    path: &Path,
    must_exist: bool,
    shell: Option<&Path>,
    root: &Path,
) -> Result<PathBuf, String> {
    let package = root.join("sim-tests");
    let places: Vec<PathBuf> = [shell.unwrap_or(root), root, &package]
        .iter()
        // `join` leaves an absolute path as it is.
        .map(|place| place.join(path))
        .collect();
    if !must_exist {
        return Ok(places[0].clone());
    }
    match places.iter().find(|place| place.is_file()) {
        Some(found) => Ok(found.clone()),
        None => {
            let mut looked: Vec<String> = places.iter().map(|p| p.display().to_string()).collect();
            looked.dedup();
            Err(format!("no such file: looked for {}", looked.join(", ")))
        }
    }
}

/// The target directory that contains the running program, and whether it was built with
/// `--release`. Errors: it is in none.
pub fn own_target_directory() -> Result<(PathBuf, bool), String> {
    let mut directory = processes::profile_directory()?;
    let is_release = directory.ends_with("release");
    directory.pop();
    Ok((directory, is_release))
}
