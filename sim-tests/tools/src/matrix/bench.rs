//! The test executables of the one tree that has all mutants.

use super::switch;
use crate::mutants::{Mutant, Sources};
use crate::tree::Copy;
use sim_tests::packages::{self, LIB};
use sim_tests::runner::{self, Build, Executable};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use world::sync::lock;

/// A test program.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Target {
    pub(super) package: &'static str,
    /// As in [`Build::programs`].
    pub(super) program: &'static str,
    /// It is built for the simulation.
    pub(super) simulated: bool,
}

/// Each target is built once, when it is first needed.
pub(super) struct Bench {
    copy: Copy,
    place: PathBuf,
    built: Mutex<BTreeMap<Target, Executable>>,
}

impl Bench {
    /// Creates the tree in the directory `place`. Errors: a file cannot be read, written or parsed,
    /// or a replacement does not apply.
    pub(super) fn new(source: &Path, place: &Path, all: &[Mutant]) -> Result<Bench, String> {
        let copy = Copy::new(source, place);
        copy.bring_up(&switch::switched(all, &Sources::read(source, all)?)?)?;
        Ok(Bench {
            copy,
            place: place.into(),
            built: Mutex::default(),
        })
    }

    /// Has the compiler check all mutants without building them. Errors: one does not compile.
    pub(super) fn check(&self) -> Result<(), String> {
        runner::check(&self.copy.root(), &self.place.join("target-check"))
    }

    /// Errors: the tree does not compile.
    pub(super) fn executable(&self, target: Target) -> Result<Executable, String> {
        let mut built = lock(&self.built);
        if let Some(executable) = built.get(&target) {
            return Ok(executable.clone());
        }
        let directory = ["target-real", "target"][usize::from(target.simulated)];
        let what = Build {
            root: self.copy.root(),
            target: self.place.join(directory),
            simulated: target.simulated,
            release: false,
            // Outside the simulation, another selection builds the libraries again.
            packages: match !target.simulated && target.program != LIB {
                true => packages::all().map(String::from).collect(),
                false => vec![target.package.into()],
            },
            programs: vec![target.program.into()],
        };
        if target.package == "kv-tests" {
            runner::build_programs(&what)?;
        }
        let mut all = runner::build(&what)?.into_iter();
        let found = all.find(|executable| executable.package == target.package);
        let found = found.ok_or_else(|| format!("there is no {target:?}"))?;
        Ok(built.entry(target).or_insert(found).clone())
    }
}
