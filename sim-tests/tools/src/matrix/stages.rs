//! The tests that run against a mutant, and their order.

use super::bench::Target;
use crate::mutants::Mutant;
use sim_tests::packages::{self, LIB, REAL};
use sim_tests::runner::{CAMPAIGN, Test};

/// Seeds under which a named scenario runs before the next stage.
const NAMED_SEEDS: u64 = 3;
/// Fraction of the CPU limit after which scenarios give way to the campaign.
const SCENARIOS_SHARE: f64 = 0.5;
/// The module of tests that read the sources, and so fail on any copy with a switch.
const OF_SOURCES: &str = "purity::";

/// Tests that are built and run together.
#[derive(Clone, Debug)]
pub(super) struct Stage {
    /// Name of the stage in the output.
    pub(super) name: &'static str,
    /// The programs that may have its tests. A test is taken from the first that has it.
    pub(super) targets: Vec<Target>,
    /// Prefixes of the names of the tests that run; empty: all.
    pub(super) tests: Vec<String>,
    /// All tests run under the first seed, then all under the second, and so on.
    pub(super) seeds: std::ops::RangeInclusive<u64>,
    /// Fraction of the mutant's CPU limit after which this stage is skipped or left.
    pub(super) share: f64,
}

impl Stage {
    fn new(name: &'static str, targets: Vec<Target>, tests: &[&str]) -> Stage {
        Stage {
            name,
            targets,
            tests: tests.iter().map(|test| test.to_string()).collect(),
            seeds: 1..=1,
            share: SCENARIOS_SHARE,
        }
    }

    /// Whether a test belongs to the stage. One of the long tier does only if a mutant names it.
    pub(super) fn has(&self, test: &Test) -> bool {
        if test.ignored && self.name != "named" {
            return false;
        }
        let test = &test.name;
        match self.tests.is_empty() {
            true => !test.starts_with(OF_SOURCES),
            false => self.tests.iter().any(|prefix| test.starts_with(prefix)),
        }
    }
}

fn real(package: &'static str, program: &'static str) -> Target {
    Target {
        package,
        program,
        simulated: false,
    }
}

/// The test programs of a package, each built as `cargo test` or `.ci/long real` builds it.
fn programs(package: &'static str) -> impl Iterator<Item = Target> {
    packages::programs(package)
        .iter()
        .map(move |&program| Target {
            // Some unit tests of `world` need real sockets.
            simulated: program != REAL && (package, program) != ("world", LIB),
            ..real(package, program)
        })
}

/// The integration tests of a package: in the simulation, where a seed repeats them, and outside.
fn integration(package: &'static str) -> Vec<Target> {
    programs(package).filter(|t| t.program != LIB).collect()
}

fn unit(package: &'static str) -> Vec<Target> {
    programs(package).filter(|t| t.program == LIB).collect()
}

/// The stages of a mutant, in their order.
pub(super) fn all(mutant: &Mutant, campaign_only: bool) -> Vec<Stage> {
    let campaign = Stage {
        seeds: 1..=u64::MAX,
        share: 1.0,
        ..Stage::new(CAMPAIGN, integration("sim-tests"), &[CAMPAIGN])
    };
    match campaign_only {
        true => vec![campaign],
        false => [
            named(mutant),
            models(mutant),
            scenarios(mutant),
            vec![campaign],
        ]
        .concat(),
    }
}

/// One stage for each test that a mutant names.
fn named(mutant: &Mutant) -> Vec<Stage> {
    let names = mutant.tests.iter().filter_map(|test| {
        let (package, name) = test.split_once('/')?;
        Some((packages::all().find(|known| *known == package)?, name))
    });
    let stage = |(package, name): (&'static str, &str)| match name.split_once("::") {
        Some(("lib", name)) => Stage::new("named", unit(package), &[name]),
        Some(("process", name)) => Stage::new("named", vec![real(package, "process")], &[name]),
        _ => Stage {
            seeds: 1..=if package == "sim-tests" {
                NAMED_SEEDS
            } else {
                1
            },
            ..Stage::new("named", integration(package), &[name])
        },
    };
    names.map(stage).collect()
}

/// The packages that a mutant changes, dependencies first.
fn packages(mutant: &Mutant) -> Vec<&'static str> {
    let changed = |package: &&str| {
        let mut edits = mutant.edits.iter();
        edits.any(|edit| edit.package == *package)
    };
    packages::all().filter(changed).collect()
}

/// Unit tests, models and exhaustive searches of the packages that a mutant changes.
fn models(mutant: &Mutant) -> Vec<Stage> {
    let all = |package| Stage::new("models", programs(package).collect(), &[]);
    let search = |prefix| Stage::new("models", integration("explore"), &[prefix]);
    let stages = |package| match package {
        "raft-protocol" => vec![all(package), search("raft::")],
        // These have no tests of their own that would notice a bug.
        "ctrler-client" => vec![all("ctrler")],
        "kv" | "kv-ctl" => Vec::new(),
        "kv-machine" | "kv-redis" => vec![all("kv-machine"), search("shards::")],
        // `raft` runs on `world`.
        "world" => vec![all(package), all("raft")],
        _ => vec![all(package)],
    };
    packages(mutant).into_iter().flat_map(stages).collect()
}

/// Scenarios of whole systems, those nearest to the change first.
fn scenarios(mutant: &Mutant) -> Vec<Stage> {
    let near: &[&str] = match packages(mutant)[..] {
        ["raft-protocol" | "raft" | "world", ..] => &["raft_scenarios::", "kv_scenarios::"],
        _ => &["kv_scenarios::"],
    };
    let scenarios = |tests| Stage::new("scenarios", integration("sim-tests"), tests);
    let mut stages: Vec<Stage> = near.chunks(1).map(scenarios).collect();
    stages.push(Stage {
        seeds: 2..=u64::MAX,
        ..scenarios(near)
    });
    stages
}
