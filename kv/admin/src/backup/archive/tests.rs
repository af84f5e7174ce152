//! Archives that no archiver of this release writes, made index by index.

use super::objects::{BASES, CUTS};
use super::{Archive, Entry, Index, Store, find, moment, prune};
use crate::backup::{BackupError, Progress};
use bytes::Bytes;
use serde_json::json;
use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::Duration;
use world::Boxed;
use world::sync::lock;
use world::testing::block_on_test;

const DAY_MS: u64 = 86_400_000;

#[derive(Default)]
struct Memory(Mutex<BTreeMap<String, Bytes>>);

impl Store for Memory {
    fn url(&self) -> String {
        "memory".to_owned()
    }

    fn create<'a>(&'a self, name: &'a str, bytes: Bytes) -> Boxed<'a, Result<bool, BackupError>> {
        let is_new = *lock(&self.0).entry(name.into()).or_insert(bytes.clone()) == bytes;
        Box::pin(async move { Ok(is_new) })
    }

    fn get<'a>(&'a self, name: &'a str) -> Boxed<'a, Result<Option<Bytes>, BackupError>> {
        Box::pin(async move { Ok(lock(&self.0).get(name).cloned()) })
    }

    fn list<'a>(
        &'a self,
        folder: &'a str,
        _: &'a str,
    ) -> Boxed<'a, Result<Vec<Entry>, BackupError>> {
        let entry = |(name, object): (&String, &Bytes)| {
            let name = name.strip_prefix(folder)?.strip_prefix('/')?.to_owned();
            let bytes = object.len() as u64;
            Some(Entry { name, bytes })
        };
        let entries = Vec::from_iter(lock(&self.0).iter().filter_map(entry));
        Box::pin(async move { Ok(entries) })
    }

    fn delete<'a>(&'a self, name: &'a str) -> Boxed<'a, Result<(), BackupError>> {
        lock(&self.0).remove(name);
        Box::pin(async { Ok(()) })
    }
}

impl Memory {
    fn of(&self, cluster: u128) -> Archive<'_> {
        Archive::of(self, cluster, None, Duration::ZERO)
    }

    async fn open(&self) -> Archive<'_> {
        Archive::open(self, None, Duration::ZERO).await.unwrap()
    }

    /// Stores a whole cut without keys for each time, with the fields of release 0.5.0 or with all.
    async fn fill(&self, times_ms: &[u64], every_ms: u64, is_of_0_5: bool) {
        let (archive, mut last) = (self.of(1), None::<Index>);
        archive.claim().await.unwrap();
        for (number, time_ms) in (1..).zip(times_ms) {
            let id = format!("{number:032x}");
            let manifest = json!({
                "format": 1, "id": id, "cluster": "1", "time_ms": time_ms, "hold_us": 0,
                "version": 0, "settings": { "shards": 1, "pins": {} }, "users": {}, "parts": [],
            });
            let index = json!({
                "number": number, "parent": "0", "manifest": manifest, "emptied": [0],
                "data": { "number": number, "id": id, "objects": 0, "bytes": 0 },
                "chain_bytes": 0, "every_ms": every_ms, "falls": [], "gaps": [],
            });
            let mut index: Index = serde_json::from_value(index).unwrap();
            if let Some(last) = last.filter(|_| !is_of_0_5) {
                index.run_ms = Some(number * every_ms);
                index.follow(&last, false);
            }
            for folder in [CUTS, BASES] {
                assert!(archive.add_index(folder, &index).await.unwrap());
            }
            last = Some(index);
        }
    }
}

#[test]
fn an_archive_of_0_5_adopts_its_span_and_at_least_seven_days() {
    block_on_test(async {
        for (span, adopted) in [(25, 25), (3, 7)] {
            let store = Memory::default();
            let times = Vec::from_iter((0..=span).map(|day| day * DAY_MS));
            store.fill(&times, DAY_MS, true).await;
            let pruned = prune(&store.open().await, None, &drop).await.unwrap();
            let adopted = Duration::from_millis(adopted * DAY_MS);
            assert_eq!((pruned.keep, pruned.objects), (adopted, 0));
        }
    });
}

#[test]
fn of_two_cuts_with_one_time_the_one_with_right_clocks_is_found_and_the_other_named() {
    // The seconds of the cuts, which are 10 s apart; a time; its cut; the second of the other.
    let cases: [(&[u64], _, _, _); 5] = [
        (&[10, 20, 71, 81, 50, 60, 70, 80], 75, 7, 71),
        (&[50, 60, 70, 80, 51, 61, 110, 120], 55, 1, 51),
        // A time without an archiver is no jump.
        (&[10, 900, 910, 920, 930, 901, 911, 960], 905, 2, 901),
        (&[10, 900, 910, 961, 971, 940, 950, 960, 970], 965, 8, 961),
        (&[10, 20, 71, 81, 50, 60, 70, 80], 71, 3, 70),
    ];
    block_on_test(async move {
        for (seconds, at, number, other) in cases {
            let (store, notes) = (Memory::default(), Mutex::new(Vec::new()));
            let times = Vec::from_iter(seconds.iter().map(|second| second * 1000));
            store.fill(&times, 10_000, false).await;
            let (archive, note) = (store.open().await, |step| lock(&notes).push(step));
            let found = find(&archive, Some(at * 1000), &note).await.unwrap();
            assert_eq!(found.number, number, "{seconds:?}");
            let other = format!("--at {}", moment::format(other * 1000));
            let names = |step: &_| matches!(step, Progress::Note(note) if note.ends_with(&other));
            assert!(lock(&notes).iter().any(names), "{seconds:?}: {notes:?}");
        }
    });
}

#[test]
fn the_label_or_a_base_of_another_cluster_does_not_change_the_owner() {
    block_on_test(async {
        for name in ["archive", "bases/000000000001"] {
            let store = Memory::default();
            store.fill(&[1000], 10_000, false).await;
            store.delete(name).await.unwrap();
            store.of(2).add(name, &[]).await.unwrap();
            let archive = store.open().await;
            assert_eq!(archive.label_damage().is_some(), name == "archive");
            assert_eq!(find(&archive, None, &drop).await.unwrap().number, 1);
            let claimed = store.of(2).claim().await;
            assert!(matches!(claimed, Err(BackupError::Unusable(_))));
            store.of(1).claim().await.unwrap();
            assert!(store.open().await.label_damage().is_none());
        }
    });
}
