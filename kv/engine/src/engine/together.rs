//! Serves consecutive reads of a connection in several groups at one moment, so that none overtakes
//! another.
//!
//! The reads of one shard are one request. With several shards, each request also gets the versions
//! of its keys, and a second round asks for those again. Keys whose versions are equal were as they
//! were read at every moment between the rounds.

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
    /// That of any of them.
    slot: u32,
    /// Each with its place among all.
    reads: Vec<(usize, &'a Read)>,
}

impl Part<'_> {
    fn keys(&self) -> Vec<Bytes> {
        let keys = self.reads.iter().flat_map(|(_, read)| read.key_list());
        keys.cloned().collect()
    }
}

impl Context<'_> {
    /// The replies to the first reads, and the number of those that were tried. `None`: a shard
    /// has refused its part.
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
            let own = part.reads.iter().filter(|_| with_reads);
            let mut asked: Vec<Read> = own.map(|(_, read)| (*read).clone()).collect();
            let (keys, most) = (part.keys(), limit * asked.len());
            let most = most + VERSION_BYTES * (keys.len() + 1);
            asked.extend(with_versions.then_some(Read::Watch(keys)));
            let count = asked.len();
            match self.read_in(part.slot, asked, read_only, most).await {
                Ok(replies) if replies.len() == count => Ok(replies),
                _ => Err(()),
            }
        };
        if let [only] = &parts[..] {
            return Some((ask(only, true, false).await.ok()?, tried));
        }
        world::mark!("read: a pipeline reads several shards at one moment");
        let first: Vec<_> = parts.iter().map(|part| ask(part, true, true)).collect();
        let first = try_join_all(first).await.ok()?;
        let second: Vec<_> = parts.iter().map(|part| ask(part, false, true)).collect();
        let second = try_join_all(second).await.ok()?;
        let mut all = vec![None; tried];
        for ((part, mut replies), mut again) in parts.iter().zip(first).zip(second) {
            let (Reply::Array(before), Reply::Array(after)) = (replies.pop()?, again.pop()?) else {
                return None;
            };
            let is_same = |(before, after): (Reply, Reply)| before == after;
            let mut same = before.into_iter().zip(after).map(is_same);
            for ((place, read), reply) in part.reads.iter().zip(replies) {
                let keys = read.key_list().len();
                let holds = same.by_ref().take(keys).filter(|same| *same).count() == keys;
                // The first took effect in the first round, and so before the others.
                all[*place] = (holds || *place == 0).then_some(reply);
            }
        }
        Some((all.into_iter().map_while(|reply| reply).collect(), tried))
    }
}

/// Divides the first reads among their shards, up to one that is not of a single slot.
fn divide(reads: &[Read], shards: u32) -> Vec<Part<'_>> {
    let mut keys = 0;
    let home = |read: &Read| {
        let own = read.key_list();
        keys += own.len();
        let fits = !own.is_empty() && keys < MAX_BATCH;
        let slot = one_slot(own).ok().filter(|_| fits)?;
        Some((slot::shard_of(slot, shards), slot))
    };
    let homes: Vec<(ShardId, u32)> = reads.iter().map_while(home).collect();
    let mut runs = homes.chunk_by(|a, b| a.0 == b.0);
    // Two runs, one after the other, take no longer than two rounds.
    let homes = match (runs.next(), runs.nth(1)) {
        (Some(first), None) => first,
        _ => &homes,
    };
    let mut parts: BTreeMap<ShardId, Part> = BTreeMap::new();
    for (place, (read, (shard, slot))) in reads.iter().zip(homes).enumerate() {
        let part = parts.entry(*shard).or_default();
        part.slot = *slot;
        part.reads.push((place, read));
    }
    parts.into_values().collect()
}
