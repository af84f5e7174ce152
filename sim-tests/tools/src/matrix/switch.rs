//! Puts many mutants into one tree and chooses among them when a program starts.
//!
//! A mutant whose replacements all lie inside function bodies needs no build of its own. Each such
//! body is kept once unchanged and once per mutant, and the number in [`VARIABLE`] chooses:
//!
//! ```text
//!   fn f(…) -> T { match mutant_switch::among(&[17, 40]) { 17 => {…}, 40 => {…}, _ => {…} } }
//! ```
//!
//! A mutant that changes anything else (a constant, a signature, a `const fn`, a function that
//! returns `impl Trait`, a macro) has to be built alone.

use crate::mutants::{Located, Mutant, Sources};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;
use std::ops::Range;

/// The environment variable that chooses: the numbers of mutants, between commas; 0 or unset is the
/// unchanged tree. Of two that change the same body, the lower one holds there.
pub(super) const VARIABLE: &str = "HOLDFAST_MUTANT";

/// A tree with mutants behind the switch.
pub(super) struct Switched {
    /// New texts of the changed files, by path from the root of the repository.
    pub(super) files: BTreeMap<String, String>,
    /// Numbers of the mutants behind the switch, by id.
    pub(super) numbers: BTreeMap<&'static str, u32>,
}

/// The module appended to the root of each crate that contains a mutant.
fn reader() -> String {
    format!(
        "
#[doc(hidden)]
#[allow(missing_docs, clippy::all)]
pub(crate) mod mutant_switch {{
    static CHOSEN: std::sync::OnceLock<Vec<u32>> = std::sync::OnceLock::new();
    pub(crate) fn among(numbers: &[u32]) -> u32 {{
        let text = || std::env::var(\"{VARIABLE}\").unwrap_or_default();
        let chosen = CHOSEN.get_or_init(|| text().split(',').flat_map(str::parse).collect());
        numbers.iter().copied().find(|one| chosen.contains(one)).unwrap_or(0)
    }}
}}
"
    )
}

/// A function body: its file, and its place among the bodies of that file.
type Body = (String, usize);
/// The bodies that one mutant changes, with their new texts.
type Changes = BTreeMap<Body, String>;

/// Puts all mutants that allow it behind the switch, numbered from 1. Errors: a replacement does
/// not apply.
pub(super) fn switched(
    mutants: impl Iterator<Item = &'static Mutant>,
    sources: &Sources,
) -> Result<Switched, String> {
    let mut numbers = BTreeMap::new();
    let mut versions: BTreeMap<Body, Vec<(u32, String)>> = BTreeMap::new();
    for (mutant, number) in mutants.zip(1..) {
        if let Some(changes) = changes(sources.locate(mutant)?, sources) {
            numbers.insert(mutant.id, number);
            for (body, text) in changes {
                versions.entry(body).or_default().push((number, text));
            }
        }
    }
    let mut files = BTreeMap::new();
    for (name, source) in &sources.0 {
        let mut text = source.text.clone();
        // From the end, so that the ranges of earlier bodies stay valid.
        for (at, body) in source.bodies.iter().enumerate().rev() {
            let Some(versions) = versions.get(&(name.to_string(), at)) else {
                continue;
            };
            let numbers = Vec::from_iter(versions.iter().map(|(number, _)| number));
            let mut chosen = format!("{{ match crate::mutant_switch::among(&{numbers:?}) {{\n");
            for (number, text) in versions {
                let _ = writeln!(chosen, "{number} => {text}");
            }
            let _ = write!(chosen, "_ => {} }} }}", &source.text[body.clone()]);
            text.replace_range(body.clone(), &chosen);
        }
        if text != source.text {
            files.insert(name.to_string(), text);
        }
    }
    let roots: BTreeSet<String> = files.keys().filter_map(|file| root_of(file)).collect();
    for root in roots {
        let text = match files.remove(&root) {
            Some(text) => text,
            None => sources.0[&root].text.clone(),
        };
        files.insert(root, text + &reader());
    }
    Ok(Switched { files, numbers })
}

/// The root file of the library that a file belongs to; `None` for a file of a program.
fn root_of(file: &str) -> Option<String> {
    let (package, path) = file.split_once("/src/")?;
    let is_library = path != "main.rs" && !path.starts_with("bin/");
    is_library.then(|| format!("{package}/src/lib.rs"))
}

/// The bodies that a mutant changes; `None` if it cannot be behind the switch.
fn changes(located: Located<'_>, sources: &Sources) -> Option<Changes> {
    let mut changes = Changes::new();
    for (file, edits) in located {
        root_of(file)?;
        let source = &sources.0[file];
        // From the end, so that the places of earlier replacements stay valid.
        for (place, after) in edits.into_iter().rev() {
            let inside = |body: &Range<usize>| body.start < place.start && place.end < body.end;
            let at = source.bodies.iter().position(inside)?;
            let body = &source.bodies[at];
            let text = changes.entry((file.into(), at));
            let text = text.or_insert_with(|| source.text[body.clone()].into());
            text.replace_range(place.start - body.start..place.end - body.start, after);
        }
    }
    // A replacement may end this function and begin another; then the text is not one block.
    let is_block = |text: &String| syn::parse_str::<syn::Block>(text).is_ok();
    changes.values().all(is_block).then_some(changes)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::mutants::{Edit, edit};

    const TEXT: &str = "
use std::fmt;
const LIMIT: u32 = 3;
const fn fixed() -> u32 { 4 + 0 }
fn many() -> impl Iterator<Item = u32> { (0..5).map(|n| n + 1) }
mod inner {
    impl Thing {
        fn plain(&self) -> u32 {
            fn nested() -> u32 { 6 }
            nested() + 1
        }
        fn other(&self) {}
    }
}
";

    const fn bug(id: &'static str, edits: &'static [Edit]) -> Mutant {
        Mutant {
            id,
            star: false,
            what: "",
            seen: "",
            edits,
            tests: &[],
        }
    }

    static BUGS: [Mutant; 7] = [
        bug("constant", &[edit("a::LIMIT", "u32 = 3", "u32 = 4")]),
        bug("nested", &[edit("a::plain", "{ 6 }", "{ 7 }")]),
        bug("plain", &[edit("a::plain", "nested() + 1", "nested() + 2")]),
        bug("const fn", &[edit("a::fixed", "4 + 0", "4 + 1")]),
        bug("opaque", &[edit("a::many", "n + 1", "n + 2")]),
        bug(
            "half",
            &[
                edit("a::plain", "6 }", "7 }"),
                edit("a::LIMIT", "= 3", "= 4"),
            ],
        ),
        bug(
            "unbalanced",
            &[edit("a::plain", "nested() + 1", "1 } fn more() { 2;")],
        ),
    ];

    #[test]
    fn bodies_are_chosen_among_and_nothing_else_is() {
        let mut sources = Sources::default();
        for (file, text) in [("a/src/thing.rs", TEXT), ("a/src/lib.rs", "mod thing;\n")] {
            sources.add("a", file, text.into()).unwrap();
        }
        let switched = switched(BUGS.iter(), &sources).unwrap();
        let numbers: Vec<_> = switched.numbers.into_iter().collect();
        assert_eq!(numbers, [("nested", 2), ("plain", 3)]);
        let files: Vec<&String> = switched.files.keys().collect();
        assert_eq!(files, ["a/src/lib.rs", "a/src/thing.rs"]);
        assert!(switched.files["a/src/lib.rs"].contains("mod mutant_switch {"));

        let text = &switched.files["a/src/thing.rs"];
        let (head, body) = TEXT.split_once("fn plain(&self) -> u32 ").unwrap();
        let body = &body[..body.find("fn other").unwrap()];
        let spaces = body.len() - body.trim_end().len();
        let body = body.trim_end();
        let tail = &TEXT[head.len() + "fn plain(&self) -> u32 ".len() + body.len()..];
        assert!(spaces > 0 && text.starts_with(head) && text.ends_with(tail));
        for (arm, version) in [
            ("2 => ", body.replace("{ 6 }", "{ 7 }")),
            ("3 => ", body.replace("+ 1", "+ 2")),
            ("_ => ", body.into()),
        ] {
            assert!(text.contains(&format!("{arm}{version}")), "{arm}: {text}");
        }
        syn::parse_file(text).unwrap();
    }

    #[test]
    fn a_program_has_no_root_to_read_the_variable_in() {
        assert_eq!(root_of("kv/src/bin/kvctl/main.rs"), None);
        assert_eq!(root_of("kv/src/main.rs"), None);
        assert_eq!(
            root_of("raft/world/src/net/wire.rs").unwrap(),
            "raft/world/src/lib.rs"
        );
    }

    #[test]
    fn nearly_all_of_todays_bugs_are_behind_the_switch() {
        let sources = Sources::read(sim_tests::packages::root()).unwrap();
        let switched = switched(crate::mutants::all(), &sources).unwrap();
        let all = crate::mutants::all().count();
        assert!(
            switched.numbers.len() * 20 >= all * 19,
            "{:?}",
            switched.numbers
        );
    }
}
