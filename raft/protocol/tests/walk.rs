//! Random walks of a group of cores. Messages are dropped, repeated, reordered and delayed. Nodes
//! crash between write, sync and report, lose entries or their state, compact, and install
//! snapshots. Every step checks safety. At the end everything heals, and the group must make
//! progress.
//!
//! - `RAFT_WALK_SEEDS=10000 cargo test -p raft-protocol walk::` walks more seeds than 300.
//! - `RAFT_WALK_SEED=17` walks one seed and prints its transcript.

#![allow(clippy::disallowed_methods)] // reads the environment

use crate::support::{Cluster, settings, walker::Walk};
use raft_protocol::*;
use std::panic::{AssertUnwindSafe, catch_unwind};

/// What happened on a walk, or on several.
#[derive(Clone, Copy, Debug, Default)]
struct Sums {
    elections: u64,
    committed: u64,
    reads_answered: u64,
    changes: u64,
}

#[derive(Clone, Copy, PartialEq)]
enum Kind {
    /// Independent random steps.
    Random,
    /// Leaders that crash one after the other.
    Chains,
    /// Independent random steps; members come and go.
    Changes,
}

/// Walks one seed. Returns the sums or the failure, and the trace if `explain` is set.
fn walk(seed: u64, kind: Kind, explain: bool) -> (Result<Sums, String>, String) {
    let mut walk = match kind {
        Kind::Random | Kind::Chains => Walk::new(seed, explain),
        Kind::Changes => Walk::with_changes(seed, explain),
    };
    if kind == Kind::Chains {
        let settings = Settings {
            explain,
            max_append_bytes: 1,
            ..settings()
        };
        walk.cluster = Cluster::new(5, settings, seed);
    }
    let result = catch_unwind(AssertUnwindSafe(|| {
        match kind {
            Kind::Random | Kind::Changes => (0..2500).for_each(|n| {
                walk.step();
                if n % 50 == 0 {
                    walk.cluster.checker.log_matching(&walk.cluster.nodes);
                }
            }),
            Kind::Chains => walk.crash_chain(),
        }
        walk.heal();
        walk.cluster.checker.log_matching(&walk.cluster.nodes);
        let checker = &walk.cluster.checker;
        Sums {
            elections: checker.elections,
            committed: checker.last_committed(),
            reads_answered: checker.answered,
            changes: checker.changes,
        }
    }));
    let text = |panic: Box<dyn std::any::Any + Send>| match panic.downcast::<String>() {
        Ok(text) => *text,
        Err(other) => other
            .downcast_ref::<&str>()
            .map_or("panic".into(), |s| (*s).to_owned()),
    };
    (result.map_err(text), walk.cluster.trace)
}

fn number(name: &str) -> Option<u64> {
    std::env::var(name).ok()?.parse().ok()
}

/// Walks all seeds. Returns the sums and the number of seeds.
fn walks(kind: Kind) -> (Sums, u64) {
    let only = number("RAFT_WALK_SEED");
    let seeds = match only {
        Some(seed) => seed..seed + 1,
        None => 0..number("RAFT_WALK_SEEDS").unwrap_or(300),
    };
    let count = seeds.end - seeds.start;
    let mut sums = Sums::default();
    for seed in seeds {
        match walk(seed, kind, false).0 {
            Ok(walked) => {
                sums.elections += walked.elections;
                sums.committed += walked.committed;
                sums.reads_answered += walked.reads_answered;
                sums.changes += walked.changes;
            }
            Err(failure) => report(seed, kind, only.is_some(), &failure),
        }
        if only.is_some() {
            println!("{}", walk(seed, kind, true).1);
        }
    }
    println!("{sums:?}");
    (sums, count)
}

/// Repeats a failed walk with a trace, and panics with the trace or its end.
fn report(seed: u64, kind: Kind, whole: bool, failure: &str) -> ! {
    let trace = walk(seed, kind, true).1;
    let lines: Vec<&str> = trace.lines().collect();
    let first = if whole {
        0
    } else {
        lines.len().saturating_sub(150)
    };
    panic!(
        "{}\nseed {seed}: {failure}\n(whole transcript: RAFT_WALK_SEED={seed})",
        lines[first..].join("\n")
    );
}

// A walk on which little happens proves little. So both tests also check the sums.

#[test]
fn random_walk() {
    let (sums, count) = walks(Kind::Random);
    let enough =
        sums.elections > count && sums.committed > 10 * count && sums.reads_answered > count;
    assert!(enough || count == 1, "too little happened: {sums:?}");
}

#[test]
fn chains_of_crashing_leaders() {
    let (sums, count) = walks(Kind::Chains);
    let enough =
        sums.elections > 5 * count && sums.committed > 10 * count && sums.reads_answered > count;
    assert!(enough || count == 1, "too little happened: {sums:?}");
}

#[test]
fn members_come_and_go() {
    let (sums, count) = walks(Kind::Changes);
    let enough = sums.changes > 5 * count && sums.committed > 10 * count;
    assert!(enough || count == 1, "too little happened: {sums:?}");
}
