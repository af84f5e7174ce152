//! Fixed plans for machines that run `holdfast start`. The campaign's checks judge them.

use sim_tests::campaign::fault::{Down, Fault};
use sim_tests::campaign::plan::{Event, Options, Plan};
use sim_tests::campaign::record::Record;
use sim_tests::campaign::supervised::{Naming, Step, Supervised};
use sim_tests::report::plan_text;
use sim_tests::sim::campaign;

fn options(begins_alone: bool, later: &[Naming], load_s: u64) -> Options {
    let supervised = Supervised {
        begins_alone,
        later: later.to_vec(),
        replace_after_s: 600,
    };
    Options {
        supervised: Some(supervised),
        clients: 3,
        pause_ms: 600,
        load_ms: load_s * 1000,
        ..Options::default()
    }
}

/// Runs the steps, each at a second and for so many. All must take effect, and all invariants hold.
fn run(options: Options, steps: &[(u64, u64, Step)]) -> Record {
    let events = steps.iter().map(|&(at_s, for_s, step)| Event {
        at_ms: at_s * 1000,
        for_ms: for_s * 1000,
        fault: Fault::Machine(step),
    });
    let seed = std::env::var("MADSIM_TEST_SEED").ok();
    let plan = Plan {
        seed: seed.and_then(|seed| seed.parse().ok()).unwrap_or(1),
        other_seed: None,
        options,
        events: events.collect(),
    };
    let record = campaign::run("supervised", &plan, false);
    if let Some(violation) = &record.violation {
        panic!("{}{}", plan_text(&plan), violation.message);
    }
    for band in &record.bands {
        assert!(band.effective, "the cluster was not ready: {}", band.text);
    }
    record
}

/// The times at which writes were acknowledged (s).
fn acknowledged(record: &Record) -> impl Iterator<Item = u64> {
    let returned = record.operations.iter().filter_map(|it| it.returned_us);
    returned.map(|us| us / 1_000_000)
}

#[test]
fn one_machine_grows_to_three_and_then_to_six_with_a_second_group() {
    let later = [Naming::HostName, Naming::Ip, Naming::Flag];
    let steps = [
        (5, 0, Step::Start(1)),
        (8, 0, Step::Start(2)),
        (11, 0, Step::Start(3)),
        (30, 0, Step::Start(4)),
        (30, 0, Step::Start(5)),
        (31, 0, Step::Start(6)),
        (32, 0, Step::AddGroup),
        (40, 0, Step::Clone(2)),
    ];
    let record = run(options(true, &later, 45), &steps);
    assert!(acknowledged(&record).any(|at| at < 5), "none while alone");
    let second = record.servers.iter().filter(|server| server.group == 2);
    assert_eq!(second.count(), 3, "{:?}", record.servers);
}

#[test]
fn an_emptied_founder_with_the_common_line_returns_to_its_cluster() {
    let steps = [
        (5, 0, Step::Start(1)),
        (6, 0, Step::Start(2)),
        (6, 0, Step::Start(3)),
        (40, 1, Step::Wipe(1)),
    ];
    run(options(true, &[], 45), &steps);
}

#[test]
fn two_emptied_machines_found_nothing_while_the_third_reboots() {
    let steps = [
        (0, 0, Step::Start(1)),
        (0, 0, Step::Start(2)),
        (0, 0, Step::Start(3)),
        (15, 15, Step::Restart(3, Down::Power)),
        (16, 1, Step::Wipe(1)),
        (16, 1, Step::Wipe(2)),
    ];
    let options = Options {
        over_budget: true,
        ..options(false, &[], 75)
    };
    let last = acknowledged(&run(options, &steps)).max();
    assert!(last <= Some(16), "a write was acknowledged at {last:?} s");
}
