//! The locks of a group's small transactions, in memory. They are kept by transaction, so one that
//! has keys in many shards pays little for each. Their rows are in those shards.

use crate::formats::locked::Holders;
use crate::formats::txn::Lock;
use bytes::Bytes;
use ctrler_client::config::ShardId;
use kv_wire::txn::TxnId;
use smallvec::SmallVec;
use std::collections::{BTreeMap, VecDeque};

/// What a locked key counts besides its bytes.
const LOCK_BYTES: usize = 96;
/// Without any locks, there stays room for so many keys.
const KEPT_ROOM: usize = 4096;

/// What locked keys count against the limit of the group.
pub(super) fn weight<'a>(keys: impl IntoIterator<Item = &'a Bytes>) -> usize {
    keys.into_iter().map(|key| key.len() + LOCK_BYTES).sum()
}

/// The keys that a transaction holds in a shard, in their order. It has at least one.
pub(super) struct Grant {
    pub(super) shard: ShardId,
    pub(super) lock: Lock,
    pub(super) keys: SmallVec<Bytes, 1>,
}

#[derive(Default)]
pub(super) struct Grants {
    holders: Holders,
    /// In the order of their shards.
    held: BTreeMap<TxnId, VecDeque<Grant>>,
    /// The number of locked keys of each shard, up to the highest that has had one.
    counts: Vec<u32>,
    /// The [`weight`] of all.
    pub(super) bytes: usize,
}

/// Where the grant of a shard is, or belongs. They mostly come and go in their order.
fn place(grants: &VecDeque<Grant>, shard: ShardId) -> Result<usize, usize> {
    match grants.front().zip(grants.back()) {
        Some((first, _)) if first.shard == shard => Ok(0),
        Some((_, last)) if last.shard < shard => Err(grants.len()),
        _ => grants.binary_search_by_key(&shard, |grant| grant.shard),
    }
}

impl Grants {
    /// All locked keys, and how many are of this shard.
    pub(super) fn holders(&self, shard: ShardId) -> (&Holders, usize) {
        let count = self.counts.get(shard as usize);
        (&self.holders, count.map_or(0, |count| *count as usize))
    }

    pub(super) fn get(&self, shard: ShardId, id: TxnId) -> Option<&Grant> {
        let grants = self.held.get(&id)?;
        grants.get(place(grants, shard).ok()?)
    }

    /// In the order of their transactions.
    pub(super) fn iter(&self) -> impl Iterator<Item = &Grant> {
        self.held.values().flatten()
    }

    /// The grants in one shard, in the order of their transactions.
    pub(super) fn of(&self, shard: ShardId) -> impl Iterator<Item = &Grant> {
        let all = (self.holders(shard).1 > 0).then(|| self.held.values());
        let in_shard = move |grants| VecDeque::get(grants, place(grants, shard).ok()?);
        all.into_iter().flatten().filter_map(in_shard)
    }

    /// Locks a key that is free, and above those that its transaction holds in the shard.
    pub(super) fn add(&mut self, shard: ShardId, lock: Lock, key: Bytes) {
        if self.counts.len() <= shard as usize {
            self.counts.resize(shard as usize + 1, 0);
        }
        self.counts[shard as usize] += 1;
        self.bytes += weight([&key]);
        self.holders.insert(key.clone(), (shard, lock.id));
        let grants = self.held.entry(lock.id).or_default();
        match grants.back_mut().filter(|last| last.shard == shard) {
            Some(last) => last.keys.push(key),
            None => match place(grants, shard) {
                Ok(at) => grants[at].keys.push(key),
                Err(at) => {
                    let keys = [key].into();
                    grants.insert(at, Grant { shard, lock, keys });
                }
            },
        }
    }

    /// Frees the keys of a transaction in a shard.
    pub(super) fn remove(&mut self, shard: ShardId, id: TxnId) -> Option<Grant> {
        let grants = self.held.get_mut(&id)?;
        let grant = grants.remove(place(grants, shard).ok()?)?;
        if grants.is_empty() {
            self.held.remove(&id);
        }
        self.counts[shard as usize] -= grant.keys.len() as u32;
        self.bytes -= weight(&grant.keys);
        for key in &grant.keys {
            self.holders.remove(key);
        }
        if self.held.is_empty() {
            self.holders.shrink_to(KEPT_ROOM);
        }
        Some(grant)
    }
}
