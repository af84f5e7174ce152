//! Decides what the [return](kv_redis::returns) of a pop puts back. From level 6 on.
//!
//! A pop has usually emptied its key, and the deletion of an absent key leaves no trace. So a group
//! keeps a table of the keys that were popped from lately, with what has happened to them since.
//! The table has a fixed size, and does not move with a shard. Of a key that is not in it,
//! everything goes back: a job that comes again is better than one that is lost.

use crate::features::shards::Shards;
use crate::formats::keys;
use crate::formats::pops::{MOST_REMOVED, Pops, Source};
use crate::formats::row::{Row, scan, with_plain};
use crate::formats::target::Target;
use crate::formats::value::Head;
use bytes::Bytes;
use ctrler_client::config::ShardId;
use kv_redis::op::{ExpireCondition, Write};
use kv_redis::returns::{Cancel, LEVEL};
use kv_redis::{Deadline, Reply, Words, database};
use kv_wire::api::{Op, Outcome};
use kv_wire::slot;
use raft::LogPosition;
use raft::store::{Rows, StoreError};
use std::collections::BTreeMap;
use xxhash_rust::xxh3::xxh3_64;

/// The places of the table. A key takes that of its hash, from whichever key had it.
const PLACES: u64 = 4096;

/// The table of a group.
#[derive(Default)]
pub(crate) struct Returns(BTreeMap<u16, Pops>);

fn source(target: &Target, key: &[u8]) -> Source {
    Source {
        shard: target.shard,
        incarnation: target.incarnation,
        database: database::of(key),
        key_hash: xxh3_64(key),
    }
}

fn place(source: Source) -> u16 {
    (source.key_hash % PLACES) as u16
}

fn target_of(shards: &Shards, at: LogPosition, key: &[u8]) -> Target {
    shards.target_at(slot::shard(key, shards.total()), at)
}

fn living(rows: &Rows, target: &Target, key: &[u8]) -> Result<Option<Head>, StoreError> {
    let head = target.pages().head(rows, key)?;
    Ok(head.filter(|head| head.lives(target.now)))
}

fn store(rows: &mut Rows, pops: &Pops) -> Result<(), StoreError> {
    with_plain(pops, |row| {
        rows.put_hot(&keys::pops(place(pops.source)), row)
    })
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
    pub(crate) fn load(rows: &Rows) -> Result<Returns, StoreError> {
        let all = scan(rows, &keys::pops(0), &keys::pops(u16::MAX))?;
        let placed = |(_, row): &(_, Bytes)| Pops::from_row(row).map(|of| (place(of.source), of));
        Ok(Returns(all.iter().map(placed).collect::<Result<_, _>>()?))
    }

    /// What is known of a key.
    fn find(&mut self, target: &Target, key: &[u8]) -> Option<&mut Pops> {
        let source = source(target, key);
        (self.0.get_mut(&place(source))).filter(|pops| pops.source == source)
    }

    /// Changes what is known of a key, if anything is.
    fn update(
        &mut self,
        rows: &mut Rows,
        (target, key): (&Target, &[u8]),
        change: impl FnOnce(&mut Pops),
    ) -> Result<(), StoreError> {
        let Some(pops) = self.find(target, key) else {
            return Ok(());
        };
        pops.expire(target.now);
        change(pops);
        store(rows, pops)
    }

    /// Looks at a write whose shards are served here, before it is executed. If it is a return,
    /// the result is what is executed in its place.
    pub(crate) fn before(
        &mut self,
        shards: &Shards,
        rows: &mut Rows,
        at: LogPosition,
        ops: &[Op],
    ) -> Result<Option<Vec<Op>>, StoreError> {
        let ([op], true) = (ops, shards.level() >= LEVEL) else {
            return Ok(None);
        };
        let Some(words) = op.words() else {
            return Ok(None);
        };
        if let Some(stamp) = words.pop_stamp() {
            self.note_pop(shards, rows, at, (op, words), stamp)?;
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
        (op, pop): (&Op, &Words),
        stamp: u64,
    ) -> Result<(), StoreError> {
        for key in op.key_list() {
            let target = target_of(shards, at, key);
            let head = living(rows, &target, key)?;
            let Some(head) = head.filter(|of| Some(of.value.kind()) == pop.popped_kind()) else {
                continue;
            };
            if self.find(&target, key).is_none() {
                let source = source(&target, key);
                self.0.insert(place(source), Pops::new(source));
            }
            return self.update(rows, (&target, key), |pops| {
                pops.pop(stamp);
                pops.set_deadline(head.expires());
            });
        }
        Ok(())
    }

    /// Takes in what the same write has done to keys of the table.
    pub(crate) fn after(
        &mut self,
        shards: &Shards,
        rows: &mut Rows,
        at: LogPosition,
        (ops, outcomes): (&[Op], &[Outcome]),
    ) -> Result<(), StoreError> {
        if self.0.is_empty() {
            return Ok(());
        }
        for pair in ops.iter().zip(outcomes) {
            match pair {
                (Op::Delete { key }, Outcome::Deleted { .. }) => {
                    self.update(rows, (&target_of(shards, at, key), key), Pops::cancel)?
                }
                (Op::Redis(kv_redis::Op::Write(write)), Outcome::Reply(reply)) => {
                    self.note_write(shards, rows, at, write, reply)?
                }
                _ => {}
            }
        }
        Ok(())
    }

    fn note_write(
        &mut self,
        shards: &Shards,
        rows: &mut Rows,
        at: LogPosition,
        write: &Write,
        reply: &Reply,
    ) -> Result<(), StoreError> {
        for cancel in write.cancels(reply) {
            let (Cancel::All(key) | Cancel::Elements(key, _)) = cancel;
            self.update(
                rows,
                (&target_of(shards, at, key), key),
                |pops| match cancel {
                    Cancel::All(_) => pops.cancel(),
                    Cancel::Elements(_, all) => {
                        let remembered = all.iter().take(MOST_REMOVED);
                        remembered.for_each(|element| pops.remove(element))
                    }
                },
            )?;
        }
        let (Write::Expire { key, .. } | Write::ExpireAt { key, .. } | Write::Persist(key)) = write
        else {
            return Ok(());
        };
        let target = target_of(shards, at, key);
        if self.find(&target, key).is_none() {
            return Ok(());
        }
        let deadline = match (living(rows, &target, key)?, write) {
            (Some(head), _) => head.expires(),
            (None, Write::Expire { remaining_ms, .. }) => Some(Deadline::at(
                target.now.log_ms.saturating_add_signed(*remaining_ms),
            )),
            (None, Write::ExpireAt { unix_ms, .. }) => Some(Deadline {
                log_ms: u64::MAX,
                unix_ms: Some(*unix_ms.max(&0) as u64),
            }),
            (None, _) => None,
        };
        self.update(rows, (&target, key), |pops| pops.set_deadline(deadline))
    }

    /// Cancels the returns to the keys of a shard, or to those in one database.
    pub(crate) fn flush(
        &mut self,
        rows: &mut Rows,
        shard: ShardId,
        only: Option<u8>,
    ) -> Result<(), StoreError> {
        let is_flushed = |of: Source| of.shard == shard && only.is_none_or(|it| it == of.database);
        for pops in self.0.values_mut().filter(|pops| is_flushed(pops.source)) {
            pops.cancel();
            store(rows, pops)?;
        }
        Ok(())
    }

    /// Forgets a key that a coordinator has changed. Its change may hide a pop, whose return must
    /// not be cancelled for what came before.
    pub(crate) fn forget(
        &mut self,
        rows: &mut Rows,
        target: &Target,
        key: &[u8],
    ) -> Result<(), StoreError> {
        if !self.0.is_empty() && self.find(target, key).is_some() {
            let place = place(source(target, key));
            self.0.remove(&place);
            rows.delete(&keys::pops(place))?;
        }
        Ok(())
    }
}
