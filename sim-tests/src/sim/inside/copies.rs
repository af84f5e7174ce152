//! Reads the rows of a member between two entries. A read that the disk fails ends the look.

use crate::sim::campaign::{rows::Belonging, walk::each_row};
use bytes::Bytes;
use kv_client::api::ShardState;
use kv_machine::keys::{self, COPY_LEN, DELETIONS, FROZEN_AT, LISTED, LISTS, SESSIONS};
use kv_machine::state::{Row, ShardRow};
use raft::store::Rows;
use std::collections::{BTreeMap, BTreeSet};
use world::observe::Ownership;

/// Bytes of a state beyond which reading all of it takes too long.
const SMALL: u64 = 2 << 20;

/// The rows of a group's copy of a shard, without their prefix.
type Copy = BTreeMap<Vec<u8>, Bytes>;

#[derive(Default)]
pub(super) struct Copies {
    /// The last copy of each shard that was frozen.
    frozen: BTreeMap<u64, Option<Copy>>,
    /// Groups and the shards that they are receiving.
    arriving: BTreeSet<(u64, u64)>,
}

impl Copies {
    /// Takes in the new state of a shard. Returns whether it has arrived.
    ///
    /// # Panics
    /// When it has, and differs from the frozen copy (I57).
    pub(super) fn changed(&mut self, group: u64, now: Ownership, rows: &Rows) -> bool {
        let (shard, is) = (now.shard, |state| now.state == state as u64);
        if is(ShardState::Arriving) {
            self.arriving.insert((group, shard));
            return false;
        } else if is(ShardState::Leaving) && !now.accepts {
            self.frozen.insert(shard, copy(rows, shard as u32));
        }
        let has_arrived = self.arriving.remove(&(group, shard)) && now.accepts;
        if has_arrived
            && let Some(Some(frozen)) = self.frozen.remove(&shard)
            && let Some(arrived) = copy(rows, shard as u32)
            && let Some(row) = difference(&frozen, &arrived)
        {
            let (was, is, row) = (frozen.get(row), arrived.get(row), row.escape_ascii());
            panic!("I57: shard {shard} arrives in group {group} with {is:?} for {was:?} in {row}");
        }
        has_arrived
    }
}

fn copy(rows: &Rows, shard: u32) -> Option<Copy> {
    let here = ShardRow::from_row(&rows.get(&keys::shard(shard)).ok()??).ok()?;
    let mut all = BTreeMap::new();
    // A flush gives the keys a prefix of their own.
    for (number, kinds) in [
        (here.generation(), [0, SESSIONS]),
        (here.incarnation, [SESSIONS, u8::MAX]),
    ] {
        let [from, to] = kinds.map(|kind| [&keys::copy(shard, number)[..], &[kind]].concat());
        let take =
            |key: &[u8], value: &Bytes| _ = all.insert(key[COPY_LEN..].into(), value.clone());
        each_row(rows, from, &to, take).ok()?;
    }
    Some(all)
}

/// A row in which clients could tell two copies apart.
fn difference<'a>(frozen: &'a Copy, arrived: &'a Copy) -> Option<&'a Vec<u8>> {
    frozen.keys().chain(arrived.keys()).find(|row| {
        let (was, is) = (frozen.get(*row), arrived.get(*row));
        match row[0] {
            // Each owner makes its own lists of keys.
            FROZEN_AT | LISTED | LISTS => false,
            // The new owner may note that any key may have been deleted.
            DELETIONS => was.is_some() && was != is,
            _ => was != is,
        }
    })
}

/// # Panics
/// When a row has no owner, or an index or a count disagrees with the keys (I14).
pub(super) fn belong_together(group: u64, rows: &Rows) {
    let (mut belonging, mut verdict) = (Belonging::default(), Ok(()));
    let take = |key: &[u8], value: &Bytes| {
        if verdict.is_ok() {
            verdict = belonging.row(key, value);
        }
    };
    if rows.bytes() <= SMALL
        && each_row(rows, Vec::new(), &[], take).is_ok()
        && let Err(what) = verdict.and_then(|()| belonging.end())
    {
        panic!("I14: a member of group {group} keeps {what}");
    }
}

#[test]
fn a_lost_a_changed_and_a_strange_row_are_noticed() {
    let copy = |rows: &[(&str, &'static str)]| -> Copy {
        let row =
            |(key, value): &(&str, &'static str)| (key.as_bytes().into(), Bytes::from(*value));
        rows.iter().map(row).collect()
    };
    let frozen = copy(&[("q1", "page"), ("u", "time")]);
    for (arrived, differs) in [
        (copy(&[("q1", "page"), ("t", "all")]), None),
        (copy(&[]), Some("q1")),
        (copy(&[("q1", "other")]), Some("q1")),
        (copy(&[("q1", "page"), ("vlock", "")]), Some("vlock")),
    ] {
        let differs = differs.map(Vec::from);
        assert_eq!(difference(&frozen, &arrived), differs.as_ref());
    }
}
