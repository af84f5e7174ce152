//! The decisions about wrong lists and strangers, which the search does not judge.

use crate::rules::address;
use kv_supervisor::founding::{Answer, Decision, Founder, Obstacle, Stage, decide};

/// Empty machines, each with the list of all.
fn empty(count: usize) -> Vec<Answer> {
    let answer = |at: usize| Answer {
        machine: at as u128,
        start: at as u64,
        list: (0..count).map(address).collect(),
        stage: Stage::Empty,
        bootstrapped: None,
    };
    (0..count).map(answer).collect()
}

fn member(cluster: u128) -> Stage {
    Stage::Member {
        cluster,
        founders: Vec::new(),
        has_peers: true,
    }
}

fn first_decides(machines: &[Answer]) -> Decision {
    let heard = (0..).map(address).zip(machines.iter().cloned());
    decide(&machines[0], &heard.collect())
}

#[test]
fn founders_need_one_list_of_three_different_machines() {
    let waits = |machines: &[Answer], why| assert_eq!(first_decides(machines), Decision::Wait(why));
    waits(&empty(2), Obstacle::ShortList);

    let mut machines = empty(3);
    machines[2].list.reverse();
    let list = machines[2].list.clone();
    waits(&machines, Obstacle::OtherList(address(2), list));

    machines[2] = machines[1].clone();
    waits(&machines, Obstacle::SameMachine(address(1), address(2)));
}

#[test]
fn an_empty_machine_that_hears_two_clusters_joins_neither() {
    let mut machines = empty(3);
    (machines[1].stage, machines[2].stage) = (member(7), member(8));
    let both = Obstacle::TwoClusters([(address(1), 7), (address(2), 8)]);
    assert_eq!(first_decides(&machines), Decision::Wait(both));
}

#[test]
fn a_directory_that_has_had_peers_needs_a_list() {
    let founder = |at: usize| Founder {
        address: address(at),
        machine: at as u128,
    };
    let founders = Vec::from_iter((0..3).map(founder));
    let checked = Stage::Checked {
        cluster: 7,
        founders: founders.clone(),
        is_complete: true,
    };
    for stage in [Stage::Founding(founders), checked, member(7)] {
        let mut machines = empty(1);
        (machines[0].stage, machines[0].list) = (stage, Vec::new());
        let exit = Decision::Exit(Obstacle::NeedsList);
        assert_eq!(first_decides(&machines), exit);
    }
}
