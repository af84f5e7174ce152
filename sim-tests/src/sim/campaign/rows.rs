//! Reads every state file at the end of a run and compares its rows with what the replica says they
//! are.
//!
//! A replica updates its digest row by row and stores it beside the rows, so a flush or a
//! generation switch that loses rows leaves the digest right. Here every row is read and hashed
//! again. Rows that belong to others (pieces, pages, and stored replies) must have an
//! owner: an orphan would stay forever and move with its shard. The index of deadlines and the
//! counters of a shard must agree with its keys.

use super::machines::Machines;
use super::walk::each_row;
use crate::campaign::plan::SPARES;
use crate::sim::ledger;
use crate::sim::nodes::Key;
use ctrler_client::config::{GroupId, ShardId};
use kv_client::api::ShardState;
use kv_machine::keys::{
    COPY_LEN, DATA, DATES, DEADLINES, GRAVES, LEDGER, LISTED, LISTS, META, PAGES, PIECES, SESSIONS,
    TRANSACTIONS, copy, counters, indices, shard, shard_of,
};
use kv_machine::level_1::LEVEL_1;
use kv_machine::state::{Counters, Listed, Meta, Row, ShardRow};
use kv_machine::txn::freed_while_applied;
use kv_machine::value::{Head, Stored};
use kv_redis::{collection, database};
use raft::store::{Opened, Stamp, Store, StoreError, StoreOptions};
use std::collections::{BTreeMap, BTreeSet};
use world::disk::SimDiskOptions;
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// The seed of the digest's hash, which is part of its definition.
const SEED: u64 = 0x686f_6c64_6661_7374;

/// A shard and a key.
type Owner = (ShardId, Vec<u8>);

/// Checks rows that belong to others. Rows are met in key order.
#[derive(Default)]
pub struct Belonging {
    /// The rows have the formats of the first release, or are being converted. They are not judged.
    is_level_1: bool,
    /// Prefix of each complete copy -> its shard. An arriving copy may still lack rows.
    whole: BTreeMap<[u8; COPY_LEN], ShardId>,
    /// Those of these prefixes that have the present keys.
    generations: BTreeSet<[u8; COPY_LEN]>,
    /// Key of a shard's counters -> what that row says, and what the keys add up to.
    sizes: BTreeMap<Vec<u8>, (Counters, Counters)>,
    /// Rows of the index of deadlines whose key was not met yet.
    deadlines: BTreeSet<Vec<u8>>,
    /// Copy and key -> number of pieces of its value.
    pieces: BTreeMap<Vec<u8>, u32>,
    /// Copy and collection -> bytes of its pages: what its head says, and what they add up to.
    pages: BTreeMap<Vec<u8>, (Option<u64>, u64)>,
    /// The same -> its shard and its key.
    owners: BTreeMap<Vec<u8>, Owner>,
    /// The large transactions whose slices are being applied, which bring a head before its pages:
    /// how many of their keys are done with, and those keys.
    applied: BTreeMap<Vec<u8>, (usize, BTreeSet<Owner>)>,
    /// Shard and database -> keys that were met, and that the ledger has not counted yet.
    databases: BTreeMap<(ShardId, u8), i64>,
    /// The pages of strings, of which no head has the sum.
    strings: BTreeSet<Vec<u8>>,
    /// Shard and line of its ledger -> the values of level 4 that the line has not counted yet.
    newer: BTreeMap<(ShardId, u8), i64>,
    /// Copy -> the databases whose lists are complete.
    listed: BTreeMap<[u8; COPY_LEN], u16>,
    /// The rows of the keys that a list has, and that were not met yet.
    lists: BTreeSet<Vec<u8>>,
    /// The large transactions that have a row, and so may have slices.
    stagings: BTreeSet<Vec<u8>>,
    /// Copy and session -> the highest sequence number that the client acknowledged.
    acked: BTreeMap<Vec<u8>, u64>,
    /// Stored replies. They come before their sessions in key order, so they are judged at the end.
    replies: Vec<(Vec<u8>, u64)>,
}

impl Belonging {
    /// Takes in a row of a kv group. The error says what is wrong with it.
    pub fn row(&mut self, key: &[u8], value: &bytes::Bytes) -> Result<(), String> {
        self.is_level_1 |= key == META && Meta::from_row(value).is_ok_and(|it| it.level == LEVEL_1);
        if self.is_level_1 {
            return Ok(());
        }
        if let Some(number) = shard_of(key).filter(|n| key == shard(*n)) {
            let row = ShardRow::from_row(value).map_err(|e| e.to_string())?;
            if row.state != ShardState::Arriving {
                self.generations.insert(copy(number, row.generation()));
                self.whole.insert(copy(number, row.generation()), number);
                self.whole.insert(copy(number, row.incarnation), number);
                self.sizes.entry(counters(number).into()).or_default();
            }
        }
        if let Some((stored, sum)) = self.sizes.get_mut(key) {
            *stored = Counters::from_row(value).map_err(|e| e.to_string())?;
            sum.more.expiring = stored.more.expiring.map(|_| 0);
            sum.more.created = stored.more.created;
        }
        let Some((prefix, [kind, rest @ ..])) = key.split_first_chunk() else {
            return Ok(());
        };
        let Some(shard) = self.whole.get(prefix) else {
            return Ok(());
        };
        let named = |name: &[u8]| [prefix, name].concat();
        match (*kind, rest) {
            // Flushed, and being deleted.
            (..SESSIONS, _) if !self.generations.contains(prefix) => {}
            (LISTED, _) => {
                let listed = Listed::from_row(value).map_err(|e| e.to_string())?;
                self.listed.insert(*prefix, listed.complete);
            }
            (LISTS, [_, place_and_key @ ..]) => {
                self.lists
                    .insert([prefix, &[DATA][..], place_and_key].concat());
            }
            (TRANSACTIONS, [2, id @ ..]) => {
                self.stagings.insert(named(id));
                if let Some(freed) = freed_while_applied(value) {
                    self.applied
                        .insert(named(id), (freed as usize, BTreeSet::new()));
                }
            }
            (TRANSACTIONS, [3, id @ .., _, _, _, _, _, _, _, _] | [4, id @ .., _, _, _, _])
                if !self.stagings.contains(&named(id)) =>
            {
                return Err("a slice or locks of no transaction".to_owned());
            }
            (TRANSACTIONS, [4, id @ .., _, _, _, _]) => {
                // The first field is the version of the row.
                let (_, keys): (u8, Vec<Vec<u8>>) =
                    world::codec::decode(value).ok_or("an unreadable list of locks")?;
                if let Some((_, all)) = self.applied.get_mut(&named(id)) {
                    all.extend(keys.into_iter().map(|key| (*shard, key)));
                }
            }
            (DATES | DEADLINES, _) => {
                self.deadlines.insert(key.to_vec());
            }
            (DATA, [_, _, _, _, _, _, name @ ..]) => {
                let head = Head::from_row(value)?;
                self.pieces.insert(named(name), head.value.pieces());
                let complete = u32::from(self.listed.get(prefix).copied().unwrap_or(0));
                if !self.lists.remove(key) && complete >> database::of(name) & 1 == 1 {
                    return Err("a key that the list of its database lacks".to_owned());
                }
                let lines = [
                    head.value.is_of_level_4().then_some(u8::MAX),
                    (head.value.kind() == kv_redis::Kind::Json).then_some(254),
                    head.value.field_ttls().map(|_| 128 + database::of(name)),
                ];
                for line in lines.into_iter().flatten() {
                    *self.newer.entry((*shard, line)).or_default() += 1;
                }
                if let Some(number) = head.value.paged() {
                    self.owners
                        .insert(named(&number.to_be_bytes()), (*shard, name.to_vec()));
                }
                if let Stored::Paged(number, _) = head.value {
                    self.strings.insert(named(&number.to_be_bytes()));
                }
                *self
                    .databases
                    .entry((*shard, database::of(name)))
                    .or_default() += 1;
                if let Stored::Collection(_, number @ 1.., own) = &head.value
                    && self
                        .pages
                        .insert(
                            named(&number.to_be_bytes()),
                            (Some(collection::paged(own)), 0),
                        )
                        .is_some()
                {
                    return Err(format!("two keys have the pages of collection {number}"));
                }
                let (_, sum) = self.sizes.entry(counters(*shard).into()).or_default();
                let bytes = name.len() + head.value.counted();
                sum.add(bytes as u64, head.deadline.is_some());
                let deadline = head.due();
                if !indices(deadline, key).all(|row| self.deadlines.remove(&row[..])) {
                    return Err(format!("a key whose {deadline:?} is not in the index"));
                }
            }
            (PIECES, [name @ .., _, _, _, _]) => {
                let number = u32::from_be_bytes(*rest.last_chunk().expect("four bytes"));
                let count = self.pieces.get(&named(name)).copied().unwrap_or(0);
                if number >= count {
                    return Err(format!("piece {number} of a value of {count} pieces"));
                }
            }
            (PAGES, [number @ .., _, _, _, _, _, _, _, _]) => {
                if !self.strings.contains(&named(number)) {
                    self.pages.entry(named(number)).or_default().1 += value.len() as u64;
                }
                self.sizes
                    .entry(counters(*shard).into())
                    .or_default()
                    .1
                    .bytes += value.len() as u64;
            }
            (GRAVES, number) => {
                let pages = self.pages.remove(&named(number));
                if matches!(pages, Some((Some(_), _))) || self.strings.contains(&named(number)) {
                    return Err("the grave of a collection that a key has".to_owned());
                }
            }
            (LEDGER, [line @ 128..=u8::MAX]) => {
                let values = u64::from_row(value).map_err(|e| e.to_string())?;
                *self.newer.entry((*shard, *line)).or_default() -= values as i64;
            }
            (LEDGER, [database @ 1..128]) => {
                let (keys, _) = <(u64, u64)>::from_row(value).map_err(|e| e.to_string())?;
                *self.databases.entry((*shard, *database)).or_default() -= keys as i64;
            }
            (SESSIONS, [b'S', session @ ..]) => {
                // The first fields: variant, last sequence number, highest acknowledged number.
                let decoded = postcard::take_from_bytes::<(u32, u64, u64)>(value);
                let ((_, _, acked), _) = decoded.map_err(|e| e.to_string())?;
                self.acked.insert(named(session), acked);
            }
            (SESSIONS, [b'R', rest @ ..]) => {
                let (session, seq) = rest.split_last_chunk().ok_or("a short key")?;
                self.replies
                    .push((named(session), u64::from_be_bytes(*seq)));
            }
            _ => {}
        }
        Ok(())
    }

    /// After the last row. The error says what is missing.
    pub fn end(self) -> Result<(), String> {
        if let Some(row) = self.lists.first() {
            return Err(format!("a listed key that does not exist: {row:02x?}"));
        }
        if let Some(wrong) = self.newer.iter().find(|(_, values)| **values != 0) {
            return Err(format!(
                "a shard, a line of its ledger, and the values that it lacks: {wrong:?}"
            ));
        }
        if let Some(row) = self.deadlines.first() {
            return Err(format!("a deadline that no key has: {row:02x?}"));
        }
        if let Some((stored, sum)) = self.sizes.values().find(|(stored, sum)| stored != sum) {
            return Err(format!(
                "{stored:?} for a shard whose keys add up to {sum:?}"
            ));
        }
        let applied = self.applied.values();
        let open = BTreeSet::from_iter(applied.flat_map(|(freed, all)| all.iter().skip(*freed)));
        let is_whole = |name: &Vec<u8>| self.owners.get(name).is_none_or(|key| !open.contains(key));
        let mut whole = self.pages.iter().filter(|(name, _)| is_whole(name));
        if let Some((_, (said, sum))) = whole.find(|(_, (said, sum))| *said != Some(*sum)) {
            return Err(format!("pages of {sum} bytes, whose head says {said:?}"));
        }
        if let Some(wrong) = self
            .databases
            .iter()
            .find(|((_, database), keys)| *database > 0 && **keys != 0)
        {
            return Err(format!(
                "a shard, a database and the keys that its ledger lacks: {wrong:?}"
            ));
        }
        for (session, seq) in &self.replies {
            match self.acked.get(session) {
                Some(acked) if seq > acked => {}
                other => {
                    return Err(format!(
                        "a reply to number {seq} of a session that acknowledged {other:?}"
                    ));
                }
            }
        }
        Ok(())
    }
}

/// What a state file holds.
struct Counted {
    /// What the file says about its rows.
    stamp: Stamp,
    /// Sum of the hashes of all rows, and their number.
    rows: (u64, u64),
    /// Whether all rows that belong to others have an owner.
    belonging: Result<(), String>,
    /// Whether those of its indexes follow from their documents.
    indexes: Result<(), String>,
}

/// Reads all rows. Those of the controllers do not belong to each other.
fn count(group: GroupId, store: &Store) -> Result<Counted, StoreError> {
    let (mut sum, mut rows) = (0u64, 0);
    let (mut belonging, mut wrong) = (Belonging::default(), Ok(()));
    each_row(store.rows(), Vec::new(), &[], |key, value| {
        let hash = xxh3_64_with_seed(value, xxh3_64_with_seed(key, SEED));
        (sum, rows) = (sum.wrapping_add(hash), rows + 1);
        if group > 0 && wrong.is_ok() {
            wrong = belonging.row(key, value);
        }
    })?;
    Ok(Counted {
        stamp: store.stamp(),
        rows: (sum, rows),
        indexes: match group > 0 && !belonging.is_level_1 {
            true => super::indexes::check(store.rows()),
            false => Ok(()),
        },
        belonging: wrong.and_then(|()| belonging.end()),
    })
}

/// What a member's state file holds; `None`: there is no state.
async fn member(machines: &Machines, key: Key) -> Result<Option<Counted>, StoreError> {
    let disk = machines.cluster.nodes.disk(key);
    disk.set_options(SimDiskOptions::default());
    match Store::open(&disk.disk(), StoreOptions::default()).await? {
        Opened::Ready(store) => Ok(Some(count(machines.site(key).0, &store)?)),
        Opened::Lost(..) => Ok(None),
    }
}

/// Checks every member's state file (I4); all servers are down. A disk that was damaged may be
/// unreadable. A run may end while a member's old state has made way for a snapshot.
pub(super) async fn are_those_of_their_stamps(machines: &Machines) {
    let spoiled = machines.spoiled();
    for key in machines.all() {
        let name = machines.cluster.nodes.name(key);
        let (group, node) = machines.site(key);
        match member(machines, key).await {
            Ok(Some(counted)) => {
                let (rows, stamp) = (counted.rows, counted.stamp);
                if rows != (stamp.digest, stamp.rows) {
                    panic!(
                        "I4: {name}: its state has the rows (digest, count) {rows:?}, but its stamp says {stamp:?}"
                    );
                }
                if let Err(what) = counted.belonging {
                    panic!("I14: {name}: its state keeps {what}");
                } else if let Err(what) = counted.indexes {
                    panic!("I63: {name}: its state keeps {what}");
                }
            }
            Ok(None) if spoiled.contains(&key) || ledger::awaits_snapshot(group, node) => {}
            Err(_) if spoiled.contains(&key) => {}
            Ok(None) if group == SPARES => {}
            Ok(None) => panic!("I7: {name}: its state is lost, but nothing damaged its disk"),
            Err(error) => panic!("I7: {name}: its state cannot be read: {error}"),
        }
    }
}
