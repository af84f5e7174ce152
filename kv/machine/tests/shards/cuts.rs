//! Pages that a trim has cut off, and graves. Each test is the schedule of one rule.

use super::cluster::Cluster;
use super::group::Group;
use super::locks::begin;
use super::staging::{commit, proceed, stage, tell};
use bytes::Bytes;
use kv_machine::command::Command;
use kv_machine::query::{Deadline, Query};
use kv_redis::collection::CUT_PAGE;
use kv_redis::memory::Memory;
use kv_redis::parse::{self, Clock};
use kv_redis::{Keyspace, Kind, Patch, Reply};
use kv_thresholds::Threshold;
use kv_wire::txn::{Change, Notice, Part};

fn push(key: &str) -> String {
    let elements = (0..500).map(|n| format!(" {n:0100}"));
    format!("rpush {key}{}", String::from_iter(elements))
}

/// A cluster whose list `k` has had all but 50 of its 500 elements cut off.
fn trimmed(levels: &[u32]) -> Cluster {
    Threshold::BulkItems.lower(2);
    Threshold::ReapedPages.lower(8);
    let (mut cluster, mut copy) = (Cluster::new(levels, usize::MAX), Memory::default());
    copy.is_heavy = true;
    for line in [&push("k"), "ltrim k 225 274"] {
        let words = Vec::from_iter(line.split(' ').map(|word| Bytes::from(word.to_owned())));
        let op = parse::op(&line[..5], &words, Clock { unix_ms: 0 });
        op.unwrap().unwrap().execute(&mut copy).unwrap();
    }
    let key = Bytes::from("k");
    let pages = (0..200).chain([CUT_PAGE]);
    let pages = pages.filter_map(|n| Some((n, Some(copy.page(&key, n).unwrap()?))));
    let patch = Patch {
        kind: Kind::List,
        fresh: true,
        grows: true,
        pages: pages.collect(),
        head: copy.get(&key).unwrap().unwrap(),
    };
    let (changes, notes) = (vec![(key, Change::Patch(patch, None))], Vec::new());
    let group = cluster.owner();
    let id = begin(group, "k");
    stage(
        group,
        id,
        &Part {
            changes: changes.into(),
            notes,
        },
    );
    commit(group, id);
    proceed(group, id);
    assert!(bytes(group) > 50_000);
    cluster
}

fn bytes(group: &Group) -> u64 {
    group.page().shards[0].bytes
}

/// Does what the leader would, and returns the number of its entries.
fn free(group: &mut Group) -> usize {
    let is_due = |group: &Group| group.ask::<Option<Deadline>>(&Query::Deadline).is_some();
    for steps in 0..100 {
        if !is_due(group) {
            return steps;
        }
        group.commit(&Command::Expire { shard: 0 }, 1);
    }
    panic!("it does not end");
}

#[test]
fn they_are_freed_in_steps_after_a_rename_and_a_move() {
    let mut cluster = trimmed(&[4, 4]);
    cluster.owner().commit(&Command::Expire { shard: 0 }, 1);
    cluster.redis(None, "rename k renamed");
    cluster.move_to(1);
    assert!(free(cluster.owner()) > 4);
    assert!(bytes(cluster.owner()) < 6000);
    let last = Reply::bulk(format!("{:0100}", 274));
    assert_eq!(cluster.redis(None, "lindex renamed 49"), last);
}

#[test]
fn whoever_has_read_the_head_holds_its_lock_or_finds_a_new_version() {
    let mut cluster = trimmed(&[4]);
    let watched = cluster.watch("k");
    let group = cluster.owner();
    let (id, before) = (begin(group, "k"), bytes(group));
    group.commit(&Command::Expire { shard: 0 }, 1);
    assert_eq!((free(group), bytes(group)), (0, before));
    tell(group, id, Notice::Abort);
    assert!(free(group) > 0);
    assert!(cluster.execute(None, watched).fails());
}

#[test]
fn a_group_of_level_3_gets_the_shard_when_they_are_freed() {
    let mut cluster = trimmed(&[4, 3]);
    cluster.enter(1);
    assert!(cluster.fetch(1).is_none());
    free(cluster.owner());
    cluster.hand_over(1);
    assert_eq!(cluster.redis(None, "llen k"), Reply::Integer(50));
}

#[test]
fn a_grave_is_found_behind_the_search_for_later_ones() {
    let mut cluster = Cluster::new(&[4], usize::MAX);
    for key in ["expires", "deleted", "last"] {
        cluster.redis(None, &push(key));
    }
    for line in ["del last", "del deleted", "pexpire expires 1"] {
        cluster.redis(None, line);
        free(cluster.owner());
    }
    assert_eq!(bytes(cluster.owner()), 0);
}
