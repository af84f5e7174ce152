//! Schedules that earlier implementations got wrong. `sim-tests` can put those bugs back, by the
//! numbers that are named here.

use super::steps::{ack, fill, get, key, open, put, run, state, two_groups};
use super::world::Msg;
use bytes::Bytes;
use kv_machine::KvMachine;
use kv_machine::chunk::CHUNK_BYTES;
use kv_machine::command::{Ack, Command};
use kv_machine::member_shared::MemberShared;
use kv_machine::plan;
use kv_wire::api::{Response, ShardState};
use raft::Machine;
use raft::session::Seq;
use raft::store::Rows;
use std::sync::Arc;

/// Bug W03: a release without the number of its configuration deletes a shard that has come back.
#[test]
fn a_late_release_does_not_touch_a_shard_that_came_back() {
    let mut world = two_groups(&[Some(1)]);
    fill(&mut world, 1, 0, 1, &[Bytes::from_static(b"value")]);
    for owner in [2, 1] {
        world.configure(&[Some(owner)], &[1, 2]);
        world.finish();
    }
    assert_eq!(state(&world, 1, 0), ShardState::Serving);

    // The commands of the earlier moves are repeated.
    let late = [
        Command::Release { shard: 0, num: 2 },
        Command::Freeze { shard: 0, num: 2 },
        Command::Sweep {
            shard: 0,
            incarnation: 1,
        },
        Command::Sweep {
            shard: 0,
            incarnation: 3,
        },
    ];
    for command in &late {
        assert!(
            matches!(ack(&mut world, 1, command), Ack::Refused(_)),
            "{command:?}"
        );
    }

    // The shard leaves again, so even its state is the one that the late commands expect.
    world.configure(&[Some(2)], &[1, 2]);
    run(&mut world, &[1], 2);
    assert_eq!(state(&world, 1, 0), ShardState::Leaving);
    for command in &late {
        assert!(
            matches!(ack(&mut world, 1, command), Ack::Refused(_)),
            "{command:?}"
        );
    }

    // With the right number, a release is refused until the new owner has asked for the shard.
    assert!(matches!(
        ack(&mut world, 1, &Command::Release { shard: 0, num: 4 }),
        Ack::Refused(_)
    ));
    assert_eq!(
        get(&mut world, 1, 0, key(0, 1, 0)),
        Response::Value(Some(Bytes::from_static(b"value")))
    );

    world.finish();
    assert_eq!(
        get(&mut world, 2, 0, key(0, 1, 0)),
        Response::Value(Some(Bytes::from_static(b"value")))
    );
}

/// Rows that arrive twice, or during a later move, change nothing.
#[test]
fn rows_are_installed_only_at_the_cursor_of_their_configuration() {
    let mut world = two_groups(&[Some(1)]);
    let old = Bytes::from(vec![7; 2 * CHUNK_BYTES]);
    fill(&mut world, 1, 0, 1, &[old]);
    world.configure(&[Some(2)], &[1, 2]);

    // After each step of the move, all installs so far are repeated.
    let mut installs = Vec::new();
    for _ in 0..40 {
        for msg in std::mem::take(&mut world.flying) {
            if let Msg::Command(2, install @ Command::Install { .. }) = &msg {
                installs.push(install.clone());
            }
            world.deliver(msg);
            for install in &installs {
                assert!(matches!(ack(&mut world, 2, install), Ack::Refused(_)));
            }
        }
        world.run_tasks(&[1, 2]);
    }
    assert!(installs.len() >= 3, "the shard takes several chunks");
    world.finish();

    // A new value replaces the one that was installed.
    let session = open(&mut world, 2, 0);
    let seq = Seq {
        session,
        seq: 1,
        acked: 0,
    };
    world
        .group(2)
        .serve(put(0, seq, key(0, 1, 0), Bytes::from_static(b"new")), 1);

    // The installs are repeated while group 2 serves the shard, after it was handed off, and after
    // it came back.
    for owner in [None, Some(1), Some(2)] {
        for install in &installs {
            assert!(matches!(ack(&mut world, 2, install), Ack::Refused(_)));
        }
        if let Some(owner) = owner {
            world.configure(&[Some(owner)], &[1, 2]);
            world.finish();
        }
    }
    assert_eq!(
        get(&mut world, 2, 0, key(0, 1, 0)),
        Response::Value(Some(Bytes::from_static(b"new")))
    );
}

/// Bug W04: the list of copies to delete is missing in snapshots. They are never deleted, and the
/// members diverge.
#[test]
fn pending_deletions_survive_snapshots_and_restarts() {
    let mut world = two_groups(&[Some(1)]);
    let values = vec![Bytes::from(vec![7; 100]); 50];
    fill(&mut world, 1, 0, 1, &values);
    world.configure(&[Some(2)], &[1, 2]);

    // The whole move, without the deletion of the old copy.
    let mut iterations = 0;
    while world.groups[&1].pending_work().dead.is_empty() {
        iterations += 1;
        assert!(iterations < 500, "never released: {:#?}", world.events);
        world.deliver_all();
        for id in [1, 2] {
            for task in world.tasks(id) {
                if !matches!(task, plan::MigrationTask::Sweep { .. }) {
                    world.task(id, &task);
                }
            }
        }
    }

    // One member installs a snapshot, which consists only of rows. The other restarts.
    let mut rows = Rows::in_memory();
    for (key, value) in world.groups[&1].members[0]
        .rows
        .range(&[], &[], usize::MAX, usize::MAX)
        .unwrap()
    {
        rows.put(&key, &value).unwrap();
    }
    let group = world.group(1);
    group.members[1].machine = KvMachine::new(1, Arc::new(MemberShared::default()));
    group.members[1].machine.load(&rows).unwrap();
    group.members[1].rows = rows;
    group.members[1].applied = group.log.len();
    group.restart(0);
    assert_eq!(group.pending_work().dead, vec![(0, 1)]);
    assert!(group.page().sweeping >= 5000);

    // Both members delete the copy.
    world.finish();
    let group = world.group(1);
    group.catch_up(1);
    assert_eq!(
        group.members[0].rows.digest(),
        group.members[1].rows.digest()
    );
    assert_eq!(group.page().sweeping, 0);
    assert_eq!(world.stray_rows(1), 0);
}

/// Bug W10: no shard of a configuration is served until all have arrived.
#[test]
fn a_shard_that_has_arrived_serves_while_others_are_on_their_way() {
    let mut world = two_groups(&[Some(1), Some(3), Some(2)]);
    fill(&mut world, 1, 0, 3, &[Bytes::from_static(b"value")]);
    let mine = fill(&mut world, 2, 2, 3, &[Bytes::from_static(b"mine")]);
    world.group(3).down = true;
    world.configure(&[Some(2), Some(2), Some(2)], &[1, 2, 3]);
    run(&mut world, &[1, 2], 20);
    assert_eq!(state(&world, 2, 0), ShardState::Serving);
    assert_eq!(state(&world, 2, 1), ShardState::Arriving);
    assert_eq!(
        get(&mut world, 2, 0, key(0, 3, 0)),
        Response::Value(Some(Bytes::from_static(b"value")))
    );

    // The refusal of the one that is still arriving names its old owner.
    assert_eq!(
        get(&mut world, 2, 1, key(1, 3, 0)),
        Response::WrongGroup {
            config: 2,
            owner: Some(3)
        }
    );

    // The shard that does not move is served throughout.
    let seq = Seq {
        session: mine,
        seq: 2,
        acked: 1,
    };
    let response = world
        .group(2)
        .serve(put(2, seq, key(2, 3, 5), Bytes::new()), 1);
    assert!(matches!(response, Response::Written(_)));
}

/// The old owner serves a shard until the new owner has entered the configuration and asks for it.
/// Otherwise a third, dead group that delays the new owner would make a healthy shard unavailable.
#[test]
fn a_shard_is_served_until_its_new_owner_asks_for_it() {
    let mut world = two_groups(&[Some(1), Some(3)]);
    let session = fill(&mut world, 1, 0, 2, &[Bytes::from_static(b"value")]);
    world.group(3).down = true;

    // Group 2 waits for shard 1 of a dead group, and cannot enter the next configuration.
    world.configure(&[Some(1), Some(2)], &[1, 2, 3]);
    run(&mut world, &[1, 2], 20);
    world.configure(&[Some(2), Some(2)], &[1, 2, 3]);
    run(&mut world, &[1, 2], 20);
    assert_eq!(world.groups[&1].pending_work().config, 3);
    assert_eq!(world.groups[&2].pending_work().config, 2);
    assert_eq!(state(&world, 1, 0), ShardState::Leaving);
    let seq = Seq {
        session,
        seq: 2,
        acked: 1,
    };
    let response = world
        .group(1)
        .serve(put(0, seq, key(0, 2, 1), Bytes::from_static(b"late")), 1);
    assert!(matches!(response, Response::Written(_)), "{response:?}");

    // The dead group returns. The late write has moved with the shard.
    world.group(3).down = false;
    world.finish();
    assert_eq!(
        get(&mut world, 2, 0, key(0, 2, 1)),
        Response::Value(Some(Bytes::from_static(b"late")))
    );
}

/// Bug W11: the table of duplicates never shrinks, and is copied with every shard.
#[test]
fn replies_that_were_acknowledged_are_deleted_and_do_not_move() {
    let mut world = two_groups(&[Some(1)]);
    let session = open(&mut world, 1, 0);
    let before = world.groups[&1].members[0].rows.len();
    for n in 1..=2000 {
        let seq = Seq {
            session,
            seq: n,
            acked: n - 1,
        };
        world
            .group(1)
            .serve(put(0, seq, key(0, 1, 0), Bytes::from_static(b"value")), 1);
    }
    let after = world.groups[&1].members[0].rows.len();
    assert!(after <= before + 3, "{before} rows became {after}");

    world.configure(&[Some(2)], &[1, 2]);
    world.finish();
    let there = world.groups[&2].members[0].rows.len();
    assert!(there <= after + 3, "{after} rows became {there}");

    // The last reply has moved with the shard: the repeated write gets it, and is not executed.
    let seq = Seq {
        session,
        seq: 2000,
        acked: 1999,
    };
    let response = world
        .group(2)
        .serve(put(0, seq, key(0, 1, 0), Bytes::from_static(b"again")), 1);
    assert!(matches!(response, Response::Written(_)), "{response:?}");
    assert_eq!(
        get(&mut world, 2, 0, key(0, 1, 0)),
        Response::Value(Some(Bytes::from_static(b"value")))
    );
}
