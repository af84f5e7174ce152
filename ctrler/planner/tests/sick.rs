//! Members whose disks are sick, spares without room, and copies that stand still.

use crate::model::{MINUTE, Model, ZONES};
use ctrler_planner::*;
use std::time::Duration;

fn sicken(model: &mut Model, rank: usize) {
    let disk = model.voter(1, rank).disk;
    model.cluster.sick.insert(disk, "is full");
}

fn reasons(model: &Model) -> Vec<Reason> {
    model.log.iter().map(|one| one.reason).collect()
}

#[test]
fn a_member_is_replaced_if_it_stays_sick_and_not_if_it_recovers() {
    let mut model = Model::new(1, &ZONES, &[]);
    sicken(&mut model, 1);
    model.run(4);
    assert_eq!(model.watch.absence(model.voter(1, 1).disk), None);
    model.cluster.sick.clear();
    model.run(MINUTE);
    sicken(&mut model, 1);
    model.run(4);
    assert_eq!(model.log, []);
    model.run(6);
    assert_eq!(reasons(&model), [Reason::Sick, Reason::Next]);
}

#[test]
fn nobody_is_replaced_for_what_ails_most_of_a_group() {
    let mut model = Model::new(1, &ZONES, &[]);
    (0..2).for_each(|rank| sicken(&mut model, rank));
    model.run(MINUTE);
    assert_eq!(model.log, []);
}

#[test]
fn a_spare_needs_room_and_one_with_plenty_is_preferred() {
    let mut model = Model::new(1, &["b"; 3], &[]);
    let spares = Vec::from_iter(model.cluster.spares.iter().map(|one| one.server.disk));
    model.group(1).data_bytes = 1000;
    model.cluster.rooms = spares.iter().map(|disk| (*disk, 1000)).collect();
    model.kill(1, 1);
    model.run(10);
    assert_eq!((model.copies(), model.waits[&1]), (0, Wait::NoRoom));
    model
        .cluster
        .rooms
        .extend([(spares[1], 1001), (spares[2], 1 << 30)]);
    model.run(6);
    assert_eq!(model.voter(1, 2).disk, spares[2]);
}

#[test]
fn a_copy_is_given_up_only_if_it_stands_still() {
    let mut model = Model::new(1, &["b"; 2], &[]);
    model.settings.replace_after = Duration::from_secs(30);
    model.kill(1, 1);
    model.run(15);
    let learner = model.record.copies()[&1].server.disk;
    for chunks in 0..20 {
        model.cluster.copied.insert(learner, (0, chunks));
        model.run(14);
    }
    assert_eq!(reasons(&model), [Reason::Gone]);
    model.run(10);
    let expected = [Reason::Gone, Reason::Stuck, Reason::Gone, Reason::Next];
    assert_eq!(reasons(&model), expected);
}
