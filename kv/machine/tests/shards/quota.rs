//! The quota of a group, and the reservations of arriving shards.

use super::cluster::{Cluster, done};
use super::group::Group;
use kv_machine::command::{Ack, Command};
use kv_machine::keys;
use kv_machine::query::Query;
use kv_machine::quota::Usage;
use kv_wire::api::{Op, Request, Response};
use raft::session::Seq;

fn put(n: usize) -> Op {
    let (key, value) = (format!("key{n:03}").into(), vec![7; 1000].into());
    Op::Put { key, value }
}

fn delete(n: usize) -> Op {
    let key = format!("key{n:03}").into();
    Op::Delete { key }
}

/// Executes an operation. False: the quota has refused it.
fn fits(group: &mut Group, op: Op) -> bool {
    let (shard, ops) = (0, vec![op]);
    match postcard::from_bytes(&group.commit(&Command::Execute { shard, ops }, 1)) {
        Ok(Response::Written(_)) => true,
        Ok(Response::Full(why)) if why.contains("the disk of node 2") => false,
        other => panic!("{other:?}"),
    }
}

/// Node 2 has the smallest disk.
fn set(group: &mut Group, bytes: u64) {
    let disks = [(1, 2 * bytes), (2, bytes), (3, 3 * bytes)].into();
    done(group, &Command::Quota { disks });
}

fn used(group: &Group) -> u64 {
    group.ask::<Usage>(&Query::Usage).used
}

#[test]
fn the_smallest_disk_limits_what_is_stored_and_a_deletion_makes_room_at_once() {
    let mut cluster = Cluster::new(&[3], usize::MAX);
    let group = cluster.owner();
    set(group, 100_000);
    let stored = (0..200).take_while(|n| fits(group, put(*n))).count();
    assert!((90..100).contains(&stored), "{stored}");

    // Also after a restart, and in a session, whose number the refusal does not use up.
    group.restart(0);
    let Response::Session(session) = group.serve(Request::Open { shard: 0 }, 1) else {
        panic!("no session");
    };
    let (shard, seq, acked) = (0, 1, 0);
    let seq = Seq {
        session,
        seq,
        acked,
    };
    let mut write = |op| {
        group.serve(
            Request::Write {
                shard,
                seq,
                ops: vec![op],
            },
            1,
        )
    };
    assert!(matches!(write(put(500)), Response::Full(_)));
    assert!(matches!(write(delete(0)), Response::Written(_)));
    assert!(fits(group, delete(1)) && fits(group, put(500)));
    group.catch_up(1);
    assert_eq!(
        group.members[0].rows.digest(),
        group.members[1].rows.digest()
    );
}

#[test]
fn a_repeat_gets_its_reply_although_its_first_attempt_has_filled_the_quota() {
    let mut cluster = Cluster::new(&[3], usize::MAX);
    let (shard, group) = (0, cluster.owner());
    let Response::Session(session) = group.serve(Request::Open { shard }, 1) else {
        panic!("no session");
    };
    set(group, used(group) + 1500);
    let mut write = |seq| {
        let (acked, ops) = (0, vec![put(seq as usize)]);
        let seq = Seq {
            session,
            seq,
            acked,
        };
        group.serve(Request::Write { shard, seq, ops }, 1)
    };
    let first = write(1);
    assert!(matches!(first, Response::Written(_)));
    assert!(matches!(write(2), Response::Full(_)));
    assert_eq!(write(1), first);
}

#[test]
fn a_first_quota_is_not_below_the_data_and_a_deletion_is_never_refused() {
    let mut cluster = Cluster::new(&[3], usize::MAX);
    let group = cluster.owner();
    assert!((0..50).all(|n| fits(group, put(n))));
    set(group, 10_000);
    assert!(!fits(group, put(50)));
    assert!(fits(group, delete(0)) && fits(group, delete(1)) && fits(group, put(50)));

    // A disk that becomes smaller later may put the quota below the data.
    set(group, 1_000_000);
    assert!((100..200).all(|n| fits(group, put(n))));
    set(group, 10_000);
    assert!(fits(group, delete(2)) && fits(group, delete(3)) && !fits(group, put(2)));
}

#[test]
fn an_arriving_shard_reserves_its_share_and_fills_it() {
    let mut cluster = Cluster::new(&[3, 3], 5_000);
    assert!((0..50).all(|n| fits(cluster.owner(), put(n))));
    let bytes: u64 = cluster.owner().ask(&Query::Size { shard: 0 });
    assert!((51_000..53_000).contains(&bytes), "{bytes}");
    cluster.enter(1);
    let (shard, num) = (0, cluster.config);
    let reserve = Command::Reserve { shard, num, bytes };
    let new = &mut cluster.groups[1].0;
    set(new, bytes);
    assert_ne!(Ack::from_bytes(&new.commit(&reserve, 1)), Ack::Done);

    set(new, bytes + 1000);
    done(new, &reserve);
    done(new, &reserve);
    new.restart(0);
    let about = bytes..bytes + 500;
    assert!(about.contains(&used(new)), "{}", used(new));
    while cluster.step(1) {
        let new = &cluster.groups[1].0;
        assert!(about.contains(&used(new)), "{}", used(new));
    }
    let new = &mut cluster.groups[1].0;
    assert_eq!(used(new), new.members[0].rows.bytes());
    assert_eq!(new.members[0].rows.get(&keys::reserved(0)).unwrap(), None);
    assert_ne!(Ack::from_bytes(&new.commit(&reserve, 1)), Ack::Done, "late");
}

#[test]
fn a_shard_that_has_left_goes_in_one_command() {
    let mut cluster = Cluster::new(&[3, 3], usize::MAX);
    assert!((0..600).all(|n| fits(cluster.owner(), put(n))));
    cluster.enter(1);
    while cluster.step(1) {}
    let (shard, num, old) = (0, cluster.config, cluster.owner());
    done(old, &Command::Release { shard, num });
    for (shard, incarnation) in old.pending_work().dead {
        done(old, &Command::Sweep { shard, incarnation });
    }
    assert!(old.pending_work().dead.is_empty() && used(old) < 100);
}
