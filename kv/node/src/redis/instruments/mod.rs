//! Redis's instruments for one port: the counts of INFO, SLOWLOG, LATENCY and MONITOR.
//!
//! A command's time runs from the moment that the server takes it to that at which its reply is
//! ready. So it includes what Redis has not: the wait for disks and for other servers.

mod calls;
mod latency;
mod monitor;
mod secrets;
mod settings;
mod slowlog;
mod stats;
mod tally;
mod words;

pub(super) use calls::{Calls, Request};
pub(super) use monitor::Feed;

use bytes::Bytes;
use kv_machine::KvMachine;
use kv_redis::Reply;
use kv_redis::table::Instrument;
use monitor::Monitors;
use raft::Replica;
use raft::measure::{Measures, Port, SlowLines};
use slowlog::Slowlog;
use stats::Stats;
use std::sync::atomic::AtomicI64;

pub(super) struct Instruments {
    port: Port,
    replica: Replica<KvMachine>,
    pub(super) stats: Stats,
    pub(super) monitors: Monitors,
    slowlog: Slowlog,
    slow_lines: SlowLines,
    /// `tracking-table-max-keys`.
    most_tracked: AtomicI64,
    /// `timeout`, milliseconds.
    idle_ms: AtomicI64,
}

impl Instruments {
    pub(super) fn new(
        port: Port,
        replica: Replica<KvMachine>,
        idle: std::time::Duration,
    ) -> Instruments {
        Instruments {
            port,
            replica,
            stats: Stats::new(),
            monitors: Monitors::default(),
            slowlog: Slowlog::default(),
            slow_lines: SlowLines::default(),
            most_tracked: AtomicI64::new(1_000_000),
            idle_ms: AtomicI64::new(idle.as_millis().try_into().unwrap_or(i64::MAX)),
        }
    }

    /// What the whole server measures.
    pub(super) fn measures(&self) -> &Measures {
        self.replica.measures()
    }

    /// The reply to a subcommand of SLOWLOG or LATENCY, or to CONFIG SET.
    pub(super) fn answer(&self, asked: Instrument, args: &[Bytes]) -> Reply {
        let spikes = &self.measures().spikes;
        match asked {
            Instrument::ConfigSet => self.set(args),
            Instrument::SlowlogGet => self.slowlog.get(args),
            Instrument::SlowlogLen => Reply::count(self.slowlog.len()),
            Instrument::SlowlogReset => {
                self.slowlog.clear();
                Reply::ok()
            }
            Instrument::LatencyDoctor => latency::doctor(spikes),
            Instrument::LatencyGraph => latency::graph(spikes, &args[0]),
            Instrument::LatencyHistogram => latency::histogram(&self.stats, args),
            Instrument::LatencyHistory => latency::history(spikes, &args[0]),
            Instrument::LatencyLatest => latency::latest(spikes),
            Instrument::LatencyReset => latency::reset(spikes, args),
        }
    }
}
