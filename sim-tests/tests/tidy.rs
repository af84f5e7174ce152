//! Rules for the whole tree that neither the compiler nor clippy knows.
#![allow(
    clippy::disallowed_methods,
    reason = "a test that reads the files of the tree"
)]

use crate::imports::tokens;
use std::fs;
use std::path::{Path, PathBuf};
use walkdir::{DirEntry, WalkDir};

/// Longest line of a comment, characters.
const COMMENT: usize = 100;
/// Longest source file, lines.
const FILE: usize = 560;
const BARE_LEVEL: &str = "a feature level as a number: name it, as in kv/redis/src/level.rs";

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
    let has_assertions = [
        "raft/src/",
        "raft/protocol/",
        "raft/world/",
        "kv/redis/",
        "kv/tests/",
    ]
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
        if trimmed.contains(&choice) && !trimmed.contains("cfg_select") && next != "biased;" {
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

/// The tokens up to the first of `ends` that is outside of brackets, or up to the end of the
/// brackets that they are in. Angle brackets do not count.
fn until<'t, 'a>(code: &'t [&'a str], ends: &[&str]) -> &'t [&'a str] {
    let mut depth = 0;
    let end = code.iter().position(|token| {
        let is_end = depth == 0 && ends.contains(token);
        depth += i32::from(matches!(*token, "(" | "[" | "{"));
        depth -= i32::from(matches!(*token, ")" | "]" | "}"));
        is_end || depth < 0
    });
    &code[..end.unwrap_or(code.len())]
}

/// Whether a function unpacks a tuple in its parameters. `code` begins behind its name.
fn unpacks_tuple(code: &[&str]) -> bool {
    // Its generics may have parentheses and arrows too.
    let mut depth = 0;
    let open = (0..code.len()).find(|at| {
        depth += i32::from(code[*at] == "<");
        depth -= i32::from(code[*at] == ">" && !code[..*at].ends_with(&["-"]));
        depth == 0 && code[*at] == "("
    });
    let mut rest = open.map_or(&[][..], |open| until(&code[open + 1..], &[]));
    while !rest.is_empty() {
        // A comma within `<…>` also ends a piece, but no colon follows a type.
        let piece = until(rest, &[","]);
        let pattern = until(piece, &[":"]);
        let is_tuple = matches!(
            pattern,
            ["(", ..] | ["&", "(", ..] | [_, "@" | "mut", "(", ..]
        );
        if is_tuple && pattern.len() < piece.len() {
            return true;
        }
        rest = rest.get(piece.len() + 1..).unwrap_or_default();
    }
    false
}

/// Whether code begins with a level that is compared with a number. 0 is no level.
fn compares_level(code: &[&str]) -> bool {
    let (["level", "(", ")", rest @ ..] | ["level", ".", "0", rest @ ..] | ["level", rest @ ..]) =
        code
    else {
        return false;
    };
    match rest {
        ["<" | ">" | "=" | "!", "=", number, ..] | ["<" | ">", number, ..] => {
            is_level_number(number)
        }
        _ => false,
    }
}

fn is_level_number(token: &str) -> bool {
    token.parse::<u32>().is_ok_and(|number| number > 0)
}

/// Finds the values that lack a name: the parts of a tuple, and feature levels.
fn nameless(name: &str, text: &str, complain: &mut impl FnMut(usize, String)) {
    let is_test = |part: &str| part.trim_end_matches(".rs").ends_with("tests");
    let has_free_levels = name.starts_with("raft/world/") || name.split('/').any(is_test);
    // The tokens before this one belong to an item that only tests have.
    let mut test_end = 0;
    let code = tokens(text);
    for (at, token) in code.iter().enumerate() {
        let is_product = !has_free_levels && at >= test_end;
        let what = match &code[at..] {
            ["fn", name, rest @ ..] if *name != "(" && unpacks_tuple(rest) => {
                "a tuple hides parameters: give each its own, or make a struct"
            }
            ["const", _, ":", "(", next, ..] if *next != ")" => {
                "a tuple as a constant: give each part a name"
            }
            ["#", "[", "cfg", "(", "test", ..] | ["#", "[", "cfg", "(", "all", "(", "test", ..] => {
                let open = at + until(&code[at..], &["{", ";"]).len();
                let body = code[open..].strip_prefix(&["{"]).unwrap_or_default();
                test_end = test_end.max(open + until(body, &[]).len() + 1);
                continue;
            }
            ["has_level", "(", number, ..] if is_product && is_level_number(number) => BARE_LEVEL,
            // In `above - level > 1` the number is a difference.
            rest if is_product && compares_level(rest) && !code[..at].ends_with(&["-"]) => {
                BARE_LEVEL
            }
            _ => continue,
        };
        let place = text
            .substr_range(token)
            .expect("a token is part of its text");
        complain(1 + text[..place.start].matches('\n').count(), what.into());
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
        nameless(&name, &text, &mut complain);
    }
    assert!(wrong.is_empty(), "\n{}", wrong.join("\n"));
}

/// The lines in which [`nameless`] finds something.
fn nameless_lines(name: &str, text: &str) -> Vec<usize> {
    let mut lines = Vec::new();
    nameless(name, text, &mut |line, _| lines.push(line));
    lines
}

#[test]
fn tuples_and_bare_levels_are_found() {
    for code in [
        "fn f(&self, (a, b): (u8, u8)) {}",
        "fn f<F: Fn(u8) -> u8>(f: F, both @ (a, _): Pair) {}",
        "const PAGE: (usize, i64) = (1, 2);",
        "if shards.level() >= 4 {}",
        "if stamp.level.0 < 5 {}",
        "cx.has_level(5)",
        "#[cfg(test)] mod tests { fn f() {} } fn g() -> bool { level == 4 }",
    ] {
        let text = format!("//! A file.\n{code}");
        assert_eq!(nameless_lines("kv/src/a.rs", &text), [2], "{code}");
    }
}

#[test]
fn names_tables_and_the_levels_of_tests_are_allowed() {
    for code in [
        "fn f(pair: (u8, u8), map: Map<u8, (u8, u8)>, Id(id): Id) { |(a, b): (u8, u8)| a }",
        "const TABLE: [(u8, u8); 1] = [(1, 2)];",
        "level >= STAGED_WRITES && cx.has_level(JSON) && level > 0 // level > 3",
        "#[cfg(test)] mod tests { fn f() {} fn g() -> bool { level == 4 } }",
    ] {
        assert_eq!(nameless_lines("kv/src/a.rs", code), [0; 0], "{code}");
    }
    for name in ["kv/tests/a.rs", "kv/src/tests.rs", "sim-tests/src/a.rs"] {
        assert_eq!(nameless_lines(name, "level > 3"), [0; 0], "{name}");
    }
}
