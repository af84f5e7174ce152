//! The sources of the packages, and where a mutant's replacements are in them.

use super::{Edit, Mutant};
use sim_tests::packages;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::path::Path;
use syn::spanned::Spanned;
use syn::visit::{self, Visit};

/// A source file.
pub struct Source {
    package: &'static str,
    /// Its text.
    pub text: String,
    /// Its functions, constants and types, by name.
    items: Vec<(String, Range<usize>)>,
    /// Its outermost function bodies that can have several versions, in order.
    pub bodies: Vec<Range<usize>>,
}

/// Source files, by path from the root of the repository.
#[derive(Default)]
pub struct Sources(pub BTreeMap<String, Source>);

/// The replacements of one mutant, by file and in the order of their places.
pub type Located<'a> = BTreeMap<&'a str, Vec<(Range<usize>, &'static str)>>;

impl Sources {
    /// Reads the packages that mutants change. Errors name a file that is unreadable or not Rust.
    pub fn read(root: &Path) -> Result<Sources, String> {
        let edits = super::all().flat_map(|mutant| mutant.edits);
        let changed: BTreeSet<&str> = edits.map(|edit| edit.package_and_item().0).collect();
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
    pub fn add(&mut self, package: &'static str, name: &str, text: String) -> Result<(), String> {
        let parsed = syn::parse_file(&text).map_err(|e| format!("{name}: {e}"))?;
        let mut source = Source {
            package,
            text,
            items: Vec::new(),
            bodies: Vec::new(),
        };
        source.visit_file(&parsed);
        self.0.insert(name.into(), source);
        Ok(())
    }

    /// Finds a mutant's replacements. Errors: a text does not occur exactly once, or two overlap.
    pub fn locate(&self, mutant: &Mutant) -> Result<Located<'_>, String> {
        let mut located = Located::new();
        for edit in mutant.edits {
            let places = self.places(edit);
            let ([(file, place)], true) = (&places[..], edit.before != edit.after) else {
                return Err(format!(
                    "{}: the text to replace occurs {} times in {}, expected once:\n{}",
                    mutant.id,
                    places.len(),
                    edit.place,
                    edit.before
                ));
            };
            let edits = located.entry(file).or_default();
            edits.push((place.clone(), edit.after));
            edits.sort_by_key(|(place, _)| place.start);
            if edits.windows(2).any(|two| two[0].0.end > two[1].0.start) {
                return Err(format!("{}: two replacements overlap", mutant.id));
            }
        }
        Ok(located)
    }

    /// The files that a mutant changes: path and new text. Errors: as for [`Sources::locate`].
    pub fn mutated(&self, mutant: &Mutant) -> Result<Vec<(&str, String)>, String> {
        let files = self.locate(mutant)?.into_iter().map(|(file, edits)| {
            let mut text = self.0[file].text.clone();
            for (place, after) in edits.into_iter().rev() {
                text.replace_range(place, after);
            }
            (file, text)
        });
        Ok(files.collect())
    }

    fn places(&self, edit: &Edit) -> Vec<(&str, Range<usize>)> {
        let (package, item) = edit.package_and_item();
        let mut places = Vec::new();
        for (file, source) in self.0.iter().filter(|(_, s)| s.package == package) {
            let items = source.items.iter().filter(|(name, _)| name == item);
            let items: Vec<&Range<usize>> = items.map(|(_, range)| range).collect();
            if !items.is_empty() {
                let inside = |place: &Range<usize>| items.iter().any(|i| i.contains(&place.start));
                let found = find(edit.before, &source.text).into_iter().filter(inside);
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
    fn item(&mut self, name: &syn::Ident, whole: &impl Spanned) {
        self.items
            .push((name.to_string(), whole.span().byte_range()));
    }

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
    fn visit_item(&mut self, item: &'a syn::Item) {
        match item {
            syn::Item::Fn(function) => self.function(&function.sig, &function.block),
            syn::Item::Const(constant) => self.item(&constant.ident, item),
            syn::Item::Static(value) => self.item(&value.ident, item),
            syn::Item::Struct(kind) => self.item(&kind.ident, item),
            syn::Item::Enum(kind) => self.item(&kind.ident, item),
            _ => visit::visit_item(self, item),
        }
    }

    fn visit_impl_item(&mut self, item: &'a syn::ImplItem) {
        match item {
            syn::ImplItem::Fn(function) => self.function(&function.sig, &function.block),
            syn::ImplItem::Const(constant) => self.item(&constant.ident, item),
            _ => {}
        }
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
    use crate::mutants::edit;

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
        let mutant = Mutant {
            id: "T",
            star: false,
            what: "",
            seen: "",
            edits: const { &[edit("a::wanted", "1 + 1", "3")] },
            tests: &[],
        };
        let mut sources = Sources::default();
        let mut add = |package, file, text: &str| {
            sources.add(package, file, text.into()).unwrap();
            let files = sources.mutated(&mutant).ok()?;
            Some(
                files
                    .into_iter()
                    .map(|(f, text)| format!("{f}: {text}"))
                    .collect(),
            )
        };
        assert_eq!(add("a", "a/x.rs", "fn other() { 1 + 1 }"), None);
        assert_eq!(add("b", "b/x.rs", "fn wanted() { 1 + 1 }"), None);
        let changed = "a/deep/y.rs: impl T { fn wanted() { 3 } }".to_owned();
        assert_eq!(
            add("a", "a/deep/y.rs", "impl T { fn wanted() { 1 + 1 } }"),
            Some(changed)
        );
        assert_eq!(add("a", "a/z.rs", "fn wanted() { 1 + 1 }"), None, "twice");
    }
}
