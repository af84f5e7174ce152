//! Decides what the [return](kv_redis::returns) of a pop puts back. From level 6 on.
//!
//! A pop has usually emptied its key, and the deletion of an absent key leaves no trace. So a shard
//! has a row for each key that was popped from lately, with what has happened to it since. Of a
//! key without a row everything goes back: a job that comes again is better than one that is lost.

use crate::features::by_shard::ByShard;
use crate::features::shards::Shards;
use crate::formats::keys::{self, COPY_LEN};
use crate::formats::pops::{self, Name, Pops};
use crate::formats::row::{Row, scan, with_plain};
use crate::formats::target::Target;
use crate::formats::value::Head;
use bytes::Bytes;
use ctrler_client::config::{ConfigNum, ShardId};
use kv_redis::level::POP_RETURNS;
use kv_redis::op::{ExpireCondition, Write};
use kv_redis::popped::{Expiry, PopEvent};
use kv_redis::{Deadline, Words};
use kv_wire::api::{Op, Outcome};
use kv_wire::slot;
use raft::LogPosition;
use raft::store::{Key, Rows, StoreError};
use std::collections::BTreeMap;

/// Most popped keys of a cluster, of which each shard has an equal share. A shard that has used
/// up its share forgets the eighth of its keys whose last pops are the oldest.
const MOST_KEYS: usize = 32 << 10;
/// The least share of a shard.
const LEAST_SHARE: usize = 16;

/// The rows of the complete copies that have any.
#[derive(Default)]
pub(crate) struct Returns(ByShard<BTreeMap<Name, Pops>>);

fn target_of(shards: &Shards, at: LogPosition, key: &[u8]) -> Target {
    shards.target_at(slot::shard(key, shards.total()), at)
}

fn living(rows: &Rows, target: &Target, key: &[u8]) -> Result<Option<Head>, StoreError> {
    let head = target.pages().head(rows, key)?;
    Ok(head.filter(|head| head.lives(target.now)))
}

fn row_of(target: &Target, name: Name) -> Key {
    name.row(&keys::copy(target.shard, target.incarnation))
}

fn store(rows: &mut Rows, target: &Target, name: Name, pops: &Pops) -> Result<(), StoreError> {
    with_plain(pops, |row| rows.put_hot(&row_of(target, name), row))
}

/// The write that gives a key a deadline.
fn expiry(key: &Bytes, at: Deadline, target: &Target) -> Op {
    let (key, condition) = (key.clone(), ExpireCondition::default());
    Op::Redis(kv_redis::Op::Write(match at.unix_ms {
        Some(unix_ms) => Write::ExpireAt {
            key,
            unix_ms: unix_ms as i64,
            condition,
        },
        None => Write::Expire {
            key,
            remaining_ms: at.remaining(target.now) as i64,
            condition,
        },
    }))
}

impl Returns {
    /// Reads the rows of a complete copy.
    pub(crate) fn load(
        &mut self,
        rows: &Rows,
        shard: ShardId,
        incarnation: ConfigNum,
    ) -> Result<(), StoreError> {
        let ([from, to], mut all) = (pops::range(shard, incarnation), BTreeMap::new());
        for (key, row) in scan(rows, &from, &to)? {
            let damaged = || rows.damaged(format_args!("a popped key has the row {key:02x?}"));
            let name = Name::in_row(&key[COPY_LEN..]).ok_or_else(damaged)?;
            all.insert(name, Pops::from_row(&row)?);
        }
        match all.is_empty() {
            true => self.forget(shard),
            false => self.0.insert(shard, all),
        }
        Ok(())
    }

    /// Forgets a copy that is given up.
    pub(crate) fn forget(&mut self, shard: ShardId) {
        self.0.remove(&shard);
    }

    fn find(&self, target: &Target, key: &[u8]) -> Option<&Pops> {
        let pops = self.0.get(&target.shard)?.get(&Name::of(key))?;
        pops.is_recent(target.now).then_some(pops)
    }

    /// Whether a key has pops whose elements may still go back.
    pub(crate) fn is_popped(&self, target: &Target, key: &[u8]) -> bool {
        (self.find(target, key)).is_some_and(|pops| pops.is_open(target.now))
    }

    /// Takes in what happens to a key.
    pub(crate) fn note(
        &mut self,
        shards: &Shards,
        rows: &mut Rows,
        target: &Target,
        key: &[u8],
        event: &PopEvent,
    ) -> Result<(), StoreError> {
        let is_pop = matches!(event, PopEvent::Popped(..));
        if target.level < POP_RETURNS || !is_pop && !self.is_popped(target, key) {
            return Ok(());
        }
        if self.0.get(&target.shard).is_none() {
            self.0.insert(target.shard, BTreeMap::new());
        }
        let all = self.0.get_mut(&target.shard).expect("it was inserted");
        let share = (MOST_KEYS / shards.total() as usize).max(LEAST_SHARE);
        let name = Name::of(key);
        if all.len() >= share && !all.contains_key(&name) {
            let mut ages = Vec::from_iter(all.iter().map(|(name, of)| (of.popped_ms, *name)));
            ages.sort_unstable();
            for (_, oldest) in &ages[..share / 8] {
                all.remove(oldest);
                rows.delete(&row_of(target, *oldest))?;
            }
        }
        let pops = all.entry(name).or_default();
        pops.note(event, target.now);
        store(rows, target, name, pops)
    }

    /// Examines a write whose shards are served here, before it is executed. If it is a return, the
    /// result is what is executed in its place.
    pub(crate) fn before(
        &mut self,
        shards: &Shards,
        rows: &mut Rows,
        at: LogPosition,
        ops: &[Op],
    ) -> Result<Option<Vec<Op>>, StoreError> {
        let ([op], true) = (ops, shards.level() >= POP_RETURNS) else {
            return Ok(None);
        };
        let Some(words) = op.words() else {
            return Ok(None);
        };
        if let Some(stamp) = words.pop_stamp() {
            self.note_pop(shards, rows, at, op, words, stamp)?;
        }
        let Some(stamp) = words.return_stamp() else {
            return Ok(None);
        };
        let key = op.key_list()[0];
        let target = target_of(shards, at, key);
        let Some(mut pops) = self.find(&target, key).cloned() else {
            return Ok(None);
        };
        pops.expire(target.now);
        let Some(push) = words.retaining(|element| pops.takes_back(stamp, element)) else {
            world::mark!("pop: its return is cancelled");
            return Ok(Some(Vec::new()));
        };
        let is_absent = living(rows, &target, key)?.is_none();
        let lost = pops.deadline().filter(|_| is_absent);
        let expiry = lost.map(|deadline| expiry(key, deadline, &target));
        Ok(Some([Op::Redis(push)].into_iter().chain(expiry).collect()))
    }

    /// Enters the key from which a pop is about to take elements.
    fn note_pop(
        &mut self,
        shards: &Shards,
        rows: &mut Rows,
        at: LogPosition,
        op: &Op,
        pop: &Words,
        stamp: u64,
    ) -> Result<(), StoreError> {
        for key in op.key_list() {
            let target = target_of(shards, at, key);
            let head = living(rows, &target, key)?;
            let Some(head) = head.filter(|of| Some(of.value.kind()) == pop.popped_kind()) else {
                continue;
            };
            let expiry = head.expires().map(|at| Expiry::of(at, target.now));
            return self.note(shards, rows, &target, key, &PopEvent::Popped(stamp, expiry));
        }
        Ok(())
    }

    /// Takes in what the same write has done to popped keys.
    pub(crate) fn after(
        &mut self,
        shards: &Shards,
        rows: &mut Rows,
        at: LogPosition,
        ops: &[Op],
        outcomes: &[Outcome],
    ) -> Result<(), StoreError> {
        if self.0.is_empty() {
            return Ok(());
        }
        for pair in ops.iter().zip(outcomes) {
            match pair {
                (Op::Delete { key }, Outcome::Deleted { .. }) => {
                    let target = target_of(shards, at, key);
                    self.note(shards, rows, &target, key, &PopEvent::Cancelled)?
                }
                (Op::Redis(kv_redis::Op::Write(write)), Outcome::Reply(reply)) => {
                    let is_popped = |key: &Bytes| self.is_popped(&target_of(shards, at, key), key);
                    for (key, event) in write.pop_events(reply, shards.unix_ms(), is_popped) {
                        self.note(shards, rows, &target_of(shards, at, key), key, &event)?;
                    }
                }
                _ => {}
            }
        }
        Ok(())
    }

    /// Cancels the returns to the keys of a shard, or to those in one database.
    pub(crate) fn flush(
        &mut self,
        rows: &mut Rows,
        target: &Target,
        only: Option<u8>,
    ) -> Result<(), StoreError> {
        for (name, pops) in self.0.get_mut(&target.shard).into_iter().flatten() {
            if only.is_none_or(|only| only == name.database) && pops.is_open(target.now) {
                pops.note(&PopEvent::Cancelled, target.now);
                store(rows, target, *name, pops)?;
            }
        }
        Ok(())
    }
}
