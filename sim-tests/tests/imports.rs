//! No source files import each other in a circle.
//!
//! A file imports another one of its crate when a `use`, or a path in its code, names that file's
//! module or something in it. A name that is re-exported ties its user to each file on the way, up
//! to the one that defines it. These tie nothing:
//!
//! - what a module takes from the file of a module that it is part of, such as a type for which it
//!   has methods (but what that file only hands on ties it to the file that defines it);
//! - `mod` lines, comments and strings;
//! - `$crate::` paths, which are code of the macro's user;
//! - modules under `#[cfg(test)]`.
//!
//! The check reads tokens. It does not see calls of methods, or the names that a `*` brings along.
#![allow(
    clippy::disallowed_methods,
    reason = "a test that reads the files of the tree"
)]

use std::collections::{BTreeMap, BTreeSet};
use std::fs;

/// The text of each file, by its path from the root of the repository.
type Sources = BTreeMap<String, String>;
/// The segments of a path. That of a module begins with the root file of its crate.
type Path<'a> = Vec<&'a str>;
/// For each file, the files that it imports, with the names that it takes from them.
type Imports<'a> = BTreeMap<&'a str, BTreeMap<&'a str, BTreeSet<&'a str>>>;

/// Re-exports are followed so far. That also ends `use anyhow::anyhow`, which seems to name itself.
const HOPS: usize = 8;

fn is_word(c: char) -> bool {
    c.is_alphanumeric() || c == '_' || c == '$'
}

/// The length of the comment, string or character with which a text begins.
fn opaque(text: &str) -> Option<usize> {
    let behind = |from: usize, end: &str| Some(from + text[from..].find(end)? + end.len());
    match text.as_bytes() {
        [b'/', b'/', ..] => behind(2, "\n").or(Some(text.len())),
        [b'/', b'*', ..] => behind(2, "*/"),
        [b'\'', b'\\', ..] => behind(3, "'"),
        // Not a lifetime.
        [b'\'', ..] if text.chars().nth(2) == Some('\'') => behind(1, "'"),
        [b'"', rest @ ..] => {
            let mut is_escaped = false;
            let end = rest.iter().position(|byte| {
                let ends = *byte == b'"' && !is_escaped;
                is_escaped = *byte == b'\\' && !is_escaped;
                ends
            });
            Some(end? + 2)
        }
        [b'r', b'#' | b'"', ..] | [b'b' | b'c', b'r', b'#' | b'"', ..] => {
            let quote = text.find(|c| !matches!(c, 'b' | 'c' | 'r' | '#'))?;
            let end = format!("\"{}", text[..quote].trim_start_matches(is_word));
            behind(quote + 1, &end).filter(|_| text[quote..].starts_with('"'))
        }
        _ => None,
    }
}

/// The words of a source, its `::`, and its other signs one by one.
pub fn tokens(mut text: &str) -> Vec<&str> {
    let mut tokens = Vec::new();
    loop {
        text = text.trim_ascii_start();
        let Some(first) = text.chars().next() else {
            return tokens;
        };
        let len = opaque(text).unwrap_or_else(|| {
            let len = match first {
                ':' if text.starts_with("::") => 2,
                _ if is_word(first) => text.find(|c| !is_word(c)).unwrap_or(text.len()),
                _ => first.len_utf8(),
            };
            tokens.push(&text[..len]);
            len
        });
        text = &text[len..];
    }
}

/// The tokens within the braces that have just opened, and those behind them.
fn braced<'t, 'a>(tokens: &'t [&'a str]) -> (&'t [&'a str], &'t [&'a str]) {
    let mut depth = 1;
    let end = tokens.iter().position(|token| {
        depth += i32::from(*token == "{") - i32::from(*token == "}");
        depth == 0
    });
    let end = end.expect("braces are balanced");
    (&tokens[..end], &tokens[end + 1..])
}

/// What a module says about others.
#[derive(Default)]
struct Module<'a> {
    file: &'a str,
    /// The names that its `use` lines bind.
    bound: BTreeMap<&'a str, Path<'a>>,
    /// The paths in those lines and in its code.
    paths: BTreeSet<Path<'a>>,
}

impl<'a> Module<'a> {
    /// Takes in the tree of a `use`, with its `;`.
    fn add_use(&mut self, tree: &[&'a str]) {
        let (mut path, mut stems) = (Path::new(), vec![0]);
        for (at, token) in tree.iter().enumerate() {
            let before = tree[at.saturating_sub(1)];
            match *token {
                "::" | "as" => {}
                "{" => stems.push(path.len()),
                "," | "}" | ";" => {
                    if !matches!(before, "," | "{" | "}") {
                        path.pop_if(|last| *last == "self");
                        let name = path.last().filter(|_| before == "self");
                        self.bound.insert(name.unwrap_or(&before), path.clone());
                        self.paths.insert(path.clone());
                    }
                    stems.pop_if(|_| *token == "}");
                    path.truncate(stems[stems.len() - 1]);
                }
                _ if before == "as" => {}
                word => path.push(word),
            }
        }
    }
}

/// The modules of all crates.
struct Tree<'a> {
    sources: &'a Sources,
    modules: BTreeMap<Path<'a>, Module<'a>>,
}

impl<'a> Tree<'a> {
    fn of(sources: &'a Sources) -> Tree<'a> {
        let modules = BTreeMap::new();
        let mut tree = Tree { sources, modules };
        for (file, text) in sources {
            let (directory, name) = file.rsplit_once('/').expect("it is below `src`");
            if matches!(name, "lib.rs" | "main.rs") || directory.ends_with("src/bin") {
                tree.read(vec![file], file, directory, &tokens(text));
            }
        }
        tree
    }

    /// Takes in the module `at` and those within it, whose files are in `directory`.
    fn read(&mut self, at: Path<'a>, file: &'a str, directory: &str, mut code: &[&'a str]) {
        let (mut module, mut is_test) = (Module::default(), false);
        module.file = file;
        while let [token, rest @ ..] = code {
            code = match (*token, rest) {
                ("cfg", ["(", "test", ..] | ["(", "all", "(", "test", ..]) => {
                    is_test = true;
                    rest
                }
                ("mod", [name, sign @ ("{" | ";"), rest @ ..]) => {
                    let (at, below) = ([&at[..], &[*name]].concat(), format!("{directory}/{name}"));
                    let inline = (*sign == "{").then(|| braced(rest));
                    match inline {
                        _ if std::mem::take(&mut is_test) => {}
                        Some((body, _)) => self.read(at, file, &below, body),
                        None => {
                            let find = |end| self.sources.get_key_value(&format!("{below}{end}"));
                            let found = find(".rs").or_else(|| find("/mod.rs"));
                            let (file, text) = found.unwrap_or_else(|| panic!("no {below}.rs"));
                            self.read(at, file, &below, &tokens(text));
                        }
                    }
                    inline.map_or(rest, |(_, behind)| behind)
                }
                ("use", [first, ..]) if *first != "<" => {
                    let end = rest.iter().position(|token| *token == ";");
                    let end = end.expect("a `use` ends");
                    module.add_use(&rest[..=end]);
                    &rest[end..]
                }
                (word, ["::", ..]) if word.starts_with(is_word) => {
                    let links = rest.as_chunks::<2>().0.iter();
                    let links = links.take_while(|l| l[0] == "::" && l[1].starts_with(is_word));
                    let path: Path = [word].into_iter().chain(links.map(|l| l[1])).collect();
                    let behind = &code[2 * path.len() - 1..];
                    module.paths.insert(path);
                    behind
                }
                _ => {
                    is_test &= !matches!(*token, "{" | "}" | ";");
                    rest
                }
            };
        }
        self.modules.insert(at, module);
    }

    /// Adds to `way` each module from which a path in the module `at` takes a name, with the name.
    fn follow(&self, mut at: Path<'a>, path: &[&'a str], way: &mut Vec<(Path<'a>, &'a str)>) {
        for (number, name) in path.iter().enumerate() {
            match *name {
                "crate" => at.truncate(1),
                "super" => at.truncate(at.len() - 1),
                "self" => {}
                _ => at.push(name),
            }
            if !self.modules.contains_key(&at) {
                at.pop();
                way.push((at.clone(), name));
                if let Some(origin) = self.modules[&at].bound.get(name)
                    && way.len() < HOPS
                {
                    self.follow(at, &[origin, &path[number + 1..]].concat(), way);
                }
                return;
            }
        }
        way.extend(path.last().map(|name| (at, *name)));
    }

    fn imports(&self) -> Imports<'a> {
        let mut imports = Imports::new();
        for (at, module) in &self.modules {
            let imported = imports.entry(module.file).or_default();
            let own = (1..=at.len()).map(|depth| self.modules[&at[..depth]].file);
            let own = Vec::from_iter(own);
            for path in &module.paths {
                let mut way = Vec::new();
                self.follow(at.clone(), path, &mut way);
                for (other, name) in way {
                    let file = self.modules[&other].file;
                    if !own.contains(&file) {
                        imported.entry(file).or_default().insert(name);
                    }
                }
            }
        }
        imports
    }
}

/// The files that one imports, itself or through others.
fn reach<'a>(imports: &Imports<'a>, from: &'a str) -> BTreeSet<&'a str> {
    let (mut reached, mut open) = (BTreeSet::new(), vec![from]);
    while let Some(file) = open.pop() {
        open.extend(imports[file].keys().filter(|next| reached.insert(**next)));
    }
    reached
}

/// Each largest set of files that all reach each other, as a line for each import among them.
fn circles(sources: &Sources) -> Vec<String> {
    let imports = Tree::of(sources).imports();
    let reaches = imports.keys().map(|file| (*file, reach(&imports, file)));
    let reaches: BTreeMap<_, _> = reaches.collect();
    // The files of a circle, and only they, reach the same files.
    let mut circles = BTreeMap::<_, String>::new();
    for (file, imported) in &imports {
        for (other, names) in imported {
            if reaches[other].contains(file) {
                let names = Vec::from_iter(names.iter().copied()).join(", ");
                *circles.entry(&reaches[file]).or_default() +=
                    &format!("{file} -> {other}: {names}\n");
            }
        }
    }
    circles.into_values().collect()
}

#[test]
fn no_files_import_each_other_in_a_circle() {
    let (root, mut sources) = (sim_tests::packages::root(), Sources::new());
    for path in super::tidy::files(root) {
        let name = path.strip_prefix(root).unwrap_or(&path).to_string_lossy();
        if name.ends_with(".rs") && name.contains("/src/") {
            let text = fs::read_to_string(&path).expect("sources are text");
            sources.insert(name.into_owned(), text);
        }
    }
    let found = sources.len();
    assert!(found > 300, "only {found} files are found");
    let circles = circles(&sources);
    assert!(
        circles.is_empty(),
        "move what these files share to one below them:\n\n{}",
        circles.join("\n")
    );
}

/// The circles of a crate in which `a` imports `b`, `b` imports `b::c`, and that has this code.
fn circles_with(code: &str) -> Vec<String> {
    let files = [
        ("src/lib.rs", "mod a; mod b; pub use a::A as Z; struct Top;"),
        ("src/a.rs", "use crate::{Top, b::{self, B}}; pub struct A;"),
        ("src/b/mod.rs", "mod c; pub struct B(c::C);"),
        ("src/b/c.rs", code),
    ];
    circles(&files.map(|(name, text)| (name.into(), text.into())).into())
}

#[test]
fn a_circle_is_found_however_it_is_spelled() {
    let circle = "src/a.rs -> src/b/mod.rs: B, b\n\
                  src/b/c.rs -> src/a.rs: A\n\
                  src/b/mod.rs -> src/b/c.rs: C\n";
    for code in [
        "use crate::a::A;",
        "use {std::fmt, super::super::{a::{A as Other,}, Top}};",
        "fn f<'a>(_: &'a u8) { ('\"', '\\'', \"\\\\\", crate::a::A::new::<u8>()); }",
        "use crate::Z;",
        "#[cfg(test)] use std::fmt; mod inner { use super::super::super::Z; }",
    ] {
        assert_eq!(circles_with(code), [circle], "{code}");
    }
}

#[test]
fn ancestors_macros_comments_strings_and_tests_make_no_circle() {
    for code in [
        "use super::B; use crate::Top; use anyhow::anyhow;",
        "macro_rules! m { () => { $crate::a::A } }",
        "/* crate::a::A */ // crate::a::A",
        r##"const S: [&str; 2] = ["\" crate::a::A", r#"" crate::a::A"#];"##,
        "#[cfg(test)] mod tests { use crate::a::A; } #[cfg(test)] pub mod absent;",
    ] {
        assert_eq!(circles_with(code), [""; 0], "{code}");
    }
}
