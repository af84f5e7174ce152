//! The program `ctrler`: its flags, its start and its health checks. `kvctl up` runs it too, in
//! child processes.

mod own_address;

pub use own_address::checking_join;

use crate::report;
use crate::server::{self, ServerOptions};
use clap::Parser;
use ctrler_client::api::{CHANNEL, Request, Response};
use raft::replica::Options;
use startup::Peers;
use std::ffi::OsString;
use std::path::PathBuf;
use world::codec::encode;
use world::disk::Disk;
use world::net::BoxFuture;
use world::net::tls::Tls;

/// A controller of a Holdfast cluster; the controllers decide which replica group owns which shard
///
/// Start every controller with the same --peers. All of them must run once at the same time, at
/// their first start; after that a majority is enough.
#[derive(Clone, Debug, Parser)]
#[command(
    name = "ctrler",
    version,
    after_help = "Logs go to standard error; RUST_LOG sets their level (default: info). SIGTERM and SIGINT stop \
                  the server cleanly."
)]
pub struct Args {
    /// Number of this server among its peers, from 1
    #[arg(long, env = "CTRLER_ID", value_name = "ID", value_parser = startup::parse_id)]
    #[arg(required_unless_present_any = ["join", "spare"])]
    pub id: Option<u64>,
    /// All controllers, this one included, at addresses that servers and clients can reach
    #[arg(long, env = "CTRLER_PEERS", value_name = "ID=HOST:PORT,…")]
    #[arg(required_unless_present_any = ["join", "spare"])]
    pub peers: Option<Peers>,
    /// Instead of --id and --peers: wait until `kvctl member add` or `replace` makes this server a
    /// member. HOST:PORT is where members and clients reach it
    #[arg(long, env = "CTRLER_JOIN", value_name = "HOST:PORT", value_parser = startup::parse_address)]
    #[arg(conflicts_with_all = ["id", "peers"])]
    pub join: Option<String>,
    /// Instead of --id and --peers: wait until the autopilot needs another controller. HOST:PORT is
    /// where servers and clients reach it
    #[arg(long, env = "CTRLER_SPARE", value_name = "HOST:PORT", value_parser = startup::parse_address)]
    #[arg(conflicts_with_all = ["id", "peers", "join"], requires = "ctrlers")]
    pub spare: Option<String>,
    /// With --spare: addresses of the controllers
    #[arg(long, env = "CTRLER_CTRLERS", value_name = "HOST:PORT,…")]
    pub ctrlers: Option<startup::Addresses>,
    /// Where it runs.
    #[command(flatten)]
    pub site: startup::SiteFlags<true>,
    /// Directory for the data of this server alone; created if absent
    #[arg(long, env = "CTRLER_DATA", value_name = "DIR")]
    pub data: PathBuf,
    /// Address to listen on [default: the own address in --peers if that is on loopback, or else
    /// every interface at its port]
    #[arg(long, env = "CTRLER_LISTEN", value_name = "[HOST]:PORT", value_parser = startup::parse_listen)]
    pub listen: Option<String>,
    /// Number of shards of a new cluster; fixed from then on
    #[arg(
        long,
        env = "CTRLER_SHARDS",
        value_name = "N",
        default_value_t = ctrler_client::config::DEFAULT_SHARDS,
        value_parser = startup::within(ctrler_client::config::SHARDS)
    )]
    pub shards: u32,
    /// Memory that this server may use, from 128M; sizes its caches and queues [default: the
    /// container's limit, or the machine's memory]
    #[arg(long, env = "CTRLER_MEMORY", value_name = "SIZE", value_parser = startup::parse_total_memory)]
    pub memory: Option<u64>,
    /// Memory for connections, in MiB or with a unit, from 64 [default: 1/8 of --memory, at most
    /// 128]
    #[arg(long, env = "CTRLER_CONNECTION_MEMORY", value_name = "MIB", value_parser = startup::parse_memory)]
    pub connection_memory: Option<usize>,
    /// Connections of clients that are served at once, on all ports together [default: 10000, or as
    /// many as --memory and the limit of open files allow]
    #[arg(long, env = "CTRLER_MAX_CLIENTS", value_name = "N", value_parser = startup::within(1..=1_000_000_usize))]
    pub max_clients: Option<usize>,
    /// TOML file whose keys are the names of these flags; flags and variables override it
    #[arg(long, env = "CTRLER_CONFIG", value_name = "FILE")]
    pub config: Option<PathBuf>,
    /// Form of the log on standard error
    #[arg(
        long,
        env = "CTRLER_LOG_FORMAT",
        value_name = "FORMAT",
        default_value = "text"
    )]
    pub log_format: startup::LogFormat,
    /// Exit when standard input ends: the parent process is gone
    #[arg(long, hide = true)]
    pub exit_with_stdin: bool,
    /// Check the server that runs with the same flags: exit with 0 if it answers, otherwise with 1
    #[arg(long)]
    pub health: bool,
    /// Like --health, but the server must also know a leader
    #[arg(long)]
    pub ready: bool,
    /// Whom it trusts without TLS.
    #[command(flatten)]
    pub access: crate::access::flags::AccessFlags<true>,
    /// The certificates.
    #[command(flatten)]
    pub tls: startup::TlsFlags<true>,
}

/// Runs the program until it is stopped and returns its exit code. `args`: its name and its flags.
pub fn main(args: impl IntoIterator<Item = OsString>) -> i32 {
    let serve = async |options, disk, shutdown| {
        let ended = server::run(options, disk, shutdown).await;
        ended.map_err(|e| e.to_string())
    };
    startup::run(start(startup::parse(args), serve))
}

/// Does what the flags say. Unless that is a health check, `serve` runs the server.
pub async fn start(
    args: Args,
    serve: impl AsyncFnOnce(ServerOptions, Disk, BoxFuture<()>) -> Result<(), String>,
) -> Result<(), String> {
    startup::set_log_format(args.log_format);
    let (group, flag) = match (&args.spare, &args.join) {
        (Some(_), _) => (raft::identity::SPARE, "--spare"),
        (_, Some(_)) => (0, "--join"),
        _ => (0, "--peers"),
    };
    let (id, peers) = startup::place(args.id, args.peers, args.join.clone().or(args.spare))?;
    let listen = peers.listen(id, args.listen.as_deref())?;
    let tls = args.tls.install()?;
    args.access.install(&args.data, tls.as_ref());
    if args.health || args.ready {
        let answer = startup::health(&listen, CHANNEL, encode(&Request::Status)).await?;
        return match world::codec::decode(&answer) {
            _ if !args.ready || group != 0 && is_waiting(&listen).await => Ok(()),
            Some(Response::Status(page)) => startup::ready(&page),
            _ => Err(format!(
                "{listen} answers, but not as a controller of this version"
            )),
        };
    }
    startup::tune_allocator(args.memory);
    startup::init_tracing()?;
    startup::warn_of_wildcards(flag, peers.0.values());
    let (listens, mode) = ([&listen], tls.as_ref().map(Tls::mode));
    startup::watch_tls(tls, 0, &peers.0[&id], listens)?;
    let shutdown = startup::shutdown(args.exit_with_stdin)?;
    let connections = args
        .connection_memory
        .map(|mib| mib.saturating_mul(1 << 20));
    let mut replica =
        Options::new(group, id, peers.0).fit(startup::memory(args.memory), connections)?;
    replica.limits = startup::limits(replica.limits, args.max_clients)?;
    (replica.zone, replica.machine) = args.site.names();
    let ctrlers = args.ctrlers.map_or_else(Vec::new, |given| given.0);
    let known = replica.peers.values().chain(&ctrlers);
    let disk = (args
        .access
        .open(&args.data, mode, known, listens.into_iter()))
    .await?;
    let options = ServerOptions {
        replica,
        listen,
        shards: args.shards,
        ctrlers,
    };
    let server = serve(options, disk.clone(), Box::pin(shutdown));
    checking_join(args.join, disk, server).await
}

/// Whether the server that listens there is a spare without a group, or waits for its admission.
pub async fn is_waiting(listen: &str) -> bool {
    let answer = startup::health(listen, report::CHANNEL, report::Request::Sight.to_bytes()).await;
    let answer = answer
        .ok()
        .and_then(|body| report::Response::from_bytes(&body));
    matches!(answer, Some(report::Response::Sight(sight)) if sight.is_empty)
}
