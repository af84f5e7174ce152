//! The layout of a cluster of `kvctl up`: its servers, their addresses and their command lines.

mod settings;

pub use settings::Settings;

use super::args::GroupSpec;
use super::table::count;
use clap::Args;
use raft::identity::SPARE;
use serde::{Deserialize, Serialize};
use startup::within;
use std::path::PathBuf;

/// Most members of a group, and most controllers. Their ports differ in the last digit.
const MAX_MEMBERS: u16 = 9;
/// Most groups.
const MAX_GROUPS: u16 = 100;
/// Most spares. Spare N has the port PORT + 10 N.
const MAX_SPARES: u16 = 99;
/// Distance from a member's port to its port for clients of Redis Cluster.
const REDIS: u16 = 1000;
/// Distance to its port for any client of Redis.
const REDIS_PROXY: u16 = 2000;

/// The flags of `up`.
#[derive(Args, Clone, Debug, Default)]
pub struct Up {
    /// Directory of the servers' data and logs, created if absent; a cluster in it is continued
    #[arg(
        long,
        env = "KV_UP_DATA",
        default_value = "./holdfast-data",
        value_name = "DIR"
    )]
    pub data: PathBuf,
    /// Number of replica groups [default: 2, or as in DIR]; a larger number than in DIR adds groups
    #[arg(long, env = "KV_UP_GROUPS", value_name = "N", value_parser = within(1..=MAX_GROUPS))]
    pub groups: Option<u16>,
    /// Members of each group [default: 3, or as in DIR]
    #[arg(long, env = "KV_UP_REPLICAS", value_name = "N", value_parser = within(1..=MAX_MEMBERS))]
    pub replicas: Option<u16>,
    /// Number of controllers [default: 3, or as in DIR]
    #[arg(long, env = "KV_UP_CTRLERS", value_name = "N", value_parser = within(1..=MAX_MEMBERS))]
    pub ctrlers: Option<u16>,
    /// Number of shards [default: 64, or as in DIR]
    #[arg(long, env = "KV_UP_SHARDS", value_name = "N", value_parser = within(ctrler_client::config::SHARDS))]
    pub shards: Option<u32>,
    /// Number of spares [default: 0, or as in DIR]. With any, there is also a spare controller, the
    /// autopilot is turned on, and a server that is killed with -9 stays down, to be replaced
    #[arg(long, env = "KV_UP_SPARES", value_name = "N", value_parser = within(0..=MAX_SPARES))]
    pub spares: Option<u16>,
    /// First port, for controller 1; controller N uses PORT + N - 1, member M of group G uses
    /// PORT + 10 G + M, and for clients of Redis 1000 and 2000 more [default: 7000, or as in DIR]
    #[arg(long, env = "KV_UP_PORT", value_name = "PORT", value_parser = within(1..=u16::MAX))]
    pub port: Option<u16>,
    /// Turn TLS on, and add the user admin with a random password; DIR keeps both
    #[arg(long, env = "KV_UP_SECURE", value_parser = clap::builder::FalseyValueParser::new())]
    pub secure: bool,
    /// Store what has changed in this directory every ten seconds, for a week: see `kvctl archive`.
    /// The key is in KV_ARCHIVE_KEY_FILE, or else is made as archive.key among the data. Later
    /// starts go on with it, until `kvctl archive stop`
    #[arg(long, env = "KV_UP_ARCHIVE", value_name = "DIR")]
    pub archive: Option<PathBuf>,
    /// Flags for the servers.
    #[command(flatten)]
    pub settings: Settings,
}

/// The layout of a cluster, which its directory records as JSON.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Plan {
    /// Version of the file's format.
    pub version: u32,
    /// Number of replica groups, numbered from 1.
    pub groups: u16,
    /// Members of each group.
    pub replicas: u16,
    /// Number of controllers.
    pub ctrlers: u16,
    /// Number of shards.
    pub shards: u32,
    /// First port; see [`Up::port`].
    pub port: u16,
    /// Number of spares, besides that of the controllers. Earlier releases read no plan with any.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub spares: u16,
}

fn is_zero(number: &u16) -> bool {
    *number == 0
}

/// Version of the plan's format.
const VERSION: u32 = 1;

/// One server of the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Server {
    /// Its name, such as "kv-1-2"; its directory and log file are named after it.
    pub name: String,
    /// Its replica group; 0 for controllers and their spare, [`SPARE`] for other spares.
    pub group: u64,
    /// Its number in the group; 0 for a spare.
    pub node: u64,
    /// Its address, "HOST:PORT".
    pub address: String,
    /// Its addresses for clients of Redis: for those that know where keys are, and for any.
    pub redis: Option<[String; 2]>,
    /// Its arguments, without `--data`.
    pub args: Vec<String>,
}

impl Server {
    /// Name of its program.
    pub fn program(&self) -> &'static str {
        match self.group {
            0 => "ctrler",
            _ => "kv",
        }
    }
}

impl Plan {
    /// The plan for these flags. `made`: the plan in the directory, if there is one. Only its
    /// numbers of groups and spares can grow; the error says which flag differs.
    pub fn make(up: &Up, made: Option<Plan>) -> Result<Plan, String> {
        let Some(made) = made else {
            let plan = Plan {
                version: VERSION,
                groups: up.groups.unwrap_or(2),
                replicas: up.replicas.unwrap_or(3),
                ctrlers: up.ctrlers.unwrap_or(3),
                shards: up.shards.unwrap_or(ctrler_client::config::DEFAULT_SHARDS),
                port: up.port.unwrap_or(7000),
                spares: up.spares.unwrap_or(0),
            };
            return plan.check();
        };
        let flags = [
            (
                "--replicas",
                up.replicas.map(u32::from),
                u32::from(made.replicas),
            ),
            (
                "--ctrlers",
                up.ctrlers.map(u32::from),
                u32::from(made.ctrlers),
            ),
            ("--shards", up.shards, made.shards),
            ("--port", up.port.map(u32::from), u32::from(made.port)),
        ];
        for (flag, asked, made) in flags {
            if let Some(asked) = asked.filter(|asked| *asked != made) {
                return Err(format!(
                    "{} was made with {flag} {made}, not {flag} {asked}: leave the flag out, or use another \
                     directory",
                    up.data.display()
                ));
            }
        }
        let mut plan = made;
        if let Some(asked) = up.spares.filter(|asked| *asked < plan.spares) {
            return Err(format!(
                "{} has {} spares, not {asked}, and they may have become members: leave the flag out",
                up.data.display(),
                plan.spares
            ));
        }
        if plan.spares > 0 && up.groups.is_some_and(|asked| asked > plan.groups) {
            return Err(format!(
                "{} has spares, which may have formed the next groups: leave out --groups, raise \
                 --spares, and run `kvctl group add`",
                up.data.display()
            ));
        }
        plan.spares = up.spares.unwrap_or(plan.spares);
        match up.groups {
            // The new groups join when the cluster starts.
            Some(asked) if asked > plan.groups => plan.groups = asked,
            Some(asked) if asked < plan.groups => {
                return Err(format!(
                    "{} was made with --groups {made}, not --groups {asked}: leave the flag out, or use \
                     another directory. `kvctl leave GID` takes a group out of service; its servers keep running",
                    up.data.display(),
                    made = plan.groups,
                ));
            }
            _ => {}
        }
        plan.check()
    }

    /// Notes about groups and controllers that are too few to survive a failure.
    pub fn frailty(&self) -> Vec<String> {
        let small = |n: u16, has: &str, what: &str| {
            let servers = count(usize::from(n), what);
            (n < 3).then(|| {
                format!("note: {has} {servers}, so none may fail; 3 survive the failure of one")
            })
        };
        let notes = [
            small(self.replicas, "each group has", "member"),
            small(self.ctrlers, "the cluster has", "controller"),
        ];
        notes.into_iter().flatten().collect()
    }

    /// Parses a plan's file.
    pub fn parse(bytes: &[u8]) -> Result<Plan, String> {
        let plan: Plan = serde_json::from_slice(bytes).map_err(|error| error.to_string())?;
        match plan.version {
            VERSION => plan.check(),
            other => Err(format!("format version {other}: expected {VERSION}")),
        }
    }

    /// Checks the limits of the flags, since the file may have been edited, and that all ports
    /// exist.
    fn check(self) -> Result<Plan, String> {
        let limits = [
            ("groups", u32::from(self.groups), 1..=u32::from(MAX_GROUPS)),
            (
                "replicas",
                u32::from(self.replicas),
                1..=u32::from(MAX_MEMBERS),
            ),
            (
                "ctrlers",
                u32::from(self.ctrlers),
                1..=u32::from(MAX_MEMBERS),
            ),
            ("spares", u32::from(self.spares), 0..=u32::from(MAX_SPARES)),
            ("shards", self.shards, ctrler_client::config::SHARDS),
            ("port", u32::from(self.port), 1..=u32::from(u16::MAX)),
        ];
        for (what, number, limit) in limits {
            if !limit.contains(&number) {
                return Err(format!(
                    "{what} {number}: expected a number from {} to {}",
                    limit.start(),
                    limit.end()
                ));
            }
        }
        let last = u32::from(self.port)
            + u32::from(REDIS_PROXY)
            + 10 * u32::from(self.groups.max(self.spares))
            + u32::from(self.replicas);
        match u16::try_from(last) {
            Ok(_) => Ok(self),
            Err(_) => Err(format!(
                "--port {}: the last server would need port {last}; expected a lower first port",
                self.port
            )),
        }
    }

    fn ctrler_addresses(&self) -> Vec<String> {
        (0..self.ctrlers)
            .map(|i| format!("127.0.0.1:{}", self.port + i))
            .collect()
    }

    fn group_addresses(&self, group: u16) -> Vec<String> {
        (1..=self.replicas)
            .map(|m| format!("127.0.0.1:{}", self.port + 10 * group + m))
            .collect()
    }

    /// The controllers' addresses.
    pub fn ctrlers(&self) -> Vec<String> {
        self.ctrler_addresses()
    }

    /// All groups, with the addresses of their members.
    pub fn groups(&self) -> Vec<GroupSpec> {
        (1..=self.groups)
            .map(|g| GroupSpec {
                group: u64::from(g),
                servers: self.group_addresses(g),
            })
            .collect()
    }

    /// All servers: the controllers, then the groups in order, then the spares.
    pub fn servers(&self) -> Vec<Server> {
        let ctrlers = self.ctrler_addresses();
        let mut servers = Vec::new();
        for (address, node) in ctrlers.iter().zip(1u64..) {
            let (id, shards) = (node.to_string(), self.shards.to_string());
            let args = [
                "serve-ctrler",
                "--id",
                &id,
                "--peers",
                &peers(&ctrlers),
                "--shards",
                &shards,
            ];
            servers.push(server(format!("ctrler-{id}"), 0, node, address, &args));
        }
        for number in 1..=self.groups {
            let members = self.group_addresses(number);
            for (address, node) in members.iter().zip(1u64..) {
                let (group, id) = (number.to_string(), node.to_string());
                let (peers, ctrlers) = (peers(&members), ctrlers.join(","));
                let port = self.port + 10 * number + id.parse::<u16>().unwrap_or(0);
                let redis = [REDIS, REDIS_PROXY].map(|more| format!("127.0.0.1:{}", port + more));
                let args = [
                    "serve-kv",
                    "--group",
                    &group,
                    "--id",
                    &id,
                    "--peers",
                    &peers,
                    "--ctrlers",
                    &ctrlers,
                    "--redis",
                    &redis[0],
                    "--redis-proxy",
                    &redis[1],
                ];
                let name = format!("kv-{group}-{id}");
                let mut server = server(name, u64::from(number), node, address, &args);
                server.redis = Some(redis);
                servers.push(server);
            }
        }
        servers.extend(self.spare_servers());
        // Each counts as a machine, so that one can be drained.
        for server in servers.iter_mut().filter(|_| self.spares > 0) {
            server.args.push(format!("--machine={}", server.name));
        }
        servers
    }

    fn spare_servers(&self) -> Vec<Server> {
        let (at, ctrlers) = (
            |more| format!("127.0.0.1:{}", self.port + more),
            self.ctrlers().join(","),
        );
        let mut servers = Vec::new();
        for number in 1..=self.spares {
            let [own, cluster, proxy] = [0, REDIS, REDIS_PROXY].map(|more| at(10 * number + more));
            let args = ["serve-kv", "--spare", &own, "--ctrlers", &ctrlers];
            let args = [&args[..], &["--redis", &cluster, "--redis-proxy", &proxy]].concat();
            let spare = server(format!("spare-{number}"), SPARE, 0, &own, &args);
            let redis = Some([cluster, proxy]);
            servers.push(Server { redis, ..spare });
        }
        if self.spares > 0 {
            let own = at(MAX_MEMBERS);
            let args = ["serve-ctrler", "--spare", &own, "--ctrlers", &ctrlers];
            servers.push(server("spare-ctrl".into(), 0, 0, &own, &args));
        }
        servers
    }
}

fn peers(addresses: &[String]) -> String {
    let entries: Vec<String> = addresses
        .iter()
        .zip(1..)
        .map(|(address, id)| format!("{id}={address}"))
        .collect();
    entries.join(",")
}

fn server(name: String, group: u64, node: u64, address: &str, args: &[&str]) -> Server {
    let mut args: Vec<String> = args.iter().map(|arg| arg.to_string()).collect();
    // Listens on loopback only. Ends with its parent, which holds the other end of its standard
    // input.
    args.extend([
        "--listen".into(),
        address.into(),
        "--exit-with-stdin".into(),
    ]);
    Server {
        name,
        group,
        node,
        address: address.into(),
        redis: None,
        args,
    }
}
