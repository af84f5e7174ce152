//! The floors of the crate, and the order of its features, as its sources have them.

use std::fs;
use std::path::{Path, PathBuf};

/// From the bottom up. Each may name only those before it.
const FLOORS: &str = "formats shared features dispatch";
/// The features, from the bottom up. Each may name only those before it.
const FEATURES: &str = "by_shard shards outages sessions tombstones quota feeds keys apply transactions indexes moves backups level_1";

fn source(path: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("src").join(path)
}

fn entries(directory: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    let entries = fs::read_dir(directory).expect("a directory of sources");
    entries.map(|entry| entry.expect("its entry").path())
}

/// The files at or under a path, each with its text without the lines of comments.
fn code(path: &Path) -> Vec<(PathBuf, String)> {
    if path.is_dir() {
        return entries(path).flat_map(|entry| code(&entry)).collect();
    }
    let text = fs::read_to_string(path).expect("a source");
    let lines = text.lines().filter(|line| !line.trim().starts_with("//"));
    vec![(path.to_owned(), lines.collect::<Vec<_>>().join("\n"))]
}

/// Requires that only `module` and the modules before it in `order` follow `prefix` in a text.
fn check(file: &Path, text: &str, prefix: &str, order: &str, module: &str) {
    let place = |name: &str| order.split(' ').position(|known| known == name);
    for rest in text.split(prefix).skip(1) {
        let mut words = rest.split(|c: char| !c.is_alphanumeric() && c != '_');
        let name = words.next().unwrap_or_default();
        let is_below = place(name).is_some() && place(name) <= place(module);
        // The tree in which the known bugs are put back has this module too.
        let is_switch = name == "mutant_switch";
        assert!(
            is_below || is_switch,
            "{} names {prefix}{name}",
            file.display()
        );
    }
}

#[test]
fn a_floor_names_only_those_below_it() {
    for floor in FLOORS.split(' ') {
        for (file, text) in &code(&source(floor)) {
            check(file, text, "crate::", FLOORS, floor);
            let file = file.display();
            assert!(!text.contains("super::super"), "{file} should say crate::");
            let knows_machine = text.contains("KvMachine");
            assert!(floor == "dispatch" || !knows_machine, "{file}: KvMachine");
        }
    }
}

#[test]
fn a_feature_names_only_those_before_it() {
    for path in entries(&source("features")).filter(|path| !path.ends_with("mod.rs")) {
        let feature = path.file_stem().expect("a name").to_string_lossy();
        let is_listed = FEATURES.split(' ').any(|known| known == feature);
        assert!(is_listed, "{feature} has no place in the order");
        for (file, text) in &code(&path) {
            check(file, text, "crate::features::", FEATURES, &feature);
            if *file == path || *file == path.join("mod.rs") {
                check(file, text, "use super::", FEATURES, &feature);
            }
        }
    }
}
