//! Reads the rows of a member between two entries. A read that the disk fails ends the look.

use crate::sim::campaign::{rows::Belonging, walk::each_row};
use bytes::Bytes;
use kv_client::api::ShardState;
use kv_machine::keys::{self, COPY_LEN, DATA, DELETIONS, FROZEN_AT, LISTED, LISTS, SESSIONS};
use kv_machine::state::{Meta, Row, ShardRow};
use kv_machine::value::Head;
use raft::store::Rows;
use std::collections::BTreeMap;
use world::observe::Ownership;

/// Bytes of a state beyond which reading all of it takes too long.
const SMALL: u64 = 2 << 20;

/// The level of a group, and the rows of its copy of a shard without their prefix.
type Copy = (u32, BTreeMap<Vec<u8>, Bytes>);

#[derive(Default)]
pub(super) struct Copies {
    /// The last copy of each shard that was frozen.
    frozen: BTreeMap<u64, Option<Copy>>,
    /// Groups and the shards that they are receiving, with whether some group had level 2 when that
    /// began. Such a move may go on in chunks, however the levels rise meanwhile.
    arriving: BTreeMap<(u64, u64), bool>,
    /// Whether each group has level 3 or more.
    has_rounds: BTreeMap<u64, bool>,
}

impl Copies {
    /// Takes in that a group has come to level 3 or above.
    pub(super) fn has_risen(&mut self, group: u64) {
        self.has_rounds.insert(group, true);
    }

    /// Takes in the new state of a shard. Returns whether it has arrived.
    ///
    /// # Panics
    /// When it has, and differs from the frozen copy (I57).
    pub(super) fn changed(&mut self, group: u64, now: Ownership, rows: &Rows) -> bool {
        let (shard, is) = (now.shard, |state| now.state == state as u64);
        self.has_rounds.entry(group).or_default();
        if is(ShardState::Arriving) {
            let may_be_chunks = self.has_rounds.values().any(|has| !has);
            self.arriving.entry((group, shard)).or_insert(may_be_chunks);
            return false;
        } else if is(ShardState::Leaving) && !now.accepts {
            self.frozen.insert(shard, copy(rows, shard as u32));
        }
        let may_be_chunks = self.arriving.remove(&(group, shard));
        let has_arrived = may_be_chunks.is_some() && now.accepts;
        if has_arrived
            && let Some(Some((level, all))) = self.frozen.remove(&shard)
            && let frozen = (
                if may_be_chunks == Some(true) {
                    2
                } else {
                    level
                },
                all,
            )
            && let Some(arrived) = copy(rows, shard as u32)
            && let Some(row) = difference(&frozen, &arrived)
        {
            let (was, is, row) = (frozen.1.get(row), arrived.1.get(row), row.escape_ascii());
            panic!("I57: shard {shard} arrives in group {group} with {is:?} for {was:?} in {row}");
        }
        has_arrived
    }
}

fn copy(rows: &Rows, shard: u32) -> Option<Copy> {
    let level = Meta::from_row(&rows.get(keys::META).ok()??).ok()?.level;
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
    Some((level, all))
}

/// A row in which clients could tell two copies apart. From level 4 on, rows move as they are.
/// Below it deadlines are rewritten and feeds may stay behind, so keys and their values count.
fn difference<'a>((from, frozen): &'a Copy, (to, arrived): &'a Copy) -> Option<&'a Vec<u8>> {
    let value = |row: Option<&Bytes>| {
        let head = Head::from_row(row?).ok()?;
        Some((head.change, head.value, head.deadline.is_some()))
    };
    frozen.keys().chain(arrived.keys()).find(|row| {
        let (was, is) = (frozen.get(*row), arrived.get(*row));
        match (row[0], *from.min(to)) {
            (DATA, ..4) => value(was) != value(is),
            // Each owner makes its own lists of keys.
            (_, ..4) | (FROZEN_AT | LISTED | LISTS, _) => false,
            // The new owner may note that any key may have been deleted.
            (DELETIONS, _) => was.is_some() && was != is,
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
        (4, rows.iter().map(row).collect())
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
