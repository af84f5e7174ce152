//! Reads a connection's pipelined reads of several shards concurrently, but as one snapshot, so
//! that none overtakes another. `reads.rs` uses it where shared queries would be slow or
//! unavailable.
//!
//! The reads of one shard are one request. With several shards, each request also gets the versions
//! of its keys, and a second pass reads the versions again. A key whose versions are equal had the
//! value that was read at every moment between the two passes.

use super::Context;
use super::port::one_slot;
use bytes::Bytes;
use ctrler_client::config::ShardId;
use futures_util::future::try_join_all;
use kv_redis::{Read, Reply};
use kv_wire::api::MAX_BATCH;
use kv_wire::slot;
use std::collections::BTreeMap;

/// Most bytes of a version in a reply.
const VERSION_BYTES: usize = 32;

/// The reads of one shard.
#[derive(Default)]
struct Part<'a> {
    /// The hash slot of any one of the reads.
    slot: u32,
    /// Each read with its position in the pipeline.
    reads: Vec<(usize, &'a Read)>,
}

impl Part<'_> {
    fn keys(&self) -> Vec<Bytes> {
        let keys = self.reads.iter().flat_map(|(_, read)| read.key_list());
        keys.cloned().collect()
    }
}

impl Context<'_> {
    /// Returns the replies to the first reads, and the number of reads that were tried. Each reply
    /// is allotted `limit` bytes. `None`: a shard has refused its part.
    pub(super) async fn read_together(
        self,
        reads: &[Read],
        read_only: bool,
        limit: usize,
    ) -> Option<(Vec<Reply>, usize)> {
        let parts = divide(reads, self.shards().await.ok()?);
        let tried = parts.iter().map(|part| part.reads.len()).sum();
        if tried < 2 {
            return Some((Vec::new(), 0));
        }
        let ask = async |part: &Part<'_>, with_reads: bool, with_versions: bool| {
            let part_reads = part.reads.iter().filter(|_| with_reads);
            let mut requests: Vec<Read> = part_reads.map(|(_, read)| (*read).clone()).collect();
            let (keys, most) = (part.keys(), limit * requests.len());
            let most = most + VERSION_BYTES * (keys.len() + 1);
            // `Read::Watch` only returns the versions of keys.
            requests.extend(with_versions.then_some(Read::Watch(keys)));
            let count = requests.len();
            match self.read_in(part.slot, requests, read_only, most).await {
                Ok(replies) if replies.len() == count => Ok(replies),
                _ => Err(()),
            }
        };
        // One request is atomic by itself, and needs no validation.
        if let [only] = &parts[..] {
            // With the reads, and without the versions.
            return Some((ask(only, true, false).await.ok()?, tried));
        }
        world::mark!("read: a pipeline reads several shards at one moment");
        // The first pass has the reads and the versions, and the second only the versions.
        let first: Vec<_> = parts.iter().map(|part| ask(part, true, true)).collect();
        let first = try_join_all(first).await.ok()?;
        let second: Vec<_> = parts.iter().map(|part| ask(part, false, true)).collect();
        let second = try_join_all(second).await.ok()?;
        let mut validated = vec![None; tried];
        for ((part, mut replies), mut again) in parts.iter().zip(first).zip(second) {
            let (Reply::Array(before), Reply::Array(after)) = (replies.pop()?, again.pop()?) else {
                return None;
            };
            let is_same = |(before, after): (Reply, Reply)| before == after;
            let mut same = before.into_iter().zip(after).map(is_same);
            for ((position, read), reply) in part.reads.iter().zip(replies) {
                let keys = read.key_list().len();
                let holds = same.by_ref().take(keys).filter(|same| *same).count() == keys;
                // The first read needs no validation. It took effect in the first pass, and so
                // before the others.
                validated[*position] = (holds || *position == 0).then_some(reply);
            }
        }
        // The replies end at the first read whose keys have changed.
        Some((
            validated.into_iter().map_while(|reply| reply).collect(),
            tried,
        ))
    }
}

/// Groups the first reads by their shard, up to a read that is not of a single hash slot.
fn divide(reads: &[Read], shards: u32) -> Vec<Part<'_>> {
    let mut keys = 0;
    let locate = |read: &Read| {
        let read_keys = read.key_list();
        keys += read_keys.len();
        let fits = !read_keys.is_empty() && keys < MAX_BATCH;
        let slot = one_slot(read_keys).ok().filter(|_| fits)?;
        Some((slot::shard_of(slot, shards), slot))
    };
    let locations: Vec<(ShardId, u32)> = reads.iter().map_while(locate).collect();
    let mut runs = locations.chunk_by(|a, b| a.0 == b.0);
    // A run is the consecutive reads of one shard. Two runs, one after the other, take no longer
    // than two passes. So with at most two runs, only the first is read now.
    let locations = match (runs.next(), runs.nth(1)) {
        (Some(first), None) => first,
        _ => &locations,
    };
    let mut parts: BTreeMap<ShardId, Part> = BTreeMap::new();
    for (position, (read, (shard, slot))) in reads.iter().zip(locations).enumerate() {
        let part = parts.entry(*shard).or_default();
        part.slot = *slot;
        part.reads.push((position, read));
    }
    parts.into_values().collect()
}
