//! Three controllers and two groups of three members, each a process of either build.

use crate::Result;
use processes::{Process, bare, peers, signal};
use serde_json::Value;
use std::collections::BTreeMap;
use std::fmt;
use std::fs;
use std::path::PathBuf;
use std::process::{Command, Output};
use std::time::{Duration, Instant};

/// For anything that a cluster does by itself.
pub const PATIENCE: Duration = Duration::from_secs(90);
/// The controllers are told it, since releases have different defaults.
pub const SHARDS: u32 = 10;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Build {
    Old,
    New,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Server {
    /// 0: the controllers.
    pub group: u16,
    pub id: u16,
}

impl Server {
    /// The controllers first.
    pub fn all() -> Vec<Server> {
        let members = |group| (1..=3).map(move |id| Server { group, id });
        (0..=2).flat_map(members).collect()
    }
}

impl fmt::Display for Server {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.group {
            0 => write!(f, "ctrler-{}", self.id),
            group => write!(f, "kv-{group}-{}", self.id),
        }
    }
}

/// Its servers are killed when it is dropped.
pub struct Cluster {
    old: PathBuf,
    new: PathBuf,
    dir: PathBuf,
    port: u16,
    running: BTreeMap<Server, Process>,
}

impl Cluster {
    /// Makes the directory, and starts nothing.
    pub fn new(old: PathBuf, new: PathBuf, dir: PathBuf, port: u16) -> Result<Cluster> {
        for build in [&old, &new] {
            if !["kv", "ctrler", "kvctl"]
                .iter()
                .all(|p| build.join(p).is_file())
            {
                let build = build.display();
                return Err(format!(
                    "{build}: expected a directory with kv, ctrler and kvctl"
                ));
            }
        }
        let made = fs::create_dir_all(dir.with_file_name("")).and_then(|()| fs::create_dir(&dir));
        made.map_err(|error| format!("{}: {error}", dir.display()))?;
        Ok(Cluster {
            old,
            new,
            dir,
            port,
            running: BTreeMap::new(),
        })
    }

    pub fn addresses(&self, group: u16) -> Vec<String> {
        let address = |id| format!("127.0.0.1:{}", self.port + 10 * group + id);
        (1..=3).map(address).collect()
    }

    fn program(&self, build: Build, name: &str) -> Command {
        bare(match build {
            Build::Old => self.old.join(name),
            Build::New => self.new.join(name),
        })
    }

    fn command(&self, build: Build, server: Server) -> Command {
        let mut command = self.program(build, if server.group == 0 { "ctrler" } else { "kv" });
        if server.group > 0 {
            command.arg(format!("--group={}", server.group));
            command.arg(format!("--ctrlers={}", self.addresses(0).join(",")));
        } else {
            command.arg(format!("--shards={SHARDS}"));
        }
        let addresses = self.addresses(server.group);
        command
            .arg(format!("--id={}", server.id))
            .arg(format!("--peers={}", peers(&addresses)))
            .arg(format!(
                "--listen={}",
                addresses[usize::from(server.id) - 1]
            ))
            .arg("--data")
            .arg(self.dir.join(server.to_string()));
        command
    }

    /// The ports for Redis came with level 2, and no old build can be asked for its level.
    pub fn old_build_is_of_level_1(&self) -> Result<bool> {
        let help = output(self.program(Build::Old, "kv").arg("--help"))?;
        Ok(!String::from_utf8_lossy(&help.stdout).contains("--redis"))
    }

    fn log(&self, server: Server) -> PathBuf {
        self.dir.join(format!("{server}.log"))
    }

    pub fn start(&mut self, build: Build, server: Server) -> Result {
        let child = Process::logging(&mut self.command(build, server), &self.log(server))?;
        self.running.insert(server, child);
        Ok(())
    }

    /// Waits until the server knows a leader and the newest configuration.
    pub fn ready(&mut self, build: Build, server: Server) -> Result {
        self.until(&format!("{server} is ready"), |cluster| {
            let asked = output(cluster.command(build, server).arg("--ready"))?;
            Ok(asked.status.success())
        })
    }

    /// With SIGTERM, after which the server must exit with 0.
    pub fn stop(&mut self, server: Server) -> Result {
        self.all_run()?;
        match (self.running.get_mut(&server)).and_then(|child| child.stop(PATIENCE)) {
            Some(status) if status.success() => drop(self.running.remove(&server)),
            Some(_) => self.all_run()?,
            None => return Err(format!("{server} does not stop")),
        }
        Ok(())
    }

    /// With SIGKILL, all at once.
    pub fn kill(&mut self, servers: &[Server]) -> Result {
        self.all_run()?;
        let killed = Vec::from_iter(servers.iter().filter_map(|s| self.running.remove(s)));
        signal("KILL", &Vec::from_iter(killed.iter().map(Process::id)));
        Ok(())
    }

    /// Fails if a server has ended by itself.
    pub fn all_run(&mut self) -> Result {
        let mut running = self.running.iter_mut();
        let Some((server, status)) = running.find_map(|(s, c)| Some((*s, c.ended()?))) else {
            return Ok(());
        };
        let log = fs::read_to_string(self.log(server)).unwrap_or_default();
        let last = log.lines().last().unwrap_or_default();
        Err(format!("{server} has ended ({status}): {last}"))
    }

    /// Polls until `holds` is true. No server may end meanwhile.
    pub fn until(&mut self, what: &str, mut holds: impl FnMut(&Cluster) -> Result<bool>) -> Result {
        let end = Instant::now() + PATIENCE;
        while Instant::now() < end {
            self.all_run()?;
            if holds(self)? {
                return Ok(());
            }
            std::thread::sleep(Duration::from_millis(50));
        }
        Err(format!("not within {PATIENCE:?}: {what}"))
    }

    pub fn kvctl(&self, build: Build, args: &[&str]) -> Result<Output> {
        let mut command = self.program(build, "kvctl");
        output(
            command
                .env("KV_CTRLERS", self.addresses(0).join(","))
                .args(args),
        )
    }

    /// Prepares the directory of a stopped server for the old build. Only release 0.2.0, which
    /// calls itself 0.1.0, needs that: later ones must open it as it is.
    pub fn downgrade(&mut self, server: Server) -> Result {
        let version = output(self.program(Build::Old, "kv").arg("--version"))?;
        if !version.stdout.ends_with(b" 0.1.0\n") {
            return Ok(());
        }
        let data = self.dir.join(server.to_string()).display().to_string();
        self.order(Build::New, &["downgrade", "--data", &data])
    }

    /// Repeats a command until it succeeds.
    pub fn order(&mut self, build: Build, args: &[&str]) -> Result {
        let mut last = String::new();
        let done = self.until(&format!("kvctl {}", args.join(" ")), |cluster| {
            let said = cluster.kvctl(build, args)?;
            last = String::from_utf8_lossy(&said.stderr).into_owned();
            Ok(said.status.success())
        });
        done.map_err(|why| format!("{why}\n{last}"))
    }

    /// `Null` if `kvctl` prints none.
    pub fn status(&self, build: Build) -> Result<Value> {
        let said = self.kvctl(build, &["status", "--json"])?;
        Ok(serde_json::from_slice(&said.stdout).unwrap_or_default())
    }

    /// Waits until no shard moves.
    pub fn settle(&mut self, build: Build) -> Result {
        self.until("the shards settle", |cluster| {
            let status = cluster.status(build)?;
            let newest = &status["config"]["num"];
            Ok(newest.is_u64() && (0..2).all(|n| status["groups"][n]["settled"] == *newest))
        })
    }

    /// Waits until the members of each group have applied the same entries, and compares their
    /// digests.
    pub fn members_agree(&mut self) -> Result {
        self.until("the members are in step", |cluster| {
            let status = cluster.status(Build::New)?;
            let [first, second] = [0, 1].map(|n| &status["groups"][n]["members"]);
            for members in [&status["ctrlers"], first, second] {
                let same = |field| (1..3).all(|n| members[n][field] == members[0][field]);
                if members[0]["digest"].is_null() || !same("applied") {
                    return Ok(false);
                }
                if !same("digest") {
                    return Err(format!("members have different states: {members:#}"));
                }
            }
            Ok(true)
        })
    }
}

fn output(command: &mut Command) -> Result<Output> {
    let output = command.output();
    output.map_err(|error| format!("{}: {error}", command.get_program().display()))
}
