//! The campaign: whole clusters under everything that can go wrong, drawn by the seed.
//!
//! The runner makes a test of [`campaign`] for each of its seeds and for each kept plan.
//!
//! `HOLDFAST_PLAN=FILE` runs a kept plan instead of the drawn one. These write files, whether the
//! run passes or not: `HOLDFAST_RECORD=FILE` the whole run as JSON, `HOLDFAST_SUMMARY=FILE` its
//! figures, `HOLDFAST_PAGE=FILE` its timeline.
//!
//! A run that fails is repeated with fewer faults, for at most [`MINIMISE`] or
//! `HOLDFAST_MINIMISE=SECONDS`, and leaves the smallest plan that still fails and its timeline.
//! With `HOLDFAST_RECORD` or `HOLDFAST_SUMMARY` it does not.

use sim_tests::campaign::draw;
use sim_tests::campaign::plan::Plan;
use sim_tests::campaign::record::Record;
use sim_tests::report;
use sim_tests::report::minimise::{Limits, less_load, minimise};
use sim_tests::sim::{campaign, trace};
use std::path::Path;
use std::time::Duration;
use tracing_subscriber::filter::Targets;
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::prelude::*;

/// Real time for finding a smaller plan that fails.
const MINIMISE: Duration = Duration::from_secs(120);

/// The value of an environment variable, unless it is empty.
fn said(variable: &str) -> Option<String> {
    std::env::var(variable).ok().filter(|path| !path.is_empty())
}

fn write(path: &str, text: String) {
    std::fs::write(path, text).unwrap_or_else(|e| panic!("{path}: {e}"));
}

fn read(path: &Path) -> Plan {
    let shown = path.display();
    let text = std::fs::read_to_string(path).unwrap_or_else(|e| panic!("{shown}: {e}"));
    Plan::from_json(&text).unwrap_or_else(|e| panic!("{shown}: {e}"))
}

fn seed() -> u64 {
    let seed = std::env::var("MADSIM_TEST_SEED").ok();
    seed.and_then(|s| s.parse().ok()).unwrap_or(1)
}

/// Fails the test when the run violated an invariant, after explaining it.
fn judge(record: &Record) {
    let Some(violation) = &record.violation else {
        return;
    };
    explain(record, &violation.invariant);
    panic!("{} is violated: {}", violation.invariant, violation.message);
}

/// Finds a smaller plan that violates the same invariant, and writes it with its timeline.
fn explain(record: &Record, invariant: &str) {
    // The runs below are meant to fail: their panics are not printed.
    std::panic::set_hook(Box::new(|_| {}));
    let fails = |plan: &Plan| {
        let found = campaign::run(&record.test, plan, false).violation;
        found.is_some_and(|v| v.invariant == invariant)
    };
    let seconds = said("HOLDFAST_MINIMISE").and_then(|s| s.parse().ok());
    let limits = Limits {
        time: seconds.map_or(MINIMISE, Duration::from_secs),
        runs: 1000,
    };
    let smaller = minimise(&record.plan, limits, less_load, fails);
    let whole = campaign::run(&record.test, &smaller.plan, true);
    let _ = std::panic::take_hook();
    println!(
        "from {} events to {} in {} runs{}",
        record.plan.events.len(),
        smaller.plan.events.len(),
        smaller.runs,
        if smaller.complete {
            ""
        } else {
            " (out of time)"
        }
    );
    let directory = Path::new(env!("CARGO_TARGET_TMPDIR")).join("failures");
    println!("{}", report::failure(&whole, &directory));
}

/// Prints what the servers log, as far as `RUST_LOG` asks for it, with the time of the simulation.
fn print_logs() {
    let Some(filter) = said("RUST_LOG") else {
        return;
    };
    let clock: fn(&mut Writer<'_>) -> std::fmt::Result =
        |line| write!(line, "{:.6}", trace::now_us() as f64 / 1e6);
    let targets: Targets = filter.parse().expect("RUST_LOG: targets and levels");
    let lines = tracing_subscriber::fmt::layer().with_ansi(false);
    let logger = tracing_subscriber::registry().with(lines.with_timer(clock));
    logger.with(targets).init();
}

/// One run: the plan of the seed, or the one in `HOLDFAST_PLAN`.
#[test]
fn campaign() {
    print_logs();
    let plan = match said("HOLDFAST_PLAN") {
        Some(path) => read(Path::new(&path)),
        None => draw::plan(seed()),
    };
    plan.header().iter().for_each(|line| println!("{line}"));
    let (whole, summary) = (said("HOLDFAST_RECORD"), said("HOLDFAST_SUMMARY"));
    let page = said("HOLDFAST_PAGE");
    let record = campaign::run("campaign", &plan, whole.is_some() || page.is_some());
    println!("{:?}", record.summary);
    if let Some(path) = &whole {
        write(path, serde_json::to_string(&record).expect("plain data"));
    }
    if let Some(path) = &page {
        write(path, report::timeline::page(&record));
        println!("timeline:  {path}");
    }
    if let Some(path) = &summary {
        let figures = serde_json::json!({"summary": record.summary, "violation": record.violation});
        write(path, figures.to_string());
    }
    match (&record.violation, whole.or(summary)) {
        (Some(v), Some(_)) => panic!("{} is violated: {}", v.invariant, v.message),
        _ => judge(&record),
    }
}

/// The same plan, run twice in one process, gives the same events (I22).
fn replays(plan: &Plan) {
    let (one, two) = (
        campaign::run("campaign", plan, true),
        campaign::run("campaign", plan, true),
    );
    if let Some(difference) = report::divergence(&one, &two) {
        panic!("I22: seed {} does not replay: {difference}", plan.seed);
    }
    assert_eq!(one.summary, two.summary, "I22");
    judge(&one);
}

#[test]
fn same_seed_same_run() {
    replays(&draw::plan(seed()));
}

/// Many of its tasks are woken at the same moment.
#[test]
fn same_crowd_same_run() {
    let is_large = |plan: &Plan| plan.options.crowd.teams > 0 && plan.options.crowd.clients >= 6;
    let mut plans = (seed()..).map(draw::plan);
    replays(&plans.find(is_large).expect("seeds do not end"));
}
