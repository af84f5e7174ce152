//! Provides the test executables of the unchanged tree and of the mutants.

use super::switch::{self, Switched};
use crate::mutants::{self, Mutant, Sources};
use crate::tree::{self, Copy, Target};
use sim_tests::runner::Executable;
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Mutex;
use world::sync::lock;

/// An executable, and the mutant chosen in it.
#[derive(Clone, Debug)]
pub struct Subject {
    pub(super) target: Target,
    pub(super) executable: Executable,
    /// Number of the mutant, 0 for the unchanged tree; `None`: the executable has no switch.
    number: Option<u32>,
}

impl Subject {
    /// The environment variable that chooses the mutant, with its value.
    pub(super) fn choice(&self) -> Option<(String, String)> {
        let number = self.number?;
        Some((switch::VARIABLE.into(), number.to_string()))
    }
}

/// Provides executables of the unchanged tree and of mutants. Errors of all methods: a replacement
/// that no longer applies, or a tree that does not compile.
pub trait Bench: Sync {
    /// The executable of a target, built from the unchanged tree.
    fn clean(&self, target: Target) -> Result<Subject, String>;

    /// The executable of a target with the mutant in it.
    fn mutated(&self, mutant: &Mutant, target: Target) -> Result<Subject, String>;
}

/// One tree that holds all mutants that can be chosen when a test starts. Each target is built
/// once, when it is first needed.
pub struct Switch {
    copy: Copy,
    numbers: BTreeMap<&'static str, u32>,
    built: Mutex<BTreeMap<Target, Executable>>,
}

impl Switch {
    /// Creates the tree in the directory `place`. Errors: a file cannot be read, written or parsed.
    pub fn new(source: &Path, place: &Path, release: bool) -> Result<Switch, String> {
        let Switched { files, numbers } = switched(source)?;
        let copy = Copy::new(source, place, release, true);
        let texts = files
            .iter()
            .map(|(file, text)| (file.as_str(), text.as_str()));
        copy.bring_up(texts)?;
        Ok(Switch {
            copy,
            numbers,
            built: Mutex::default(),
        })
    }

    /// Whether a mutant is behind the switch.
    pub fn has(&self, mutant: &Mutant) -> bool {
        self.numbers.contains_key(mutant.id)
    }

    /// Has the compiler check all mutants without building them. Errors: one does not compile.
    pub fn check(&self) -> Result<(), String> {
        self.copy.check()
    }

    fn built(&self, target: Target, number: u32) -> Result<Subject, String> {
        let mut built = lock(&self.built);
        let executable = match built.get(&target) {
            Some(executable) => executable.clone(),
            None => self.copy.build(target)?,
        };
        built.insert(target, executable.clone());
        Ok(Subject {
            target,
            executable,
            number: Some(number),
        })
    }
}

/// The tree at `source` with all mutants that can be behind the switch.
pub(super) fn switched(source: &Path) -> Result<Switched, String> {
    switch::switched(mutants::all(), &Sources::read(source)?)
}

impl Bench for Switch {
    fn clean(&self, target: Target) -> Result<Subject, String> {
        self.built(target, 0)
    }

    fn mutated(&self, mutant: &Mutant, target: Target) -> Result<Subject, String> {
        match self.numbers.get(mutant.id) {
            Some(number) => self.built(target, *number),
            None => Err("it cannot be chosen at run time".into()),
        }
    }
}

/// A copy of the tree that holds one mutant at a time and is built for each.
pub struct Alone {
    copy: Copy,
    sources: Sources,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// The mutant that the copy contains.
    present: Option<&'static str>,
    /// Executables of the unchanged tree.
    clean: BTreeMap<Target, Executable>,
}

impl Alone {
    /// Creates the copy in the directory `place`. Errors: a file cannot be read or written.
    pub fn new(source: &Path, place: &Path) -> Result<Alone, String> {
        let copy = Copy::new(source, place, false, false);
        copy.bring_up([])?;
        Ok(Alone {
            copy,
            sources: Sources::read(source)?,
            state: Mutex::default(),
        })
    }

    /// Has the compiler check a mutant without building it. Errors: it does not compile.
    pub fn check(&self, mutant: &Mutant) -> Result<(), String> {
        self.put(&mut lock(&self.state), mutant)?;
        self.copy.check()
    }

    /// Makes the copy contain this mutant.
    fn put(&self, state: &mut State, mutant: &Mutant) -> Result<(), String> {
        if state.present == Some(mutant.id) {
            return Ok(());
        }
        let files = self.sources.mutated(mutant)?;
        let texts = files.iter().map(|(file, text)| (*file, text.as_str()));
        self.copy.bring_up(texts)?;
        state.present = Some(mutant.id);
        Ok(())
    }

    fn keep(&self, state: &mut State, target: Target) -> Result<(), String> {
        self.copy.bring_up([])?;
        state.present = None;
        let mut executable = self.copy.build(target)?;
        let Target {
            package,
            program,
            simulated,
        } = target;
        let kept = self
            .copy
            .kept()?
            .join(format!("{package}-{program}-{simulated}"));
        // Removing the old file first leaves a run that executes it undisturbed.
        let _ = std::fs::remove_file(&kept);
        std::fs::copy(&executable.path, &kept).map_err(|e| tree::said(&kept, e))?;
        executable.path = kept;
        state.clean.insert(target, executable);
        Ok(())
    }
}

impl Bench for Alone {
    fn clean(&self, target: Target) -> Result<Subject, String> {
        let mut state = lock(&self.state);
        if !state.clean.contains_key(&target) {
            self.keep(&mut state, target)?;
        }
        Ok(Subject {
            target,
            executable: state.clean[&target].clone(),
            number: None,
        })
    }

    fn mutated(&self, mutant: &Mutant, target: Target) -> Result<Subject, String> {
        let mut state = lock(&self.state);
        self.put(&mut state, mutant)?;
        Ok(Subject {
            target,
            executable: self.copy.build(target)?,
            number: None,
        })
    }
}
