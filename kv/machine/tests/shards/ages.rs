//! A session keeps its idle time when its shard moves, although the log times of groups are
//! unrelated.

use super::steps::{fill, get, key, put, state, two_groups};
use super::world::World;
use bytes::Bytes;
use kv_machine::command::Command;
use kv_wire::api::{Request, Response, ShardState};
use raft::session::{Refusal, Seq};

const MINUTE: u64 = 60_000;

/// Advances the log time of a group with a command that changes nothing.
fn pass(world: &mut World, group: u64, minutes: u64) {
    let (shard, incarnation) = (77, 0);
    world
        .group(group)
        .commit(&Command::Sweep { shard, incarnation }, minutes * MINUTE);
}

/// The response to a session's next write in the new group of its shard. The session is idle for
/// `before` minutes before the move, for `held` minutes while the shard has no owner, and for
/// `after` minutes after the move.
fn next_write(before: u64, held: Option<u64>, after: u64) -> Response {
    let mut world = two_groups(&[Some(1)]);
    let value = Bytes::from_static(b"value");
    let session = fill(&mut world, 1, 0, 1, std::slice::from_ref(&value));

    // Before the move. The log times of the groups are far apart.
    pass(&mut world, 2, 7 * before);
    pass(&mut world, 1, before);
    if let Some(minutes) = held {
        world.configure(&[None], &[]);
        world.finish();
        assert_eq!(state(&world, 1, 0), ShardState::Held);
        pass(&mut world, 1, minutes);
    }
    world.configure(&[Some(2)], &[1, 2]);
    world.finish();
    assert_eq!(
        get(&mut world, 2, 0, key(0, 1, 0)),
        Response::Value(Some(value.clone()))
    );

    // After the move, time in the old group does not count.
    pass(&mut world, 1, 600);
    pass(&mut world, 2, after);
    // Opening a session drops those that have expired.
    let opened = world.group(2).serve(Request::Open { shard: 0 }, 1);
    assert!(matches!(opened, Response::Session(_)), "{opened:?}");
    let (seq, acked) = (2, 1);
    let seq = Seq {
        session,
        seq,
        acked,
    };
    world.group(2).serve(put(0, seq, key(0, 1, 1), value), 1)
}

#[test]
fn a_session_is_as_old_after_a_move_as_before() {
    let written = |response: Response| matches!(response, Response::Written(_));
    let expired = Response::Refused(Refusal::SessionExpired);
    assert!(written(next_write(50, None, 5)), "55 minutes");
    assert_eq!(next_write(50, None, 15), expired, "65 minutes");
    assert_eq!(next_write(5, None, 58), expired, "63 minutes");
    assert!(written(next_write(0, None, 55)), "55 minutes");
}

#[test]
fn a_session_grows_older_while_its_shard_has_no_owner() {
    let expired = Response::Refused(Refusal::SessionExpired);
    let in_time = next_write(20, Some(30), 5);
    assert!(matches!(in_time, Response::Written(_)), "55 minutes");
    assert_eq!(next_write(20, Some(30), 15), expired, "65 minutes");
}
