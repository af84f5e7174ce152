//! Trials of real servers. They print measurements and judge nothing.
//!
//! ```text
//! cargo trial hostile             # all attacks, each on new servers
//! cargo trial hostile half-frames unread-values
//! cargo trial failover --kills 100
//! cargo trial failover --kills 100 --term
//! cargo trial catch-up --gib 5
//! cargo trial cpu
//! cargo trial repair
//! cargo trial shards
//! cargo trial versus target/dist
//! cargo trial versus target/release --only ZADD script --through leader --seconds 0.5
//! ```
//!
//! The servers and the attackers are child processes of this program and use the loopback
//! interface.

mod attacks;
mod catch_up;
mod cpu;
mod failover;
mod fleet;
mod repair;
mod server;
mod shards;
mod versus;
mod witness;

/// The allocator of the servers' own programs.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() {
    let mut args = std::env::args_os();
    let name = args.next().unwrap_or_default();
    // Child processes run this program too; the variable selects their role.
    let code = match std::env::var_os(server::ROLE) {
        Some(role) if role == "attack" => {
            let args = args.map(|arg| arg.to_string_lossy().into_owned());
            match server::Target::from_args(args) {
                Some(target) => startup::run(attacks::attack(target)),
                None => startup::fail("expected an attack and its target"),
            }
        }
        Some(role) if role == "ctrler" => ctrler::command::main([name].into_iter().chain(args)),
        Some(_) => kv::command::main([name].into_iter().chain(args)),
        None => run(),
    };
    std::process::exit(code)
}

fn run() -> i32 {
    use clap::Parser;

    /// Trials of real servers on this machine
    #[derive(Parser)]
    #[command(name = "trial")]
    enum Args {
        /// Hostile clients: prints a server's memory and another client's longest waits
        Hostile {
            /// The attacks; default: all
            #[arg(value_enum)]
            attacks: Vec<attacks::Attack>,
            /// Seconds of each attack
            #[arg(long, default_value_t = 20, value_parser = clap::value_parser!(u64).range(1..=3600))]
            seconds: u64,
            /// The server's --connection-memory, MiB [default: the server's own default]
            #[arg(long)]
            connection_memory: Option<usize>,
        },
        /// Kills or stops the leader of a group of three repeatedly: prints for how long no write
        /// was acknowledged
        Failover {
            /// Number of kills
            #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..=10_000))]
            kills: u32,
            /// Send SIGTERM instead of SIGKILL
            #[arg(long)]
            term: bool,
        },
        /// A follower of a group with a large state is down until it needs a snapshot: prints how
        /// it catches up while 64 clients write
        CatchUp {
            /// GiB of values
            #[arg(long, default_value_t = 1.0)]
            gib: f64,
        },
        /// Kills a member for good, and then a controller: prints when the autopilot has replaced
        /// each
        Repair {
            /// MiB of values in each of the two groups
            #[arg(long, default_value_t = 100)]
            mib: usize,
            /// The controller that is killed is their leader
            #[arg(long)]
            leader: bool,
        },
        /// Compares a cluster of many shards with one of ten
        Shards {
            /// Their number
            #[arg(default_value_t = 256)]
            many: u32,
            /// Seconds of each load
            #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u64).range(1..=3600))]
            seconds: u64,
        },
        /// Loads one group, two groups and Redis in turns with every family of commands: prints
        /// their rates by the gap, and the time of the leader's threads
        Versus(versus::Args),
        /// Puts into a group of three, 1 024 at a time: prints the servers' processor time per put
        Cpu {
            /// Seconds of load
            #[arg(long, default_value_t = 8, value_parser = clap::value_parser!(u64).range(1..=3600))]
            seconds: u64,
        },
    }

    startup::run(async move {
        match Args::parse() {
            Args::Hostile {
                attacks,
                seconds,
                connection_memory,
            } => {
                let time = std::time::Duration::from_secs(seconds);
                attacks::run_all(attacks, time, connection_memory).await
            }
            Args::Failover { kills, term } => failover::run(kills, term).await,
            Args::CatchUp { gib } => catch_up::run(gib).await,
            Args::Repair { mib, leader } => repair::run(mib, leader).await,
            Args::Shards { many, seconds } => {
                shards::run(many, std::time::Duration::from_secs(seconds)).await
            }
            Args::Versus(args) => versus::run(args).await,
            Args::Cpu { seconds } => cpu::run(seconds).await,
        }
    })
}
