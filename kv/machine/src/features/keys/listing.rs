//! Scans and sizes of shards.

use super::Keys;
use crate::features::shards::Shards;
use crate::formats::keys::{self, DATA, DEADLINES, Place};
use crate::formats::ledger::Ledger;
use crate::formats::lists::bit;
use crate::formats::target::Target;
use crate::formats::value;
use bytes::Bytes;
use ctrler_client::config::ShardId;
use ctrler_client::report::Sizes;
use kv_redis::{Now, Reply, database};
use kv_thresholds::Threshold;
use kv_wire::api::{Response, ScanFilter};
use raft::store::{Rows, StoreError};
use std::cmp::Reverse;

/// A step of a scan ends after this many bytes of rows.
const SCAN_BYTES: usize = 1 << 20;
/// Most deadlines that one query counts in shards that have no counter of them (level 2).
const COUNTED_DEADLINES: usize = 16 << 10;

/// Keys that one step of the search for large ones names.
const LARGEST: usize = 32;

/// Rows with their keys, and the place of the next one.
type Step = (Vec<(Bytes, Bytes)>, Option<Place>);

/// The most deletion markers that one step of a client's scan passes.
pub(crate) fn scan_markers() -> usize {
    8 * Threshold::ScanKeys.get()
}

/// About `count` of the rows that have a prefix, and after it a place from `from` on. All rows that
/// share a place are in the same step, so the next place is a complete cursor. It may have fewer
/// rows or none if it has passed `max_markers` deletion markers: see [`Rows::stretch`].
pub(crate) fn step(
    rows: &Rows,
    prefix: &[u8],
    from: Place,
    count: usize,
    max_markers: usize,
) -> Result<Step, StoreError> {
    let at = |place: Place| [prefix, &place.to_bytes()].concat();
    let end = [prefix, &[u8::MAX]].concat();
    let first = rows.stretch(&at(from), &end, count, SCAN_BYTES, max_markers)?;
    let mut found = first.rows;
    let Some(last) = (first.given_up_at.as_ref()).or(found.last().map(|(last, _)| last)) else {
        return Ok((found, None));
    };
    let next = Place::from_bytes(&last[prefix.len()..]).and_then(Place::next);
    let (after, until) = ([&last[..], &[0]].concat(), next.map_or(end.clone(), at));
    found.append(&mut rows.range(&after, &until, usize::MAX, usize::MAX)?);
    let rest = rows.stretch(&until, &end, 1, 1, max_markers)?;
    let is_last = rest.rows.is_empty() && rest.given_up_at.is_none();
    Ok((found, next.filter(|_| !is_last)))
}

/// The largest keys in one step through a shard. `None`: that is not served here.
pub(crate) fn largest(
    shards: &Shards,
    rows: &Rows,
    now_ms: u64,
    shard: ShardId,
    from: u64,
) -> Result<Option<Sizes>, StoreError> {
    let here = shards.get(shard).filter(|here| here.accepts());
    let Some((here, from)) = here.zip(Place::from_cursor(from)) else {
        return Ok(None);
    };
    let now = shards.target(shard, here, here.time(now_ms), 0).now;
    let prefix = [&keys::copy(shard, here.generation())[..], &[DATA]].concat();
    let (found, next) = step(
        rows,
        &prefix,
        from,
        Threshold::ScanKeys.get(),
        scan_markers(),
    )?;
    let mut keys = Vec::with_capacity(found.len());
    for (row, value) in found {
        let head = value::head(rows, &value)?;
        let key = keys::key_in(&row[keys::COPY_LEN..]).filter(|_| head.lives(now));
        keys.extend(key.map(|key| (row.slice_ref(key), head.size(key))));
    }
    keys.sort_by_key(|(_, bytes)| Reverse(*bytes));
    keys.truncate(LARGEST);
    let next = next.map(Place::cursor);
    Ok(Some(Sizes { keys, next }))
}

impl Keys {
    /// One step of a scan. `locked_at` is the time of a key's lock: it does not expire after that.
    pub(crate) fn scan(
        &self,
        shards: &Shards,
        rows: &Rows,
        now_ms: u64,
        locked_at: impl Fn(&[u8]) -> Option<Now>,
        shard: ShardId,
        from: u64,
        count: u32,
        filter: ScanFilter,
    ) -> Result<Response, StoreError> {
        let here = match shards.served_for_read(shard) {
            Ok(here) => here,
            Err(refusal) => return Ok(refusal),
        };
        let Some(from) = Place::from_cursor(from) else {
            return Ok(Response::Invalid(format!("{from} is not a cursor")));
        };
        let target = shards.target(shard, here, here.time(now_ms), 0);
        let (database, markers) = (filter.database, scan_markers());
        let (found, next) = self.rows_of(shards, rows, &target, from, count, database, markers)?;
        let (mut keys, now) = (Vec::with_capacity(found.len()), target.now);
        for (row, value) in found {
            let row = row.slice(keys::COPY_LEN..);
            let head = value::head(rows, &value)?;
            if let Some(key) = keys::key_in(&row)
                && (head.lives(now) || locked_at(key).is_some_and(|then| head.lives(then)))
                && filter.kind.is_none_or(|kind| kind == head.value.kind())
                && database::of(key) == filter.database
            {
                keys.push(Bytes::copy_from_slice(key));
            }
        }
        let next = next.map(Place::cursor);
        Ok(Response::Keys { keys, next })
    }

    /// Rows of keys, among which are about `count` of a database.
    pub(super) fn rows_of(
        &self,
        shards: &Shards,
        rows: &Rows,
        target: &Target,
        from: Place,
        count: u32,
        database: u8,
        max_markers: usize,
    ) -> Result<Step, StoreError> {
        let (lists, count) = (target.lists(), u64::from(count.max(1)));
        let most = |count: u64| (count as usize).min(Threshold::ScanKeys.get());
        let all = self.databases(shards, rows, target.shard)?;
        let Some(&(_, database_keys)) = all.iter().find(|(number, _)| *number == database) else {
            return Ok((Vec::new(), None));
        };
        if lists.listed(rows)?.complete & bit(database) == 0 {
            let prefix = [&keys::copy(target.shard, target.generation)[..], &[DATA]].concat();
            let each = self.counters(target.shard).keys / database_keys;
            let count = most(count.saturating_mul(each.max(1)));
            return step(rows, &prefix, from, count, max_markers);
        }
        world::mark!("scan: it reads the list of its database");
        let (mut found, next) = step(
            rows,
            &lists.prefix(database),
            from,
            most(count),
            max_markers,
        )?;
        found.iter_mut().for_each(|(row, _)| *row = lists.data(row));
        let missing = || rows.damaged("a listed key does not exist");
        for number in 0..found.len() {
            let prefetch = |_: &_| {
                rows.prefetch_each(found[number..].iter().map(|(row, _)| rows.get(row)));
            };
            let value = rows.get(&found[number].0).inspect_err(prefetch)?;
            found[number].1 = value.ok_or_else(missing)?;
        }
        Ok((found, next))
    }

    /// The sizes of the shards that are served here. Refuses unless `shard` is one of them.
    pub(crate) fn sizes(
        &self,
        shards: &Shards,
        rows: &Rows,
        shard: Option<ShardId>,
    ) -> Result<Response, StoreError> {
        if let Some(Err(refusal)) = shard.map(|shard| shards.served_for_read(shard)) {
            return Ok(refusal);
        }
        let (mut numbers, mut others, mut left) = (Vec::new(), Vec::new(), COUNTED_DEADLINES);
        for (shard, here) in shards.all_served() {
            let summary = &self.copies[shard];
            let expiring = match summary.counters.more.expiring {
                Some(expiring) => expiring,
                None if summary.counters.keys == 0 || !summary.may_expire.get() => 0,
                None => {
                    let generation = here.generation();
                    let (from, to) = keys::deadlines(*shard, generation, DEADLINES, u64::MAX);
                    let found = rows.range(&from, &to, left, SCAN_BYTES)?.len();
                    left -= found;
                    found as u64
                }
            };
            let mut first = [u64::from(*shard), summary.counters.keys, expiring];
            for (database, (keys, expiring)) in Ledger(*shard, here.incarnation).databases(rows)? {
                (first[1], first[2]) = (
                    first[1].saturating_sub(keys),
                    first[2].saturating_sub(expiring),
                );
                if database < database::COUNT {
                    others.extend([database.into(), first[0], keys, expiring]);
                }
            }
            numbers.extend(first);
        }
        let reply = |all: Vec<u64>| {
            Reply::Array(all.into_iter().map(|n| Reply::Integer(n as i64)).collect())
        };
        let others = (!others.is_empty()).then_some(others);
        Ok(Response::Replies(
            [numbers].into_iter().chain(others).map(reply).collect(),
        ))
    }
}
