//! Completes the transactions that a cut has in part. A backup then holds only keys.

use bytes::Bytes;
use ctrler_client::config::ShardId;
use kv_client::txn::Change;
use kv_machine::keys::Place;
use kv_machine::record::{BATCH_BYTES, BATCH_RECORDS, Batch, Expiry, Mark, Record, Value, WHOLE};
use kv_machine::txn::Unfinished;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound::{Excluded, Included, Unbounded};

/// Records of a shard in their order. `None`: it is deleted.
type Keys = BTreeMap<(Place, Mark), Option<Record>>;

fn order(mark: &Mark) -> (Place, Mark) {
    (Place::of(&mark.0), mark.clone())
}

/// Changes that are committed at a cut, and that their shards do not have yet. With the keys that
/// keep none of their pages.
#[derive(Default)]
pub(super) struct Committed(BTreeMap<ShardId, Keys>, BTreeSet<Bytes>);

impl Committed {
    /// `all` is from the newest copy of each shard. A change counts only where its lock remains:
    /// elsewhere the key has it, or a later one.
    pub(super) fn new(all: &[Unfinished]) -> Committed {
        let parts = all.iter().filter_map(|item| match item {
            Unfinished::Committed(of, part) => Some((of, &part.changes)),
            Unfinished::Locks { .. } => None,
        });
        let (parts, mut committed): (BTreeMap<_, _>, _) = (parts.collect(), Committed::default());
        for item in all {
            if let Unfinished::Locks {
                of,
                keys,
                version,
                unix_ms,
            } = item
                && let Some(part) = parts.get(of)
            {
                let changes = part
                    .iter()
                    .filter(|(key, _)| keys.binary_search(key).is_ok());
                for (key, change) in changes {
                    if !matches!(change, Change::Patch(patch, _) if !patch.fresh) {
                        committed.1.insert(key.clone());
                    }
                    committed
                        .0
                        .entry(of.1)
                        .or_default()
                        .extend(records(key, change, *version, *unix_ms));
                }
            }
        }
        committed
    }

    /// The keys of a batch that follows `after`, with the changes. Each list is within the
    /// limits of a batch.
    pub(super) fn complete(
        &self,
        shard: ShardId,
        after: Option<&Mark>,
        batch: Batch,
    ) -> Vec<Vec<Record>> {
        let Some(changed) = self.0.get(&shard) else {
            return vec![batch.records];
        };
        let from = after.map(order).map_or(Unbounded, Excluded);
        let to = batch.next.as_ref().map(order).map_or(Unbounded, Included);
        let mut keys: Keys = batch
            .records
            .into_iter()
            .filter(|record| !self.1.contains(&record.key))
            .map(|r| (order(&r.mark()), Some(r)))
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

/// What a change makes of a key that was locked at this version and time of day.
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
        Change::Delete => (None, None),
        Change::Set(value, _) => (None, Some(Value::String(value.clone()))),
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
    use kv_client::txn::{Part, TxnId};

    #[test]
    fn the_last_change_of_a_key_counts_under_its_own_lock_only() {
        let of = |version| {
            (
                TxnId {
                    home: 0,
                    version,
                    secret: 0,
                },
                1,
            )
        };
        let changes = ["first", "last"].map(|value| ("k".into(), Change::Set(value.into(), None)));
        let part = Part {
            changes: changes.into(),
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
            let shards = Committed::new(&[record.clone(), locks]).0.into_values();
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
