//! The known bugs can still be put back: the text that each replaces occurs exactly once in the
//! sources, and the tests that should notice it exist.

use sim_tests::packages;
use sim_tools::mutants::{self, Sources};
use std::collections::BTreeSet;
use walkdir::WalkDir;

#[test]
fn every_replacement_applies_to_the_present_tree() {
    let sources = Sources::read(packages::root()).expect("the tree is readable");
    let stale = mutants::all().filter_map(|mutant| sources.locate(mutant).err());
    let stale: Vec<String> = stale.collect();
    assert!(stale.is_empty(), "stale:\n{}", stale.join("\n"));
}

#[test]
fn every_mutant_has_a_name_of_its_own_and_names_tests_in_full() {
    let mut ids = BTreeSet::new();
    for mutant in mutants::all() {
        assert!(ids.insert(mutant.id), "{} occurs twice", mutant.id);
        assert!(!mutant.edits.is_empty(), "{} replaces nothing", mutant.id);
        for test in mutant.tests {
            let named = test.split_once("::").is_some_and(|(t, _)| t.contains('/'));
            assert!(named, "{}: {test} is not package/module::name", mutant.id);
        }
    }
    for id in mutants::BEYOND_THE_CAMPAIGN
        .iter()
        .flat_map(|(_, ids)| *ids)
    {
        assert!(
            ids.contains(id),
            "{id} is beyond the campaign, and not there"
        );
    }
    for wound in 1..=12 {
        let id = format!("W{wound:02}");
        assert!(ids.contains(id.as_str()), "{id} is missing");
    }
}

#[test]
fn every_test_that_a_mutant_names_is_there() {
    for mutant in mutants::all() {
        for test in mutant.tests {
            let (place, name) = test.split_once("::").expect("checked above");
            let (package, module) = place.split_once('/').expect("checked above");
            let package = packages::root().join(packages::directory(package));
            let places = match module {
                "lib" => vec!["src".into()],
                "process" => vec!["process".into()],
                _ => vec![format!("tests/{module}"), format!("tests/{module}.rs")],
            };
            let files = places.iter().flat_map(|p| WalkDir::new(package.join(p)));
            let mut texts = files.filter_map(|f| std::fs::read_to_string(f.ok()?.path()).ok());
            // The name may be that of a module, or the beginning of a test's name.
            let last = name.rsplit("::").next().unwrap_or_default();
            let (test_fn, module) = (format!("fn {last}"), format!("mod {last}"));
            let found = texts.any(|text| text.contains(&test_fn) || text.contains(&module));
            assert!(found, "{}: there is no test {test}", mutant.id);
        }
    }
}
