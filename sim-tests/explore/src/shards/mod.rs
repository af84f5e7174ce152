//! Explores every state of the shard machine within a bound.
//!
//! **The code under test** is the machine with its sessions and chunks (`kv::machine`), the
//! decisions of the mover (`kv::mover::plan`: the tasks, and what follows from an answer, a record
//! or an install), and the controllers' judgement of reports and of complete leaves
//! (`ctrler::change::settled`, `Record::has_left`). **The model provides** the configurations, the
//! network, the client, and the parts of the mover that only wait and call. A group is one machine
//! with a log that loses nothing, because [`super::raft`] checks consensus. For every command the
//! machine is loaded from its rows again, as if every member restarted between any two commands.
//!
//! **What happens**, in any order: a message between groups arrives late, repeatedly, or never, and
//! so does a command that a leader has decided on. Any configuration is proposed at any time, also
//! by leaders with outdated information. Reports reach the controllers late and repeatedly. A group
//! whose leave is complete is shut down, or is not; it is started again when it joins again. The
//! client of each shard has all its writes in flight at once, and sends each to any group,
//! repeatedly, with any acknowledgement that it had by then.
//!
//! **In rounds**, a delta has a few rows, and writes come between any two. Every round may be the
//! last, and the journal may be dropped by a freeze at any time after the new owner has asked.
//!
//! **In every state** the newest complete copy of a shard holds every write that took effect, once
//! and in order, and a read finds the same (I9, I12, I13); at most one group accepts a shard (I11);
//! a shard that is served, or handed off but not yet asked for, is accepted (I21); every row
//! belongs to a present shard or to one that is to be swept (I14). **At every step** configuration
//! n + 1 follows n (I15); a refused command changes no row; a group is shut down only when it holds
//! nothing. **From every state**, even if everything in flight is lost, the end can be reached: the
//! newest configuration is everywhere, all migrations are complete and reported, moved rows are
//! swept, writes are acknowledged, and every leave that can complete is complete.
//!
//! **The bound** is three groups, at most two shards, a given history of configurations, one
//! session per shard with a given number of writes, and no other load. No time passes, so no
//! session expires, though the clocks of the groups differ. Answers come from the newest applied
//! state of a group, never from a lagging member. A copy is swept in at most two steps and, when it
//! is frozen first, travels in at most two chunks. Groups always present their correct unique ids.
//! Values are short, because limits are not checked here.
//!
//! **Why there are few states.** A group's state, and the effect of a command on it, are stored
//! once, so a state of the whole is a few numbers. Messages never leave the network, because each
//! may still arrive late; so what is in flight only grows. The model sends every message as soon as
//! it is possible. Since no message has to be delivered, this adds behaviour and removes none. The
//! search for the end would be too easy that way, so there each state starts with nothing in
//! flight.

mod check;
mod group;
mod message;
mod model;
mod scenario;
mod session;
mod tasks;
mod transcript;
mod walk;

pub use scenario::{Scenario, histories};
pub use walk::{Summary, explore};

use super::search::Limits;
use std::process::ExitCode;
use std::time::Duration;
use world::clock::now;

/// The arguments of `explore shards`.
#[derive(Clone, Debug, clap::Args)]
pub struct Options {
    /// Owners in each configuration, a letter for each shard: "AB BA ..", or "A B A B"
    #[arg(long)]
    history: Option<String>,
    /// Without --history: explore all histories with this number of configurations
    #[arg(long, default_value_t = 5)]
    configs: usize,
    /// Without --history: number of shards, one or two
    #[arg(long, default_value_t = 1)]
    shards: usize,
    /// Writes of each shard's session, at most 9
    #[arg(long, default_value_t = 2)]
    writes: u8,
    /// Reports reach the controllers late and repeatedly
    #[arg(long)]
    late_reports: bool,
    /// Configurations are created one by one, during everything else
    #[arg(long)]
    one_by_one: bool,
    /// Shard 0 does not fit into one chunk
    #[arg(long)]
    two_chunks: bool,
    /// Shards are copied in rounds while they are served, as at level 3
    #[arg(long)]
    rounds: bool,
    /// Seconds after which to stop, for each history
    #[arg(long, default_value_t = 600)]
    secs: u64,
    /// States after which to stop, for each history
    #[arg(long, default_value_t = 50_000_000)]
    states: usize,
}

/// The program `explore shards`: prints the result of each history, and the path to a violation.
pub fn run(options: &Options) -> ExitCode {
    let began = now();
    let limits = Limits {
        time: Duration::from_secs(options.secs),
        states: options.states,
    };
    let all = match &options.history {
        Some(history) => vec![history.clone()],
        None => histories(options.shards.clamp(1, 2), options.configs.max(2)),
    };
    let (mut states, mut whole) = (0, true);
    for history in &all {
        let shards = history.split_whitespace().next().map_or(0, str::len);
        let scenario = Scenario {
            late_reports: options.late_reports,
            one_by_one: options.one_by_one,
            two_chunks: options.two_chunks,
            rounds: options.rounds,
            ..Scenario::new(history, &vec![options.writes; shards])
        };
        match explore(&scenario, limits, |report| println!("  {report}")) {
            Ok(summary) => {
                println!("{summary}");
                if summary.broken.is_some() {
                    return ExitCode::FAILURE;
                }
                states += summary.report.states;
                whole &= summary.report.exhausted && summary.cores.is_some();
            }
            Err(reason) => {
                eprintln!("explore: {reason}");
                return ExitCode::FAILURE;
            }
        }
    }
    println!(
        "{} histories, {states} states, {}exhausted, {:.1} s",
        all.len(),
        if whole { "" } else { "NOT " },
        began.elapsed().as_secs_f64()
    );
    ExitCode::SUCCESS
}
