//! Draws the mutants, and builds the one tree that has them all.

use super::sites::{self, Site};
use crate::tree::{Copy, said};
use sim_tests::packages;
use sim_tests::runner::{self, Build, Executable};
use std::collections::BTreeMap;
use std::path::Path;
use walkdir::WalkDir;
use world::rng::Rng;

/// The packages that are changed.
const CHANGED: [&str; 5] = ["kv-client", "kv-engine", "kv-machine", "kv-node", "kv-wire"];
/// The others whose tests run their code.
const ABOVE: [&str; 3] = ["kv-admin", "explore", "sim-tests"];

/// Mutants by their numbers, and the tests in which they can be turned on.
pub(super) struct Built {
    pub(super) mutants: BTreeMap<usize, Site>,
    pub(super) executables: Vec<Executable>,
}

/// The source files of the changed packages, by their paths from the root.
fn sources(root: &Path) -> Result<BTreeMap<String, String>, String> {
    let mut sources = BTreeMap::new();
    for package in CHANGED {
        for entry in WalkDir::new(root.join(packages::directory(package)).join("src")) {
            let path = entry.map_err(|e| e.to_string())?.into_path();
            if path.extension().is_some_and(|e| e == "rs") && !path.ends_with("tests.rs") {
                let text = std::fs::read_to_string(&path).map_err(|e| said(&path, e))?;
                let name = path.strip_prefix(root).unwrap_or(&path);
                sources.insert(name.to_string_lossy().into(), text);
            }
        }
    }
    Ok(sources)
}

/// Builds `count` mutants in the directory `place`. It draws twice as many, and takes the first
/// that compile: a change that the compiler notices says nothing about the tests.
pub(super) fn build(place: &Path, rng: &mut Rng, count: usize) -> Result<Built, String> {
    let sources = sources(packages::root())?;
    let mut all = Vec::new();
    for (file, text) in &sources {
        all.extend(sites::of(file, text)?);
    }
    println!("{} sites", all.len());
    let drawn = (2 * count).min(all.len());
    let draw = |number| (number, all.swap_remove(rng.index(all.len())));
    let mut mutants = BTreeMap::from_iter((0..drawn).map(draw));

    let copy = Copy::new(packages::root(), place);
    let selected = [&CHANGED[..], &ABOVE].concat();
    let what = Build::simulation(&copy.root(), &place.join("target"), false, &selected);
    loop {
        let switched = |(file, text): (&String, &String)| {
            let own = mutants.iter().filter(|(_, site)| site.file == *file);
            let text = sites::switched(text, own.map(|(number, site)| (*number, site)));
            match file.ends_with("/src/lib.rs") {
                true => sites::with_switch(&text, drawn),
                false => text,
            }
        };
        let files = sources.keys().cloned().zip(sources.iter().map(switched));
        copy.bring_up(&files.collect())?;
        let Some(errors) = runner::errors(&what)? else {
            break;
        };
        let before = mutants.len();
        mutants.retain(|_, site| !is_blamed(site, &errors));
        if mutants.len() == before {
            return Err(format!("the tree does not compile:\n{errors}"));
        }
        println!("{} mutants do not compile", before - mutants.len());
    }
    Ok(Built {
        mutants: mutants.into_iter().take(count).collect(),
        executables: runner::build(&what)?,
    })
}

/// Whether the compiler's errors point into the function of a site.
fn is_blamed(site: &Site, errors: &str) -> bool {
    let place = format!("{}:", site.file);
    let lines = errors.split(&place).skip(1);
    let mut lines = lines.filter_map(|rest| rest.split(':').next()?.parse().ok());
    lines.any(|line| site.function.contains(&line))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_blames_the_sites_of_its_function() {
        let sites = sites::of("a/x.rs", "fn f() {\n g();\n}\nfn g() {\n f();\n}").unwrap();
        let errors = "error: no\n --> a/x.rs:6:1\n --> a/y.rs:2:1";
        let blamed = Vec::from_iter(sites.iter().map(|site| is_blamed(site, errors)));
        assert_eq!(blamed, [false, true]);
    }
}
