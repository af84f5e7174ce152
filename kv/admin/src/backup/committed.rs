//! Completes the transactions that a cut has in part. A backup then holds only keys.

use super::overwritten::Overwritten;
use bytes::Bytes;
use ctrler_client::config::ShardId;
use kv_machine::keys::Place;
use kv_machine::record::{BATCH_BYTES, BATCH_RECORDS, Batch, Expiry, Mark, Record, Value, WHOLE};
use kv_machine::txn::Unfinished;
use kv_wire::txn::{Change, Overwrite};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound::{Excluded, Included, Unbounded};
use std::ops::RangeBounds;

/// Records of a shard in their order. `None`: it is deleted.
pub(super) type Keys = BTreeMap<(Place, Mark), Option<Record>>;

fn order(mark: &Mark) -> (Place, Mark) {
    (Place::of(&mark.0), mark.clone())
}

/// Changes that are committed at a cut, and that their shards do not have yet.
#[derive(Default)]
pub(super) struct Committed {
    pub(super) shards: BTreeMap<ShardId, Keys>,
    /// The keys that keep nothing of what they have.
    pub(super) replaced: BTreeSet<Bytes>,
    pub(super) overwritten: BTreeMap<Bytes, (ShardId, Overwritten)>,
}

impl Committed {
    /// `all` is from the newest copy of each shard. A change in a record counts only where its lock
    /// remains: elsewhere the key has it, or a later one. A slice is gone once it is applied.
    pub(super) fn new(all: &[Unfinished]) -> Committed {
        let parts = all.iter().filter_map(|item| match item {
            Unfinished::Committed(of, part) => Some((of, &part.changes)),
            Unfinished::Locks { .. } | Unfinished::Staged { .. } => None,
        });
        let (parts, mut committed): (BTreeMap<_, _>, _) = (parts.collect(), Committed::default());
        for item in all {
            match item {
                Unfinished::Locks {
                    of,
                    keys,
                    version,
                    unix_ms,
                } => {
                    let changes = parts.get(of).into_iter().copied().flatten();
                    for (key, change) in changes.filter(|(key, _)| keys.binary_search(key).is_ok())
                    {
                        committed.add(of.1, key, change, *version, *unix_ms);
                    }
                }
                Unfinished::Staged {
                    of,
                    locked: (version, unix_ms),
                    is_committed,
                    part,
                } if *is_committed || parts.contains_key(of) => {
                    world::mark!("backup: it completes a large transaction");
                    for (key, change) in part.changes.iter() {
                        committed.add(of.1, key, change, *version, *unix_ms);
                    }
                }
                Unfinished::Staged { .. } | Unfinished::Committed(..) => {}
            }
        }
        let fresh = committed
            .overwritten
            .extract_if(.., |_, (_, string)| string.is_fresh);
        for (_, (shard, string)) in fresh {
            let records = string.records(&Value::String(Bytes::new())).into_iter();
            let keys = committed.shards.entry(shard).or_default();
            keys.extend(records.map(|record| (order(&record.mark()), Some(record))));
        }
        committed
    }

    /// Adds the next change of a key that was locked at this version and Unix time.
    fn add(&mut self, shard: ShardId, key: &Bytes, change: &Change, version: u64, unix_ms: u64) {
        let keys = self.shards.entry(shard).or_default();
        let own = order(&(key.clone(), 0))..=order(&(key.clone(), WHOLE));
        let keeps = match change {
            Change::Delete | Change::Set(..) => false,
            Change::Patch(patch, _) => !patch.fresh,
            Change::Write(write, _) => !write.fresh,
            // No commit record and no slice has one.
            Change::Delta(..) => return,
        };
        if !keeps {
            keys.extract_if(own.clone(), |_, _| true).for_each(drop);
            self.overwritten.remove(key);
            self.replaced.insert(key.clone());
        }
        let records = records(key, change, version, unix_ms);
        let (Change::Write(write, _), Some(Some(last))) = (change, records.get(own.end())) else {
            return keys.extend(records);
        };
        let new = || {
            (
                shard,
                Overwritten::new(last.clone(), self.replaced.contains(key)),
            )
        };
        let (_, string) = self.overwritten.entry(key.clone()).or_insert_with(new);
        // What an earlier change has set it to.
        if let Some(Some(Record {
            value: Value::String(value),
            ..
        })) = keys.remove(own.end())
        {
            let (len, runs) = (value.len() as u64, vec![(0, value)]);
            string.add(&Overwrite {
                fresh: true,
                len,
                runs,
            });
        }
        string.last = last.clone();
        string.add(write);
    }

    /// The keys of a batch that follows `after`, with the changes. Each list is within the
    /// limits of a batch.
    pub(super) fn complete(
        &self,
        shard: ShardId,
        after: Option<&Mark>,
        batch: Batch,
    ) -> Vec<Vec<Record>> {
        let Some(changed) = self.shards.get(&shard) else {
            return vec![batch.records];
        };
        let from = after.map(order).map_or(Unbounded, Excluded);
        let to = batch.next.as_ref().map(order).map_or(Unbounded, Included);
        let overwrite = |record: Record| match self.overwritten.get(&record.key) {
            Some((_, string)) => string.records(&record.value),
            None => vec![record],
        };
        let mut keys: Keys = (batch.records.into_iter())
            .filter(|record| !self.replaced.contains(&record.key))
            .flat_map(overwrite)
            .map(|r| (order(&r.mark()), Some(r)))
            // A backup that is continued may have some of the records of a string.
            .filter(|(place, _)| (from.as_ref(), Unbounded).contains(place))
            .collect();
        keys.extend(
            changed
                .range((from, to))
                .map(|(key, record)| (key.clone(), record.clone())),
        );
        let (mut lists, mut list, mut bytes) = (Vec::new(), Vec::new(), 0);
        for record in keys.into_values().flatten() {
            bytes += record.bytes();
            list.push(record);
            if bytes >= BATCH_BYTES || list.len() == BATCH_RECORDS {
                lists.push(std::mem::take(&mut list));
                bytes = 0;
            }
        }
        lists.push(list);
        lists
    }
}

/// What a change makes of a key that was locked at this version and Unix time.
fn records(key: &Bytes, change: &Change, version: u64, unix_ms: u64) -> Keys {
    let expiry = change.expires().map(|left| Expiry {
        unix_ms: left.unix_ms.unwrap_or(unix_ms.saturating_add(left.ms)),
        dated: left.unix_ms.is_some(),
    });
    let record = |(number, value): (u64, Option<Value>)| {
        let (key, expiry) = (key.clone(), expiry.filter(|_| number == WHOLE));
        (
            order(&(key.clone(), number)),
            value.map(|value| Record {
                key,
                version,
                expiry,
                value,
            }),
        )
    };
    let (pages, last) = match change {
        Change::Delete | Change::Delta(..) => (None, None),
        Change::Set(value, _) => (None, Some(Value::String(value.clone()))),
        Change::Write(..) => (None, Some(Value::String(Bytes::new()))),
        Change::Patch(patch, _) => (
            Some(patch.pages.clone()),
            Some(Value::Head(patch.kind, patch.head.clone())),
        ),
    };
    let pages = pages
        .into_iter()
        .flatten()
        .map(|(n, page)| (n, page.map(|page| Value::Page(n, page))));
    pages.chain([(WHOLE, last)]).map(record).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use kv_wire::txn::{Part, TxnId};

    #[test]
    fn a_slice_counts_if_its_primary_shard_or_its_own_knows_of_the_commit() {
        let (primary, version, secret) = (0, 1, 0);
        let of = (
            TxnId {
                primary,
                version,
                secret,
            },
            1,
        );
        let counts = |is_committed, has_record: bool| {
            let (changes, notes) = (vec![("k".into(), Change::Delete)], Vec::new());
            let (locked, part) = (
                (9, 0),
                Part {
                    changes: changes.into(),
                    notes,
                }
                .into(),
            );
            let mut all = vec![Unfinished::Staged {
                of,
                locked,
                is_committed,
                part,
            }];
            all.extend(has_record.then(|| Unfinished::Committed(of, Default::default())));
            !Committed::new(&all).shards.is_empty()
        };
        assert!(counts(true, false) && counts(false, true) && !counts(false, false));
    }

    #[test]
    fn the_last_change_of_a_key_counts_under_its_own_lock_only() {
        let of = |version| {
            (
                TxnId {
                    primary: 0,
                    version,
                    secret: 0,
                },
                1,
            )
        };
        let changes = ["first", "last"].map(|value| ("k".into(), Change::Set(value.into(), None)));
        let part = Part {
            changes: changes.into_iter().collect(),
            notes: Vec::new(),
        };
        let record = Unfinished::Committed(of(1), part.into());
        let values = |holder| -> Vec<Value> {
            let locks = Unfinished::Locks {
                of: of(holder),
                keys: vec!["k".into()],
                version: 9,
                unix_ms: 0,
            };
            let shards = Committed::new(&[record.clone(), locks])
                .shards
                .into_values();
            shards
                .flat_map(Keys::into_values)
                .flatten()
                .map(|key| key.value)
                .collect()
        };
        assert_eq!(values(1), [Value::String("last".into())]);
        assert_eq!(values(2), []);
    }
}
