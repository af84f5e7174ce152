//! Follows the commands of one connection from their arrival to their replies, and tells the
//! instruments.

use super::Instruments;
use super::secrets::redacted;
use super::stats::{Lookups, Row, Stats};
use crate::redis::clients::Client;
use bytes::Bytes;
use kv_redis::Reply;
use kv_redis::table::{Action, Command};
use raft::measure::{Kind, Outcome};
use std::collections::VecDeque;
use std::ops::Deref;
use std::sync::Arc;
use std::time::Duration;
use world::clock::{Instant, now};
use world::sync::lock;

/// The capacity, in commands, that an idle connection keeps in its queue.
const IDLE_CAPACITY: usize = 4;

/// A command with its row. The words include its name.
pub(in crate::redis) struct Request<W = Vec<Bytes>> {
    pub(in crate::redis) command: &'static Command,
    pub(in crate::redis) words: W,
}

/// A command that has arrived.
pub(super) struct Call<W = Vec<Bytes>> {
    pub(super) request: Request<W>,
    /// Of EXEC: the commands of its transaction.
    pub(super) queued: Vec<Request<W>>,
    pub(super) began: Instant,
}

/// The words of a request, its own or borrowed.
pub(super) trait Words: Deref<Target = [Bytes]> {}

impl<W: Deref<Target = [Bytes]>> Words for W {}

/// The commands of a connection.
pub(in crate::redis) struct Calls {
    pub(super) instruments: Arc<Instruments>,
    client: Arc<Client>,
    /// The commands that are under way, in the order of their replies.
    under_way: VecDeque<Call>,
    /// The commands of the transaction whose EXEC is being dispatched.
    transaction: Vec<Request>,
}

impl Calls {
    pub(in crate::redis) fn new(instruments: Arc<Instruments>, client: Arc<Client>) -> Calls {
        Calls {
            instruments,
            client,
            under_way: VecDeque::new(),
            transaction: Vec::new(),
        }
    }

    /// Records that the request being dispatched is an EXEC, which executes these commands.
    pub(in crate::redis) fn executes(&mut self, queued: Vec<Request>) {
        self.transaction = queued;
    }

    /// Takes in a request that was taken at `began`. If it has no reply yet, [`Calls::end`]
    /// follows.
    pub(in crate::redis) fn begin(
        &mut self,
        named: Option<&'static Command>,
        words: Vec<Bytes>,
        began: Instant,
        reply: Option<&Reply>,
    ) {
        let queued = std::mem::take(&mut self.transaction);
        let (instruments, measures) = (&self.instruments, self.instruments.measures());
        // A command in a transaction counts when the transaction is executed.
        if !measures.is_on() || matches!(reply, Some(Reply::Simple(word)) if word == "QUEUED") {
            return;
        }
        let Some(command) = named else {
            let (outcome, took) = (reply.map_or(Outcome::Invalid, outcome), began.elapsed());
            return (measures.operations).add(instruments.port, Kind::Other, outcome, took);
        };
        let call = Call {
            request: Request { command, words },
            queued,
            began,
        };
        if instruments.monitors.any() && !is_rejected(&call.request, reply) {
            let database = lock(&self.client.info).database;
            let all = call.queued.iter().chain([&call.request]);
            for Request { command, words } in all.filter(|one| !one.command.has("admin")) {
                let words: Vec<Bytes> = redacted(command, words).cloned().collect();
                instruments
                    .monitors
                    .show(database, self.client.peer(), &words);
            }
        }
        match reply {
            Some(reply) => self.record(&call, Some(reply), now()),
            None => self.under_way.push_back(call),
        }
    }

    /// The oldest command that was under way had its reply at `at`; `None`: a long one, which is
    /// read later.
    pub(in crate::redis) fn end(&mut self, reply: Option<&Reply>, at: Instant) {
        if let Some(call) = self.under_way.pop_front() {
            self.record(&call, reply, at);
        }
        if self.under_way.is_empty() {
            self.under_way.shrink_to(IDLE_CAPACITY);
        }
    }

    /// Counts the errors in a reply, whatever it answers.
    pub(in crate::redis) fn count_errors(&self, reply: &Reply) {
        let replies = match reply {
            Reply::Array(replies) => replies,
            one => std::slice::from_ref(one),
        };
        for reply in replies {
            if let Reply::Error(text) = reply {
                self.instruments.stats.error(text);
            }
        }
    }

    /// Counts the values in a long reply, now that it is read.
    pub(in crate::redis) fn count_long(&self, read: &kv_redis::Read, reply: &Reply) {
        use kv_redis::Read::{Dump, Get, GetAll, GetVersion};
        let stats = &self.instruments.stats;
        stats.count_lookups(match read {
            GetAll(keys) => lookups("mget", keys.len(), reply),
            Get(_) | GetVersion(_) | Dump(_) => lookups("get", 1, reply),
            _ => Lookups::default(),
        });
        self.count_errors(reply);
    }

    pub(super) fn record(&self, call: &Call<impl Words>, reply: Option<&Reply>, at: Instant) {
        let (instruments, measures) = (&self.instruments, self.instruments.measures());
        let (stats, took) = (&instruments.stats, at.saturating_duration_since(call.began));
        let row = stats.of(call.request.command);
        let (kind, outcome) = (
            self.kind(call, row.kind),
            reply.map_or(Outcome::Ok, outcome),
        );
        (measures.operations).add(instruments.port, kind, outcome, took);
        if measures.is_slow(took) {
            self.log(call, outcome, took, at);
        }
        // A command that ran out of time is among those that an operator looks for.
        let is_rejected = is_rejected(&call.request, reply);
        if !is_rejected || outcome == Outcome::Unavailable {
            measures.spikes.note(row.event, took);
            if instruments.slowlog.wants(took) {
                let name = lock(&self.client.info).name.clone();
                let client = (self.client.peer(), name);
                instruments.slowlog.add(call.words(), took, client);
            }
        }
        if is_rejected {
            return row.rejected.add(1);
        }
        stats.tick(at);
        count(stats, row, &call.request, reply, took);
        if let Some(Reply::Array(replies)) = reply.filter(|_| !call.queued.is_empty()) {
            // They are one write, so none has a time of its own.
            let share = took / call.queued.len() as u32;
            for (request, reply) in call.queued.iter().zip(replies) {
                count(
                    stats,
                    stats.of(request.command),
                    request,
                    Some(reply),
                    share,
                );
            }
        }
    }

    /// Counts a command whose connection has ended before its reply.
    pub(super) fn abandon(&self, call: &Call<impl Words>) {
        let instruments = &self.instruments;
        let kind = self.kind(call, instruments.stats.of(call.request.command).kind);
        let (operations, took) = (&instruments.measures().operations, call.began.elapsed());
        operations.add(instruments.port, kind, Outcome::Abandoned, took);
    }

    /// The kind of a command whose row has `row_kind`. A transaction has that of its commands.
    fn kind(&self, call: &Call<impl Words>, row_kind: Kind) -> Kind {
        let has = |kind: &Kind| {
            let mut queued = call.queued.iter();
            queued.any(|one| self.instruments.stats.of(one.command).kind == *kind)
        };
        [Kind::Write, Kind::Read]
            .into_iter()
            .find(has)
            .unwrap_or(row_kind)
    }

    /// The line has neither keys nor values: more people read logs than may read data.
    fn log(&self, call: &Call<impl Words>, outcome: Outcome, took: Duration, at: Instant) {
        if let Some(unlogged) = self.instruments.slow_lines.admit(at) {
            tracing::warn!(
                port = self.instruments.port.name(),
                command = call.request.command.name,
                client = self.client.peer(),
                outcome = outcome.name(),
                total_ms = took.as_micros() as f64 / 1000.0,
                unlogged,
                "slow command"
            );
        }
    }
}

impl Drop for Calls {
    fn drop(&mut self) {
        self.under_way.iter().for_each(|call| self.abandon(call));
    }
}

impl<W: Words> Call<W> {
    /// For the slow log: a transaction is one entry, from MULTI to EXEC.
    fn words(&self) -> impl Iterator<Item = &Bytes> {
        static MULTI: Bytes = Bytes::from_static(b"MULTI");
        let multi = (!self.queued.is_empty()).then_some(&MULTI);
        let requests = self.queued.iter().chain([&self.request]);
        let words = requests.flat_map(|one| redacted(one.command, &one.words));
        multi.into_iter().chain(words)
    }
}

/// Counts a command that was executed.
fn count(
    stats: &Stats,
    row: &Row,
    request: &Request<impl Words>,
    reply: Option<&Reply>,
    took: Duration,
) {
    stats.commands.add(1);
    row.times.observe(took);
    match reply {
        Some(Reply::Error(_)) => row.failed.add(1),
        Some(reply) => stats.count_lookups(lookups(
            request.command.name,
            request.words.len() - 1,
            reply,
        )),
        None => {}
    }
}

/// How many keys a command has found and missed. Both are 0 if its reply does not tell.
pub(super) fn lookups(command: &str, keys: usize, reply: &Reply) -> Lookups {
    let is_found = |reply: &Reply| !matches!(reply, Reply::Null | Reply::NullArray);
    let (found, keys) = match (command, reply) {
        (_, Reply::Error(_)) => (0, 0),
        ("get" | "getv" | "getex" | "getdel" | "getset" | "dump", _) => (is_found(reply).into(), 1),
        ("mget", Reply::Array(values)) => (values.iter().filter(|v| is_found(v)).count(), keys),
        ("exists" | "touch", Reply::Integer(found)) => (*found as usize, keys),
        ("type", Reply::Simple(name)) => ((name != "none").into(), 1),
        ("ttl" | "pttl" | "expiretime" | "pexpiretime", _) => {
            ((*reply != Reply::Integer(-2)).into(), 1)
        }
        _ => (0, 0),
    };
    Lookups {
        hits: found,
        misses: keys.saturating_sub(found),
    }
}

fn first_word(reply: &Reply) -> Option<&str> {
    match reply {
        Reply::Error(text) => text.split(' ').next(),
        _ => None,
    }
}

fn outcome(reply: &Reply) -> Outcome {
    match first_word(reply) {
        None => Outcome::Ok,
        Some("MOVED") => Outcome::Redirected,
        Some("NOAUTH" | "NOPERM" | "WRONGPASS") => Outcome::Denied,
        Some("MISCONF") => Outcome::Full,
        Some("TRYAGAIN" | "CLUSTERDOWN" | "UNAVAILABLE") => Outcome::Unavailable,
        Some("UNKNOWN") => Outcome::Unknown,
        Some(_) => Outcome::Invalid,
    }
}

/// Whether a command was turned away before it could do anything, and did not merely fail.
fn is_rejected(request: &Request<impl Words>, reply: Option<&Reply>) -> bool {
    match reply.and_then(first_word) {
        None => false,
        Some("NOAUTH" | "NOPERM" | "MOVED" | "CROSSSLOT" | "MISCONF") => true,
        Some("TRYAGAIN" | "CLUSTERDOWN" | "UNAVAILABLE") => true,
        // A script has run up to the command that was refused.
        Some("OOM") => !matches!(request.command.action, Action::Script(..)),
        Some(_) => !request.command.takes(request.words.len()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_database_rejects_a_write_and_fails_a_script() {
        let rejects = |line: &'static str| {
            let words = Vec::from_iter(line.split(' ').map(Bytes::from));
            let command = kv_redis::table::named(&words).expect("a command");
            let full = Reply::Error("OOM command not allowed".into());
            is_rejected(&Request { command, words }, Some(&full))
        };
        assert!(rejects("set k v") && !rejects("eval source 0"));
    }
}
