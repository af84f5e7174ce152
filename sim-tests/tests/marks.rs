//! The lists of coverage marks and of fault sites agree with the sources.

use sim_tests::campaign::marks::{EXPECTED, SUPERVISED};
use sim_tests::campaign::sites;
use sim_tests::packages;
use std::collections::BTreeMap;
use std::path::PathBuf;
use walkdir::WalkDir;

/// The names of the marks in a source text, without those in comments. A long call spans several
/// lines.
fn marks_in(text: &str, call: &str) -> Vec<String> {
    let code: String = text
        .lines()
        .map(|line| line.split("//").next().unwrap_or_default())
        .collect();
    let calls = code.split(call).skip(1);
    calls
        .filter_map(|call| {
            let (name, _) = call.trim_start().strip_prefix('"')?.split_once('"')?;
            Some(name.to_owned())
        })
        .collect()
}

/// All marks of the sources, and the file of each.
fn in_sources(call: &str) -> BTreeMap<String, PathBuf> {
    let source = |package| {
        packages::root()
            .join(packages::directory(package))
            .join("src")
    };
    let libraries = packages::all().filter(|package| *package != "kv-tests");
    let entries = libraries.map(source).flat_map(WalkDir::new);
    let paths = entries.map(|entry| entry.expect("readable").into_path());
    let files = paths.filter(|path| path.extension().is_some_and(|e| e == "rs"));
    let mut all = BTreeMap::new();
    for file in files {
        let text = std::fs::read_to_string(&file).expect("sources are text");
        for mark in marks_in(&text, call) {
            if let Some(other) = all.insert(mark.clone(), file.clone()) {
                panic!("{mark:?} occurs twice: in {other:?} and {file:?}");
            }
        }
    }
    all
}

#[test]
fn every_listed_mark_exists() {
    let sources = in_sources("mark!(");
    assert!(EXPECTED.is_sorted_by(|a, b| a < b));
    for mark in EXPECTED.iter().chain(SUPERVISED) {
        assert!(sources.contains_key(*mark), "{mark:?} is in no source");
    }
}

#[test]
fn plans_can_turn_on_every_fault_site() {
    let listed = Vec::from_iter(sites::ALL.iter().map(|(name, _)| *name));
    assert_eq!(Vec::from_iter(in_sources("perhaps!(").keys()), listed);
}

#[test]
fn names_are_found_on_one_line_and_on_several() {
    let text = "a::mark!(\"one\"); // mark!(\"no\")\nmark!(\n    \"two\"\n);\nmark!(not_literal)";
    assert_eq!(marks_in(text, "mark!("), ["one", "two"]);
}
