//! The sources of the packages, and where a mutant's replacements are in them.

use super::{Edit, Mutant};
use sim_tests::packages;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::path::Path;
use syn::visit::Visit;

/// A source file.
pub struct Source {
    package: String,
    /// Its text.
    pub text: String,
    /// Its functions, by name.
    items: Vec<(String, Range<usize>)>,
    /// Its outermost function bodies that can have several versions, in order.
    pub bodies: Vec<Range<usize>>,
}

/// Source files, by path from the root of the repository.
#[derive(Default)]
pub struct Sources(pub BTreeMap<String, Source>);

/// The replacements of one mutant, by file and in the order of their places.
pub type Located<'a> = BTreeMap<&'a str, Vec<(Range<usize>, &'a str)>>;

impl Sources {
    /// Reads the packages that mutants change. Errors name a file that is unreadable or not Rust.
    pub fn read(root: &Path, mutants: &[Mutant]) -> Result<Sources, String> {
        let edits = mutants.iter().flat_map(|mutant| &mutant.edits);
        let changed: BTreeSet<&str> = edits.map(|edit| edit.package.as_str()).collect();
        let mut sources = Sources::default();
        for package in changed {
            let directory = root.join(packages::directory(package)).join("src");
            for entry in walkdir::WalkDir::new(directory) {
                let path = entry.map_err(|e| e.to_string())?.into_path();
                if path.extension().is_some_and(|e| e == "rs") {
                    let name = path.strip_prefix(root).unwrap_or(&path).to_string_lossy();
                    let text =
                        std::fs::read_to_string(&path).map_err(|e| format!("{name}: {e}"))?;
                    sources.add(package, &name, text)?;
                }
            }
        }
        Ok(sources)
    }

    /// Adds a file. Errors: it is not Rust.
    pub fn add(&mut self, package: &str, name: &str, text: String) -> Result<(), String> {
        let parsed = syn::parse_file(&text).map_err(|e| format!("{name}: {e}"))?;
        let mut source = Source {
            package: package.into(),
            text,
            items: Vec::new(),
            bodies: Vec::new(),
        };
        source.visit_file(&parsed);
        self.0.insert(name.into(), source);
        Ok(())
    }

    /// Finds a mutant's replacements. Errors: a text does not occur exactly once, or two overlap.
    pub fn locate<'a>(&'a self, mutant: &'a Mutant) -> Result<Located<'a>, String> {
        let mut located = Located::new();
        for edit in &mutant.edits {
            let places = self.places(edit);
            let ([(file, place)], true) = (&places[..], edit.before != edit.after) else {
                return Err(format!(
                    "{}: the text to replace occurs {} times in {}, expected once:\n{}",
                    mutant.id,
                    places.len(),
                    edit.function,
                    edit.before
                ));
            };
            let edits = located.entry(file).or_default();
            edits.push((place.clone(), &edit.after));
            edits.sort_by_key(|(place, _)| place.start);
            if edits.windows(2).any(|two| two[0].0.end > two[1].0.start) {
                return Err(format!("{}: two replacements overlap", mutant.id));
            }
        }
        Ok(located)
    }

    fn places(&self, edit: &Edit) -> Vec<(&str, Range<usize>)> {
        let (package, item) = (&edit.package, &edit.function);
        let mut places = Vec::new();
        for (file, source) in self.0.iter().filter(|(_, s)| s.package == *package) {
            let items = source.items.iter().filter(|(name, _)| name == item);
            let items: Vec<&Range<usize>> = items.map(|(_, range)| range).collect();
            if !items.is_empty() {
                let inside = |place: &Range<usize>| items.iter().any(|i| i.contains(&place.start));
                let found = find(&edit.before, &source.text).into_iter().filter(inside);
                places.extend(found.map(|place| (file.as_str(), place)));
            }
        }
        places
    }
}

/// The places of `wanted` in `text`. Layout is ignored: white space, and the comma that rustfmt
/// puts after the last of several lines.
fn find(wanted: &str, text: &str) -> Vec<Range<usize>> {
    let wanted = wanted.trim_end();
    let (wanted, comma) = match wanted.strip_suffix(',') {
        Some(wanted) => (wanted, true),
        None => (wanted, false),
    };
    let wanted: Vec<char> = code(wanted).into_iter().map(|(_, c)| c).collect();
    if wanted.is_empty() {
        return Vec::new();
    }
    let found = code(text);
    let same = |window: &&[(usize, char)]| window.iter().map(|(_, c)| c).eq(&wanted);
    let windows = found.windows(wanted.len()).filter(same);
    let range = |window: &[(usize, char)]| {
        let (last, c) = window[window.len() - 1];
        let end = last + c.len_utf8();
        // If the text to replace ends with a comma, the match includes it.
        let behind = text[end..].trim_start().strip_prefix(',').filter(|_| comma);
        window[0].0..behind.map_or(end, |behind| text.len() - behind.len())
    };
    windows.map(range).collect()
}

/// The characters that remain when layout is ignored, with their positions.
fn code(text: &str) -> Vec<(usize, char)> {
    let mut code: Vec<(usize, char)> = Vec::with_capacity(text.len());
    for (at, c) in text.char_indices().filter(|(_, c)| !c.is_whitespace()) {
        if matches!(c, ')' | ']' | '}') && code.last().is_some_and(|(_, last)| *last == ',') {
            code.pop();
        }
        code.push((at, c));
    }
    code
}

impl Source {
    fn function(&mut self, signature: &syn::Signature, block: &syn::Block) {
        let body = block.brace_token.span.join().byte_range();
        let start = signature.fn_token.span.byte_range().start;
        // From the beginning of its line, where its visibility stands.
        let start = self.text[..start].rfind('\n').unwrap_or(0);
        self.items
            .push((signature.ident.to_string(), start..body.end));
        let opaque = matches!(&signature.output, syn::ReturnType::Type(_, kind) if is_opaque(kind));
        if signature.constness.is_none() && !opaque {
            self.bodies.push(body);
        }
    }
}

/// Whether a return type contains `impl Trait`. The arms of the switch would then have different
/// types.
fn is_opaque(kind: &syn::Type) -> bool {
    struct Opaque(bool);
    impl Visit<'_> for Opaque {
        fn visit_type_impl_trait(&mut self, _: &syn::TypeImplTrait) {
            self.0 = true;
        }
    }
    let mut opaque = Opaque(false);
    opaque.visit_type(kind);
    opaque.0
}

impl<'a> Visit<'a> for Source {
    fn visit_item_fn(&mut self, function: &'a syn::ItemFn) {
        self.function(&function.sig, &function.block);
    }

    fn visit_impl_item_fn(&mut self, function: &'a syn::ImplItemFn) {
        self.function(&function.sig, &function.block);
    }

    fn visit_trait_item_fn(&mut self, function: &'a syn::TraitItemFn) {
        if let Some(block) = &function.default {
            self.function(&function.sig, block);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_layout_does_not_matter() {
        let wanted = "call(one, &[two]);\n";
        let text = "a();\n  call(\n    one,\n    &[\n      two,\n    ],\n  );\nb();";
        let [place] = &find(wanted, text)[..] else {
            panic!("it occurs once");
        };
        assert!(text[place.clone()].starts_with("call(") && text[place.clone()].ends_with(");"));
        assert!(find(wanted, "call(one, [two]);").is_empty());
        assert_eq!(
            find(wanted, "call(one, &[two]); call(one, &[two]);").len(),
            2
        );
    }

    #[test]
    fn a_replacement_follows_its_function_into_any_file_of_the_package() {
        let mutant = Mutant::parse("T", "what: w\ntest: a/b::c\n@ a::wanted\n- 1 + 1").unwrap();
        let mut sources = Sources::default();
        let mut add = |package, file, text: &str| {
            sources.add(package, file, text.into()).unwrap();
            Some(
                sources
                    .locate(&mutant)
                    .ok()?
                    .into_keys()
                    .collect::<String>(),
            )
        };
        assert_eq!(add("a", "a/x.rs", "fn other() { 1 + 1 }"), None);
        assert_eq!(add("b", "b/x.rs", "fn wanted() { 1 + 1 }"), None);
        let found = add("a", "a/deep/y.rs", "impl T { fn wanted() { 1 + 1 } }");
        assert_eq!(found.as_deref(), Some("a/deep/y.rs"));
        assert_eq!(add("a", "a/z.rs", "fn wanted() { 1 + 1 }"), None, "twice");
    }
}
