//! SLOWLOG: the latest commands that took longer than a threshold.

use super::words::Abridged;
use bytes::Bytes;
use kv_redis::{Reply, number};
use std::collections::VecDeque;
use std::sync::Mutex;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;
use world::clock::unix_ms;
use world::sync::lock;

/// Highest `slowlog-max-len`. An entry takes at most 9 KiB.
pub(super) const MAX_ENTRIES: i64 = 1024;
/// Words of an entry beyond which they are abridged.
const ENTRY_WORDS: usize = 32;
/// Bytes of a word beyond which it is abridged.
const WORD_BYTES: usize = 128;

pub(super) struct Slowlog {
    /// Microseconds from which a command is entered; negative: none is.
    threshold: AtomicI64,
    entries: Mutex<Entries>,
}

struct Entries {
    /// The newest first. Beyond `most`, the oldest is dropped.
    kept: VecDeque<Entry>,
    most: usize,
    next_id: i64,
}

#[derive(Default)]
struct Entry {
    id: i64,
    unix_s: i64,
    took: Duration,
    words: Abridged,
    address: String,
    name: Bytes,
}

impl Entry {
    fn reply(&self) -> Reply {
        Reply::Array(vec![
            Reply::Integer(self.id),
            Reply::Integer(self.unix_s),
            Reply::Integer(self.took.as_micros() as i64),
            Reply::Array(self.words.words().into_iter().map(Reply::Bulk).collect()),
            Reply::bulk(self.address.as_str()),
            Reply::Bulk(self.name.clone()),
        ])
    }
}

impl Default for Slowlog {
    /// With the settings that Redis starts with.
    fn default() -> Slowlog {
        Slowlog {
            threshold: AtomicI64::new(10_000),
            entries: Mutex::new(Entries {
                kept: VecDeque::new(),
                most: 128,
                next_id: 0,
            }),
        }
    }
}

impl Slowlog {
    pub(super) fn threshold(&self) -> i64 {
        self.threshold.load(Ordering::Relaxed)
    }

    pub(super) fn set_threshold(&self, micros: i64) {
        self.threshold.store(micros, Ordering::Relaxed);
    }

    pub(super) fn most(&self) -> usize {
        lock(&self.entries).most
    }

    pub(super) fn set_most(&self, most: usize) {
        let mut entries = lock(&self.entries);
        entries.most = most;
        entries.kept.truncate(most);
    }

    pub(super) fn wants(&self, took: Duration) -> bool {
        u128::try_from(self.threshold()).is_ok_and(|least| took.as_micros() >= least)
    }

    /// `client`: its address and its name.
    pub(super) fn add<'a>(
        &self,
        words: impl Iterator<Item = &'a Bytes>,
        took: Duration,
        client: (&str, Bytes),
    ) {
        let entries = &mut *lock(&self.entries);
        // Under load every command is slow, so an entry takes over the memory of the oldest.
        let oldest = (entries.kept.len() >= entries.most).then(|| entries.kept.pop_back());
        let mut entry = oldest.flatten().unwrap_or_default();
        (entry.id, entry.unix_s, entry.took) = (entries.next_id, unix_ms() / 1000, took);
        entry.words.fill(words, ENTRY_WORDS, WORD_BYTES);
        client.0.clone_into(&mut entry.address);
        entry.name = client.1;
        entries.next_id += 1;
        entries.kept.push_front(entry);
        entries.kept.truncate(entries.most);
    }

    pub(super) fn len(&self) -> usize {
        lock(&self.entries).kept.len()
    }

    pub(super) fn clear(&self) {
        lock(&self.entries).kept.clear();
    }

    /// SLOWLOG GET, with or without a count.
    pub(super) fn get(&self, args: &[Bytes]) -> Reply {
        let count = match args {
            [] => 10,
            [count] => match number::integer(count) {
                Some(-1) => usize::MAX,
                Some(count @ 0..) => count as usize,
                _ => return Reply::error("count should be greater than or equal to -1"),
            },
            _ => {
                return Reply::error(
                    "unknown subcommand or wrong number of arguments for 'get'. Try SLOWLOG HELP.",
                );
            }
        };
        let entries = lock(&self.entries);
        Reply::Array(entries.kept.iter().take(count).map(Entry::reply).collect())
    }
}
