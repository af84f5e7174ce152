//! The bounded exhaustive checks of [`explore`], for larger bounds than `cargo test` has
//! time for.

fn main() -> std::process::ExitCode {
    use clap::Parser as _;
    match Explore::parse() {
        Explore::Raft(options) => explore::raft::run(&options),
        Explore::Shards(options) => explore::shards::run(&options),
    }
}

/// Visits every state within a bound and judges each
#[derive(clap::Parser)]
enum Explore {
    /// The consensus core: elections, replication, reads, crashes
    Raft(explore::raft::Options),
    /// The shard machine and its mover: moves, leaves, sessions
    Shards(explore::shards::Options),
}
