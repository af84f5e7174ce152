//! Compares the rows of indexes with those that their documents give anew (I63).

use super::walk::each_row;
use bytes::Bytes;
use kv_client::api::ShardState;
use kv_machine::index::{self, IndexRows, PIECE, PREFIX_LEN, Phase, Sums, Tally};
use kv_machine::keys::{self, COPY_LEN, DATA, ENTRIES, INDEXES, POSTINGS, Place};
use kv_machine::keyspace::{Target, View};
use kv_machine::state::{Row, ShardRow};
use kv_machine::value::Head;
use kv_redis::{Reply, collection};
use kv_search::{Definition, Document, Entry};
use raft::store::Rows;
use std::collections::BTreeSet;

/// The rows that begin like this.
fn under(rows: &Rows, prefix: &[u8]) -> Vec<(Bytes, Bytes)> {
    let (mut all, end) = (Vec::new(), [prefix, &[u8::MAX; 32]].concat());
    let keep = |key: &[u8], value: &Bytes| all.push((Bytes::copy_from_slice(key), value.clone()));
    each_row(rows, prefix.to_vec(), &end, keep).expect("they were read before");
    all
}

/// Judges all complete copies in a state. The error says what is wrong.
pub fn check(rows: &Rows) -> Result<(), String> {
    for (key, row) in under(rows, &keys::all_shards().0) {
        let (Some(shard), Ok(here)) = (keys::shard_of(&key), ShardRow::from_row(&row)) else {
            continue;
        };
        if here.state == ShardState::Arriving {
            continue;
        }
        let of_kind = |kind| under(rows, &keys::numbered(shard, here.generation(), kind, &[]));
        let (indexes, mut ids) = (of_kind(INDEXES), BTreeSet::new());
        for [(_, encoded), (_, tally)] in indexes.as_chunks().0 {
            let definition = Definition::from_bytes(encoded).ok_or("an unreadable definition")?;
            let own = IndexRows(shard, here.generation(), Definition::id(encoded));
            let tally = Tally::from_row(tally).map_err(|error| error.to_string())?;
            ids.insert(own.2.to_be_bytes());
            if !matches!(tally.phase, Phase::Dropped(_)) {
                check_index(rows, own, here.incarnation, &definition, &tally)?;
            }
        }
        let mut all = [ENTRIES, POSTINGS].into_iter().flat_map(of_kind);
        if let Some((row, _)) = all.find(|(row, _)| !ids.contains(&row[COPY_LEN + 1..PREFIX_LEN])) {
            return Err(format!("a row of no index: {row:?}"));
        }
    }
    Ok(())
}

fn check_index(
    rows: &Rows,
    own @ IndexRows(shard, generation, _): IndexRows,
    incarnation: u64,
    definition: &Definition,
    tally: &Tally,
) -> Result<(), String> {
    let is_due = |key: &[u8]| matches!(rows.get(&index::mark(shard, generation, key)), Ok(Some(_)));
    let (mut sums, mut postings, mut keys) = (Sums::default(), BTreeSet::new(), BTreeSet::new());
    for (row, _) in under(rows, &keys::numbered(shard, generation, DATA, &[])) {
        keys.insert(row.slice(keys::DATA_PREFIX_LEN..));
    }
    let entries = under(rows, &own.row(ENTRIES, &[])).into_iter();
    keys.extend(entries.map(|(row, _)| row.slice(PREFIX_LEN..)));
    for key in keys {
        let label = own.label(rows, &key).map_err(|error| error.to_string())?;
        let stored = label.map(|(label, first)| {
            let version = label.version;
            own.entry(rows, &key, label, first)
                .map(|entry| (version, entry))
        });
        let stored = stored.transpose().map_err(|error| error.to_string())?;
        if let Some((_, entry)) = &stored {
            let its = Entry(entry).postings(&key);
            sums.replace(Sums::default(), Sums::of(entry, &its));
            postings.extend(its);
        }
        let is_ahead = matches!(tally.phase, Phase::Backfill(at) if Place::of(&key).cursor() >= at);
        if is_due(&key) || is_ahead && stored.is_none() {
            continue;
        }
        let anew = anew(rows, own, incarnation, definition, &key);
        if stored != anew {
            return Err(format!(
                "the entry {stored:?} for {key:?}, which gives {anew:?}"
            ));
        }
    }
    let found = under(rows, &own.row(POSTINGS, &[])).into_iter();
    let found = found.map(|(row, _)| row[PREFIX_LEN..].to_vec());
    let found = BTreeSet::from_iter(found.filter(|posting| posting[0] != PIECE));
    match found.symmetric_difference(&postings).next() {
        Some(posting) => Err(format!("a posting too many or too few: {posting:02x?}")),
        None if sums != tally.sums => Err(format!("{tally:?} for entries that have {sums:?}")),
        None => Ok(()),
    }
}

/// The version and the entry of a key, if it is a document.
fn anew(
    rows: &Rows,
    IndexRows(shard, generation, _): IndexRows,
    incarnation: u64,
    definition: &Definition,
    key: &Bytes,
) -> Option<(u64, Bytes)> {
    let head = Head::from_row(&rows.get(&keys::data(shard, generation, key)).ok()??).ok()?;
    if head.value.kind() != definition.kind || !definition.covers(key) {
        return None;
    }
    let target = Target {
        shard,
        incarnation,
        generation,
        change: 0,
        now: Default::default(),
        level: kv_redis::level::NEWEST,
    };
    let mut view = View::of(rows, target).without_limit_of_work();
    let pair = |pair| match pair {
        (Reply::Bulk(field), Reply::Bulk(value)) => Some((field, value)),
        _ => None,
    };
    let document = match collection::read_document(&mut view, key, definition.kind, None).ok()? {
        Reply::Bulk(text) => Document::Json(text),
        Reply::Map(pairs) => Document::Hash(pairs.into_iter().filter_map(pair).collect()),
        _ => return None,
    };
    Some((head.change, definition.entry(&document).unwrap_or_default()))
}
