//! Leaders that prefer a zone. At first the zone "a" has all leaders.

use crate::model::{MINUTE, Model};
use ctrler_planner::*;

/// The rank of each group's voter in the zone "b".
const IN_B: usize = 1;

/// A cluster with one machine in each zone, whose leaders prefer the zone "b" from now on.
fn preferring(groups: u64) -> Model {
    let mut model = Model::new(groups, &[], &[]);
    model.settings.replace_after *= 1000;
    for group in model.cluster.groups.values_mut() {
        for Member { server, .. } in &mut group.members {
            server.machine = server.zone.clone();
        }
    }
    model.record.preferred_zone = Some("b".into());
    model
}

/// A model whose leaders have all moved to the preferred zone, with an empty log.
fn settled(groups: u64) -> Model {
    let mut model = preferring(groups);
    model.run(2 * MINUTE);
    assert_eq!(zones(&model), "b".repeat(groups as usize + 1));
    model.log.clear();
    model
}

fn leader(group: &Group) -> &Server {
    let leader = group.voters().find(|one| Some(one.node) == group.leader);
    &leader.expect("a leader").server
}

/// The zone of each leader, that of the controllers first.
fn zones(model: &Model) -> String {
    let all = model.cluster.groups.values();
    all.map(|group| leader(group).zone.as_str()).collect()
}

/// The groups whose leaders were moved for this reason, in order.
fn moved(model: &Model, reason: Reason) -> Vec<GroupId> {
    let all = model.log.iter().filter(|one| one.reason == reason);
    all.map(|one| one.group).collect()
}

/// The voter in the zone "a" takes over, without a decision.
fn step_aside(model: &mut Model, id: GroupId) {
    let group = model.group(id);
    group.leader = Some(group.members[0].node);
}

#[test]
fn each_leader_moves_once_and_that_of_the_controllers_last() {
    let mut model = preferring(4);
    model.run(10 * MINUTE);
    assert_eq!(zones(&model), "bbbbb");
    assert_eq!(moved(&model, Reason::Preferred), [1, 2, 3, 4, CONTROLLERS]);
    assert_eq!(model.log.len(), 5);
}

#[test]
fn leaders_spread_while_the_zone_is_down_and_return_a_minute_after_it() {
    let mut model = settled(3);
    (0..=3).for_each(|id| model.kill(id, IN_B));
    model.run(MINUTE);
    assert_eq!(zones(&model), "ccaa");
    model.log.clear();
    model.revive();
    model.run(MINUTE - 4);
    assert_eq!(model.log, []);
    model.run(MINUTE);
    assert_eq!((zones(&model).as_str(), model.log.len()), ("bbbb", 4));
}

#[test]
fn leaders_spread_again_without_a_preference() {
    let mut model = settled(2);
    model.record.preferred_zone = None;
    model.run(MINUTE);
    assert_eq!(zones(&model), "acb");
}

#[test]
fn leaders_spread_over_the_machines_of_the_zone() {
    let mut model = preferring(5);
    for group in model.cluster.groups.values_mut() {
        group.members[2].server.zone = "b".into();
    }
    let on = |model: &Model, machine: &str| {
        let leaders = model.cluster.groups.values().map(leader);
        leaders.filter(|one| one.machine == machine).count()
    };
    model.run(2 * MINUTE);
    assert_eq!((on(&model, "b"), on(&model, "c")), (3, 3));
    assert_eq!(model.log.len(), 6);

    (0..=5).for_each(|id| model.kill(id, 2));
    model.run(3 * MINUTE);
    assert_eq!(zones(&model), "abbbbb");
    model.revive();
    model.run(2 * MINUTE);
    assert_eq!((on(&model, "b"), on(&model, "c")), (3, 3));
}

#[test]
fn a_member_that_is_sick_short_of_space_or_restarting_gets_no_leader() {
    let mut model = preferring(4);
    let [sick, short] = [1, 2].map(|id| model.voter(id, IN_B).disk);
    model.cluster.sick.insert(sick, "is slow");
    model.cluster.short.insert(short);
    for _ in 0..10 {
        model.kill(3, IN_B);
        model.run(1);
        model.revive();
        model.run(MINUTE / 2);
    }
    assert_eq!(moved(&model, Reason::Preferred), [4]);
    assert!(!zones(&model)[1..4].contains('b'));
}

#[test]
fn a_member_that_keeps_stepping_aside_is_asked_less_and_less_often() {
    let mut model = settled(1);
    for _ in 0..40 * 30 {
        step_aside(&mut model, 1);
        model.run(1);
    }
    let minutes = |pair: &[Decision]| (pair[1].at - pair[0].at).as_secs() / 60;
    assert_eq!(
        Vec::from_iter(model.log.windows(2).map(minutes)),
        [2, 4, 8, 16]
    );
    model.run(16 * MINUTE);
    assert_eq!(zones(&model), "bb");
}

#[test]
fn a_drain_comes_before_the_zone() {
    let mut model = settled(2);
    let end = model.cluster.now + 5 * MINUTE * INTERVAL;
    model.record.drains.insert("b".into(), Drain::Until(end));
    model.run(5 * MINUTE - 1);
    assert!(!zones(&model).contains('b'));
    assert_eq!(moved(&model, Reason::Drained), [CONTROLLERS, 1, 2]);
    assert_eq!(moved(&model, Reason::Preferred), [0; 0]);
    model.run(MINUTE);
    assert_eq!(zones(&model), "bbb");
}

#[test]
fn no_leader_moves_during_an_upgrade_or_a_snapshot() {
    let mut model = preferring(2);
    model.cluster.builds_differ = true;
    model.run(MINUTE);
    assert_eq!(model.log, []);
    model.cluster.builds_differ = false;
    model.group(1).is_busy = true;
    model.run(MINUTE);
    assert_eq!(zones(&model), "bab");
}
