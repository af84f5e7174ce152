//! Puts many mutants into one tree and chooses among them when a program starts.
//!
//! Each function body that a mutant changes is kept once unchanged and once per mutant, and the
//! number in [`VARIABLE`] chooses:
//!
//! ```text
//!   fn f(…) -> T { match mutant_switch::among(&[17, 40]) { 17 => {…}, 40 => {…}, _ => {…} } }
//! ```
//!
//! So a mutant cannot change a constant, a signature, a `const fn`, a function that returns
//! `impl Trait`, or a macro.

use crate::mutants::{Located, Mutant, Sources};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;
use std::ops::Range;

/// The environment variable that chooses: the numbers of mutants, between commas; 0 or unset is the
/// unchanged tree. Of two that change the same body, the lower one holds there.
pub(super) const VARIABLE: &str = "HOLDFAST_MUTANT";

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

/// The changed files, by path from the root, with all mutants behind the switch, numbered from 1.
/// Errors: a replacement does not apply, or lies outside a body.
pub(super) fn switched(
    mutants: &[Mutant],
    sources: &Sources,
) -> Result<BTreeMap<String, String>, String> {
    let mut versions: BTreeMap<Body, Vec<(u32, String)>> = BTreeMap::new();
    for (mutant, number) in mutants.iter().zip(1..) {
        let outside = || format!("{}: it changes more than bodies of functions", mutant.id);
        for (body, text) in changes(sources.locate(mutant)?, sources).ok_or_else(outside)? {
            versions.entry(body).or_default().push((number, text));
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
    Ok(files)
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

    const TEXT: &str = "
const fn fixed() -> u32 { 4 + 0 }
fn many() -> impl Iterator<Item = u32> { (0..5).map(|n| n + 1) }
impl Thing { fn plain(&self) -> u32 { 6 + 1 } }
";

    fn switch(edits: &[&str]) -> Result<BTreeMap<String, String>, String> {
        let mut sources = Sources::default();
        for (file, text) in [("a/src/thing.rs", TEXT), ("a/src/lib.rs", "mod thing;\n")] {
            sources.add("a", file, text.into()).unwrap();
        }
        let bug = |edit| Mutant::parse("X", &format!("what: w\ntest: a/b::c\n@ a::{edit}"));
        switched(&Vec::from_iter(edits.iter().flat_map(bug)), &sources)
    }

    #[test]
    fn bodies_are_chosen_among_and_nothing_else_is() {
        let files = switch(&["plain\n- 6\n+ 7", "plain\n- + 1"]).unwrap();
        assert!(files["a/src/lib.rs"].contains("mod mutant_switch {"));
        let text = files["a/src/thing.rs"].replace(char::is_whitespace, "");
        assert!(
            text.ends_with("among(&[1,2]){1=>{7+1}2=>{6}_=>{6+1}}}}"),
            "{text}"
        );
        for edit in [
            "fixed\n- 4\n+ 5",
            "many\n- 5\n+ 6",
            "plain\n- 6\n+ } fn more() { 2",
        ] {
            assert!(switch(&[edit]).unwrap_err().contains("more than bodies"));
        }
    }

    #[test]
    fn every_known_bug_applies_to_the_present_tree() {
        let root = sim_tests::packages::root();
        let all = crate::mutants::read(root).unwrap();
        let sources = Sources::read(root, &all).unwrap();
        let stale = all
            .chunks(1)
            .filter_map(|one| switched(one, &sources).err());
        let stale = Vec::from_iter(stale);
        assert!(stale.is_empty(), "stale:\n{}", stale.join("\n"));
    }
}
