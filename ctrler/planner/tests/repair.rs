//! Each rule of repairs, with the schedule that breaks the obvious way.

use crate::model::{MINUTE, Model, ZONES, crowding};
use ctrler_planner::*;
use std::time::Duration;

fn stocked(groups: u64) -> Model {
    Model::new(groups, &ZONES.repeat(4), &ZONES.repeat(2))
}

#[test]
fn a_member_is_replaced_when_its_time_is_over_and_not_before() {
    let mut model = stocked(2);
    model.kill(1, 1);
    model.run(4);
    assert_eq!(model.log, []);
    model.run(6);
    assert!(model.is_whole(1));
    let reasons = Vec::from_iter(model.log.iter().map(|one| one.reason));
    assert_eq!(reasons, [Reason::Gone, Reason::Next]);
}

#[test]
fn of_two_leaders_only_one_decides() {
    let mut model = Model::new(3, &["a"], &[]);
    let plans = [1, 2].map(|group| {
        let mut own = model.clone();
        own.kill(group, 0);
        own.run(5);
        own.log.remove(0)
    });
    assert_eq!(plans.map(|decision| model.commit(decision)), [true, false]);
}

#[test]
fn only_watched_time_counts() {
    let mut model = stocked(2);
    model.settings.replace_after = Duration::from_secs(60);
    model.kill(1, 0);
    for _ in 0..10 {
        model.step(Duration::from_secs(3600));
    }
    model.watch = Watch::default();
    model.run(29);
    assert_eq!(model.log, []);
    // However short the time, one late answer is no death.
    let mut model = stocked(2);
    model.settings.replace_after = Duration::ZERO;
    model.kill(1, 0);
    model.run(4);
    assert_eq!(model.log, []);
}

#[test]
fn a_member_that_flaps_is_replaced_once_and_one_that_restarts_seldom_is_not() {
    for (up, copies) in [(2, 1), (MINUTE, 0)] {
        let mut model = stocked(2);
        let disk = model.voter(1, 2).disk;
        for _ in 0..20 {
            model.down.insert(disk);
            model.run(3);
            model.revive();
            model.run(up);
        }
        assert_eq!(model.copies(), copies);
    }
}

#[test]
fn nothing_begins_during_an_outage_or_right_after_it() {
    let mut model = stocked(3);
    (0..=3).for_each(|group| model.kill(group, 0));
    model.kill(3, 1);
    model.run(10 * MINUTE);
    assert_eq!(model.waits[&1], Wait::Outage);
    model.down.remove(&model.voter(3, 1).disk);
    model.run(4);
    assert_eq!(model.log, []);
}

#[test]
fn a_planner_that_is_cut_off_takes_nobody_for_dead() {
    let mut model = stocked(1);
    model.is_cut_off = true;
    model.run(10 * MINUTE);
    model.is_cut_off = false;
    model.run(10 * MINUTE);
    assert_eq!(model.log, []);
}

#[test]
fn three_copies_run_at_once_and_the_controllers_come_first() {
    let mut model = stocked(9);
    model.late = Some(Vec::new());
    [5, 4, 3, 0, 2]
        .into_iter()
        .for_each(|group| model.kill(group, 0));
    model.run(9);
    assert_eq!(
        Vec::from_iter(model.log.iter().map(|one| one.group)),
        [0, 2, 3]
    );
    assert_eq!(model.waits[&4], Wait::Copies);
}

#[test]
fn a_spare_must_be_steady_large_enough_and_elsewhere() {
    let mut model = Model::new(2, &[], &["a"]);
    model.kill(1, 0);
    model.run(10);
    assert_eq!(model.waits[&1], Wait::NoSpare);
    model.spare("a", false).capacity = 98;
    model.run(MINUTE);
    assert_eq!(model.waits[&1], Wait::SmallDisk);
    model.spare("b", false);
    let machine = model.voter(1, 1).machine;
    model.spare("a", false).machine = machine;
    model.run(MINUTE);
    assert_eq!(model.waits[&1], Wait::Crowded);
    // Within a 64th of the voters' 100.
    model.spare("a", false).capacity = 99;
    model.run(10);
    assert_eq!(model.waits[&1], Wait::NoSpare);
    model.run(2 * MINUTE);
    assert!(model.is_whole(1) && model.waits.is_empty());
}

#[test]
fn after_two_learners_have_died_the_group_rests() {
    let mut model = stocked(2);
    model.kill(1, 0);
    for _ in 0..5 * MINUTE {
        model.run(1);
        model.kill_copies();
    }
    assert_eq!((model.copies(), model.waits[&1]), (2, Wait::Resting));
    assert_eq!(model.group(1).members.len(), 3);
    let mut forgiven = model.clone();
    forgiven.record.end_rests();
    model.skip_an_hour();
    for mut model in [model, forgiven] {
        model.run(10);
        assert!(model.is_whole(1));
    }
}

#[test]
fn a_spare_that_answers_and_is_never_admitted_is_given_up_for_another() {
    let mut model = stocked(2);
    model.late = Some(Vec::new());
    model.kill(1, 0);
    model.run(13);
    let is_stuck = |one: &Decision| one.action == Action::Abandon && one.reason == Reason::Stuck;
    assert!(model.log.iter().any(is_stuck), "{:?}", model.log);
    model.late = None;
    model.run(10);
    assert!(model.is_whole(1));
}

#[test]
fn a_spare_is_not_given_up_for_the_time_in_which_a_dry_run_has_kept_it_out() {
    let mut model = stocked(2);
    model.late = Some(Vec::new());
    model.kill(1, 0);
    while model.copies() == 0 {
        model.run(1);
    }
    model.run_dry(MINUTE);
    model.late = None;
    model.run(10);
    assert!(model.is_whole(1) && model.copies() == 1, "{:?}", model.log);
}

#[test]
fn an_emptied_member_is_admitted_once_an_hour_and_only_to_its_own_group() {
    let mut model = Model::new(2, &[], &[]);
    model.empty(1, 0);
    model.group(1).is_genuine = false;
    model.run(MINUTE);
    assert_eq!(model.waits[&1], Wait::Unsettled);
    model.group(1).is_genuine = true;
    model.run(5);
    assert!(model.is_whole(1));
    model.empty(1, 2);
    model.run(MINUTE);
    assert!(!model.is_whole(1));
    model.skip_an_hour();
    model.run(5);
    assert!(model.is_whole(1));
    model.empty(2, 0);
    model.run(14);
    assert_eq!(model.copies(), 2);
}

#[test]
fn only_a_minority_of_the_controllers_is_replaced_unconfirmed() {
    let mut model = stocked(2);
    for _ in 0..2 {
        model.kill(CONTROLLERS, 0);
        model.run(MINUTE);
    }
    assert_eq!(
        (model.copies(), model.waits[&CONTROLLERS]),
        (1, Wait::Unconfirmed)
    );
    model.record.unconfirmed = 0;
    model.run(5);
    assert!(model.is_whole(CONTROLLERS));
}

#[test]
fn a_drain_replaces_the_members_of_a_machine_and_bars_its_spares() {
    let mut model = Model::new(2, &[], &[]);
    let machine = model.voter(1, 0).machine;
    model.spare("a", false).machine = machine.clone();
    model.record.drains.insert(machine.clone(), Drain::ForGood);
    model.run(2 * MINUTE);
    assert!(matches!(
        model.log[..],
        [Decision {
            action: Action::Transfer(_),
            ..
        }]
    ));
    model.spare("a", false);
    model.run(2 * MINUTE);
    assert!(
        model
            .group(1)
            .members
            .iter()
            .all(|one| one.server.machine != machine)
    );
}

#[test]
fn a_drain_moves_a_leader_soon_after_a_start() {
    let mut model = Model::new(2, &[], &[]);
    let machine = model.voter(1, 0).machine;
    model.record.drains.insert(machine, Drain::ForGood);
    model.run(2);
    assert!(matches!(model.log[0].action, Action::Transfer(_)));
}

#[test]
fn a_group_without_a_majority_is_named() {
    let mut model = stocked(2);
    model.kill(1, 0);
    model.kill(1, 1);
    model.run(MINUTE);
    assert_eq!((model.copies(), model.waits[&1]), (0, Wait::NoMajority));
}

#[test]
fn a_drain_for_a_while_suspends_the_repair_there() {
    let mut model = stocked(2);
    let end = Drain::Until(model.cluster.now + Duration::from_secs(1800));
    model.record.drains.insert(model.voter(1, 1).machine, end);
    model.kill(1, 1);
    model.run(10 * MINUTE);
    assert_eq!(model.waits[&1], Wait::Maintenance);
    model.skip_an_hour();
    model.run(5);
    assert!(model.is_whole(1));
}

#[test]
fn a_new_group_spans_the_zones_and_waits_for_the_end_of_an_upgrade() {
    let mut model = Model::new(1, &["a", "a", "a", "b", "c"], &[]);
    (model.record.wanted_groups, model.cluster.builds_differ) = (1, true);
    model.run(MINUTE);
    assert_eq!(model.log, []);
    model.cluster.builds_differ = false;
    model.run(MINUTE);
    let group = model.group(2);
    assert_eq!(
        (group.members.len(), crowding(group), group.quota > 0),
        (3, 1, true)
    );
}

#[test]
fn a_new_group_has_each_voter_on_another_machine() {
    let mut model = Model::new(1, &[], &[]);
    for (zone, machine) in [("a", "d"), ("b", "d"), ("c", "e")] {
        model.spare(zone, false).machine = machine.into();
    }
    model.settings.keeps = Some(0);
    model.run(2 * MINUTE);
    assert_eq!((model.log.len(), model.waits[&2]), (0, Wait::Crowded));
    // The third machine fails after the group has begun.
    let third = model.spare("c", false).disk;
    while model.record.forming().is_none() {
        model.run(1);
    }
    model.down.insert(third);
    model.run(MINUTE);
    let voters = model.group(2).members.len();
    assert_eq!((voters, model.waits[&2]), (2, Wait::Crowded));
    model.revive();
    model.run(2 * MINUTE);
    assert_eq!(model.voter(2, 2).disk, third);
}

#[test]
fn a_repair_adds_no_voter_beside_another_although_two_share_a_machine() {
    let mut model = Model::new(2, &[], &[]);
    let machine = model.voter(1, 0).machine;
    model.group(1).members[1].server.machine = machine.clone();
    model.spare("b", false).machine = machine;
    model.kill(1, 1);
    model.run(2 * MINUTE);
    assert_eq!((model.copies(), model.waits[&1]), (0, Wait::Crowded));
    model.empty(1, 1);
    model.run(MINUTE);
    assert!(model.is_whole(1));
}

#[test]
fn a_new_group_leaves_the_spare_that_a_resting_group_needs() {
    let mut model = Model::new(1, &["a", "a", "a", "b", "c"], &[]);
    model.kill(1, 0);
    for _ in 0..5 * MINUTE {
        model.run(1);
        model.kill_copies();
    }
    model.record.wanted_groups = 1;
    model.run(MINUTE);
    let waits = Vec::from_iter(model.waits.values().copied());
    assert_eq!(waits, [Wait::Resting, Wait::NoSpare]);
    model.spare("a", false);
    model.run(2 * MINUTE);
    assert_eq!(model.group(2).members.len(), 3);
    model.skip_an_hour();
    model.run(10);
    assert!(model.is_whole(1));
}

#[test]
fn a_new_group_whose_founder_dies_is_given_up_with_its_number() {
    let mut model = stocked(2);
    model.record.wanted_groups = 2;
    model.run(1);
    model.kill(3, 0);
    model.run(MINUTE);
    model.skip_an_hour();
    model.run(MINUTE);
    assert_eq!(
        Vec::from_iter(model.cluster.groups.keys().copied()),
        [0, 1, 2, 4]
    );
}

#[test]
fn leaders_spread_over_the_machines_that_are_steady() {
    let mut model = Model::new(5, &[], &[]);
    for member in model
        .cluster
        .groups
        .values_mut()
        .flat_map(|group| &mut group.members)
    {
        member.server.machine = member.server.zone.clone();
    }
    model.group(1).is_busy = true;
    let leaders = |model: &Model| {
        let all = model.cluster.groups.values();
        let all = all.flat_map(|group| group.voters().find(|one| Some(one.node) == group.leader));
        ZONES.map(|zone| all.clone().filter(|one| one.server.zone == zone).count())
    };
    (0..=5).for_each(|group| model.kill(group, 2));
    model.run(1);
    model.revive();
    model.run(4);
    assert_eq!(leaders(&model), [5, 1, 0]);
    model.run(20);
    assert_eq!(leaders(&model), [3, 3, 0]);
    model.run(2 * MINUTE);
    assert_eq!(leaders(&model), [2, 2, 2]);
    assert!(model.log.iter().all(|one| one.group != 1));
}
