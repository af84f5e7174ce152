//! The bounded exhaustive checks of [`explore`], for larger bounds than `cargo test` has
//! time for.

mod raft;
mod shards;

fn main() -> std::process::ExitCode {
    use clap::Parser as _;
    match Explore::parse() {
        Explore::Raft(options) => raft::run(&options),
        Explore::Shards(options) => shards::run(&options),
    }
}

/// Visits every state within a bound and judges each
#[derive(clap::Parser)]
enum Explore {
    /// The consensus core: elections, replication, reads, crashes
    Raft(raft::Options),
    /// The shard machine and its mover: moves, leaves, sessions
    Shards(shards::Options),
}
