//! Has cargo build test executables, and reads from its messages where they are.

use crate::packages::{self, LIB, REAL};
use serde::Deserialize;
use std::collections::BTreeSet;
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
    /// Packages to select.
    pub packages: Vec<String>,
    /// The programs to build of each, as in [`packages::programs`]; or another test target.
    pub programs: Vec<String>,
}

impl Build {
    /// All tests of these packages that are built for the simulation, in the workspace at `root`.
    pub fn simulation(root: &Path, target: &Path, release: bool, selected: &[&str]) -> Self {
        let programs = selected.iter().flat_map(|p| packages::programs(p));
        let programs: BTreeSet<&str> = programs.copied().filter(|p| *p != REAL).collect();
        Build {
            root: root.into(),
            target: target.into(),
            simulated: true,
            release,
            packages: selected.iter().map(|p| p.to_string()).collect(),
            programs: programs.into_iter().map(String::from).collect(),
        }
    }
}

/// A test executable.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Executable {
    /// Its package.
    pub package: String,
    /// Which of the package's programs it is, as in [`Build::programs`].
    pub program: String,
    /// Path of the file.
    pub path: PathBuf,
    /// Directory of the package, in which the tests run.
    pub directory: PathBuf,
}

/// Has cargo build the executables. Cargo's progress and errors go to stderr. Errors: cargo cannot
/// be run, or the tree does not compile.
pub fn build(what: &Build) -> Result<Vec<Executable>, String> {
    let output = tests(what)
        .output()
        .map_err(|e| format!("cannot run cargo: {e}"))?;
    if !output.status.success() {
        return Err("the simulation does not build (see above)".into());
    }
    let messages = output.stdout.split(|byte| *byte == b'\n');
    let mut executables: Vec<Executable> = messages.filter_map(executable).collect();
    executables.sort();
    Ok(executables)
}

/// Like [`build`], but returns what the compiler has said if the tree does not compile.
pub fn errors(what: &Build) -> Result<Option<String>, String> {
    let output = tests(what).stderr(Stdio::piped()).output();
    let output = output.map_err(|e| format!("cannot run cargo: {e}"))?;
    Ok((!output.status.success()).then(|| String::from_utf8_lossy(&output.stderr).into()))
}

fn tests(what: &Build) -> Command {
    let mut command = command(what, &["test", "--no-run"]);
    for program in &what.programs {
        match program.as_str() {
            LIB => command.arg("--lib"),
            test => command.args(["--test", test]),
        };
    }
    command
}

/// Has cargo build `kv`, `ctrler` and `kvctl` where the tests of `what` look for them. Errors: as
/// for [`build`].
pub fn build_programs(what: &Build) -> Result<(), String> {
    let mut command = command(what, &["build", "--package", "kv", "--bins"]);
    match command.output() {
        Ok(output) if output.status.success() => Ok(()),
        Ok(_) => Err("the programs do not build (see above)".into()),
        Err(e) => Err(format!("cannot run cargo: {e}")),
    }
}

fn command(what: &Build, task: &[&str]) -> Command {
    let mut command = cargo(&what.root);
    command
        .args(task)
        .arg("--message-format=json-render-diagnostics")
        .arg("--target-dir")
        .arg(&what.target)
        .env_remove("CARGO_ENCODED_RUSTFLAGS")
        .stderr(Stdio::inherit());
    if what.simulated {
        let flags = std::env::var("RUSTFLAGS").unwrap_or_default();
        command.env("RUSTFLAGS", format!("{flags} --cfg madsim"));
        // No command lines, and the same features whichever packages are selected.
        command.args(["--no-default-features", "--package", "sim-features"]);
    }
    if what.release {
        command.arg("--release");
        command.env("CARGO_PROFILE_RELEASE_DEBUG_ASSERTIONS", "true");
        command.env("CARGO_PROFILE_RELEASE_OVERFLOW_CHECKS", "true");
    } else {
        command.args(["--profile", "sim"]);
        let wrapper = packages::root().join("sim-tests/unoptimised-tests");
        command.env("RUSTC_WORKSPACE_WRAPPER", wrapper);
    }
    for package in &what.packages {
        command.args(["--package", package]);
    }
    command
}

/// The cargo that runs this program, or else the one on the path; started in `root`, without input.
fn cargo(root: &Path) -> Command {
    let cargo = std::env::var("CARGO").unwrap_or_else(|_| "cargo".into());
    let mut command = Command::new(cargo);
    command.current_dir(root).stdin(Stdio::null());
    // These describe the package of this program. ring's build script watches them, so all would be
    // built again whenever another program asks for the same build.
    for (name, _) in std::env::vars_os() {
        let prefixes = ["CARGO_PKG_", "CARGO_MANIFEST_", "OUT_DIR"];
        if prefixes
            .iter()
            .any(|p| name.to_string_lossy().starts_with(p))
        {
            command.env_remove(name);
        }
    }
    command
}

/// Has cargo check the libraries of the servers. Errors: as for [`build`].
pub fn check(root: &Path, target: &Path) -> Result<(), String> {
    let status = cargo(root)
        .args(["check", "--lib", "--package", "kv", "--target-dir"])
        .arg(target)
        .status()
        .map_err(|e| format!("cannot run cargo: {e}"))?;
    match status.success() {
        true => Ok(()),
        false => Err("the tree does not compile (see above)".into()),
    }
}

/// The message in which cargo reports an executable.
#[derive(Deserialize)]
struct Artifact {
    executable: PathBuf,
    manifest_path: PathBuf,
    target: Target,
    profile: Profile,
}

#[derive(Deserialize)]
struct Target {
    name: String,
    kind: Vec<String>,
}

#[derive(Deserialize)]
struct Profile {
    test: bool,
}

/// The test executable that a message of cargo reports, if it reports one.
fn executable(message: &[u8]) -> Option<Executable> {
    let artifact: Option<Artifact> = serde_json::from_slice(message).ok();
    let artifact = artifact.filter(|artifact| artifact.profile.test)?;
    let directory = artifact.manifest_path.parent()?;
    // Packages are nested, so the longest directory wins.
    let packages = packages::all().filter(|p| directory.ends_with(packages::directory(p)));
    Some(Executable {
        package: packages
            .max_by_key(|p| packages::directory(p).len())?
            .into(),
        program: match artifact.target.kind == [LIB] {
            true => LIB.into(),
            false => artifact.target.name,
        },
        path: artifact.executable,
        directory: directory.into(),
    })
}
