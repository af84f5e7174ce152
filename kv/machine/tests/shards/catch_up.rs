//! A group continues from a member that lacks the end of the log: it has settled more than the
//! member knows.

use super::steps::{ack, fill, get, key, run, state, two_groups};
use super::world::World;
use bytes::Bytes;
use kv_machine::command::{Ack, Command};
use kv_machine::plan;
use kv_machine::state::Cursor;
use kv_machine::wire::moves::MoveRequest;
use kv_wire::api::{Response, ShardState};

/// The shard is at its new owner, which will not ask for it again. The member catches up only when
/// it has given its copy up, too.
#[test]
fn a_shard_that_was_given_away_is_frozen_without_a_request() {
    let mut world = two_groups(&[Some(1)]);
    fill(&mut world, 1, 0, 1, &[Bytes::from_static(b"value")]);
    let newest = 2;
    let missing = |world: &World| plan::missing(&world.groups[&1].pending_work(), newest);
    assert_eq!(missing(&world), Some(vec![]), "not in the configuration");
    world.configure(&[Some(2)], &[1, 2]);
    run(&mut world, &[1], 2);
    let freeze = Command::Freeze { shard: 0, num: 2 };
    assert_eq!(missing(&world), Some(vec![freeze.clone()]), "served here");
    assert_eq!(ack(&mut world, 1, &freeze), Ack::Done);
    assert_eq!(missing(&world), Some(vec![]), "not released");
    let release = Command::Release { shard: 0, num: 2 };
    assert_eq!(ack(&mut world, 1, &release), Ack::Done);
    assert_eq!(missing(&world), None);
}

/// The old owner has given up a shard that had arrived. Nobody has its rows.
#[test]
fn a_shard_that_is_lost_starts_empty() {
    let mut world = two_groups(&[Some(1)]);
    fill(&mut world, 1, 0, 1, &[Bytes::from_static(b"value")]);
    world.configure(&[Some(2)], &[1, 2]);
    run(&mut world, &[2], 2);
    let pull = MoveRequest::Pull {
        shard: 0,
        from: Cursor::default(),
    };
    let install = plan::answered(&pull, 2, plan::lost()).remove(0);
    assert_eq!(ack(&mut world, 2, &install), Ack::Done);
    assert_eq!(state(&world, 2, 0), ShardState::Serving);
    assert_eq!(get(&mut world, 2, 0, key(0, 1, 0)), Response::Value(None));
}
