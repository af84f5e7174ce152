//! The pages of the manual lead where they say.
#![allow(
    clippy::disallowed_methods,
    reason = "a test that reads the files of the tree"
)]

use crate::tidy::files;
use sim_tests::packages::root;
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

struct Link {
    text: String,
    /// The target as the page has it.
    written: String,
    /// `None` if there is no such file.
    file: Option<PathBuf>,
    anchor: Option<String>,
}

struct Page {
    /// Those that stay in the repository.
    links: Vec<Link>,
    anchors: BTreeSet<String>,
}

impl Page {
    fn read(path: &Path) -> Page {
        let text = fs::read_to_string(path).expect("pages are text");
        let prose: String = text.split("```").step_by(2).collect();
        let headings = prose.lines().filter(|line| line.starts_with('#'));
        let links = prose.match_indices("](").filter_map(|(at, _)| {
            let (_, text) = prose[..at].rsplit_once('[')?;
            let (target, _) = prose[at + 2..].split_once(')')?;
            let in_code = prose[..at].matches('`').count() % 2 == 1;
            (!in_code && !target.contains("://")).then(|| link(path, text, target))
        });
        Page {
            links: links.collect(),
            anchors: headings.map(anchor).collect(),
        }
    }
}

fn link(page: &Path, text: &str, target: &str) -> Link {
    let (file, anchor) = match target.split_once('#') {
        Some((file, anchor)) => (file, Some(anchor.into())),
        None => (target, None),
    };
    let file = match file {
        "" => page.into(),
        file => page.with_file_name(file),
    };
    Link {
        text: text.into(),
        written: target.into(),
        file: file.canonicalize().ok(),
        anchor,
    }
}

/// The anchor that GitHub gives a heading.
fn anchor(heading: &str) -> String {
    let title = heading.trim_start_matches('#').trim().to_lowercase();
    let kept = |c: &char| c.is_alphanumeric() || matches!(c, '-' | '_');
    title.replace(' ', "-").chars().filter(kept).collect()
}

fn path_of(name: &str) -> PathBuf {
    root().join(name).canonicalize().expect(name)
}

fn pages() -> BTreeMap<PathBuf, Page> {
    let directories = [".", ".github"].map(path_of);
    let all = directories.iter().flat_map(|directory| files(directory));
    let paths = all.filter(|path| path.extension().is_some_and(|e| e == "md"));
    let pages: BTreeMap<_, _> = paths.map(|p| (p.clone(), Page::read(&p))).collect();
    assert!(pages.len() > 25, "only {} pages are found", pages.len());
    pages
}

#[test]
fn every_link_leads_to_a_file_and_a_heading() {
    let pages = pages();
    let leads = |link: &Link| match (&link.file, &link.anchor) {
        (Some(file), Some(anchor)) => pages.get(file).is_some_and(|p| p.anchors.contains(anchor)),
        (file, _) => file.is_some(),
    };
    let mut wrong = Vec::new();
    for (path, page) in &pages {
        let broken = page.links.iter().filter(|link| !leads(link));
        wrong.extend(broken.map(|link| format!("{}: {}", path.display(), link.written)));
    }
    assert!(wrong.is_empty(), "broken links:\n{}", wrong.join("\n"));
}

#[test]
fn every_page_can_be_reached_from_the_readme() {
    let mut left = pages();
    let mut next = vec![path_of("README.md")];
    while let Some(path) = next.pop() {
        if let Some(page) = left.remove(&path) {
            next.extend(page.links.into_iter().filter_map(|link| link.file));
        }
    }
    assert!(left.is_empty(), "no link leads to {:#?}", left.keys());
}

/// True if the source defines a function or a type of this name.
fn defines(source: &str, name: &str) -> bool {
    let words: Vec<&str> = source
        .lines()
        .filter(|line| !line.trim_start().starts_with("//"))
        .flat_map(|line| line.split(|c: char| !c.is_alphanumeric() && c != '_'))
        .collect();
    let mut pairs = words.windows(2);
    pairs.any(|pair| matches!(pair[0], "fn" | "struct" | "enum" | "trait") && pair[1] == name)
}

/// The tour names an item as the text of a link to its file, alone or as `Type::function`.
#[test]
fn what_the_tour_names_is_in_the_file_that_it_links_to() {
    let tour = Page::read(&path_of("kv/docs/tour.md"));
    let (mut named, mut wrong) = (0, Vec::new());
    for link in &tour.links {
        let is_item = link.text.starts_with('`') && !link.text.contains(['/', '.']);
        if !is_item || !link.written.ends_with(".rs") {
            continue;
        }
        named += 1;
        let item = link.text.trim_matches('`');
        let name = item.rsplit("::").next().unwrap_or(item);
        let source = link.file.as_ref().and_then(|f| fs::read_to_string(f).ok());
        if !source.is_some_and(|source| defines(&source, name)) {
            wrong.push(format!("{item} is not in {}", link.written));
        }
    }
    assert!(wrong.is_empty(), "\n{}", wrong.join("\n"));
    assert!(named >= 20, "only {named} names are found");
}
