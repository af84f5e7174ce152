//! A copy of the tree, into which mutants are put, and the executables built from it.

use sim_tests::packages::{self, LIB};
use sim_tests::runner::{self, Build, Executable};
use std::io;
use std::path::{Path, PathBuf};
use walkdir::WalkDir;

/// The files and directories that are copied, from the root of the repository.
const COPIED: &[&str] = &[
    "Cargo.toml",
    "Cargo.lock",
    ".cargo",
    "README.md",
    "raft",
    "ctrler",
    "kv",
    "sim-tests",
];

/// A test program.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Target {
    pub(crate) package: &'static str,
    /// As in [`Build::programs`].
    pub(crate) program: &'static str,
    /// It is built for the simulation.
    pub(crate) simulated: bool,
}

/// A copy of the tree, with its own target directories. They are kept between mutants and between
/// runs, so that cargo builds incrementally.
pub(crate) struct Copy {
    /// Root of the repository that is copied.
    source: PathBuf,
    place: PathBuf,
    release: bool,
    /// It is built once, for many mutants.
    is_shared: bool,
}

impl Copy {
    /// A copy in the directory `place`, built with optimisation if `release`. Nothing is copied
    /// yet.
    pub(crate) fn new(source: &Path, place: &Path, release: bool, is_shared: bool) -> Copy {
        Copy {
            source: source.into(),
            place: place.into(),
            release,
            is_shared,
        }
    }

    pub(crate) fn root(&self) -> PathBuf {
        self.place.join("tree")
    }

    /// A directory for executables that must survive the next build. Created if necessary.
    pub(crate) fn kept(&self) -> Result<PathBuf, String> {
        let kept = self.place.join("clean");
        std::fs::create_dir_all(&kept).map_err(|e| said(&kept, e))?;
        Ok(kept)
    }

    /// Makes the copy equal to the tree, except for the files in `changed` (path and text). Errors
    /// name the file.
    pub(crate) fn bring_up<'a>(
        &self,
        changed: impl IntoIterator<Item = (&'a str, &'a str)>,
    ) -> Result<(), String> {
        let changed: Vec<(PathBuf, &str)> = changed
            .into_iter()
            .map(|(file, text)| (self.source.join(file), text))
            .collect();
        let (source, root) = (&self.source, self.root());
        std::fs::create_dir_all(&root).map_err(|e| said(&root, e))?;
        for name in COPIED {
            mirror(&source.join(name), &root.join(name), &changed)?;
        }
        Ok(())
    }

    /// Has the compiler check the libraries of the copy. Errors: it does not compile.
    pub(crate) fn check(&self) -> Result<(), String> {
        runner::check(&self.root(), &self.place.join("target-check"))
    }

    /// Builds a test program from the copy. Errors: the copy does not compile.
    pub(crate) fn build(&self, target: Target) -> Result<Executable, String> {
        let directory = if target.simulated {
            "target"
        } else {
            "target-real"
        };
        let what = Build {
            root: self.root(),
            target: self.place.join(directory),
            simulated: target.simulated,
            release: self.release,
            packages: self.packages(target),
            programs: vec![target.program.into()],
        };
        if target.package == "kv-tests" {
            runner::build_programs(&what)?;
        }
        let mut built = runner::build(&what)?.into_iter();
        let found = built.find(|executable| executable.package == target.package);
        found.ok_or_else(|| format!("there is no {target:?}"))
    }

    /// Outside the simulation, another selection of packages builds the libraries again, with other
    /// features. That pays off only if the copy changes for each mutant.
    fn packages(&self, target: Target) -> Vec<String> {
        match self.is_shared && !target.simulated && target.program != LIB {
            true => packages::all().map(String::from).collect(),
            false => vec![target.package.into()],
        }
    }
}

pub(crate) fn said(path: &Path, error: io::Error) -> String {
    format!("{}: {error}", path.display())
}

/// Makes `to` equal to `from`, except for the files in `changed`. Files that are already equal are
/// not written: cargo decides by their times what to build.
fn mirror(from: &Path, to: &Path, changed: &[(PathBuf, &str)]) -> Result<(), String> {
    // What a walk of `directory` finds, and the same path below `other`.
    let pairs = |directory: &Path, other: &Path| -> Vec<(PathBuf, PathBuf)> {
        let entries = WalkDir::new(directory).into_iter().flatten();
        let files = entries.filter(|entry| entry.file_type().is_file());
        let pair = |file: PathBuf| {
            let below = file.strip_prefix(directory).into_iter().flatten();
            let twin = other.iter().chain(below).collect();
            (file, twin)
        };
        files.map(|entry| pair(entry.into_path())).collect()
    };
    for (old, _) in pairs(to, from).iter().filter(|(_, file)| !file.exists()) {
        std::fs::remove_file(old).map_err(|e| said(old, e))?;
    }
    for (file, copy) in pairs(from, to) {
        let contents = match changed.iter().find(|(path, _)| *path == file) {
            Some((_, text)) => text.as_bytes().to_vec(),
            None => std::fs::read(&file).map_err(|e| said(&file, e))?,
        };
        if !std::fs::read(&copy).is_ok_and(|present| present == contents) {
            let made = copy.parent().map_or(Ok(()), std::fs::create_dir_all);
            let written = made.and_then(|()| std::fs::write(&copy, contents));
            written.map_err(|e| said(&copy, e))?;
        }
    }
    Ok(())
}
