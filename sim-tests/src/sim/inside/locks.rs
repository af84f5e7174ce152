//! The ledger of transactions (I56). Pure.
//!
//! - A key has one holder, and nobody else changes it. Its version never falls.
//! - Every version that a commit was computed from is still current.
//! - Each change and note of a committed transaction is stored once, before its key is freed. No
//!   other ever is.
//! - What a coordinator tells its caller agrees with the log, then and later.

use bytes::Bytes;
use ctrler_client::config::ShardId;
use kv_client::TransactionId;
use kv_wire::txn::{Fact, ReadVersion};
use std::collections::BTreeMap;

#[derive(Debug, Default)]
struct Transaction {
    read: Vec<ReadVersion>,
    /// How many changes and notes are yet to be stored about each key.
    owed: BTreeMap<Bytes, usize>,
    /// It has any.
    writes: bool,
    is_committed: bool,
    /// Its coordinator has said that it never commits.
    is_denied: bool,
}

#[derive(Debug, Default)]
pub(super) struct Ledger {
    all: BTreeMap<TransactionId, Transaction>,
    /// The holder of each key, and since when.
    holders: BTreeMap<Bytes, (TransactionId, u64)>,
    /// The shard of each key, its last version, and whether it is there for good.
    keys: BTreeMap<Bytes, (ShardId, u64, bool)>,
    /// Whose changes are being stored, if that has taken locks.
    storing: Option<TransactionId>,
}

macro_rules! ensure {
    ($holds:expr, $($why:tt)*) => {
        if !$holds {
            return Err(format!($($why)*));
        }
    };
}

impl Ledger {
    pub(super) fn locked_since(&self) -> Vec<u64> {
        self.holders.values().map(|(_, since)| *since).collect()
    }

    fn holder(&self, key: &Bytes) -> Option<TransactionId> {
        self.holders.get(key).map(|(id, _)| *id)
    }

    /// Takes in the facts of one entry, or one of a coordinator. The error names the broken rule.
    pub(super) fn take(
        &mut self,
        facts: impl IntoIterator<Item = Fact>,
        now: u64,
    ) -> Result<(), String> {
        // An entry frees keys before it changes them, or locks them anew.
        let mut freed = BTreeMap::new();
        for fact in facts {
            match fact {
                Fact::Locked(id, keys) => {
                    self.all.entry(id.into()).or_default();
                    for key in keys {
                        freed.remove(&key);
                        let held = self.holders.entry(key.clone()).or_insert((id.into(), now));
                        ensure!(held.0 == id.into(), "{id:?} locks {key:?} of {held:?}");
                    }
                }
                Fact::Unlocked(id, keys) => freed.extend(keys.into_iter().map(|key| (key, id))),
                other => self.judge(other)?,
            }
        }
        for (key, id) in freed {
            let holder = self.holders.remove(&key).map(|(id, _)| id);
            ensure!(
                holder == Some(id.into()),
                "{id:?} frees {key:?} of {holder:?}"
            );
            let it = &self.all[&id.into()];
            ensure!(
                !it.is_committed || !it.owed.contains_key(&key),
                "{id:?} has committed, and frees {key:?} before it has stored all about it"
            );
        }
        Ok(())
    }

    fn judge(&mut self, fact: Fact) -> Result<(), String> {
        match fact {
            Fact::Computed(id, read, parts) => {
                let it = self.all.entry(id.into()).or_default();
                it.read = read;
                for subject in parts.values().flat_map(|part| part.subjects()) {
                    *it.owed.entry(subject.clone()).or_default() += 1;
                }
                it.writes = !it.owed.is_empty();
            }
            Fact::Decided(id) => {
                let it = self.all.entry(id.into()).or_default();
                ensure!(!it.is_committed, "{id:?} commits twice");
                ensure!(
                    !it.is_denied || !it.writes,
                    "{id:?} commits, and its caller was told that it would not"
                );
                it.is_committed = true;
                // Nobody gets the result of one that was given up.
                let read = std::mem::take(&mut it.read);
                for reading in if it.is_denied { Vec::new() } else { read } {
                    let (key, holder) = (&reading.0, self.holder(&reading.0));
                    ensure!(
                        holder == Some(id.into()),
                        "{id:?} commits, and {key:?} is of {holder:?}"
                    );
                    self.is_current(&reading)?;
                }
            }
            Fact::OutcomeReported(id, has_committed) => {
                let it = self.all.entry(id.into()).or_default();
                it.is_denied = !has_committed;
                // One that changes nothing may be given up although it has committed.
                ensure!(
                    it.is_committed == has_committed || it.is_committed && !it.writes,
                    "the caller of {id:?} is told {has_committed}, against the log"
                );
            }
            Fact::Storing(id) => self.storing = id.filter(|id| self.all.contains_key(id)),
            Fact::Stored(key) => {
                if let Some((id, it)) = self
                    .storing
                    .and_then(|id| Some((id, self.all.get_mut(&id)?)))
                {
                    let owed = it.owed.remove(&key).unwrap_or(0);
                    ensure!(
                        owed > 0,
                        "{id:?} stores more about {key:?} than it has computed"
                    );
                    it.owed.extend((owed > 1).then_some((key, owed - 1)));
                }
            }
            Fact::Changed(shard, key, version, lasts) => {
                let (holder, by) = (self.holder(&key), self.storing);
                ensure!(holder == by, "{by:?} changes {key:?} of {holder:?}");
                ensure!(
                    by.is_none_or(|id| self.all[&id].is_committed),
                    "{by:?} changes {key:?}, and has not committed"
                );
                let before = self.keys.insert(key.clone(), (shard, version, lasts));
                ensure!(
                    before.is_none_or(|(_, before, _)| before <= version),
                    "the version of {key:?} falls from {before:?} to {version}"
                );
            }
            Fact::Flushed(shard) => {
                for (key, _) in self.keys.extract_if(.., |_, (own, ..)| *own == shard) {
                    let holder = self.holders.get(&key);
                    ensure!(holder.is_none(), "a flush deletes {key:?} of {holder:?}");
                }
            }
            Fact::Compared(reading) => self.is_current(&reading)?,
            Fact::Entry(..) | Fact::Locked(..) | Fact::Unlocked(..) | Fact::AwaitsClocks(_) => {}
            Fact::Staged(_) | Fact::CoordinatorEnded(_) | Fact::WaiterEnded(_) => {}
        }
        Ok(())
    }

    fn is_current(&self, reading: &ReadVersion) -> Result<(), String> {
        let (key, found) = reading;
        if let Some(&(_, version, lasts)) = self.keys.get(key) {
            ensure!(
                found.map_or(!lasts, |found| found == version),
                "a commit was computed from version {found:?} of {key:?}, which has {version}"
            );
        }
        Ok(())
    }
}

#[test]
fn each_rule_is_broken_by_a_story() {
    use kv_wire::txn::{Change, Part, TxnId};
    let id = |version| TxnId {
        primary: 0,
        version,
        secret: 0,
    };
    let key = || Bytes::from("k");
    let fact = |word| match word {
        "set" => Fact::Changed(0, key(), 1, true),
        "lock" => Fact::Locked(id(2), vec![key()]),
        "rival" => Fact::Locked(id(3), vec![key()]),
        "compute" | "stale" | "absent" => {
            let part = Part {
                changes: [(key(), Change::Delete)].into(),
                notes: Vec::new(),
            };
            let found = (word != "absent").then_some(u64::from(word == "compute"));
            Fact::Computed(id(2), vec![(key(), found)], [(0, part.into())].into())
        }
        "commit" => Fact::Decided(id(2)),
        "free" => Fact::Unlocked(id(2), vec![key()]),
        "own" => Fact::Storing(Some(id(2).into())),
        "store" => Fact::Stored(key()),
        "change" => Fact::Changed(0, key(), 2, false),
        "flush" => Fact::Flushed(0),
        told => Fact::OutcomeReported(id(2), told == "yes"),
    };
    for (story, broken) in [
        ("lock;compute;commit free own store change;yes;rival", ""),
        ("lock;compute;no;free;rival", ""),
        ("lock;rival", "locks"),
        ("free", "frees"),
        ("lock;change", "None changes"),
        ("lock;flush", "a flush"),
        ("change;set", "falls"),
        ("lock;stale;commit", "computed from"),
        ("lock;absent;commit", "computed from"),
        ("lock;compute;free;commit", "is of None"),
        ("lock;compute;own store change", "has not committed"),
        ("lock;compute;commit;commit", "twice"),
        ("lock;compute;commit free", "before it has stored"),
        ("lock;compute;commit own store store", "stores more"),
        ("lock;compute;yes", "against the log"),
        ("lock;compute;commit own store change;no", "against the log"),
        ("lock;compute;no;commit", "would not"),
    ] {
        let mut ledger = Ledger::default();
        let mut entries = ["set"].into_iter().chain(story.split(';'));
        let told = entries.try_for_each(|entry| ledger.take(entry.split(' ').map(fact), 0));
        let why = told.err().unwrap_or_default();
        assert!(
            why.contains(broken) && why.is_empty() == broken.is_empty(),
            "{story}: {why}"
        );
    }
}
