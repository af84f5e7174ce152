//! The requests of clients: counted by port, kind and outcome, and logged when they are slow.

use super::{Counter, Distribution, Histogram, Measures, Stage, Stopwatch};
use std::sync::Mutex;
use std::time::Duration;
use world::clock::{Instant, now};
use world::sync::lock;

/// Shortest time between two lines about slow requests.
const SLOW_EVERY: Duration = Duration::from_secs(1);

/// Where a request has arrived.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Port {
    /// The port of the server's own protocol.
    Native,
    /// The port for clients of Redis Cluster.
    Redis,
    /// The port for any client of Redis.
    RedisProxy,
}

impl Port {
    /// All of them.
    pub const ALL: [Port; 3] = [Port::Native, Port::Redis, Port::RedisProxy];

    /// Its name in metrics and logs.
    pub fn name(self) -> &'static str {
        match self {
            Port::Native => "native",
            Port::Redis => "redis",
            Port::RedisProxy => "redis_proxy",
        }
    }
}

/// What a request asks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// It reads keys, or configurations.
    Read,
    /// It may change them.
    Write,
    /// It lists keys.
    Scan,
    /// It opens or closes a session.
    Session,
    /// It is about the server, its group or the connection.
    Other,
}

impl Kind {
    /// All of them.
    pub const ALL: [Kind; 5] = [
        Kind::Read,
        Kind::Write,
        Kind::Scan,
        Kind::Session,
        Kind::Other,
    ];

    /// Its name in metrics and logs.
    pub fn name(self) -> &'static str {
        match self {
            Kind::Read => "read",
            Kind::Write => "write",
            Kind::Scan => "scan",
            Kind::Session => "session",
            Kind::Other => "other",
        }
    }
}

/// How a request has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// It was carried out.
    Ok,
    /// The client was sent to the leader, or to another group.
    Redirected,
    /// The request itself is wrong.
    Invalid,
    /// The client has not logged in, or lacks the right.
    Denied,
    /// A disk is nearly full.
    Full,
    /// It could not be carried out in time, and had no effect.
    Unavailable,
    /// The server could not tell whether it took effect.
    Unknown,
    /// Its deadline passed or its connection ended before it had a reply.
    Abandoned,
}

impl Outcome {
    /// All of them.
    pub const ALL: [Outcome; 8] = [
        Outcome::Ok,
        Outcome::Redirected,
        Outcome::Invalid,
        Outcome::Denied,
        Outcome::Full,
        Outcome::Unavailable,
        Outcome::Unknown,
        Outcome::Abandoned,
    ];

    /// Its name in metrics and logs.
    pub fn name(self) -> &'static str {
        match self {
            Outcome::Ok => "ok",
            Outcome::Redirected => "redirected",
            Outcome::Invalid => "invalid",
            Outcome::Denied => "denied",
            Outcome::Full => "full",
            Outcome::Unavailable => "unavailable",
            Outcome::Unknown => "unknown",
            Outcome::Abandoned => "abandoned",
        }
    }
}

/// The requests that have ended.
#[derive(Default)]
pub struct Operations([[Ended; Kind::ALL.len()]; Port::ALL.len()]);

#[derive(Default)]
struct Ended {
    outcomes: [Counter; Outcome::ALL.len()],
    times: Histogram,
}

impl Operations {
    /// Counts one.
    pub fn add(&self, port: Port, kind: Kind, outcome: Outcome, took: Duration) {
        self.add_many(port, kind, outcome, took, 1);
    }

    /// Counts so many that are alike.
    pub fn add_many(&self, port: Port, kind: Kind, outcome: Outcome, took: Duration, count: u64) {
        let ended = &self.0[port as usize][kind as usize];
        ended.outcomes[outcome as usize].add(count);
        ended.times.observe_many(took, count);
    }

    /// How many have ended so.
    pub fn count(&self, port: Port, kind: Kind, outcome: Outcome) -> u64 {
        self.0[port as usize][kind as usize].outcomes[outcome as usize].get()
    }

    /// How long they took, whatever their outcome.
    pub fn times(&self, port: Port, kind: Kind) -> Distribution {
        self.0[port as usize][kind as usize].times.read()
    }
}

/// Keeps the lines about slow requests to one a second.
#[derive(Default)]
pub struct SlowLines(Mutex<(Option<Instant>, u64)>);

impl SlowLines {
    /// Takes in a slow request. If it is to be logged, returns how many before it were not.
    pub fn admit(&self, at: Instant) -> Option<u64> {
        let (last, unlogged) = &mut *lock(&self.0);
        if last.is_some_and(|last| at.saturating_duration_since(last) < SLOW_EVERY) {
            *unlogged += 1;
            return None;
        }
        *last = Some(at);
        Some(std::mem::take(unlogged))
    }
}

/// A request that is under way. It is counted when this is dropped.
pub struct Operation<'a> {
    measures: &'a Measures,
    port: Option<Port>,
    kind: Kind,
    shard: Option<u32>,
    outcome: Outcome,
    /// The requests that it stands for.
    count: usize,
    watch: Stopwatch,
}

impl<'a> Operation<'a> {
    /// A request that begins now. Without a port it is a step of a request that is counted
    /// elsewhere, and is only logged if it is slow.
    pub fn begin(
        measures: &'a Measures,
        port: Option<Port>,
        kind: Kind,
        shard: Option<u32>,
    ) -> Operation<'a> {
        Operation {
            measures,
            port,
            kind,
            shard,
            outcome: Outcome::Abandoned,
            count: 1,
            watch: measures.stopwatch(),
        }
    }

    /// For the replica, which marks the stages.
    pub fn watch(&self) -> &Stopwatch {
        &self.watch
    }

    /// The request has its reply.
    pub fn end(mut self, outcome: Outcome) {
        self.outcome = outcome;
    }

    /// The same for `count` requests that were answered together.
    pub fn end_all(mut self, outcome: Outcome, count: usize) {
        (self.outcome, self.count) = (outcome, count);
    }

    fn log(&self, total: Duration, unlogged: u64) {
        let stages: &[Stage] = match self.kind {
            Kind::Write | Kind::Session => &Stage::OF_WRITE,
            Kind::Read | Kind::Scan | Kind::Other => &Stage::OF_READ,
        };
        let ms = |took: Duration| took.as_micros() as f64 / 1000.0;
        let stages: Vec<_> = self.watch.stages(stages, total).collect();
        let of = |wanted| Some(ms(stages.iter().find(|(stage, _)| *stage == wanted)?.1));
        tracing::warn!(
            port = self.port.map(Port::name),
            kind = self.kind.name(),
            shard = self.shard,
            outcome = self.outcome.name(),
            total_ms = ms(total),
            queue_ms = of(Stage::Queue),
            sync_ms = of(Stage::Sync),
            replicate_ms = of(Stage::Replicate),
            confirm_ms = of(Stage::Confirm),
            apply_ms = of(Stage::Apply),
            unlogged,
            "slow request"
        );
    }
}

impl Drop for Operation<'_> {
    fn drop(&mut self) {
        if !self.watch.runs() {
            return;
        }
        let (measures, at) = (self.measures, now());
        let total = self.watch.elapsed(at).unwrap_or_default();
        let (requests, port) = match self.port {
            Some(port) => (&measures.operations, port),
            None => (&measures.steps, Port::Native),
        };
        requests.add_many(port, self.kind, self.outcome, total, self.count as u64);
        // Changes of members and leaders take their time.
        if self.kind != Kind::Other
            && measures.is_slow(total)
            && let Some(unlogged) = measures.slow_lines.admit(at)
        {
            self.log(total, unlogged);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_without_a_reply_counts_as_abandoned() {
        world::testing::block_on_test(async {
            let measures = Measures::new(true, None);
            let begin = |port| Operation::begin(&measures, port, Kind::Write, None);
            begin(Some(Port::Native)).end(Outcome::Full);
            drop(begin(Some(Port::Native)));
            begin(None).end(Outcome::Ok);
            let count = |outcome| (measures.operations).count(Port::Native, Kind::Write, outcome);
            let counts = [Outcome::Full, Outcome::Abandoned, Outcome::Ok].map(count);
            assert_eq!(counts, [1, 1, 0]);
        });
    }

    #[test]
    fn slow_requests_between_two_lines_are_counted() {
        world::testing::block_on_test(async {
            let (lines, begin) = (SlowLines::default(), now());
            let at = |ms| lines.admit(begin + Duration::from_millis(ms));
            let admitted = [0, 1, 999, 1000, 5000].map(at);
            assert_eq!(admitted, [Some(0), None, None, Some(2), Some(0)]);
        });
    }
}
