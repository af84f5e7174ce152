//! Messages of an earlier move that arrive during a later one of the same shard.

use super::steps::{ack, fill, get, key, run, state, two_groups};
use bytes::Bytes;
use kv_machine::command::{Ack, Command};
use kv_machine::query::Query;
use kv_wire::api::{Response, ShardState};

/// A shard moves from A to B, back, and to B again. The release of the first move arrives when the
/// shard is frozen for the last one, and B has not committed it yet. Only the number of the
/// configuration shows that the release is old.
#[test]
fn a_late_release_does_not_touch_a_shard_that_leaves_again_and_is_frozen() {
    let mut world = two_groups(&[Some(1)]);
    fill(&mut world, 1, 0, 1, &[Bytes::from_static(b"value")]);
    for owner in [2, 1] {
        world.configure(&[Some(owner)], &[1, 2]);
        world.finish();
    }

    // The last move, up to the freeze.
    world.configure(&[Some(2)], &[1, 2]);
    run(&mut world, &[1], 2);
    let freeze = Command::Freeze { shard: 0, num: 4 };
    assert_eq!(ack(&mut world, 1, &freeze), Ack::Done);
    let late = Command::Release { shard: 0, num: 2 };
    assert!(matches!(ack(&mut world, 1, &late), Ack::Refused(_)));

    // B's notification about the first move finds no shard that it could be about.
    let uid = world.group(2).pending_work().uid.expect("bootstrapped");
    let leaving = |num| Query::Leaving {
        shards: vec![0],
        num,
        to: (2, uid),
    };
    assert_eq!(world.group(1).ask::<Vec<u32>>(&leaving(2)), [] as [u32; 0]);
    assert_eq!(world.group(1).ask::<Vec<u32>>(&leaving(4)), [0]);
    assert_eq!(state(&world, 1, 0), ShardState::Leaving);

    // The move completes without loss.
    world.finish();
    assert_eq!(
        get(&mut world, 2, 0, key(0, 1, 0)),
        Response::Value(Some(Bytes::from_static(b"value")))
    );
}
