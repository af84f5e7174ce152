//! A cluster of one group, a Redis by itself, and a Redis with two replicas. All sync every write.

use processes::{Process, bare};
use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use world::clock::{Duration, now, sleep};

const PATIENCE: Duration = Duration::from_secs(60);

/// They end when this is dropped, and their data go.
pub struct Systems {
    processes: Vec<Process>,
    directory: PathBuf,
    /// The proxy port of a member is this, plus its number.
    proxies: u16,
    /// The ports of the two masters.
    pub single: u16,
    pub replicated: u16,
}

/// The group as it is at one moment.
pub struct Group {
    /// Two proxy ports.
    pub leader: u16,
    pub follower: u16,
    /// The process of the leader.
    pid: String,
}

/// The value of a line of `INFO`.
fn info(port: u16, section: &str, name: &str) -> Result<String, String> {
    let ask = || {
        let mut server = redis::Client::open(("127.0.0.1", port))?.get_connection()?;
        redis::cmd("INFO")
            .arg(section)
            .query::<redis::InfoDict>(&mut server)
    };
    let all = ask().map_err(|error| format!("port {port}: {error}"))?;
    all.get(name).ok_or(format!("port {port} tells no {name}"))
}

impl Systems {
    /// Starts them on ports from `base` on, and waits until all serve.
    pub async fn start(programs: &Path, redis: &Path, base: u16) -> Result<Systems, String> {
        let directory =
            std::env::temp_dir().join(format!("holdfast-versus-{}", std::process::id()));
        let mut all = Systems {
            processes: Vec::new(),
            directory: directory.clone(),
            proxies: base + 2010,
            single: base + 500,
            replicated: base + 501,
        };
        let (mut up, log) = (bare(programs.join("kvctl")), directory.join("up.log"));
        up.args(["up", "--groups=1", &format!("--port={base}"), "--data"]);
        up.envs(std::env::vars_os().filter(|(name, _)| name == "KV_IO_THREADS"));
        all.processes
            .push(Process::logging(up.arg(directory.join("up")), &log)?);
        for port in all.single..all.replicated + 3 {
            let (mut server, data) = (bare(redis), directory.join(port.to_string()));
            server
                .args(["--bind", "127.0.0.1", "--port", &port.to_string(), "--dir"])
                .arg(&data);
            server.args([
                "--save",
                "",
                "--appendonly",
                "yes",
                "--appendfsync",
                "always",
            ]);
            server.args(["--repl-diskless-sync-delay", "0"]);
            if port > all.replicated {
                server.args(["--replicaof", "127.0.0.1", &all.replicated.to_string()]);
            }
            all.processes
                .push(Process::logging(&mut server, &data.join("log"))?);
        }
        let began = now();
        loop {
            let said = fs::read_to_string(&log).unwrap_or_default();
            let is_online = |name| {
                info(all.replicated, "replication", name).is_ok_and(|of| of.contains("online"))
            };
            if said.contains("\nready\n") && is_online("slave0") && is_online("slave1") {
                return Ok(all);
            } else if began.elapsed() > PATIENCE
                || all.processes.iter_mut().any(|one| one.ended().is_some())
            {
                return Err(format!(
                    "not all servers start on the ports from {base} on. kvctl says: {said}"
                ));
            }
            sleep(Duration::from_millis(100)).await;
        }
    }

    /// That of Redis.
    pub fn version(&self) -> Result<String, String> {
        info(self.single, "server", "redis_version")
    }

    pub fn group(&self) -> Result<Group, String> {
        let leader = info(self.proxies + 1, "raft", "leader")?;
        let leader: u16 = leader.parse().map_err(|_| "the group has no leader")?;
        Ok(Group {
            leader: self.proxies + leader,
            follower: self.proxies + leader % 3 + 1,
            pid: info(self.proxies + leader, "server", "process_id")?,
        })
    }
}

impl Group {
    /// For how long the leader's threads have run. Those of one name count together.
    pub fn thread_times(&self) -> Result<BTreeMap<String, Duration>, String> {
        let threads = fs::read_dir(format!("/proc/{}/task", self.pid));
        let mut times = BTreeMap::<_, Duration>::new();
        for thread in threads
            .map_err(|error| format!("the leader's threads: {error}"))?
            .flatten()
        {
            // A thread may end meanwhile.
            let read = |file| fs::read_to_string(thread.path().join(file)).unwrap_or_default();
            if let Some(Ok(nanos)) = read("schedstat").split(' ').next().map(str::parse) {
                *times.entry(read("comm").trim().to_owned()).or_default() +=
                    Duration::from_nanos(nanos);
            }
        }
        Ok(times)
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
