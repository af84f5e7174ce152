//! Has cargo build test executables, and reads from its messages where they are.

use crate::packages;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

/// What to build, and where.
#[derive(Clone, Debug)]
pub struct Build {
    /// Root of the workspace.
    pub root: PathBuf,
    /// Target directory of this build.
    pub target: PathBuf,
    /// Build with `--cfg madsim`; without it, tests run in the real world.
    pub simulated: bool,
    /// Build with `--release`. Debug assertions and overflow checks stay on.
    pub release: bool,
    /// Packages to select. Cargo unifies features over the selection, so a different selection
    /// rebuilds everything.
    pub packages: Vec<String>,
    /// Names of integration tests; `None`: all of the selected packages.
    pub tests: Option<Vec<String>>,
    /// Build the unit tests of the libraries too.
    pub lib: bool,
}

impl Build {
    /// Every simulation test of the workspace at `root`.
    pub fn everything(root: &Path, target: &Path, release: bool) -> Self {
        Build {
            root: root.into(),
            target: target.into(),
            simulated: true,
            release,
            packages: packages::simulated().map(str::to_string).collect(),
            tests: None,
            lib: true,
        }
    }

    /// The named integration tests of `sim-tests`, and nothing else.
    pub fn of_sim_tests(root: &Path, target: &Path, release: bool, tests: &[&str]) -> Self {
        Build {
            packages: vec!["sim-tests".into()],
            tests: Some(tests.iter().map(|t| t.to_string()).collect()),
            lib: false,
            ..Build::everything(root, target, release)
        }
    }
}

/// A test executable.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Executable {
    /// Its package.
    pub package: String,
    /// Its cargo target: the name of the test file, or of the library.
    pub target: String,
    /// It holds the unit tests of a library.
    pub lib: bool,
    /// Path of the file.
    pub path: PathBuf,
    /// Directory of the package, in which the tests run.
    pub directory: PathBuf,
}

/// Has cargo build the executables. Cargo's progress and errors go to stderr. Errors: cargo cannot
/// be run, or the tree does not compile.
pub fn build(what: &Build) -> Result<Vec<Executable>, String> {
    let output = command(what)
        .output()
        .map_err(|e| format!("cannot run cargo: {e}"))?;
    if !output.status.success() {
        return Err("the simulation does not build (see above)".into());
    }
    let mut executables: Vec<Executable> = output
        .stdout
        .split(|b| *b == b'\n')
        .filter_map(|line| serde_json::from_slice(line).ok())
        .filter_map(|message| executable(&message))
        .collect();
    executables.sort();
    Ok(executables)
}

fn command(what: &Build) -> Command {
    let mut command = cargo(&what.root);
    command
        .args(["test", "--no-run"])
        .arg("--message-format=json-render-diagnostics")
        .arg("--target-dir")
        .arg(&what.target)
        .env_remove("CARGO_ENCODED_RUSTFLAGS")
        .stderr(Stdio::inherit());
    if what.simulated {
        let flags = std::env::var("RUSTFLAGS").unwrap_or_default();
        command.env("RUSTFLAGS", format!("{flags} --cfg madsim"));
    }
    if what.release {
        command.arg("--release");
        command.env("CARGO_PROFILE_RELEASE_DEBUG_ASSERTIONS", "true");
        command.env("CARGO_PROFILE_RELEASE_OVERFLOW_CHECKS", "true");
        // Optimising each executable as a whole would take minutes.
        command.env("CARGO_PROFILE_RELEASE_LTO", "false");
        command.env("CARGO_PROFILE_RELEASE_CODEGEN_UNITS", "16");
    }
    for package in &what.packages {
        command.args(["--package", package]);
    }
    // Doc tests and binaries do not run in the simulation.
    if what.lib {
        command.arg("--lib");
    }
    match &what.tests {
        None => {
            command.arg("--tests");
        }
        Some(tests) => {
            for test in tests {
                command.args(["--test", test]);
            }
        }
    }
    command
}

/// The cargo that runs this program, or else the one on the path; started in `root`, without input.
fn cargo(root: &Path) -> Command {
    let cargo = std::env::var("CARGO").unwrap_or_else(|_| "cargo".into());
    let mut command = Command::new(cargo);
    command.current_dir(root).stdin(Stdio::null());
    command
}

/// Has cargo check the libraries of a workspace. Errors: as for [`build`].
pub fn check(root: &Path, target: &Path) -> Result<(), String> {
    let status = cargo(root)
        .args(["check", "--workspace", "--lib", "--target-dir"])
        .arg(target)
        .status()
        .map_err(|e| format!("cannot run cargo: {e}"))?;
    match status.success() {
        true => Ok(()),
        false => Err("the tree does not compile (see above)".into()),
    }
}

/// The test executable that a JSON message of cargo reports, if it reports one.
fn executable(message: &serde_json::Value) -> Option<Executable> {
    let path = message["executable"].as_str()?;
    let target = message["target"]["name"].as_str()?;
    let kind = message["target"]["kind"][0].as_str()?;
    let is_test = message["profile"]["test"] == true && kind != "bin" && target != "simulation";
    if message["reason"] != "compiler-artifact" || !is_test {
        return None;
    }
    // "path+file:///…/raft/protocol#raft-protocol@0.1.0" or "path+file:///…/raft#0.1.0".
    let id = message["package_id"].as_str()?;
    let (place, name) = id.split_once('#')?;
    let package = match name.split_once('@') {
        Some((name, _)) => name,
        None => place.rsplit('/').next()?,
    };
    let manifest = Path::new(message["manifest_path"].as_str()?);
    Some(Executable {
        package: package.into(),
        target: target.into(),
        lib: kind == "lib",
        path: path.into(),
        directory: manifest.parent()?.into(),
    })
}
