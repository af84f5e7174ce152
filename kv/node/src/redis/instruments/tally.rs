//! Counts the commands of a burst. All have taken the same time, so those that follow each other
//! with the same name are one addition to each counter.

use super::calls::{Call, Calls, Request, lookups};
use super::stats::Lookups;
use bytes::Bytes;
use kv_redis::Reply;
use kv_redis::table::Command;
use raft::measure::Outcome;
use world::clock::{Duration, Instant};

/// A request whose words its burst has.
type Borrowed<'a> = Request<&'a [Bytes]>;

/// It has counted all when it is dropped.
pub(in crate::redis) struct Tally<'a> {
    calls: &'a Calls,
    began: Instant,
    ended: Instant,
    took: Duration,
    /// A log wants each of them.
    is_slow: bool,
    /// What is not counted yet: a command, its calls, and their keys, found and missed.
    open: Option<(&'static Command, u64, Lookups)>,
}

impl Calls {
    /// For commands that have all begun at one moment, and ended at another.
    pub(in crate::redis) fn tally(&self, began: Instant, ended: Instant) -> Tally<'_> {
        let (instruments, took) = (&self.instruments, ended.saturating_duration_since(began));
        Tally {
            calls: self,
            began,
            ended,
            took,
            is_slow: instruments.measures().is_slow(took) || instruments.slowlog.wants(took),
            open: None,
        }
    }
}

impl Tally<'_> {
    /// Takes in a command. `queued`: if it is an `EXEC`, the commands of its transaction.
    pub(in crate::redis) fn add<'w>(
        &mut self,
        request: Borrowed<'w>,
        queued: Vec<Borrowed<'w>>,
        reply: &Reply,
    ) {
        if !self.calls.instruments.measures().is_on() {
            return;
        } else if self.is_slow || !queued.is_empty() || matches!(reply, Reply::Error(_)) {
            let began = self.began;
            let call = Call {
                request,
                queued,
                began,
            };
            return self.calls.record(&call, Some(reply), self.ended);
        }
        let Request { command, words } = request;
        if self
            .open
            .is_some_and(|(open, ..)| !std::ptr::eq(open, command))
        {
            self.close();
        }
        let Lookups { hits, misses } = lookups(command.name, words.len() - 1, reply);
        let (_, calls, keys) = self.open.get_or_insert((command, 0, Lookups::default()));
        *calls += 1;
        keys.hits += hits;
        keys.misses += misses;
    }

    /// Takes in one that has waited for nothing.
    pub(in crate::redis) fn add_instant(&self, request: Borrowed<'_>, reply: &Reply) {
        if self.calls.instruments.measures().is_on() {
            let (queued, began) = (Vec::new(), self.ended);
            self.calls.record(
                &Call {
                    request,
                    queued,
                    began,
                },
                Some(reply),
                self.ended,
            );
        }
    }

    /// Takes in one that gets no reply, because its connection has ended.
    pub(in crate::redis) fn abandon<'w>(&self, request: Borrowed<'w>, queued: Vec<Borrowed<'w>>) {
        if self.calls.instruments.measures().is_on() {
            let began = self.began;
            self.calls.abandon(&Call {
                request,
                queued,
                began,
            });
        }
    }

    fn close(&mut self) {
        let Some((command, calls, keys)) = self.open.take() else {
            return;
        };
        let (instruments, took) = (&self.calls.instruments, self.took);
        let (stats, measures) = (&instruments.stats, instruments.measures());
        let row = stats.of(command);
        (measures.operations).add_many(instruments.port, row.kind, Outcome::Ok, took, calls);
        measures.spikes.note(row.event, took);
        stats.tick(self.ended);
        stats.commands.add(calls);
        row.times.observe_many(took, calls);
        stats.count_lookups(keys);
    }
}

impl Drop for Tally<'_> {
    fn drop(&mut self) {
        self.close();
    }
}
