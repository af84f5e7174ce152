//! The arguments of `bench`.

use super::Json;
use crate::values::{parse_share, parse_value_size, whole_seconds};
use clap::Args;
use clap::builder::FalseyValueParser;
use startup::within;

/// `bench`
#[derive(Args, Clone, Debug)]
pub struct Bench {
    /// Concurrent clients
    #[arg(long, env = "KV_BENCH_CLIENTS", default_value_t = 64, value_parser = within(1..=65_536u32))]
    pub clients: u32,
    /// Operations that each client keeps in flight
    #[arg(long, env = "KV_BENCH_DEPTH", default_value_t = 1, value_parser = within(1..=1024u32))]
    pub depth: u32,
    /// Length of a value, in bytes or as in 16K, 1M
    #[arg(long, env = "KV_BENCH_VALUE", default_value_t = 256, value_parser = parse_value_size)]
    pub value: usize,
    /// Number of different keys
    #[arg(long, env = "KV_BENCH_KEYS", default_value_t = 100_000, value_parser = within(1..=u64::MAX))]
    pub keys: u64,
    /// Share of reads, from 0 to 1
    #[arg(long, env = "KV_BENCH_READS", default_value_t = 0.5, value_parser = parse_share)]
    pub reads: f64,
    /// Length of the measurement, in seconds or as in 90s, 5m
    #[arg(long, env = "KV_BENCH_SECS", default_value_t = 10, value_parser = whole_seconds(86_400))]
    pub secs: u64,
    /// Connections to each server, shared by the clients
    #[arg(long, env = "KV_BENCH_CONNECTIONS", default_value_t = 1, value_parser = within(1..=256u32))]
    pub connections: u32,
    /// Write every key once before measuring
    #[arg(long, env = "KV_BENCH_PRELOAD", value_parser = FalseyValueParser::new())]
    pub preload: bool,
    /// Directory on the servers' disk, in which to measure how long a sync takes
    #[arg(long, env = "KV_BENCH_DATA", default_value = ".", value_name = "DIR")]
    pub data: String,
    /// Keep the written keys (bench:N) instead of deleting them at the end
    #[arg(long, env = "KV_BENCH_KEEP", value_parser = FalseyValueParser::new())]
    pub keep: bool,
    /// The output format.
    #[command(flatten)]
    pub json: Json,
}
