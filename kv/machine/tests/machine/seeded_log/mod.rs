//! Tens of thousands of random writes keep their effects at feature level 5, that of release 0.5.0.
//!
//! The [fixed log](super::fixed_log) has every command, mostly in an entry of its own. This log has
//! what a busy group applies: many writes in one entry, often on the same key, on collections that
//! grow and shrink, with writes that fail and entries that run out of work.
//!
//! `phases.txt` has the templates of the writes. `level-5.txt` has a line for each phase, and never
//! changes. It was recorded not by the release, but by a later build that passes the fixed log. If
//! a line differs in `entries`, a command is parsed or encoded in another way. If it differs in
//! `effects`, an entry does something else, which needs a new level: see
//! `kv/docs/adding-a-command.md`. The test leaves its own lines in the directory `tmp` of the
//! build.

mod generator;
mod group;

use generator::number;
use group::{Group, LEVEL};
use kv_thresholds::Threshold;
use xxhash_rust::xxh3::xxh3_64;

/// The conditions under which a new group goes through the phases of a family.
struct Pass {
    name: &'static str,
    /// The number of writes of each phase is divided by this.
    divisor: u64,
    /// Small heads make the trees of collections higher.
    head_bytes: usize,
    has_feeds: bool,
}

const PASSES: [Pass; 3] = [
    Pass {
        name: "usual",
        divisor: 1,
        head_bytes: Threshold::HeadBytes.usual(),
        has_feeds: false,
    },
    Pass {
        name: "small-heads",
        divisor: 3,
        head_bytes: 64,
        has_feeds: false,
    },
    Pass {
        name: "feeds",
        divisor: 8,
        head_bytes: Threshold::HeadBytes.usual(),
        has_feeds: true,
    },
];

struct Phase {
    family: &'static str,
    name: &'static str,
    writes: u64,
    /// The range of the numbers of writes in an entry.
    sizes: &'static str,
    /// The templates of the writes with which it begins.
    first: Vec<&'static str>,
    /// The templates of its random writes, each as often as its weight says.
    templates: Vec<&'static str>,
}

fn phases() -> Vec<Phase> {
    let mut all: Vec<Phase> = Vec::new();
    for line in include_str!("phases.txt").lines() {
        match line.split_once(' ') {
            None | Some(("#", _)) => {}
            Some(("phase", rest)) => {
                let fields: Vec<&str> = rest.split(' ').collect();
                all.push(Phase {
                    family: fields[0],
                    name: fields[1],
                    writes: number(fields[2]),
                    sizes: fields[3],
                    first: Vec::new(),
                    templates: Vec::new(),
                });
            }
            Some(("once", template)) => all.last_mut().expect("a phase").first.push(template),
            Some((weight, template)) => {
                let templates = &mut all.last_mut().expect("a phase").templates;
                templates.extend((0..number(weight)).map(|_| template));
            }
        }
    }
    all
}

/// Applies the phases of one family. Returns a line for each.
fn apply(phases: &[Phase], pass: &Pass) -> Vec<String> {
    let name = format!("{} {}", phases[0].family, pass.name);
    Threshold::HeadBytes.lower(pass.head_bytes);
    let mut group = Group::new(xxh3_64(name.as_bytes()));
    if pass.has_feeds {
        group.subscribe();
    }
    let mut lines = Vec::new();
    for phase in phases {
        for template in &phase.first {
            group.apply_once(template);
        }
        group.apply_random(&phase.templates, phase.writes / pass.divisor, phase.sizes);
        lines.push(format!("{name} {}: {}", phase.name, group.end_phase()));
    }
    lines
}

#[test]
fn random_entries_do_what_was_recorded() {
    let mut groups: Vec<Vec<String>> = Vec::new();
    for family in phases().chunk_by(|one, next| one.family == next.family) {
        groups.extend(PASSES.iter().map(|pass| apply(family, pass)));
    }
    let path = format!("{}/seeded-level-{LEVEL}.txt", env!("CARGO_TARGET_TMPDIR"));
    std::fs::write(&path, groups.concat().join("\n") + "\n").expect("a directory");

    // A phase inherits the rows of those before it, so only a group's first difference is shown.
    let mut recorded = (1..).zip(include_str!("level-5.txt").lines());
    let mut differences = String::new();
    for lines in &groups {
        let own: Vec<(usize, &str)> = recorded.by_ref().take(lines.len()).collect();
        assert_eq!(own.len(), lines.len(), "level-5.txt lacks lines of {path}");
        let mut pairs = own.into_iter().zip(lines);
        if let Some(((line, was), now)) = pairs.find(|((_, was), now)| *was != now.as_str()) {
            differences += &format!("\nlevel-5.txt:{line}\n  was {was}\n  now {now}");
        }
    }
    assert!(differences.is_empty(), "{differences}");
    assert_eq!(recorded.next(), None, "a line of no phase");
}
