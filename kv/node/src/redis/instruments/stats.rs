//! The counts of a port, and their lines in INFO. CONFIG RESETSTAT clears them.

use kv_redis::table::{self, Command};
use raft::measure::{Counter, Histogram, Kind};
use rustc_hash::FxHashMap;
use std::collections::BTreeMap;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use world::clock::{Instant, now};
use world::sync::lock;

/// The percentiles of the section `latencystats`.
const PERCENTILES: [f64; 3] = [50.0, 99.0, 99.9];
/// First words of errors that are counted one by one. Further ones count only in the total.
const MAX_ERRORS: usize = 128;
/// Most bytes of such a word.
const MAX_ERROR_WORD: usize = 30;
/// Seconds for which the size of a buffer counts as recent.
const RECENT: u64 = 8;

/// How many keys were found, and how many were not.
#[derive(Clone, Copy, Default)]
pub(super) struct Lookups {
    pub(super) hits: usize,
    pub(super) misses: usize,
}

/// The counts of one command.
pub(super) struct Row {
    pub(super) kind: Kind,
    /// The event of its spikes.
    pub(super) event: &'static str,
    /// The durations of the calls that were executed.
    pub(super) times: Histogram,
    /// Calls that were executed, and whose reply was an error.
    pub(super) failed: Counter,
    /// Calls that were rejected without being executed.
    pub(super) rejected: Counter,
}

impl Row {
    fn new(command: &Command) -> Row {
        let kind = match command.name {
            "scan" | "keys" | "randomkey" | "dbsize" => Kind::Scan,
            _ if command.has("write") => Kind::Write,
            _ if command.keys.0 > 0 => Kind::Read,
            _ => Kind::Other,
        };
        Row {
            kind,
            event: if command.has("fast") {
                "fast-command"
            } else {
                "command"
            },
            times: Histogram::default(),
            failed: Counter::default(),
            rejected: Counter::default(),
        }
    }
}

pub(in crate::redis) struct Stats {
    /// Only looked up: the order is that of the table.
    rows: FxHashMap<&'static str, Row>,
    errors: Mutex<BTreeMap<String, u64>>,
    error_replies: Counter,
    pub(super) commands: Counter,
    hits: Counter,
    misses: Counter,
    /// Bytes from clients.
    pub(in crate::redis) received: Counter,
    /// Bytes to them.
    pub(in crate::redis) sent: Counter,
    started: Instant,
    /// The second since then in which something last happened.
    second: AtomicU64,
    /// Commands, bytes received and bytes sent: before that second, and within the one before it.
    rates: Mutex<([u64; 3], [u64; 3])>,
    /// The largest recent buffers of requests and of replies: bytes, and the second.
    buffers: [(AtomicU64, AtomicU64); 2],
}

impl Stats {
    pub(super) fn new() -> Stats {
        Stats {
            rows: table::rows().map(|row| (row.name, Row::new(row))).collect(),
            errors: Mutex::default(),
            error_replies: Counter::default(),
            commands: Counter::default(),
            hits: Counter::default(),
            misses: Counter::default(),
            received: Counter::default(),
            sent: Counter::default(),
            started: now(),
            second: AtomicU64::new(0),
            rates: Mutex::default(),
            buffers: Default::default(),
        }
    }

    pub(super) fn of(&self, command: &Command) -> &Row {
        &self.rows[command.name]
    }

    /// Counts keys that were found, and keys that were not.
    pub(super) fn count_lookups(&self, lookups: Lookups) {
        let Lookups { hits, misses } = lookups;
        if hits > 0 {
            self.hits.add(hits as u64);
        }
        if misses > 0 {
            self.misses.add(misses as u64);
        }
    }

    /// Counts an error reply by its first word. A script can return any text, so as in Redis, one
    /// that does not begin with a short word and a space counts as `ERR`.
    pub(super) fn error(&self, text: &str) {
        let word = text.split_once([' ', '\r', '\n']).map(|(word, _)| word);
        let word = word
            .filter(|word| word.len() <= MAX_ERROR_WORD)
            .unwrap_or("ERR");
        self.error_replies.add(1);
        let mut errors = lock(&self.errors);
        if let Some(count) = errors.get_mut(word) {
            *count += 1;
        } else if errors.len() < MAX_ERRORS {
            errors.insert(word.to_owned(), 1);
        }
    }

    /// Takes in the time, before something is counted. Returns the second since the start.
    pub(in crate::redis) fn tick(&self, at: Instant) -> u64 {
        let second = at.saturating_duration_since(self.started).as_secs();
        if second > self.second.load(Ordering::Relaxed) {
            let (before, within) = &mut *lock(&self.rates);
            let last = self.second.fetch_max(second, Ordering::Relaxed);
            if second > last {
                let totals = [&self.commands, &self.received, &self.sent].map(Counter::get);
                let grown = |n: usize| totals[n].saturating_sub(before[n]);
                *within = if second == last + 1 {
                    std::array::from_fn(grown)
                } else {
                    [0; 3]
                };
                *before = totals;
            }
        }
        second
    }

    /// Takes in the bytes that a connection holds of requests, and of replies.
    pub(in crate::redis) fn note_buffers(&self, sizes: [usize; 2]) {
        let second = self.second.load(Ordering::Relaxed);
        for ((largest, seen), size) in self.buffers.iter().zip(sizes) {
            let is_old = second >= seen.load(Ordering::Relaxed) + RECENT;
            if is_old || size as u64 > largest.load(Ordering::Relaxed) {
                largest.store(size as u64, Ordering::Relaxed);
                seen.store(second, Ordering::Relaxed);
            }
        }
    }

    pub(in crate::redis) fn clear(&self) {
        for command in table::rows() {
            let row = self.of(command);
            row.times.clear();
            row.failed.clear();
            row.rejected.clear();
        }
        lock(&self.errors).clear();
        let counters = [
            &self.error_replies,
            &self.commands,
            &self.hits,
            &self.misses,
            &self.received,
            &self.sent,
        ];
        counters.into_iter().for_each(Counter::clear);
        *lock(&self.rates) = Default::default();
    }

    /// Lines of the section `clients`.
    pub(in crate::redis) fn buffer_lines(&self) -> [String; 2] {
        let second = self.tick(now());
        let [input, output] = self.buffers.each_ref().map(|(largest, seen)| {
            let is_recent = second < seen.load(Ordering::Relaxed) + RECENT;
            if is_recent {
                largest.load(Ordering::Relaxed)
            } else {
                0
            }
        });
        [
            format!("client_recent_max_input_buffer:{input}"),
            format!("client_recent_max_output_buffer:{output}"),
        ]
    }

    /// Lines of the section `stats`. The rates are those of the last whole second.
    pub(in crate::redis) fn lines(&self) -> Vec<String> {
        self.tick(now());
        let [commands, received, sent] = lock(&self.rates).1;
        vec![
            format!("total_commands_processed:{}", self.commands.get()),
            format!("instantaneous_ops_per_sec:{commands}"),
            format!("total_net_input_bytes:{}", self.received.get()),
            format!("total_net_output_bytes:{}", self.sent.get()),
            format!("instantaneous_input_kbps:{:.2}", received as f64 / 1024.0),
            format!("instantaneous_output_kbps:{:.2}", sent as f64 / 1024.0),
            format!("keyspace_hits:{}", self.hits.get()),
            format!("keyspace_misses:{}", self.misses.get()),
            format!("total_error_replies:{}", self.error_replies.get()),
        ]
    }

    /// The section `commandstats`.
    pub(in crate::redis) fn command_lines(&self) -> Vec<String> {
        let line = |command: &Command| {
            let row = self.of(command);
            let (times, rejected, failed) =
                (row.times.read(), row.rejected.get(), row.failed.get());
            let (calls, usec) = (times.count(), times.sum().as_micros());
            let (name, each) = (command.name, usec as f64 / calls.max(1) as f64);
            (calls + rejected > 0).then(|| {
                format!(
                    "cmdstat_{name}:calls={calls},usec={usec},usec_per_call={each:.2},\
                     rejected_calls={rejected},failed_calls={failed}"
                )
            })
        };
        table::rows().filter_map(line).collect()
    }

    /// The section `errorstats`.
    pub(in crate::redis) fn error_lines(&self) -> Vec<String> {
        // These characters have a meaning in INFO.
        let line = |(word, count): (&String, _)| {
            format!("errorstat_{}:count={count}", word.replace([':', '#'], "_"))
        };
        lock(&self.errors).iter().map(line).collect()
    }

    /// The section `latencystats`.
    pub(in crate::redis) fn latency_lines(&self) -> Vec<String> {
        let line = |command: &Command| {
            let times = self.of(command).times.read();
            let part = |percent: &f64| {
                let micros = times.quantile(percent / 100.0)?.as_secs_f64() * 1e6;
                Some(format!("p{percent}={micros:.3}"))
            };
            let parts: Vec<String> = PERCENTILES.iter().map(part).collect::<Option<_>>()?;
            Some(format!(
                "latency_percentiles_usec_{}:{}",
                command.name,
                parts.join(",")
            ))
        };
        table::rows().filter_map(line).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    #[test]
    fn no_error_of_a_script_breaks_the_lines_of_errorstats() {
        world::testing::block_on_test(async {
            let (stats, long) = (Stats::new(), "x".repeat(99) + " y");
            for text in ["ERR\r\nrole:slave x", "alone", "", &long, "job:#1 failed"] {
                stats.error(text);
            }
            assert_eq!(
                stats.error_lines(),
                ["errorstat_ERR:count=4", "errorstat_job__1:count=1"]
            );
        });
    }

    #[test]
    fn the_rate_is_that_of_the_last_whole_second() {
        world::testing::block_on_test(async {
            let stats = Stats::new();
            let rate = |ms, more| {
                stats.tick(stats.started + Duration::from_millis(ms));
                stats.commands.add(more);
                lock(&stats.rates).1[0]
            };
            let rates = [
                rate(10, 5),
                rate(990, 2),
                rate(1500, 3),
                rate(2000, 1),
                rate(4000, 0),
            ];
            assert_eq!(rates, [0, 0, 7, 3, 0]);
        });
    }
}
