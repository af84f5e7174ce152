//! The clusters, and a Redis with two replicas. All sync every write.

use super::resp::Target;
use crate::server::client;
use kv_client::Client;
use processes::{Process, bare};
use redis::{Cmd, FromRedisValue, InfoDict, Value, cmd};
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use world::clock::{Duration, now, sleep};

/// The time for the servers to start, and to stop.
const PATIENCE: Duration = Duration::from_secs(60);
/// The time for a server to answer, and for a group to elect a leader.
const ANSWER: Duration = Duration::from_secs(10);
/// The distance of the Redis ports from the first port of a cluster, without a member's number.
const CLUSTER_PORTS: u16 = 1010;
const PROXY_PORTS: u16 = 2010;

/// They end when this is dropped, and their data go.
pub struct Systems {
    processes: Vec<Process>,
    directory: PathBuf,
    /// The port of Redis's master.
    pub redis: u16,
    /// The clusters by their numbers of groups.
    pub clusters: BTreeMap<u16, Cluster>,
}

/// A cluster of `kvctl up`.
pub struct Cluster {
    /// Its `--port`.
    base: u16,
    pub client: Client,
}

/// The first group of a cluster, as it is at one moment.
pub struct Group {
    /// The proxy port of the leader.
    pub leader: u16,
    /// The proxy port of a follower.
    pub follower: u16,
    /// The cluster port of the leader.
    cluster_port: u16,
    /// The process of the leader.
    pid: String,
}

fn ask<T: FromRedisValue>(port: u16, command: &Cmd) -> Result<T, String> {
    let ask = || {
        let mut server = redis::Client::open(("127.0.0.1", port))?.get_connection()?;
        server.set_read_timeout(Some(ANSWER))?;
        command.query::<T>(&mut server)
    };
    ask().map_err(|error| format!("port {port}: {error}"))
}

/// The value of a line of `INFO`.
fn info(port: u16, section: &str, name: &str) -> Result<String, String> {
    let all: InfoDict = ask(port, cmd("INFO").arg(section))?;
    all.get(name).ok_or(format!("port {port} tells no {name}"))
}

impl Systems {
    /// Starts a cluster for each number of `groups`, and Redis, on ports from `base` on. Waits
    /// until all serve.
    pub async fn start(
        programs: &Path,
        redis: &Path,
        base: u16,
        groups: &BTreeSet<u16>,
    ) -> Result<Systems, String> {
        let name = format!("holdfast-versus-{}", std::process::id());
        let mut all = Systems {
            processes: Vec::new(),
            directory: std::env::temp_dir().join(name),
            redis: base + 500,
            clusters: BTreeMap::new(),
        };
        for groups in groups {
            all.start_cluster(programs, base + 100 * (groups - 1), *groups)?;
        }
        for port in all.redis..all.redis + 3 {
            all.start_redis(redis, port)?;
        }
        let began = now();
        loop {
            let said = |groups: &u16| fs::read_to_string(all.log(*groups)).unwrap_or_default();
            let said = Vec::from_iter(groups.iter().map(said));
            let is_online =
                |name| info(all.redis, "replication", name).is_ok_and(|of| of.contains("online"));
            let is_ready = said.iter().all(|said| said.contains("\nready\n"));
            if is_ready && is_online("slave0") && is_online("slave1") {
                return Ok(all);
            } else if began.elapsed() > PATIENCE
                || all.processes.iter_mut().any(|one| one.ended().is_some())
            {
                return Err(format!(
                    "not all servers start on the ports from {base} on. kvctl says: {}",
                    said.concat()
                ));
            }
            sleep(Duration::from_millis(100)).await;
        }
    }

    fn log(&self, groups: u16) -> PathBuf {
        self.directory.join(format!("up-{groups}.log"))
    }

    fn start_cluster(&mut self, programs: &Path, base: u16, groups: u16) -> Result<(), String> {
        let mut up = bare(programs.join("kvctl"));
        up.args([
            "up",
            &format!("--groups={groups}"),
            &format!("--port={base}"),
        ]);
        up.arg("--data")
            .arg(self.directory.join(format!("up-{groups}")));
        up.envs(std::env::vars_os().filter(|(name, _)| name == "KV_IO_THREADS"));
        let process = Process::logging(&mut up, &self.log(groups))?;
        self.processes.push(process);
        let ctrlers = Vec::from_iter((base..base + 3).map(|port| format!("127.0.0.1:{port}")));
        let client = client(&ctrlers);
        self.clusters.insert(groups, Cluster { base, client });
        Ok(())
    }

    fn start_redis(&mut self, program: &Path, port: u16) -> Result<(), String> {
        let (mut server, data) = (bare(program), self.directory.join(port.to_string()));
        server.args(["--bind", "127.0.0.1", "--port", &port.to_string()]);
        server.arg("--dir").arg(&data).args(["--save", ""]);
        server.args(["--appendonly", "yes", "--appendfsync", "always"]);
        server.args(["--repl-diskless-sync-delay", "0"]);
        if port != self.redis {
            server.args(["--replicaof", "127.0.0.1", &self.redis.to_string()]);
        }
        let process = Process::logging(&mut server, &data.join("log"))?;
        self.processes.push(process);
        Ok(())
    }

    pub fn redis_version(&self) -> Result<String, String> {
        info(self.redis, "server", "redis_version")
    }

    /// Whether Redis answers that it does not know a command.
    pub fn redis_lacks(&self, command: &[u8]) -> bool {
        let found = ask::<Value>(self.redis, cmd("COMMAND").arg("INFO").arg(command));
        matches!(found, Ok(Value::Array(found)) if matches!(found[..], [Value::Nil]))
    }
}

impl Cluster {
    /// Waits until the first group has a leader.
    pub async fn group(&self) -> Result<Group, String> {
        let began = now();
        loop {
            match (1..=3).find_map(|member| self.led_by(member)) {
                Some(group) => return Ok(group),
                None if began.elapsed() > ANSWER => return Err("the group has no leader".into()),
                None => sleep(Duration::from_millis(100)).await,
            }
        }
    }

    /// The first group, if this member says that it is the leader.
    fn led_by(&self, member: u16) -> Option<Group> {
        let port = self.base + PROXY_PORTS + member;
        if info(port, "raft", "leader").ok()? != member.to_string() {
            return None;
        }
        Some(Group {
            leader: port,
            follower: self.base + PROXY_PORTS + member % 3 + 1,
            cluster_port: self.base + CLUSTER_PORTS + member,
            pid: info(port, "server", "process_id").ok()?,
        })
    }
}

/// The last slot of a range of `CLUSTER SLOTS`, and the port of its master.
fn master(range: &Value) -> Option<(u32, u16)> {
    if let Value::Array(range) = range
        && let [_, Value::Int(last), Value::Array(master), ..] = &range[..]
        && let [_, Value::Int(port), ..] = &master[..]
    {
        return u32::try_from(*last).ok().zip(u16::try_from(*port).ok());
    }
    None
}

impl Group {
    /// The cluster ports of the leaders of all groups.
    pub fn masters(&self) -> Result<Target, String> {
        let reply: Value = ask(self.cluster_port, cmd("CLUSTER").arg("SLOTS"))?;
        let ranges: Option<Vec<_>> = match &reply {
            Value::Array(ranges) if !ranges.is_empty() => ranges.iter().map(master).collect(),
            _ => None,
        };
        let unexpected = || format!("CLUSTER SLOTS: {reply:?}");
        ranges.map(Target::cluster).ok_or_else(unexpected)
    }

    /// For how long the leader's threads have run. Those of one name count together.
    pub fn thread_times(&self) -> BTreeMap<String, Duration> {
        let threads = fs::read_dir(format!("/proc/{}/task", self.pid));
        let mut times = BTreeMap::<_, Duration>::new();
        for thread in threads.into_iter().flatten().flatten() {
            // A thread may end meanwhile.
            let read = |file| fs::read_to_string(thread.path().join(file)).unwrap_or_default();
            if let Some(Ok(nanos)) = read("schedstat").split(' ').next().map(str::parse) {
                *times.entry(read("comm").trim().to_owned()).or_default() +=
                    Duration::from_nanos(nanos);
            }
        }
        times
    }
}

impl Drop for Systems {
    fn drop(&mut self) {
        for mut process in self.processes.drain(..).rev() {
            process.stop(PATIENCE);
        }
        let _ = fs::remove_dir_all(&self.directory);
    }
}
