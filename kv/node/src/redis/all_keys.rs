//! Commands on all keys of a port: SCAN, KEYS, RANDOMKEY, DBSIZE and FLUSHALL. None is atomic, and
//! none returns a part without an error. A cluster may have 16 384 shards: they are asked side by
//! side.

use super::command_context::{CommandContext, Kind};
use super::errors::not_an_integer;
use bytes::Bytes;
use ctrler_client::config::ShardId;
use futures_util::future::join_all;
use kv_redis::level::SEARCH_INDEXES;
use kv_redis::table::AllKeys;
use kv_redis::{Reply, number};
use kv_wire::api::ScanFilter;
use kv_wire::slot::shard_of;
use kv_wire::{ShardSize, slot};
use std::collections::BTreeMap;
use world::account::Charge;
use world::glob;

/// Keys that SCAN looks at when the client names no number.
const SCAN_COUNT: i64 = 10;
/// Keys looked at in one step of KEYS, and at most in one SCAN.
const STEP: usize = 1000;
/// Most shards that one command asks at once. The others wait.
const WIDTH: usize = 256;
/// Most passes of one [`Listed::step`], each with requests to one or more shards. The step then
/// returns the keys that it has, and a cursor.
const MAX_PASSES: usize = 16;
/// Bytes of the keys that KEYS may collect on any server, each with the memory of its place in the
/// reply.
const FEW_KEYS_BYTES: usize = 8 << 20;
/// Longest pattern, bytes: matching takes up to its length times that of a key.
const MAX_PATTERN: usize = 1 << 10;
/// The class of KEYS among the searches at admission control. Those of indexes are odd.
const KEYS_CLASS: u64 = 2;

/// Answers one of these commands. `memory` is charged for the keys of a long reply.
pub(super) async fn answer(
    context: &CommandContext,
    database: u8,
    asked: AllKeys,
    args: &[Bytes],
    memory: &mut Charge,
) -> Reply {
    let (filter, flushed) = (
        ScanFilter {
            database,
            kind: None,
        },
        (asked == AllKeys::FlushDatabase).then_some(database),
    );
    let result = match asked {
        AllKeys::Scan => scan(context, filter, args).await,
        AllKeys::Keys => keys(context, filter, &args[0], memory)
            .await
            .map(|all| Reply::Array(all.into_iter().map(Reply::Bulk).collect())),
        AllKeys::Size => size(context)
            .await
            .map(|all| Reply::Integer(all.get(&database).map_or(0, |(keys, _)| *keys as i64))),
        AllKeys::Random => random_key(context, filter).await,
        AllKeys::Swap => Err(Reply::error(
            "only a transaction can carry out this command",
        )),
        AllKeys::Flush | AllKeys::FlushDatabase => match check_flush(args) {
            Ok(()) => flush(context, flushed).await,
            Err(error) => Err(error),
        },
    };
    result.unwrap_or_else(|error| error)
}

/// Judges the arguments of FLUSHALL and FLUSHDB.
pub(super) fn check_flush(args: &[Bytes]) -> Result<(), Reply> {
    match args {
        [] => Ok(()),
        [mode] if mode.eq_ignore_ascii_case(b"sync") || mode.eq_ignore_ascii_case(b"async") => {
            Ok(())
        }
        _ => Err(Reply::error("syntax error")),
    }
}

/// The shards whose keys a port lists. A cursor is a place in the order of all keys: hash slot,
/// then a hash of the key.
struct Listed<'a> {
    context: &'a CommandContext,
    /// In their order. On the cluster port those of this group.
    shards: Vec<ShardId>,
    /// Number of shards of the cluster.
    total: u32,
    filter: ScanFilter,
}

impl<'a> Listed<'a> {
    async fn of(context: &'a CommandContext, filter: ScanFilter) -> Result<Listed<'a>, Reply> {
        let total = context.shards().await?;
        let shards = match context.kind() {
            Kind::Proxy => (0..total).collect(),
            Kind::Cluster => context
                .own_sizes()
                .await?
                .iter()
                .filter(|size| size.database == 0)
                .map(|size| size.shard)
                .collect(),
        };
        Ok(Listed {
            context,
            shards,
            total,
            filter,
        })
    }

    /// The cursor before all keys of a shard.
    fn start(&self, shard: ShardId) -> u64 {
        u64::from(slot::slots(shard, self.total).0) << 32
    }

    /// The shards from that of a cursor on.
    fn from(&self, cursor: u64) -> &[ShardId] {
        let first = shard_of((cursor >> 32).min(slot::SLOTS.into()) as u32, self.total);
        &self.shards[self.shards.partition_point(|shard| *shard < first)..]
    }

    /// About `count` keys from a cursor on, and the next cursor unless they were the last. One
    /// request reads neighbouring shards of a group, until one has to wait for something. After a
    /// pass that finds too few keys, the next one has twice as many requests.
    async fn step(&self, cursor: u64, count: usize) -> Result<(Vec<Bytes>, Option<u64>), Reply> {
        let (context, mut rest, mut together) = (self.context, self.from(cursor), true);
        let (mut found, mut from, mut width) = (Vec::new(), cursor, 1);
        for _ in 0..MAX_PASSES {
            let shard_ranges =
                rest.chunk_by(|a, b| together && context.engine().are_neighbours(*a, *b));
            let shard_ranges = Vec::from_iter(shard_ranges.take(width));
            let each = (count - found.len()).div_ceil(width).max(count.min(4)) as u32;
            let scan = async |neighbours: &[ShardId]| {
                let from = from.max(self.start(neighbours[0]));
                match neighbours {
                    [shard] => Some(context.scan(*shard, from, each, self.filter).await),
                    neighbours => context
                        .scan_on(neighbours, from, each, self.filter)
                        .await
                        .map(Ok),
                }
            };
            let answers = join_all(Vec::from_iter(
                shard_ranges.iter().map(|neighbours| scan(neighbours)),
            ))
            .await;
            let is_first = rest.len() == self.from(cursor).len() && from == cursor;
            width = (2 * width).min(WIDTH);
            for (neighbours, answer) in shard_ranges.iter().zip(answers) {
                let (keys, next_cursor) = match answer {
                    Some(Ok(answer)) => answer,
                    Some(Err(error)) if is_first => return Err(error),
                    // The next step begins at this shard, and reports it.
                    Some(Err(_)) => return Ok((found, Some(from.max(self.start(rest[0]))))),
                    None => {
                        (together, width) = (false, width / 2);
                        break;
                    }
                };
                found.extend(keys);
                match next_cursor {
                    Some(next_cursor) => {
                        (from, rest, width) =
                            (next_cursor, self.from(next_cursor), width.div_ceil(4))
                    }
                    None => rest = &rest[neighbours.len()..],
                }
                if next_cursor.is_some() || found.len() >= count {
                    break;
                }
            }
            if rest.is_empty() || found.len() >= count {
                break;
            }
        }
        Ok((
            found,
            rest.first().map(|shard| from.max(self.start(*shard))),
        ))
    }
}

/// The arguments of `SCAN cursor [MATCH pattern] [COUNT count] [TYPE type]`.
pub(super) struct Scan<'a> {
    pub(super) cursor: u64,
    count: usize,
    pub(super) pattern: Option<&'a Bytes>,
    /// `None`: the type is unknown.
    pub(super) filter: Option<ScanFilter>,
}

pub(super) fn parse_scan(mut filter: ScanFilter, args: &[Bytes]) -> Result<Scan<'_>, Reply> {
    let invalid = || Reply::error("invalid cursor");
    let cursor = number::integer(&args[0]).and_then(|c| u64::try_from(c).ok());
    let cursor = cursor.ok_or_else(invalid)?;
    let (mut pattern, mut count, mut of_kind) = (None, SCAN_COUNT, true);
    for option in args[1..].chunks(2) {
        match (&option[0].to_ascii_lowercase()[..], option.get(1)) {
            (b"match", Some(given)) => pattern = Some(check_pattern(given)?),
            (b"count", Some(given)) => {
                count = number::integer(given).ok_or_else(not_an_integer)?;
                if count < 1 {
                    return Err(Reply::error("syntax error"));
                }
            }
            (b"type", Some(given)) => {
                filter.kind = kv_redis::Kind::named(given);
                of_kind = filter.kind.is_some();
            }
            _ => return Err(Reply::error("syntax error")),
        }
    }
    let (count, filter) = (count.min(STEP as i64) as usize, of_kind.then_some(filter));
    Ok(Scan {
        cursor,
        count,
        pattern,
        filter,
    })
}

async fn scan(context: &CommandContext, all: ScanFilter, args: &[Bytes]) -> Result<Reply, Reply> {
    let Scan {
        cursor,
        count,
        pattern,
        filter,
    } = parse_scan(all, args)?;
    let (mut found, next) = Listed::of(context, filter.unwrap_or(all))
        .await?
        .step(cursor, count)
        .await?;
    found.retain(|key| filter.is_some() && pattern.is_none_or(|p| glob::matches(p, key, false)));
    let keys = found.into_iter().map(Reply::Bulk).collect();
    Ok(Reply::Array(vec![
        Reply::bulk(next.unwrap_or(0).to_string()),
        Reply::Array(keys),
    ]))
}

fn check_pattern(pattern: &Bytes) -> Result<&Bytes, Reply> {
    match pattern.len() {
        0..=MAX_PATTERN => Ok(pattern),
        len => Err(Reply::error(format_args!(
            "a pattern of {len} bytes: the limit is {MAX_PATTERN}"
        ))),
    }
}

async fn keys(
    context: &CommandContext,
    filter: ScanFilter,
    pattern: &Bytes,
    memory: &mut Charge,
) -> Result<Vec<Bytes>, Reply> {
    let permit = context.or_refusal(context.engine().admit_search(KEYS_CLASS).await)?;
    let mut all = pages(context, filter, pattern, 0, usize::MAX, 0, memory).await?;
    permit.finish(1);
    Ok(all.remove(&0).unwrap_or_default().0)
}

/// Lists the matching keys from the cursor `start` on, in pages of at least `page_keys` keys, until
/// it has `enough` keys or there are no more. The result maps the cursor of each page to its keys
/// and the cursor of the next page, which is 0 at the end.
pub(super) async fn pages(
    context: &CommandContext,
    filter: ScanFilter,
    pattern: &Bytes,
    mut start: u64,
    page_keys: usize,
    mut enough: usize,
    memory: &mut Charge,
) -> Result<BTreeMap<u64, (Vec<Bytes>, u64)>, Reply> {
    let (pattern, mut pages) = (check_pattern(pattern)?, BTreeMap::new());
    let listed = Listed::of(context, filter).await?;
    let (mut found, mut bytes, mut cursor) = (Vec::new(), 0, Some(start));
    let most = FEW_KEYS_BYTES.max(context.capacity().bytes / 2);
    while let Some(from) = cursor {
        let (mut keys, next) = listed.step(from, STEP).await?;
        keys.retain(|key| glob::matches(pattern, key, false));
        bytes += keys
            .iter()
            .map(|key| key.len() + size_of::<Reply>())
            .sum::<usize>();
        if bytes > most {
            return Err(Reply::error(format_args!(
                "too many keys for one reply: at least {bytes} bytes, with {} on top of each key, and the \
                 limit is {most}; use SCAN",
                size_of::<Reply>()
            )));
        }
        context.hold_listing(memory, bytes).await?;
        found.extend(keys);
        cursor = next;
        if found.len() >= page_keys || next.is_none() {
            enough = enough.saturating_sub(found.len());
            let next_cursor = next.unwrap_or(0);
            pages.insert(start, (std::mem::take(&mut found), next_cursor));
            (start, cursor) = (next_cursor, next.filter(|_| enough > 0));
        }
        tokio::task::yield_now().await;
    }
    Ok(pages)
}

/// Some keys of a slot.
pub(super) async fn of_slot(
    context: &CommandContext,
    slot: u32,
    count: usize,
) -> Result<Vec<Bytes>, Reply> {
    let shard = shard_of(slot, context.shards().await?);
    let (mut found, mut cursor) = (Vec::new(), Some(u64::from(slot) << 32));
    while let Some(from) = cursor.filter(|from| (from >> 32) as u32 == slot)
        && found.len() < count
    {
        // Most slots have few keys, and the step would read on into the next ones.
        let step = (2 * found.len()).clamp(16, STEP);
        let (keys, next) = context
            .scan(shard, from, step as u32, ScanFilter::default())
            .await?;
        found.extend(keys.into_iter().filter(|key| slot::slot(key) == slot));
        cursor = next;
    }
    found.truncate(count);
    Ok(found)
}

/// The sizes of the shards of a port.
async fn sizes(context: &CommandContext) -> Result<Vec<ShardSize>, Reply> {
    match context.kind() {
        Kind::Cluster => context.own_sizes().await,
        Kind::Proxy => context.sizes((0..context.shards().await?).collect()).await,
    }
}

/// Of each database that has keys: their number, and that of those with a deadline. Keys that have
/// expired count until they are deleted.
pub(super) async fn size(context: &CommandContext) -> Result<BTreeMap<u8, (u64, u64)>, Reply> {
    let mut all = BTreeMap::<u8, (u64, u64)>::new();
    for size in sizes(context).await?.iter().filter(|size| size.keys > 0) {
        let sum = all.entry(size.database).or_default();
        *sum = (sum.0 + size.keys, sum.1 + size.expiring);
    }
    Ok(all)
}

async fn random_key(context: &CommandContext, filter: ScanFilter) -> Result<Reply, Reply> {
    let mut sizes = sizes(context).await?;
    sizes.retain(|size| size.keys > 0 && size.database == filter.database);
    let total = context.shards().await?;
    let drawn = world::random::random_u64();
    let start = drawn as usize % sizes.len().max(1);
    sizes.rotate_left(start);
    for ShardSize { shard, .. } in sizes {
        let (first, last) = slot::slots(shard, total);
        let slots = u64::from(last - first + 1);
        let place = (u64::from(first) + (drawn >> 32) % slots) << 32 | (drawn & 0xffff_ffff);
        let shards = vec![shard];
        let listed = Listed {
            context,
            shards,
            total,
            filter,
        };
        // From a random place on, then from the beginning. Keys may have expired.
        for mut cursor in [Some(place), Some(0)] {
            let mut count = 1;
            while let Some(from) = cursor {
                let (keys, next) = listed.step(from, count).await?;
                count = STEP;
                if let Some(key) = keys.into_iter().next() {
                    return Ok(Reply::Bulk(key));
                }
                cursor = next;
            }
        }
    }
    Ok(Reply::Null)
}

/// Empties the shards of a port. On the cluster port those that come or go count too: their writes
/// follow them.
async fn flush(context: &CommandContext, database: Option<u8>) -> Result<Reply, Reply> {
    let shards = match context.kind() {
        Kind::Proxy => (0..context.shards().await?).collect(),
        Kind::Cluster => context.present_shards().await?,
    };
    let catalogue = slot::shard(&crate::catalogue::key(), context.shards().await?);
    let has_indexes = database.unwrap_or(0) == 0
        && shards.contains(&catalogue)
        && context.has_level(SEARCH_INDEXES).await?;
    // A group that is down fails the command here, before it has changed anything.
    let sizes = context.sizes(shards.clone()).await?;
    if let Some(first) = sizes.first() {
        context.check_writable(first.shard).await?;
    }
    let has_dropped =
        has_indexes && super::search::drop_all(&context.as_proxy_same_deadline()).await?;
    // Even shards that were empty just now may have got keys before their flush.
    let several = has_dropped || shards.len() > 1;
    let flushed = context.engine().flush(shards, database, WIDTH).await;
    context
        .or_refusal(flushed.map_err(|failure| if several { failure.in_part() } else { failure }))?;
    Ok(Reply::ok())
}
