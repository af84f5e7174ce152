//! The program `kv`: its flags, its start and its health checks. `kvctl up` runs it too, in child
//! processes.

use crate::http;
use crate::subject::{ReadyFlags, Seen, Subject};
use clap::Parser;
use ctrler::joined::JoinedGroups;
use ctrler::server::Watch;
use ctrler_client::{Client, level};
use kv_client::api::{CHANNEL, KvStatus, Request, Response};
use kv_machine::level_1::LEVEL_1;
use kv_node::redis::RedisOptions;
use kv_node::server::{self, ServerOptions};
use raft::identity::SPARE;
use raft::replica::Options;
use startup::{Addresses, Peers};
use std::ffi::OsString;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use world::codec::encode;
use world::net::Hello;
use world::net::tls::Tls;

/// Time limit for learning the newest configuration from the controllers.
const READY_DEADLINE: Duration = Duration::from_secs(1);

/// A member of a Holdfast replica group, which serves the shards that the controllers assign to it
///
/// Start every member of the group with the same --peers, then let the group join with `kvctl
/// join`. All members must run once at the same time, at their first start; after that a majority
/// is enough.
#[derive(Clone, Debug, Parser)]
#[command(
    name = "kv",
    version,
    after_help = "Logs go to standard error; RUST_LOG sets their level (default: info). SIGTERM and SIGINT stop \
                  the server cleanly."
)]
pub struct Args {
    /// Number of the replica group, from 1; never reuse one for another group
    #[arg(long, env = "KV_GROUP", value_name = "GID", value_parser = startup::parse_id)]
    #[arg(required_unless_present = "spare")]
    pub group: Option<u64>,
    /// Number of this server among its peers, from 1
    #[arg(long, env = "KV_ID", value_name = "ID", value_parser = startup::parse_id)]
    #[arg(required_unless_present_any = ["join", "spare"])]
    pub id: Option<u64>,
    /// All members of the group, this one included, at addresses that members and clients can reach
    #[arg(long, env = "KV_PEERS", value_name = "ID=HOST:PORT,…")]
    #[arg(required_unless_present_any = ["join", "spare"])]
    pub peers: Option<Peers>,
    /// Instead of --id and --peers: wait until `kvctl member add` or `replace` makes this server a
    /// member. HOST:PORT is where members and clients reach it
    #[arg(long, env = "KV_JOIN", value_name = "HOST:PORT", value_parser = startup::parse_address)]
    #[arg(conflicts_with_all = ["id", "peers"])]
    pub join: Option<String>,
    /// Instead of --group, --id and --peers: wait until the autopilot has a group for this server.
    /// HOST:PORT is where members and clients reach it
    #[arg(long, env = "KV_SPARE", value_name = "HOST:PORT", value_parser = startup::parse_address)]
    #[arg(conflicts_with_all = ["group", "id", "peers", "join"])]
    pub spare: Option<String>,
    /// Where it runs.
    #[command(flatten)]
    pub site: startup::SiteFlags<false>,
    /// Addresses of the controllers
    #[arg(long, env = "KV_CTRLERS", value_name = "HOST:PORT,…")]
    pub ctrlers: Addresses,
    /// Directory for the data of this server alone; created if absent
    #[arg(long, env = "KV_DATA", value_name = "DIR")]
    pub data: PathBuf,
    /// Address to listen on [default: the own address in --peers if that is on loopback, or else
    /// every interface at its port]
    #[arg(long, env = "KV_LISTEN", value_name = "[HOST]:PORT", value_parser = startup::parse_listen)]
    pub listen: Option<String>,
    /// Address to listen on for clients of Redis Cluster
    #[arg(long, env = "KV_REDIS", value_name = "[HOST]:PORT", value_parser = startup::parse_listen)]
    pub redis: Option<String>,
    /// Address to listen on for any client of Redis: commands are carried to the group that has the
    /// key
    #[arg(long, env = "KV_REDIS_PROXY", value_name = "[HOST]:PORT", value_parser = startup::parse_listen)]
    pub redis_proxy: Option<String>,
    /// Where clients reach --redis [default: the host in --peers, at the port of --redis]
    #[arg(long, env = "KV_REDIS_ANNOUNCE", value_name = "HOST:PORT", value_parser = startup::parse_address)]
    pub redis_announce: Option<String>,
    /// Where clients reach --redis-proxy, as SENTINEL tells them [default: the host in
    /// --redis-announce or --peers, at the port of --redis-proxy]
    #[arg(long, env = "KV_REDIS_PROXY_ANNOUNCE", value_name = "HOST:PORT", value_parser = startup::parse_address)]
    pub redis_proxy_announce: Option<String>,
    /// A unix socket at which the proxy port takes connections too, without TLS
    #[arg(
        long,
        env = "KV_REDIS_SOCKET",
        value_name = "PATH",
        requires = "redis_proxy"
    )]
    pub redis_socket: Option<std::path::PathBuf>,
    /// Permissions of --redis-socket, as for chmod; whoever may write can connect [default: 660]
    #[arg(long, env = "KV_REDIS_SOCKET_MODE", value_name = "OCTAL", value_parser = startup::parse_socket_mode)]
    #[arg(requires = "redis_socket")]
    pub redis_socket_mode: Option<u32>,
    /// Address to listen on for clients of Redis Sentinel
    #[arg(long, env = "KV_SENTINEL", value_name = "[HOST]:PORT", value_parser = startup::parse_listen)]
    #[arg(requires = "redis_proxy")]
    pub sentinel: Option<String>,
    /// Where clients reach --sentinel [default: the host in --redis-announce or --peers, at the
    /// port of --sentinel]
    #[arg(long, env = "KV_SENTINEL_ANNOUNCE", value_name = "HOST:PORT", value_parser = startup::parse_address)]
    pub sentinel_announce: Option<String>,
    /// The master's name for clients of Redis Sentinel [default: mymaster]
    #[arg(long, env = "KV_SENTINEL_NAMES", value_name = "NAME,…", value_parser = parse_names)]
    pub sentinel_names: Option<Names>,
    /// How long a command on a Redis port waits for other servers before it gets an error; keep it
    /// a fifth below the clients' own timeout [default: 4s]
    #[arg(long, env = "KV_REDIS_TIMEOUT", value_name = "TIME", value_parser = startup::parse_redis_timeout)]
    pub redis_timeout: Option<Duration>,
    /// Memory that this server may use, from 128M; sizes its caches and queues [default: the
    /// container's limit, or the machine's memory]
    #[arg(long, env = "KV_MEMORY", value_name = "SIZE", value_parser = startup::parse_total_memory)]
    pub memory: Option<u64>,
    /// Memory for the connections of the native port, in MiB or with a unit, from 64 [default: 1/8
    /// of --memory, at most 128]
    #[arg(long, env = "KV_CONNECTION_MEMORY", value_name = "MIB", value_parser = startup::parse_memory)]
    pub connection_memory: Option<usize>,
    /// Connections of clients that are served at once, on all ports together [default: 10000, or as
    /// many as --memory and the limit of open files allow]
    #[arg(long, env = "KV_MAX_CLIENTS", value_name = "N", value_parser = startup::within(1..=1_000_000_usize))]
    pub max_clients: Option<usize>,
    /// Close connections of Redis clients that are idle for this time, such as 300 or 5m [default:
    /// 0, never]
    #[arg(long, env = "KV_IDLE_TIMEOUT", value_name = "TIME", value_parser = startup::parse_duration)]
    pub idle_timeout: Option<Duration>,
    /// Threads that serve nothing but the connections of Redis clients [default: 0 with fewer than
    /// four cores, or else half the cores, at most 8]
    #[arg(long, env = "KV_IO_THREADS", value_name = "N", value_parser = startup::within(0..=64_usize))]
    pub io_threads: Option<usize>,
    /// TOML file whose keys are the names of these flags; flags and variables override it
    #[arg(long, env = "KV_CONFIG", value_name = "FILE")]
    pub config: Option<PathBuf>,
    /// Form of the log on standard error
    #[arg(
        long,
        env = "KV_LOG_FORMAT",
        value_name = "FORMAT",
        default_value = "text"
    )]
    pub log_format: startup::LogFormat,
    /// The HTTP port, and what is measured.
    #[command(flatten)]
    pub monitoring: http::Flags,
    /// Native address of the controller on this machine, for which /readyz then answers too
    #[arg(long, hide = true, value_name = "HOST:PORT", value_parser = startup::parse_address)]
    pub beside: Option<String>,
    /// Exit when standard input ends: the parent process is gone
    #[arg(long, hide = true)]
    pub exit_with_stdin: bool,
    /// Check the server that runs with the same flags: exit with 0 if it answers, otherwise with 1
    #[arg(long)]
    pub health: bool,
    /// Like --health, but the server must also know a leader and have entered the newest
    /// configuration
    #[arg(long)]
    pub ready: bool,
    /// Whom it trusts without TLS.
    #[command(flatten)]
    pub access: ctrler::access::flags::AccessFlags<false>,
    /// The certificates.
    #[command(flatten)]
    pub tls: startup::TlsFlags<false>,
}

/// Runs the program until it is stopped and returns its exit code. `args`: its name and its flags.
pub fn main(args: impl IntoIterator<Item = OsString>) -> i32 {
    world::signal::prepare_service();
    run(startup::parse(args))
}

/// Not generic, so the server is compiled here and not again for each program.
fn run(args: Args) -> i32 {
    startup::run(start(args))
}

async fn start(args: Args) -> Result<(), String> {
    startup::set_log_format(args.log_format);
    let (group, is_spare) = (args.group.unwrap_or(SPARE), args.spare.is_some());
    let (id, peers) = startup::place(args.id, args.peers, args.join.clone().or(args.spare))?;
    let listen = peers.listen(id, args.listen.as_deref())?;
    let tls = args.tls.install()?;
    args.access.install(&args.data, tls.as_ref());
    if args.health || args.ready {
        let answer = startup::health(&listen, CHANNEL, encode(&Request::Status)).await?;
        return match world::codec::decode(&answer) {
            _ if !args.ready => Ok(()),
            _ if is_spare && ctrler::command::is_waiting(&listen).await => {
                is_not_missed(&peers.0[&id], args.ctrlers.0).await
            }
            Some(Response::Status(page)) => {
                is_converted(&listen).await?;
                ready(page.replica.group, &page, args.ctrlers.0).await
            }
            _ => Err(format!(
                "{listen} answers, but not as a kv server of this version"
            )),
        };
    }
    startup::tune_allocator(args.memory);
    startup::init_tracing()?;
    let flag = match id {
        0 if is_spare => "--spare",
        0 => "--join",
        _ => "--peers",
    };
    startup::warn_of_wildcards(flag, peers.0.values());
    startup::warn_of_wildcards("--ctrlers", &args.ctrlers.0);
    startup::warn_of_wildcards("--redis-announce", &args.redis_announce);
    startup::warn_of_wildcards("--redis-proxy-announce", &args.redis_proxy_announce);
    startup::warn_of_wildcards("--sentinel-announce", &args.sentinel_announce);
    let listens = [&listen]
        .into_iter()
        .chain(&args.redis)
        .chain(&args.redis_proxy)
        .chain(&args.sentinel)
        .chain(&args.monitoring.http);
    let mode = tls.as_ref().map(Tls::mode);
    let checked = startup::watch_tls(tls, group, &peers.0[&id], listens.clone());
    checked.map_err(|why| why.replace(&format!("group {SPARE}"), "any group, as a spare needs"))?;
    let shutdown = startup::shutdown(args.exit_with_stdin)?;
    let connections = args
        .connection_memory
        .map(|mib| mib.saturating_mul(1 << 20));
    let memory = startup::memory(args.memory);
    let mut replica = Options::new(group, id, peers.0).fit(memory, connections)?;
    replica.limits = startup::limits(replica.limits, args.max_clients)?;
    replica.store.open_files += startup::spare_files(&replica.limits);
    (replica.zone, replica.machine) = args.site.names();
    args.monitoring.tune(&mut replica);
    let known = replica.peers.values().chain(&args.ctrlers.0);
    let disk = args.access.open(&args.data, mode, known, listens).await?;
    let options = ServerOptions {
        replica,
        listen,
        ctrlers: args.ctrlers.0,
        redis: RedisOptions {
            cluster: args.redis,
            proxy: args.redis_proxy,
            socket: args.redis_socket,
            socket_mode: args.redis_socket_mode,
            announce: args.redis_announce,
            proxy_announce: args.redis_proxy_announce,
            sentinel: args.sentinel,
            sentinel_announce: args.sentinel_announce,
            sentinel_names: args.sentinel_names.unwrap_or_default().0,
            timeout: args.redis_timeout,
            idle_timeout: args.idle_timeout,
            io_threads: args.io_threads.unwrap_or_else(startup::io_threads),
            memory: Some(memory),
        },
    };
    let watch = Watch::default();
    let seen = Seen::Member(watch.clone());
    let ready_flags = ReadyFlags {
        beside: args.beside,
        has_proxy: options.redis.proxy.is_some(),
    };
    let subject = Subject::new(seen, &options.replica, options.ctrlers.clone(), ready_flags);
    let directory = disk.clone();
    let run = |shutdown| server::run_watched(options, disk, shutdown, watch);
    let server = http::beside(args.monitoring.http, subject, Box::pin(shutdown), run);
    ctrler::command::checking_join(args.join, directory, server).await
}

/// Checks that a member is not converting rows of level 1, during which its group serves nothing.
async fn is_converted(listen: &str) -> Result<(), String> {
    let request = level::Request::Build.to_bytes();
    let answer = startup::health(listen, level::CHANNEL, request).await?;
    match level::Response::from_bytes(&answer) {
        Some(level::Response::Build(build)) if build.level == Some(LEVEL_1) => {
            Err("still converting its data from feature level 1".to_owned())
        }
        _ => Ok(()),
    }
}

/// Checks that a waiting spare is not a member that has lost its directory: a restart of another
/// member would then stop their group. Without an answer of the controllers it passes.
async fn is_not_missed(address: &str, ctrlers: Vec<String>) -> Result<(), String> {
    let groups = JoinedGroups::new(Client::new(ctrlers, Arc::new(Hello::server)));
    groups.refresh(READY_DEADLINE).await;
    groups.check_not_missed(address)
}

/// Checks that a member knows a leader and has entered the newest configuration.
///
/// If the controllers do not answer, or the group has not joined yet, the leader is enough: members
/// serve without the controllers, and a group that has not joined enters no configuration.
async fn ready(group: u64, page: &KvStatus, ctrlers: Vec<String>) -> Result<(), String> {
    startup::ready(&page.replica)?;
    let client = Client::new(ctrlers, Arc::new(Hello::operator));
    let newest = async {
        client.record(group, READY_DEADLINE).await.ok()??;
        client.cluster(READY_DEADLINE).await.ok()
    };
    let newest = world::clock::timeout(READY_DEADLINE, newest).await;
    match newest {
        Ok(Some((.., newest))) if page.config < newest => Err(format!(
            "still in configuration {}; the newest is {newest}",
            page.config
        )),
        _ => Ok(()),
    }
}

/// The value of `--sentinel-names`.
#[derive(Clone, Debug, Default)]
pub struct Names(Vec<String>);

/// Events separate a name from the addresses by a space.
fn parse_names(text: &str) -> Result<Names, String> {
    let names = Vec::from_iter(text.split_terminator(',').map(str::to_owned));
    let is_word = |name: &String| !name.is_empty() && name.bytes().all(|b| b.is_ascii_graphic());
    match !names.is_empty() && names.iter().all(is_word) {
        true => Ok(Names(names)),
        false => Err("expected names without spaces, such as mymaster,cache".to_owned()),
    }
}
