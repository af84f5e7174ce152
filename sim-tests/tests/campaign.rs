//! The campaign: whole clusters under everything that can go wrong, drawn by the seed.
//!
//! The runner makes a test of [`campaign`] for each of its seeds and for each kept plan.
//!
//! `HOLDFAST_PLAN=FILE` runs a kept plan instead of the drawn one. These write files, whether the
//! run passes or not: `HOLDFAST_RECORD=FILE` the whole run as JSON, `HOLDFAST_SUMMARY=FILE` its
//! figures, `HOLDFAST_PAGE=FILE` its timeline.
//!
//! `HOLDFAST_REPLAY=1` writes the timeline even if no file is named.
//!
//! A run that fails is explained, unless `HOLDFAST_RECORD` or `HOLDFAST_SUMMARY` is set. With
//! `HOLDFAST_SHRINK=N`, up to so many further runs then look for a smaller plan that still fails.

use sim_tests::campaign::draw;
use sim_tests::campaign::plan::Plan;
use sim_tests::campaign::record::{Record, Violation};
use sim_tests::report;
use sim_tests::report::minimise::{minimise, simpler};
use sim_tests::sim::{campaign, trace};
use std::path::{Path, PathBuf};
use tracing_subscriber::filter::Targets;
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::prelude::*;

/// The value of an environment variable, unless it is empty.
fn said(variable: &str) -> Option<String> {
    std::env::var(variable).ok().filter(|path| !path.is_empty())
}

fn write(path: &Path, text: String) {
    std::fs::write(path, text).unwrap_or_else(|e| panic!("{}: {e}", path.display()));
}

/// A directory for the files that nobody has named.
fn directory(name: &str) -> PathBuf {
    let path = Path::new(env!("CARGO_TARGET_TMPDIR")).join(name);
    std::fs::create_dir_all(&path).unwrap_or_else(|e| panic!("{}: {e}", path.display()));
    path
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

/// Runs a plan again without printing its panic, which is expected.
fn run_quietly(plan: &Plan, whole: bool) -> Record {
    let hook = std::panic::take_hook();
    std::panic::set_hook(Box::new(|_| {}));
    let record = campaign::run("campaign", plan, whole);
    std::panic::set_hook(hook);
    record
}

/// Prints the report about a whole record of a failure, and writes its files.
fn explain(record: &Record) {
    println!("\n{}", report::failure(record, &directory("failures")));
    let runs = said("HOLDFAST_SHRINK").map(|runs| runs.parse().expect("HOLDFAST_SHRINK: a number"));
    if let Some(runs @ 1..) = runs {
        shrink(record, runs);
    }
}

/// Looks for a smaller plan that violates the same invariant, and writes it with its timeline.
fn shrink(record: &Record, runs: usize) {
    let invariant = |record: &Record| record.violation.as_ref().map(|it| it.invariant.clone());
    let fails = |plan: &Plan| invariant(&run_quietly(plan, false)) == invariant(record);
    let smaller = minimise(&record.plan, runs, simpler, fails);
    let end = match smaller.complete {
        true => "nothing more can be left out",
        false => "a higher HOLDFAST_SHRINK allows more",
    };
    println!("Shrinking took {} runs; {end}.", smaller.runs);
    if smaller.plan == record.plan {
        return println!("No smaller plan fails.");
    }
    let whole = run_quietly(&smaller.plan, true);
    let files = report::files(&whole, &directory("failures/smaller"));
    println!(
        "This plan fails too: {}{files}",
        report::plan_text(&smaller.plan)
    );
}

fn fail(violation: &Violation) -> ! {
    panic!("{} is violated: {}", violation.invariant, violation.message)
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
    run_seed(seed());
}

/// The same with supervised plans only: `MADSIM_TEST_SEED` counts those.
#[test]
fn supervised() {
    run_seed(draw::supervised_seed(seed()));
}

fn run_seed(seed: u64) {
    print_logs();
    let plan = match said("HOLDFAST_PLAN") {
        Some(path) => read(Path::new(&path)),
        None => draw::plan(seed),
    };
    let file = |variable| said(variable).map(PathBuf::from);
    let (whole, summary) = (file("HOLDFAST_RECORD"), file("HOLDFAST_SUMMARY"));
    let (page, is_replay) = (file("HOLDFAST_PAGE"), said("HOLDFAST_REPLAY").is_some());
    let is_whole = whole.is_some() || page.is_some() || is_replay;
    let mut record = campaign::run("campaign", &plan, is_whole);
    if let Some(path) = &whole {
        write(path, serde_json::to_string(&record).expect("plain data"));
    }
    if let Some(path) = &summary {
        let figures = serde_json::json!({"summary": record.summary, "violation": record.violation});
        write(path, figures.to_string());
    }
    if let Some(path) = &page {
        write(path, report::timeline::page(&record));
    }
    let Some(violation) = record.violation.clone() else {
        return tell_of_a_pass(&record, page, is_replay);
    };
    if whole.or(summary).is_none() {
        if !is_whole {
            record = run_quietly(&plan, true);
        }
        explain(&record);
    }
    fail(&violation)
}

/// Prints the plan of a run that has passed, and where its timeline is, if it has one.
fn tell_of_a_pass(record: &Record, mut page: Option<PathBuf>, is_replay: bool) {
    if page.is_none() && is_replay {
        let path = directory("replays").join(report::file_name(record) + ".html");
        write(page.insert(path), report::timeline::page(record));
    }
    let figures = &record.summary;
    println!(
        "{}All invariants held: {:.1} simulated seconds, {} operations, {} answered.",
        report::plan_text(&record.plan),
        figures.simulated_seconds,
        figures.operations,
        figures.answered,
    );
    page.inspect(|path| println!("timeline:  {}", path.display()));
}

/// The same plan, run twice in one process, gives the same events, whether or not it is recorded
/// whole (I22).
fn replays(plan: &Plan) {
    let [one, two] = [true, false].map(|whole| campaign::run("campaign", plan, whole));
    if (&one.summary, &one.operations) != (&two.summary, &two.operations) {
        let again = campaign::run("campaign", plan, true);
        let why = report::divergence(&one, &again).unwrap_or("recording changes it".into());
        panic!("I22: seed {} does not replay: {why}", plan.seed);
    }
    if let Some(violation) = &one.violation {
        explain(&one);
        fail(violation);
    }
}

#[test]
fn same_seed_same_run() {
    replays(&draw::plan(seed()));
}

#[test]
fn same_machines_same_run() {
    let plan = draw::plan(draw::supervised_seed(seed().wrapping_add(1)));
    assert!(plan.options.supervised.is_some());
    replays(&plan);
}

/// Many of its tasks are woken at the same moment.
#[test]
fn same_crowd_same_run() {
    let is_large = |plan: &Plan| plan.options.crowd.teams > 0 && plan.options.crowd.clients >= 6;
    let mut plans = (seed()..).map(draw::plan);
    replays(&plans.find(is_large).expect("seeds do not end"));
}

#[test]
fn about_one_plan_in_a_hundred_has_a_flood() {
    let has_flood = |seed: &u64| draw::plan(*seed).options.crowd.flood > 0;
    let seeds = Vec::from_iter((0..2000).filter(has_flood));
    println!("Floods: {seeds:?}");
    assert!((8..=40).contains(&seeds.len()), "{seeds:?}");
}

#[test]
fn about_one_plan_in_five_has_leases_and_its_clocks_keep_their_assumption() {
    use sim_tests::campaign::fault::Fault;
    let plans = Vec::from_iter((0..1000).map(draw::plan).filter(Plan::has_leases));
    assert!((140..=260).contains(&plans.len()), "{}", plans.len());
    for event in plans.iter().flat_map(|plan| &plan.events) {
        let is_within = match event.fault {
            Fault::ClockRate { ppm, .. } => ppm.abs() <= raft::replica::MAX_CLOCK_DRIFT_PPM,
            Fault::ClockJump { .. } => false,
            _ => true,
        };
        assert!(is_within, "{event}");
    }
}

#[test]
fn some_plans_have_a_rate_limit() {
    let has_limit = |plan: &Plan| plan.events.iter().any(|it| it.fault.name() == "RateLimit");
    let count = (0..1000).map(draw::plan).filter(has_limit).count();
    assert!((30..=150).contains(&count), "{count}");
}

/// The limit outlasts the load, and its backlog would take many seconds at that rate.
#[test]
fn a_rate_limit_fills_the_links_of_a_leader_and_ends_before_the_healing() {
    use sim_tests::campaign::fault::{Fault, Member, Target};
    use sim_tests::campaign::plan::{Event, Options};
    let (group, member, peer, rate) = (1, Member::Leader, None, 20_000);
    let who = Target { group, member };
    let plan = Plan {
        seed: seed(),
        other_seed: None,
        options: Options {
            groups: 1,
            joined: 1,
            ctrlers: 1,
            padding: 20_000,
            load_ms: 5000,
            ..Options::default()
        },
        events: vec![Event {
            at_ms: 2000,
            for_ms: 5000,
            fault: Fault::RateLimit { who, peer, rate },
        }],
    };
    let record = campaign::run("campaign", &plan, false);
    if let Some(violation) = &record.violation {
        fail(violation);
    }
    assert_eq!(record.summary.effective.get("RateLimit"), Some(&1));
    let mark = "mail: a copy overtakes the entries of a full connection";
    assert!(record.summary.marks.get(mark).is_some_and(|hits| *hits > 0));
}
