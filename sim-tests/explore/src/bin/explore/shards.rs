//! `explore shards`.

use explore::search::Limits;
use explore::shards::{Scenario, explore, histories};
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
    /// With --rounds: the moves of shard 0 in these configurations may be cancelled
    #[arg(long, value_delimiter = ',', requires = "rounds")]
    cancel: Vec<u64>,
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
            cancels: options.cancel.clone(),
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
