//! Rules for the whole tree that neither the compiler nor clippy knows.
#![allow(
    clippy::disallowed_methods,
    reason = "a test that reads the files of the tree"
)]

use std::fs;
use std::path::{Path, PathBuf};
use walkdir::{DirEntry, WalkDir};

/// Longest line of a comment, characters.
const COMMENT: usize = 100;
/// Longest source file, lines.
const FILE: usize = 560;

/// Marks of unfinished work, put together here so that this file does not have them.
fn unfinished() -> [String; 5] {
    [
        "to".to_owned() + "do!(",
        "unimple".to_owned() + "mented!(",
        "#[ig".to_owned() + "nore",
        "FIX".to_owned() + "ME",
        "XX".to_owned() + "X:",
    ]
}

/// All files below a directory, without build output and hidden directories.
pub fn files(directory: &Path) -> impl Iterator<Item = PathBuf> {
    let is_ours = |entry: &DirEntry| {
        let name = entry.file_name().to_string_lossy();
        entry.depth() == 0
            || !(name.starts_with('.') || name == "target" || name.ends_with("-data"))
    };
    let entries = WalkDir::new(directory).into_iter().filter_entry(is_ours);
    let paths = entries.map(|entry| entry.expect("a readable tree").into_path());
    paths.filter(|path| path.is_file())
}

/// What is wrong with a source file.
fn source(name: &str, text: &str, complain: &mut impl FnMut(usize, String)) {
    let lines: Vec<&str> = text.lines().collect();
    if lines.len() > FILE {
        complain(FILE, format!("{} lines: split it by subject", lines.len()));
    }
    let simulation = name.starts_with("raft/world/") || name.starts_with("sim-tests/");
    // `.ci/long plans searches autopilot` runs the ignored tests of these places, and no others.
    let long_tier = [
        "sim-tests/explore/",
        "sim-tests/tests/redis/growth.rs",
        "sim-tests/tests/kv_scenarios/autopilot/",
    ];
    let is_long_tier = long_tier.iter().any(|path| name.starts_with(path));
    let gates = ["(madsim)", "(madsim,"];
    // The profile `sim` turns them off elsewhere.
    let has_assertions = ["raft/", "kv/redis/", "kv/tests/"]
        .iter()
        .any(|path| name.starts_with(path));
    let assertion = "debug".to_owned() + "_assert";
    let choice = "select".to_owned() + "! {";
    // Drawings and commands may be wider.
    let mut fence = false;
    for (number, line) in (1..).zip(&lines) {
        let trimmed = line.trim_start();
        fence ^= trimmed
            .trim_start_matches(['/', '!', ' '])
            .starts_with("```");
        if trimmed.starts_with("//") && !fence && line.chars().count() > COMMENT {
            complain(number, format!("a comment of more than {COMMENT} columns"));
        }
        if !simulation && !trimmed.starts_with("//") && gates.iter().any(|g| line.contains(g)) {
            complain(
                number,
                "only raft/world and sim-tests know the simulation".into(),
            );
        }
        if !has_assertions && line.contains(&assertion) {
            complain(number, "that is off here: use `world::check!`".into());
        }
        let next = lines.get(number).map_or("", |next| next.trim());
        if trimmed.contains(&choice) && next != "biased;" {
            complain(number, "`select!` without `biased` does not replay".into());
        }
        for mark in unfinished() {
            let is_allowed = trimmed.starts_with("//") || is_long_tier;
            if line.contains(&mark) && !(mark.starts_with('#') && is_allowed) {
                complain(number, format!("unfinished: {mark}"));
            }
        }
    }
}

#[test]
fn the_tree_keeps_its_rules() {
    let root = sim_tests::packages::root();
    let is_rust = |path: &PathBuf| path.extension().is_some_and(|e| e == "rs");
    let found: Vec<PathBuf> = files(root).filter(is_rust).collect();
    assert!(found.len() > 300, "only {} files are found", found.len());
    let mut wrong = Vec::new();
    for path in found {
        let name = path.strip_prefix(root).unwrap_or(&path).to_string_lossy();
        let text = fs::read_to_string(&path).expect("sources are text");
        let mut complain = |line: usize, what: String| wrong.push(format!("{name}:{line}: {what}"));
        source(&name, &text, &mut complain);
    }
    assert!(wrong.is_empty(), "\n{}", wrong.join("\n"));
}
