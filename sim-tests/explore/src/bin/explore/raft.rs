//! `explore raft`.

use explore::raft::{Bound, Raft};
use explore::search::{Limits, breadth_first};
use std::process::ExitCode;
use std::time::Duration;

/// The arguments of `explore raft`.
#[derive(Clone, Debug, clap::Args)]
pub struct Options {
    /// Voting members
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u8).range(1..=5))]
    nodes: u8,
    /// The highest term in which a node becomes a candidate
    #[arg(long, default_value_t = 2)]
    terms: u8,
    /// Commands proposed
    #[arg(long, default_value_t = 0)]
    entries: u8,
    /// Reads
    #[arg(long, default_value_t = 0)]
    reads: u8,
    /// Heartbeat rounds that are due
    #[arg(long, default_value_t = 0)]
    beats: u8,
    /// Transfers of leadership
    #[arg(long, default_value_t = 0)]
    transfers: u8,
    /// Changes of the members; if there are any, the group has a learner
    #[arg(long, default_value_t = 0)]
    changes: u8,
    /// Check from one of this number of states that the change can finish; 0: from none
    #[arg(long, default_value_t = 0)]
    finish: u16,
    /// Crashes
    #[arg(long, default_value_t = 1)]
    crashes: u8,
    /// How often the time of a lease passes
    #[arg(long, default_value_t = 0)]
    waits: u8,
    /// Steps whose write is not yet on disk when the next event happens to the node
    #[arg(long, default_value_t = 1)]
    lags: u8,
    /// The number of newest messages on each link that may still arrive
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u8).range(1..))]
    in_flight: u8,
    /// Explore pre-votes, too
    #[arg(long)]
    pre_votes: bool,
    /// An append carries all missing entries, instead of one
    #[arg(long)]
    whole_appends: bool,
    /// Node 1 leads at the start
    #[arg(long)]
    led: bool,
    /// Leaders ask for leases, and answer reads by them
    #[arg(long)]
    leases: bool,
    /// Reads wait for a quorum even if their leader has a lease
    #[arg(long)]
    quorum_reads: bool,
    /// Each clock advances alone, against what leases assume
    #[arg(long)]
    free_clocks: bool,
    /// Seconds after which to stop
    #[arg(long, default_value_t = 600)]
    secs: u64,
    /// States after which to stop
    #[arg(long, default_value_t = 50_000_000)]
    states: usize,
}

impl Options {
    /// The bound that the arguments describe.
    fn bound(&self) -> Bound {
        Bound {
            nodes: self.nodes,
            terms: self.terms,
            entries: self.entries,
            reads: self.reads,
            beats: self.beats,
            transfers: self.transfers,
            changes: self.changes,
            finish: self.finish,
            crashes: self.crashes,
            waits: self.waits,
            lags: self.lags,
            in_flight: self.in_flight,
            pre_votes: self.pre_votes,
            whole_appends: self.whole_appends,
            led: self.led,
            leases: self.leases,
            quorum_reads: self.quorum_reads,
            free_clocks: self.free_clocks,
        }
    }
}

/// The program `explore raft`: prints the result, and the path to a violation.
pub fn run(options: &Options) -> ExitCode {
    let bound = options.bound();
    println!("{bound:?}");
    let limits = Limits {
        time: Duration::from_secs(options.secs),
        states: options.states,
    };
    let mut model = Raft::new(bound);
    let report = breadth_first(&mut model, limits, |report| println!("  {report}"));
    let (nodes, messages, steps) = model.sizes();
    println!("{report}");
    println!("  {nodes} distinct nodes, {messages} messages, {steps} steps of the core");
    match &report.broken {
        Some((way, _)) => {
            println!("{}", Raft::transcript(bound, way));
            ExitCode::FAILURE
        }
        None => ExitCode::SUCCESS,
    }
}
