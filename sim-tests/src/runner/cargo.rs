//! Has cargo build test executables, and reads from its messages where they are.

use crate::packages;
use cargo_metadata::Message;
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
    /// The programs to build of each: [`TESTS`], [`SIM`], [`LIB`], or another test target.
    pub programs: Vec<String>,
}

/// The program with the integration tests of a package.
pub const TESTS: &str = "tests";
/// The program with the tests of a package that run in the simulation.
pub const SIM: &str = "sim";
/// The program with the unit tests of a library.
pub const LIB: &str = "lib";

impl Build {
    /// Every simulation test of the workspace at `root`.
    pub fn simulation(root: &Path, target: &Path, release: bool) -> Self {
        Build {
            root: root.into(),
            target: target.into(),
            simulated: true,
            release,
            packages: packages::SIMULATED.iter().map(|p| p.to_string()).collect(),
            programs: vec![SIM.into()],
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
    let output = command(what)
        .output()
        .map_err(|e| format!("cannot run cargo: {e}"))?;
    if !output.status.success() {
        return Err("the simulation does not build (see above)".into());
    }
    let messages = Message::parse_stream(&output.stdout[..]);
    let mut executables: Vec<Executable> = messages.filter_map(|m| executable(m.ok()?)).collect();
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
    } else if what.simulated {
        command.args(["--profile", "sim"]);
    }
    for package in &what.packages {
        command.args(["--package", package]);
    }
    for program in &what.programs {
        match program.as_str() {
            LIB => command.arg("--lib"),
            test => command.args(["--test", test]),
        };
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

/// Has cargo check the libraries of a workspace. Errors: as for [`build`].
pub fn check(root: &Path, target: &Path) -> Result<(), String> {
    let status = cargo(root)
        .args(["check", "--lib", "--target-dir"])
        .arg(target)
        .status()
        .map_err(|e| format!("cannot run cargo: {e}"))?;
    match status.success() {
        true => Ok(()),
        false => Err("the tree does not compile (see above)".into()),
    }
}

/// The test executable that a message of cargo reports, if it reports one.
fn executable(message: Message) -> Option<Executable> {
    let Message::CompilerArtifact(artifact) = message else {
        return None;
    };
    let path = artifact.executable.filter(|_| artifact.profile.test)?;
    let directory = artifact.manifest_path.parent()?;
    // Packages are nested, so the longest directory wins.
    let packages = packages::all().filter(|p| directory.ends_with(packages::directory(p)));
    Some(Executable {
        package: packages
            .max_by_key(|p| packages::directory(p).len())?
            .into(),
        program: match artifact.target.is_lib() {
            true => LIB.into(),
            false => artifact.target.name,
        },
        path: path.into(),
        directory: directory.into(),
    })
}
