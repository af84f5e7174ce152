//! The lists of coverage marks agree with the sources. This test reads files, outside the
//! simulation.

use sim_tests::campaign::marks::{ELSEWHERE, EXPECTED, RARE};
use sim_tests::packages;
use std::collections::BTreeMap;
use std::path::PathBuf;
use walkdir::WalkDir;

/// The names of the marks in a source text, without those in comments. A long call spans several
/// lines.
fn marks_in(text: &str) -> Vec<String> {
    let code: String = text
        .lines()
        .map(|line| line.split("//").next().unwrap_or_default())
        .collect();
    let calls = code.split("mark!(").skip(1);
    calls
        .filter_map(|call| {
            let (name, _) = call.trim_start().strip_prefix('"')?.split_once('"')?;
            Some(name.to_owned())
        })
        .collect()
}

/// All marks of the sources, and the file of each.
fn in_sources() -> BTreeMap<String, PathBuf> {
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
        for mark in marks_in(&text) {
            if let Some(other) = all.insert(mark.clone(), file.clone()) {
                panic!("{mark:?} occurs twice: in {other:?} and {file:?}");
            }
        }
    }
    all
}

#[test]
fn every_mark_is_listed_and_every_listed_one_exists() {
    let sources = in_sources();
    assert!(
        sources.len() >= 30,
        "only {} marks were found",
        sources.len()
    );
    for (mark, file) in &sources {
        let elsewhere = ELSEWHERE.iter().any(|(name, _)| name == mark);
        let known = EXPECTED.contains(&mark.as_str()) != elsewhere;
        assert!(known, "{mark:?} of {file:?} is not in one of the lists");
    }
    for mark in EXPECTED
        .iter()
        .chain(ELSEWHERE.iter().map(|(name, _)| name))
    {
        assert!(sources.contains_key(*mark), "{mark:?} is in no source");
    }
}

#[test]
fn what_is_hit_elsewhere_names_its_test() {
    for (mark, place) in ELSEWHERE {
        let (file, test) = place.split_once("::").expect("a file and a test");
        let path = packages::root().join(file);
        let text = std::fs::read_to_string(&path).unwrap_or_else(|e| panic!("{path:?}: {e}"));
        let function = format!("fn {test}(");
        assert!(text.contains(&function), "{mark:?}: there is no {place}");
    }
}

#[test]
fn the_lists_are_sorted_and_name_nothing_twice() {
    assert!(EXPECTED.is_sorted_by(|a, b| a < b), "EXPECTED");
    assert!(RARE.is_sorted_by(|a, b| a < b), "RARE");
    for mark in RARE {
        assert!(
            EXPECTED.contains(mark),
            "{mark:?} is in RARE but not in EXPECTED"
        );
    }
}

#[test]
fn names_are_found_on_one_line_and_on_several() {
    let text = "a::mark!(\"one\"); // mark!(\"no\")\nmark!(\n    \"two\"\n);\nmark!(not_literal)";
    assert_eq!(marks_in(text), ["one", "two"]);
}
