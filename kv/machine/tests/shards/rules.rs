//! The rules of migrations, with a schedule for each.

use super::client::Client;
use super::steps::{ack, fill, get, key, open, put, run, state, two_groups};
use super::world::{Msg, World};
use bytes::Bytes;
use kv_machine::command::{Ack, Command, Enter, Skip};
use kv_machine::plan::{self, Step};
use kv_machine::query::{PullReply, Query};
use kv_machine::state::Cursor;
use kv_machine::wire::moves::{GroupRef, MoveCall, MoveReply, MoveRequest};
use kv_wire::api::{Response, ShardState};
use raft::session::Seq;
use world::rng::Rng;

/// A group enters configurations in their order, and only when all migrations are complete.
#[test]
fn configurations_are_entered_one_by_one_and_settled() {
    let mut world = two_groups(&[Some(1)]);
    world.configure(&[Some(2)], &[1, 2]);
    world.configure(&[Some(1)], &[1, 2]);

    // Neither the one after the next is entered, nor the present one again.
    let enter = |world: &World, num: usize| Command::Enter(Enter::new(&world.configs[num]));
    let skip = enter(&world, 3);
    assert!(matches!(ack(&mut world, 1, &skip), Ack::Refused(_)));
    let again = enter(&world, 1);
    assert!(matches!(ack(&mut world, 1, &again), Ack::Refused(_)));

    // The next one is entered. The one after it has to wait, because shard 0 is leaving.
    let next = enter(&world, 2);
    assert_eq!(ack(&mut world, 1, &next), Ack::Done);
    assert!(
        matches!(ack(&mut world, 1, &skip), Ack::Refused(_)),
        "shard 0 is leaving"
    );
    world.finish();
    assert_eq!(state(&world, 1, 0), ShardState::Serving);
}

/// A group may skip configurations that change nothing for it. It refuses to do so from another
/// configuration than the command names, while migrations are pending, and if the last one gives it
/// other shards than it has.
#[test]
fn what_changes_nothing_for_a_group_is_skipped() {
    let (one, two, three) = (Some(1), Some(2), Some(3));
    let mut world = two_groups(&[one, two]);
    world.configure(&[one, three], &[1, 2, 3]);
    world.configure(&[one, two], &[1, 2, 3]);
    world.configure(&[two, one], &[1, 2, 3]);
    world.configure(&[two, three], &[1, 2, 3]);
    world.configure(&[two, one], &[1, 2, 3]);

    // From or to a wrong configuration.
    let skip = |world: &World, from, to: usize| Command::Skip(Skip::new(from, &world.configs[to]));
    for (from, to) in [(2, 3), (0, 3), (1, 1), (1, 0)] {
        let stray = skip(&world, from, to);
        assert!(
            matches!(ack(&mut world, 1, &stray), Ack::Refused(_)),
            "{from} to {to}"
        );
    }

    // To one in which the group has lost or got a shard.
    let (lost, got) = (skip(&world, 1, 4), skip(&world, 1, 5));
    assert!(matches!(ack(&mut world, 1, &lost), Ack::Refused(_)));
    assert!(matches!(ack(&mut world, 1, &got), Ack::Refused(_)));

    // Configurations 2 and 3 change nothing for group 1.
    let past = skip(&world, 1, 3);
    assert_eq!(ack(&mut world, 1, &past), Ack::Done);
    assert_eq!(world.groups[&1].pending_work().config, 3);
    assert!(matches!(ack(&mut world, 1, &past), Ack::Refused(_)), "late");
    let next = Command::Enter(Enter::new(&world.configs[4]));
    assert_eq!(ack(&mut world, 1, &next), Ack::Done);

    // Shard 0 is leaving to group 2, and shard 1 is arriving from it.
    let pending = skip(&world, 4, 6);
    assert!(matches!(ack(&mut world, 1, &pending), Ack::Refused(_)));
    world.finish();
    assert_eq!(state(&world, 2, 0), ShardState::Serving);
    assert_eq!(state(&world, 1, 1), ShardState::Serving);
}

/// The new owner of a shard leaves the cluster and is shut down before the old owner learns that
/// the shard has arrived. The controllers' record of the new owner proves it.
#[test]
fn the_record_of_a_group_that_is_gone_releases_the_old_copy() {
    let mut world = two_groups(&[Some(1)]);
    fill(&mut world, 1, 0, 1, &[Bytes::from_static(b"value")]);
    world.configure(&[Some(2)], &[1, 2]);
    world.configure(&[Some(3)], &[1, 3]);

    // All messages are lost from which group 1 could learn that its shard has arrived.
    for _ in 0..60 {
        for msg in std::mem::take(&mut world.flying) {
            let lost = match &msg {
                Msg::Command(1, Command::Release { .. }) => true,
                Msg::MoveReply(ask, _) => ask.from.group == 1,
                Msg::MoveCall(ask) => {
                    ask.to.group == 1 && matches!(ask.request, MoveRequest::Arrived { .. })
                }
                _ => false,
            };
            if !lost {
                world.deliver(msg);
            }
        }
        world.run_tasks(&[1, 2, 3]);
    }
    assert_eq!(state(&world, 3, 0), ShardState::Serving);
    assert_eq!(state(&world, 1, 0), ShardState::Leaving);

    // Group 2 cannot be asked any more.
    assert!(world.may_shut_down(2));
    world.group(2).down = true;
    world.finish();
    assert_eq!(state(&world, 1, 0), ShardState::Absent);
    assert_eq!(
        get(&mut world, 3, 0, key(0, 1, 0)),
        Response::Value(Some(Bytes::from_static(b"value")))
    );
}

/// When the last group leaves, it keeps its shards without serving them, and must not be shut down.
#[test]
fn shards_without_an_owner_are_held() {
    let mut world = two_groups(&[Some(1), Some(1)]);
    let session = fill(&mut world, 1, 0, 2, &[Bytes::from_static(b"value")]);

    // No group is left. Shard 0 is neither read nor written.
    world.configure(&[None, None], &[]);
    world.finish();
    assert_eq!(state(&world, 1, 0), ShardState::Held);
    let refused = Response::WrongGroup {
        config: 2,
        owner: None,
    };
    assert_eq!(get(&mut world, 1, 0, key(0, 2, 0)), refused);
    let seq = Seq {
        session,
        seq: 2,
        acked: 1,
    };
    assert_eq!(
        world
            .group(1)
            .serve(put(0, seq, key(0, 2, 0), Bytes::new()), 1),
        refused
    );
    assert!(!world.may_shut_down(1), "it holds shards");

    // The group still enters configurations, and a new owner gets the shard with its data.
    world.configure(&[None, None], &[2]);
    world.finish();
    world.configure(&[Some(1), Some(2)], &[1, 2]);
    world.finish();
    assert_eq!(state(&world, 1, 0), ShardState::Serving);
    assert_eq!(state(&world, 2, 1), ShardState::Serving);
    assert_eq!(
        get(&mut world, 1, 0, key(0, 2, 0)),
        Response::Value(Some(Bytes::from_static(b"value")))
    );

    // When it has handed off both, it may be shut down.
    world.configure(&[Some(2), Some(2)], &[2]);
    world.finish();
    assert!(world.may_shut_down(1));
}

/// A group answers only requests that name its bootstrap id, and hands a shard off only to the
/// group that the controllers have recorded.
#[test]
fn a_reused_group_number_gets_nothing() {
    let mut world = two_groups(&[Some(1)]);
    fill(&mut world, 1, 0, 1, &[Bytes::from_static(b"value")]);
    world.configure(&[Some(2)], &[1, 2]);
    run(&mut world, &[1], 3);
    let uid = |id: u64| u128::from(id) << 64;
    let pull = |from: u128, to: u128| MoveCall {
        from: GroupRef {
            group: 2,
            uid: from,
        },
        to: GroupRef { group: 1, uid: to },
        num: 2,
        request: MoveRequest::Pull {
            shard: 0,
            from: Cursor::default(),
        },
    };
    let me = Some(GroupRef {
        group: 1,
        uid: uid(1),
    });

    // A request for another group with this number, and one before this group is bootstrapped.
    let judged = plan::judge(&pull(uid(2), 77), me);
    assert!(
        matches!(judged, Step::MoveReply(MoveReply::Refused(_))),
        "{judged:?}"
    );
    assert!(matches!(
        plan::judge(&pull(uid(2), uid(1)), None),
        Step::MoveReply(MoveReply::Refused(_))
    ));

    // A request from another group with the number of the new owner, and one from the new owner.
    let Step::Query(query) = plan::judge(&pull(78, uid(1)), me) else {
        panic!("it names this group")
    };
    assert_eq!(
        world.groups[&1].ask::<PullReply>(&query),
        PullReply::Foreign
    );
    let Step::Query(query) = plan::judge(&pull(uid(2), uid(1)), me) else {
        panic!("it names this group")
    };
    assert_eq!(world.groups[&1].ask::<PullReply>(&query), PullReply::Freeze);
}

/// Chunks have a bounded size whatever the values are, and arrive without loss.
#[test]
fn the_longest_values_are_sent_in_bounded_chunks() {
    let mut world = two_groups(&[Some(1)]);
    let mut rng = Rng::new(5);
    let long: Vec<u8> = (0..8 << 20).map(|_| rng.next_u64() as u8).collect();
    let mut values = vec![
        Bytes::from(long),
        Bytes::new(),
        Bytes::from(vec![1; 240 << 10]),
    ];
    values.extend((0..1500).map(|n| Bytes::from(vec![n as u8; 300])));
    fill(&mut world, 1, 0, 1, &values);
    world.configure(&[Some(2)], &[1, 2]);
    let mut largest = 0;
    world.finish_with(&[1, 2], |world| {
        for msg in std::mem::take(&mut world.flying) {
            if let Msg::MoveReply(_, answer) = &msg {
                largest = largest.max(answer.to_bytes().len());
            }
            world.deliver(msg);
        }
    });
    assert!(largest <= 256 << 10, "a chunk of {largest} bytes");
    assert!(
        largest > 200 << 10,
        "chunks are wastefully small: {largest}"
    );

    for (n, value) in values.iter().enumerate() {
        let found = get(&mut world, 2, 0, key(0, 1, n));
        assert!(
            found == Response::Value(Some(value.clone())),
            "value {n} differs"
        );
    }
    let page = world.groups[&2].page();
    assert_eq!(page.shards[0].keys, values.len() as u64);
    let bytes: usize = values
        .iter()
        .enumerate()
        .map(|(n, v)| v.len() + key(0, 1, n).len())
        .sum();
    assert_eq!(page.shards[0].bytes, bytes as u64);
    assert_eq!(world.stray_rows(1), 0);
}

/// Each command deletes few rows, so that others need not wait long.
#[test]
fn a_sweep_deletes_a_bounded_number_of_rows() {
    let mut world = two_groups(&[Some(1)]);
    fill(&mut world, 1, 0, 1, &vec![Bytes::from_static(b"v"); 2500]);
    world.configure(&[Some(2)], &[1, 2]);
    let mut sweeps = 0;
    world.finish_with(&[1, 2], |world| {
        for msg in std::mem::take(&mut world.flying) {
            let sweep = matches!(&msg, Msg::Command(1, Command::Sweep { .. }));
            let before = world.groups[&1].members[0].rows.len();
            world.deliver(msg);
            let after = world.groups[&1].members[0].rows.len();
            if sweep {
                sweeps += 1;
                assert!(
                    before - after <= 1000,
                    "{} rows in one step",
                    before - after
                );
            }
        }
    });
    assert!(sweeps >= 4, "{sweeps}");
    assert_eq!(world.stray_rows(1), 0);
}

/// A frozen shard refuses reads and writes and names the new owner. A refused write does not use up
/// its number, so the client can send it there.
#[test]
fn a_frozen_shard_refuses_reads_and_writes_and_uses_up_no_number() {
    let mut world = two_groups(&[Some(1)]);
    let mut client = Client::new(0, 0, 1, 0);
    client.session = Some(open(&mut world, 1, 0));
    world.configure(&[Some(2)], &[1, 2]);
    run(&mut world, &[1], 3);
    assert_eq!(
        ack(&mut world, 1, &Command::Freeze { shard: 0, num: 2 }),
        Ack::Done
    );
    let refused = Response::WrongGroup {
        config: 2,
        owner: Some(2),
    };
    let seq = Seq {
        session: 1,
        seq: 1,
        acked: 0,
    };
    let write = put(0, seq, key(0, 1, 0), Bytes::from_static(b"value"));
    assert_eq!(world.group(1).serve(write.clone(), 1), refused);
    assert_eq!(get(&mut world, 1, 0, key(0, 1, 0)), refused);

    // The new owner accepts the same write.
    world.finish();
    assert!(matches!(
        world.group(2).serve(write, 1),
        Response::Written(_)
    ));
    let query = Query::Installed {
        shards: vec![0],
        num: 2,
    };
    assert_eq!(world.groups[&2].ask::<Vec<u32>>(&query), vec![0]);
}

/// Shards that a dead group should hand off do not delay those of other groups, however many they
/// are.
#[test]
fn shards_of_a_dead_group_delay_no_others() {
    let mut owners = vec![Some(3); 2 * plan::PULLS];
    owners.push(Some(1));
    let mut world = two_groups(&owners);
    let last = owners.len() as u32 - 1;
    world.group(3).down = true;
    world.configure(&vec![Some(2); owners.len()], &[1, 2, 3]);
    run(&mut world, &[1, 2], 20);
    assert_eq!(state(&world, 2, 0), ShardState::Arriving);
    assert_eq!(state(&world, 2, last), ShardState::Serving);
    assert_eq!(state(&world, 1, last), ShardState::Absent);
}
