use super::*;
use crate::campaign::fault::Fault;

const FREE: usize = 10_000;

fn plan(events: u64) -> Plan {
    let event = |i| Event {
        at_ms: 100 * i,
        for_ms: 1000 + i,
        fault: Fault::PowerCut,
    };
    Plan {
        seed: 7,
        events: (0..events).map(event).collect(),
        ..Plan::default()
    }
}

fn starts(plan: &Plan) -> Vec<u64> {
    plan.events.iter().map(|e| e.at_ms).collect()
}

fn none(_: &Plan) -> Vec<Plan> {
    Vec::new()
}

#[test]
fn one_event_of_many() {
    let found = minimise(&plan(100), FREE, none, |p| starts(p).contains(&4200));
    assert_eq!(starts(&found.plan), [4200]);
    assert!(found.complete);
    assert!(found.runs < 70, "{} runs", found.runs);
}

#[test]
fn two_events_that_are_needed_together() {
    for (a, b) in [(0, 9900), (4900, 5000), (300, 400), (0, 100), (9800, 9900)] {
        let fails = |p: &Plan| starts(p).contains(&a) && starts(p).contains(&b);
        let found = minimise(&plan(100), FREE, none, fails);
        assert_eq!(starts(&found.plan), [a, b]);
        assert!(found.complete);
        assert!(found.runs < 150, "{} runs", found.runs);
    }
}

#[test]
fn every_third_event_is_needed() {
    let all: Vec<u64> = (0..12).map(|i| i * 300).collect();
    let found = minimise(&plan(36), FREE, none, |p| {
        all.iter().all(|at| starts(p).contains(at))
    });
    assert_eq!(starts(&found.plan), all);
}

/// The drawn plan of 64 events fails under its own seed. Any four of the events fail, too, but only
/// under one seed in eight.
#[test]
fn events_that_need_luck() {
    let lucky = |p: &Plan| p.events.len() == 64 || p.run_seed().is_multiple_of(8);
    let found = minimise(&plan(64), FREE, none, |p| p.events.len() >= 4 && lucky(p));
    assert!(found.plan.events.len() <= 6, "{}", found.plan.events.len());
}

#[test]
fn another_seed_needs_fewer_events() {
    let fails = |p: &Plan| p.events.len() == 3 || p.run_seed() == 9 && starts(p) == [100];
    let found = minimise(&plan(3), FREE, none, fails);
    assert_eq!((found.plan.seed, found.plan.run_seed()), (7, 9));
    assert_eq!(starts(&found.plan), [100]);
}

#[test]
fn no_event_is_needed() {
    let found = minimise(&plan(50), FREE, none, |_| true);
    assert_eq!((found.plan.events.len(), found.runs), (0, 1));
    let found = minimise(&plan(0), FREE, none, |_| true);
    assert_eq!((found.plan.events.len(), found.runs), (0, 0));
}

#[test]
fn all_events_are_needed() {
    let found = minimise(&plan(5), FREE, none, |p| p.events.len() == 5);
    assert_eq!(found.plan.events.len(), 5);
    assert!(found.complete);
}

#[test]
fn shorter_durations() {
    let fails = |p: &Plan| p.events.iter().any(|e| e.at_ms == 500 && e.for_ms >= 200);
    let found = minimise(&plan(20), FREE, none, fails);
    assert_eq!(starts(&found.plan), [500]);
    assert!((200..400).contains(&found.plan.events[0].for_ms));
}

#[test]
fn simpler_in_another_respect() {
    // Here the seed stands for the number of operations.
    let simpler = |p: &Plan| {
        let fewer = |by| Plan {
            seed: p.seed - by,
            ..p.clone()
        };
        (1..=p.seed.min(3)).rev().map(fewer).collect()
    };
    let found = minimise(&plan(8), FREE, simpler, |p| {
        p.seed >= 2 && starts(p).contains(&300)
    });
    assert_eq!((found.plan.seed, starts(&found.plan)), (2, vec![300]));
}

#[test]
fn less_load_until_it_is_needed() {
    let fails = |p: &Plan| p.options.load_ms >= 7000 && p.options.clients >= 2;
    let found = minimise(&plan(3), FREE, simpler, fails);
    assert_eq!(found.plan.events, []);
    assert!((7000..14_000).contains(&found.plan.options.load_ms));
    assert_eq!(found.plan.options.clients, 2);
    let found = minimise(&plan(0), FREE, simpler, |_| true);
    assert_eq!(simpler(&found.plan), []);
}

#[test]
fn a_limit_ends_the_search_with_a_plan_that_fails() {
    for runs in 0..40 {
        let fails = |p: &Plan| starts(p).contains(&100) && starts(p).contains(&3900);
        let found = minimise(&plan(40), runs, none, fails);
        assert!(fails(&found.plan));
        assert!(found.runs <= runs);
        assert!(!found.complete || found.plan.events.len() == 2);
    }
    assert!(!minimise(&plan(3), 0, none, |_| true).complete);
}

#[test]
fn few_runs_remove_single_faults_sites_thresholds_and_habits() {
    let mut drawn = plan(6);
    let options = &mut drawn.options;
    options.sites = ["a", "b", "c"].map(|name| (name.into(), 9)).into();
    options.thresholds = ["x", "y", "z"].map(|name| (name.into(), 1)).into();
    options.crowd.habits = vec![Habit::Pops, Habit::Scripts, Habit::Trims];
    options.crowd.favourites = vec![Habit::Pops, Habit::Scripts];
    options.crowd.styles = vec![options.crowd.style()];
    let mut tried = Vec::new();
    let found = minimise(&drawn, 40, simpler, |p| {
        assert!(!tried.contains(p), "a plan is run twice");
        tried.push(p.clone());
        let o = &p.options;
        let has_all = o.sites.contains_key("b") && o.thresholds.contains_key("y");
        has_all && o.crowd.has(Habit::Scripts) && starts(p).contains(&300)
    });
    let Options {
        sites,
        thresholds,
        crowd,
        ..
    } = &found.plan.options;
    assert_eq!(
        (starts(&found.plan), sites.len(), thresholds.len()),
        (vec![300], 1, 1)
    );
    for habits in [&crowd.habits, &crowd.favourites, &crowd.styles[0].habits] {
        assert_eq!(habits, &[Habit::Scripts]);
    }
}
