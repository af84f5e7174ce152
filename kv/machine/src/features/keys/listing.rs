//! Scans and sizes of shards.

use super::Keys;
use crate::features::shards::Shards;
use crate::formats::keys::{self, DEADLINES, Place};
use crate::formats::ledger::Ledger;
use crate::formats::target::Target;
use crate::formats::value;
use bytes::Bytes;
use ctrler_client::config::ShardId;
use kv_client::api::{Response, Sieve};
use kv_redis::{Now, Reply, database};
use kv_thresholds::Threshold;
use raft::store::{Rows, StoreError};

/// A step of a scan ends after this many bytes of rows.
const SCAN_BYTES: usize = 1 << 20;
/// Most deadlines that one query counts in shards that have no counter of them (level 2).
const COUNTED_DEADLINES: usize = 16 << 10;

/// One step of a scan. All keys that share a place are in the same step, so the next place is a
/// complete cursor. `locked_at` is the time of a key's lock: it does not expire after that.
pub(crate) fn scan(
    shards: &Shards,
    rows: &Rows,
    (now_ms, locked_at): (u64, impl Fn(&[u8]) -> Option<Now>),
    shard: ShardId,
    from: u64,
    count: u32,
    sieve: Sieve,
) -> Result<Response, StoreError> {
    let here = match shards.served_for_read(shard) {
        Ok(here) => here,
        Err(refusal) => return Ok(refusal),
    };
    let Some(from) = Place::from_cursor(from) else {
        return Ok(Response::Invalid(format!("{from} is not a cursor")));
    };
    let Target {
        generation, now, ..
    } = shards.target(shard, here, here.time(now_ms), 0);
    let end = keys::data_end(shard, generation);
    let start = keys::data_from(shard, generation, from);
    let count = (count as usize).clamp(1, Threshold::ScanKeys.get());
    let mut found = rows.range(&start, &end, count, SCAN_BYTES)?;
    let mut next = None;
    if let Some((last, _)) = found.last() {
        let last = last[keys::COPY_LEN..].to_vec();
        next = keys::place_in(&last).and_then(Place::next);
        // The other keys at the last place.
        let behind = [&keys::copy(shard, generation)[..], &last, &[0]].concat();
        let until = match next {
            Some(next) => keys::data_from(shard, generation, next),
            None => end.clone(),
        };
        found.append(&mut rows.range(&behind, &until, usize::MAX, usize::MAX)?);
        next = match next {
            Some(_) if rows.range(&until, &end, 1, 1)?.is_empty() => None,
            next => next,
        };
    }
    let mut keys = Vec::with_capacity(found.len());
    for (row, value) in found {
        let row = row.slice(keys::COPY_LEN..);
        let head = value::head(rows, &value)?;
        if let Some(key) = keys::key_in(&row)
            && (head.lives(now) || locked_at(key).is_some_and(|then| head.lives(then)))
            && sieve.kind.is_none_or(|kind| kind == head.value.kind())
            && database::of(key) == sieve.database
        {
            keys.push(Bytes::copy_from_slice(key));
        }
    }
    let next = next.map(Place::cursor);
    Ok(Response::Keys { keys, next })
}

impl Keys {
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
            let stock = &self.copies[shard];
            let expiring = match stock.counters.more.expiring {
                Some(expiring) => expiring,
                None if stock.counters.keys == 0 || !stock.may_expire.get() => 0,
                None => {
                    let generation = here.generation();
                    let (from, to) = keys::deadlines(*shard, generation, DEADLINES, u64::MAX);
                    let found = rows.range(&from, &to, left, SCAN_BYTES)?.len();
                    left -= found;
                    found as u64
                }
            };
            let mut first = [u64::from(*shard), stock.counters.keys, expiring];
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
