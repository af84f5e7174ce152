//! Known bugs ("mutants"). Each is a file in `sim-tests/mutants`, with replacements of text that
//! put the bug back. `sim-tests/docs/mutants.md` has the format.

mod sources;

pub use sources::{Located, Source, Sources};

use crate::tree::said;
use std::path::Path;

/// A known bug.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Mutant {
    /// The name of its file, such as `E01`.
    pub id: String,
    /// The wrong behaviour.
    pub what: String,
    /// Where the bug occurred, or its consequence.
    pub seen: String,
    /// The tests most likely to notice it, the cheapest first: `package/module::prefix of a name`.
    /// Unit tests are in the module `lib`.
    pub tests: Vec<String>,
    /// The replacements that put it back.
    pub edits: Vec<Edit>,
}

/// A textual replacement.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Edit {
    /// The package.
    pub package: String,
    /// The function in which the text begins, in whatever file.
    pub function: String,
    /// The text to replace. It must occur exactly once in the functions of that name.
    pub before: String,
    /// The new text.
    pub after: String,
}

impl Mutant {
    /// Reads the text of its file. Errors name the line.
    pub fn parse(id: &str, text: &str) -> Result<Mutant, String> {
        let mut mutant = Mutant {
            id: id.into(),
            ..Mutant::default()
        };
        for (line, number) in text.lines().zip(1..) {
            let (word, rest) = line.split_once(' ').unwrap_or((line, ""));
            match (word, mutant.edits.last_mut(), rest.split_once("::")) {
                ("", ..) if rest.is_empty() => {}
                ("what:", None, _) => mutant.what = rest.into(),
                ("seen:", None, _) => mutant.seen = rest.into(),
                ("test:", None, Some((module, _))) if module.contains('/') => {
                    mutant.tests.push(rest.into())
                }
                ("@", _, Some((package, function))) => mutant.edits.push(Edit {
                    package: package.into(),
                    function: function.into(),
                    ..Edit::default()
                }),
                ("-", Some(edit), _) => edit.before.extend([rest, "\n"]),
                ("+", Some(edit), _) => edit.after.extend([rest, "\n"]),
                _ => return Err(format!("{id}, line {number}: unexpected `{line}`")),
            }
        }
        match mutant.what.is_empty() || mutant.tests.is_empty() || mutant.edits.is_empty() {
            true => Err(format!("{id}: expected `what:`, `test:` and `@`")),
            false => Ok(mutant),
        }
    }
}

/// All known bugs of the repository at `root`, by their ids. Errors name a file.
pub fn read(root: &Path) -> Result<Vec<Mutant>, String> {
    let mut all = Vec::new();
    let directory = walkdir::WalkDir::new(root.join("sim-tests/mutants"));
    for entry in directory.min_depth(1).sort_by_file_name() {
        let path = entry.map_err(|e| e.to_string())?.into_path();
        let text = std::fs::read_to_string(&path).map_err(|e| said(&path, e))?;
        let id = path.file_stem().unwrap_or_default().to_string_lossy();
        all.push(Mutant::parse(&id, &text)?);
    }
    Ok(all)
}

#[cfg(test)]
mod tests {
    use super::*;
    use sim_tests::packages;

    #[test]
    fn a_file_is_read_and_a_stray_line_is_named() {
        let text = "what: w\nseen: s\ntest: a/b::c\n\n@ a::f\n- one\n-   two\n+\n";
        let edit = Edit {
            package: "a".into(),
            function: "f".into(),
            before: "one\n  two\n".into(),
            after: "\n".into(),
        };
        assert_eq!(Mutant::parse("X", text).unwrap().edits, [edit]);
        let stray = Mutant::parse("X", &format!("{text}three"));
        assert_eq!(stray, Err("X, line 9: unexpected `three`".into()));
        assert!(Mutant::parse("X", "what: w\n@ a::f\n- one").is_err());
    }

    #[test]
    fn every_test_that_a_mutant_names_is_there() {
        for mutant in read(packages::root()).unwrap() {
            for test in &mutant.tests {
                let (package, test) = test.split_once('/').unwrap();
                let (module, name) = test.split_once("::").unwrap();
                let package = packages::root().join(packages::directory(package));
                let places = match module {
                    "lib" => vec!["src".into()],
                    "process" => vec!["process".into()],
                    _ => vec![format!("tests/{module}"), format!("tests/{module}.rs")],
                };
                let files = (places.iter()).flat_map(|p| walkdir::WalkDir::new(package.join(p)));
                let mut texts = files.filter_map(|f| std::fs::read_to_string(f.ok()?.path()).ok());
                // The name may be that of a module, or the beginning of a test's name.
                let last = name.rsplit("::").next().unwrap_or_default();
                let (function, module) = (format!("fn {last}"), format!("mod {last}"));
                let found = texts.any(|text| text.contains(&function) || text.contains(&module));
                assert!(found, "{}: there is no test {test}", mutant.id);
            }
        }
    }
}
