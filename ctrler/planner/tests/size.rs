//! Supervised machines, each with a controller and a member: one copy grows to three, and three
//! machines stay three.

use crate::model::{MINUTE, Model, QUOTA};
use ctrler_planner::*;
use std::time::Duration;

const BOTH: [GroupId; 2] = [CONTROLLERS, 1];
const THREE: [&str; 3] = ["db1", "db2", "db3"];

/// The controllers and one group on the first machines of [`THREE`], in one zone.
fn supervised(machines: usize) -> Model {
    let mut model = Model::new(1, &[], &[]);
    model.settings.replace_after = Duration::from_secs(600);
    model.record.supervise(3);
    model.group(1).has_joined = true;
    for id in BOTH {
        let members = &mut model.group(id).members;
        members.truncate(machines);
        for (member, machine) in members.iter_mut().zip(THREE) {
            (member.server.zone, member.server.machine) = ("a".into(), machine.into());
        }
    }
    model
}

/// Starts the two spares of a machine, with disks of this size.
fn start(model: &mut Model, machine: &str, capacity: u64) {
    for is_controller in [true, false] {
        let spare = model.spare("a", is_controller);
        (spare.machine, spare.capacity) = (machine.into(), capacity);
    }
}

/// Checks that the controllers and the group have voters on these machines, and no other member.
#[track_caller]
fn assert_on(model: &Model, expected: &[&str]) {
    for id in BOTH {
        let members = model.cluster.groups[&id].members.iter();
        let mut machines = Vec::from_iter(members.map(|one| one.server.machine.as_str()));
        machines.sort();
        assert_eq!(machines, expected, "{:?}, {:#?}", model.waits, model.log);
        assert!(model.is_whole(id) && model.record.newcomers().next().is_none());
    }
}

/// A cluster of one machine whose learners on db2 and db3 are admitted. Those of db3 stand still.
fn growing() -> (Model, Vec<Server>) {
    let mut model = supervised(1);
    start(&mut model, "db2", 100);
    start(&mut model, "db3", 100);
    let slow = model.cluster.spares[2..].iter();
    let slow = Vec::from_iter(slow.map(|spare| spare.server.clone()));
    model.cluster.copied = slow.iter().map(|one| (one.disk, (0, 0))).collect();
    model.run(4);
    assert_eq!(model.group(1).members.len(), 3);
    (model, slow)
}

#[test]
fn one_copy_waits_for_two_further_machines_and_then_becomes_three_at_once() {
    let mut model = supervised(1);
    model.run(1);
    assert_eq!(model.waits[&1], Wait::Machines(2));
    start(&mut model, "db2", 100);
    model.run(2 * MINUTE);
    assert_eq!(BOTH.map(|id| model.waits[&id]), [Wait::Machines(1); 2]);
    start(&mut model, "db1", 100);
    start(&mut model, "db2", 100);
    model.run(2 * MINUTE);
    assert_eq!((model.log.len(), model.waits[&1]), (0, Wait::Crowded));
    start(&mut model, "db3", 100);
    model.run(4);
    assert_on(&model, &THREE);
}

#[test]
fn two_voters_become_three_only_under_supervision() {
    let mut model = supervised(2);
    start(&mut model, "db3", 100);
    let mut unsupervised = model.clone();
    unsupervised.record.supervision = None;
    unsupervised.run(2 * MINUTE);
    assert_eq!(unsupervised.copies() + unsupervised.waits.len(), 0);
    assert_on(&unsupervised, &THREE[..2]);
    model.run(4);
    assert_on(&model, &THREE);
}

#[test]
fn the_controllers_and_the_group_take_the_same_machines() {
    let mut model = supervised(1);
    for machine in ["db2", "db3", "db4", "db5"] {
        model.spare("a", true).machine = machine.into();
    }
    for machine in ["db5", "db4", "db3", "db2"] {
        model.spare("a", false).machine = machine.into();
    }
    model.run(4);
    assert_on(&model, &THREE);
}

#[test]
fn a_smaller_disk_will_do_for_growth_and_one_without_room_will_not() {
    let mut model = supervised(1);
    start(&mut model, "db2", 100);
    start(&mut model, "db3", 10);
    let small = model.cluster.spares[3].server.disk;
    model.group(1).data_bytes = 900;
    model.cluster.rooms.insert(small, 1000);
    model.run(4);
    assert_eq!(model.waits[&1], Wait::NoRoom);
    model.cluster.rooms.insert(small, 1300);
    model.run(4);
    assert_on(&model, &THREE);
}

#[test]
fn a_dead_learner_is_given_up_soon_if_another_machine_is_there() {
    let (mut model, slow) = growing();
    model.down.extend(slow.iter().map(|one| one.disk));
    model.run(MINUTE);
    assert_eq!(model.record.newcomers().count(), 4);
    // Another controller leads.
    model.watch = Watch::default();
    start(&mut model, "db4", 100);
    model.run(22);
    assert_on(&model, &["db1", "db2", "db4"]);
}

#[test]
fn an_emptied_learner_is_taken_again_at_its_address_however_often() {
    let (mut model, mut slow) = growing();
    for _ in 0..3 {
        for learner in &mut slow {
            model.empty_server(learner.clone());
            *learner = model.emptied[&learner.disk].clone();
            model.cluster.copied.insert(learner.disk, (0, 0));
        }
        model.run(3);
    }
    model.cluster.copied.clear();
    model.run(3);
    assert_on(&model, &THREE);
}

#[test]
fn a_learner_that_stands_still_is_given_up() {
    let (mut model, _) = growing();
    model.settings.replace_after = Duration::from_secs(20);
    model.run(MINUTE);
    assert_eq!(model.waits[&1], Wait::Machines(1));
    assert_eq!(model.group(1).members.len(), 2);
    start(&mut model, "db4", 100);
    model.run(4);
    assert_on(&model, &["db1", "db2", "db4"]);
}

#[test]
fn a_drained_machine_loses_its_learners() {
    let (mut model, _) = growing();
    model.record.drains.insert("db3".into(), Drain::ForGood);
    start(&mut model, "db3", 100);
    start(&mut model, "db4", 100);
    model.run(6);
    assert_on(&model, &["db1", "db2", "db4"]);
}

#[test]
fn an_emptied_machine_of_three_returns_with_a_smaller_disk() {
    let mut model = supervised(3);
    for id in BOTH {
        model.empty(id, 1);
    }
    model.emptied.values_mut().for_each(|it| it.capacity = 80);
    model.run(MINUTE);
    assert_on(&model, &THREE);
}

#[test]
fn dead_and_drained_machines_are_replaced_in_turn_without_a_confirmation() {
    let mut model = supervised(3);
    model.settings.replace_after = Duration::from_secs(10);
    start(&mut model, "db4", 90);
    BOTH.into_iter().for_each(|id| model.kill(id, 1));
    model.run(2 * MINUTE);
    assert_on(&model, &["db1", "db3", "db4"]);
    start(&mut model, "db5", 80);
    model.record.drains.insert("db1".into(), Drain::ForGood);
    model.run(2 * MINUTE);
    assert_on(&model, &["db3", "db4", "db5"]);
    assert_eq!(model.record.unconfirmed, 0);
}

#[test]
fn six_machines_form_a_second_group_when_the_first_is_nearly_full() {
    let mut model = supervised(3);
    model.settings.grows = true;
    let shard = Shard {
        owner: 1,
        is_pinned: true,
        bytes: QUOTA / 4 * 3,
        requests: 0,
    };
    model.cluster.shards.insert(0, shard);
    for machine in ["db4", "db5", "db6"] {
        start(&mut model, machine, 100);
    }
    model.run(2 * MINUTE);
    assert_eq!(model.group(2).voters().count(), 3);
}
