//! Every short schedule of faults. The model checks each step, and the cluster must then heal.

use crate::model::{MINUTE, Model, ZONES};
use ctrler_planner::*;

const FAULTS: usize = 3;
/// Surveys after a fault: too few for a repair to begin, and enough for one to be under way.
const PAUSES: [u32; 2] = [1, 6];

type Fault = (&'static str, fn(&mut Model));

const ALL: &[Fault] = &[
    ("a member dies", |model| model.kill(1, 0)),
    ("another one dies", |model| model.kill(1, 1)),
    ("a controller dies", |model| model.kill(CONTROLLERS, 0)),
    ("a member is emptied", |model| model.empty(1, 2)),
    ("the learners die", Model::kill_copies),
    ("all start again", Model::revive),
    ("another controller leads", |model| {
        model.watch = Watch::default()
    }),
    ("a machine is drained", |model| {
        model
            .record
            .drains
            .insert(model.voter(1, 0).machine, Drain::ForGood);
    }),
    ("requests are held, or arrive", |model| {
        match model.late.take() {
            Some(late) => late
                .into_iter()
                .for_each(|(id, request)| model.carry_out(id, request)),
            None => model.late = Some(Vec::new()),
        }
    }),
];

/// Ends all faults, except that the first one of the dead stays so.
fn heal(mut model: Model, schedule: &[(&str, u32)]) {
    let dead = model
        .down
        .first()
        .copied()
        .filter(|_| model.emptied.is_empty());
    model.revive();
    model.down.extend(dead);
    for (id, request) in model.late.take().unwrap_or_default() {
        model.carry_out(id, request);
    }
    let is_well = |model: &Model| {
        let mut members = model
            .cluster
            .groups
            .values()
            .flat_map(|group| &group.members);
        (0..=1).all(|id| model.is_whole(id))
            && model.record.copies().is_empty()
            && members.all(|one| !model.record.drains.contains_key(&one.server.machine))
    };
    // Two of three disks are lost for good: that needs `kvctl recover`.
    let has_lost = |id: GroupId| {
        let voters = model.cluster.groups[&id].voters();
        voters
            .filter(|one| model.down.contains(&one.server.disk))
            .count()
            > 1
    };
    if (0..=1).any(has_lost) {
        return;
    }
    for surveys in 0.. {
        if is_well(&model) {
            break;
        }
        assert!(
            surveys < 4 * MINUTE,
            "{schedule:?}: {:?}, {:#?}",
            model.waits,
            model.log
        );
        if surveys % MINUTE == MINUTE - 1 {
            model.skip_an_hour();
            model.record.unconfirmed = 0;
        }
        model.run(1);
    }
    let decisions = model.log.len();
    model.run(6);
    assert_eq!(model.log[decisions..], [], "{schedule:?}");
}

fn explore(model: &Model, schedule: &mut Vec<(&str, u32)>) -> usize {
    if schedule.len() == FAULTS {
        heal(model.clone(), schedule);
        return 1;
    }
    let mut count = 0;
    for ((name, fault), pause) in ALL
        .iter()
        .flat_map(|fault| PAUSES.map(|pause| (fault, pause)))
    {
        let mut next = model.clone();
        fault(&mut next);
        next.run(pause);
        schedule.push((name, pause));
        count += explore(&next, schedule);
        schedule.pop();
    }
    count
}

#[test]
fn no_schedule_of_three_faults_does_harm_and_each_heals() {
    let model = Model::new(1, &ZONES.repeat(3), &["a", "a", "b"]);
    assert_eq!(explore(&model, &mut Vec::new()), 5832);
}

/// The admission of a spare that was given up finds the membership that it has seen.
#[test]
fn a_learner_that_is_admitted_after_it_was_abandoned_is_removed() {
    let mut model = Model::new(1, &["a", "a"], &[]);
    model.late = Some(Vec::new());
    model.kill(1, 0);
    model.run(5);
    model.kill_copies();
    model.run(5);
    let (id, first) = model.late.take().expect("they are held").remove(0);
    let down = std::mem::take(&mut model.down);
    model.carry_out(id, first);
    assert_eq!(model.group(1).members.len(), 4);
    model.down = down;
    model.run(10);
    assert!(model.is_whole(1));
}
