//! SLOWLOG: the latest commands that took longer than a threshold.

use super::words::abridged;
use bytes::Bytes;
use kv_redis::{Reply, number};
use std::collections::VecDeque;
use std::sync::Mutex;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;
use world::clock::unix_ms;
use world::sync::lock;

/// Highest `slowlog-max-len`. An entry takes at most 6 KiB.
pub(super) const MAX_ENTRIES: i64 = 1024;
/// Words of an entry, and bytes of each, beyond which they are abridged.
const ENTRY: (usize, usize) = (32, 128);

pub(super) struct Slowlog {
    /// Microseconds from which a command is entered; negative: none is.
    threshold: AtomicI64,
    entries: Mutex<Entries>,
}

struct Entries {
    /// The newest first, each as SLOWLOG GET shows it. Beyond `most`, the oldest is dropped.
    kept: VecDeque<Reply>,
    most: usize,
    next_id: i64,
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
    pub(super) fn add(&self, words: &[Bytes], took: Duration, client: (&str, Bytes)) {
        let words = abridged(words, ENTRY.0, ENTRY.1);
        let mut entry = vec![
            Reply::Null,
            Reply::Integer(unix_ms() / 1000),
            Reply::Integer(took.as_micros() as i64),
            Reply::Array(words.into_iter().map(Reply::Bulk).collect()),
            Reply::bulk(client.0),
            Reply::Bulk(client.1),
        ];
        let entries = &mut *lock(&self.entries);
        entry[0] = Reply::Integer(entries.next_id);
        entries.next_id += 1;
        entries.kept.push_front(Reply::Array(entry));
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
        Reply::Array(entries.kept.iter().take(count).cloned().collect())
    }
}
