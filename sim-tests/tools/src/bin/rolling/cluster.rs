//! Three controllers and two groups of three members, each a process of any build.

use crate::old_kvctl::OldKvctl;
use crate::{Arguments, Result};
use kv_client::tls::{Files, Mode, Tls};
use kv_client::{Client, ClientBuilder};
use processes::{Process, bare, peers, signal};
use serde_json::Value;
use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fmt;
use std::fs;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};
use std::time::{Duration, Instant, SystemTime};
use walkdir::WalkDir;

/// For anything that a cluster does by itself.
pub const PATIENCE: Duration = Duration::from_secs(90);
/// The controllers are told it, since releases have different defaults.
pub const SHARDS: u32 = 10;
/// The only user of a secure cluster.
const USER: &str = "admin";

#[derive(Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum Access {
    /// No TLS and no users, on loopback
    Local,
    /// TLS and a user
    Secure,
    /// No TLS and no users, beyond loopback: the later build needs --insecure
    Open,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Build {
    /// The one that creates the cluster. Without `--created-by`, that is the old one.
    First,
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
    pub access: Access,
    created_by: Option<PathBuf>,
    old: PathBuf,
    new: PathBuf,
    dir: PathBuf,
    host: Ipv4Addr,
    port: u16,
    /// The password of [`USER`], once that user exists.
    password: Option<String>,
    running: BTreeMap<Server, Process>,
}

impl Cluster {
    /// Makes the directory, and starts nothing.
    pub fn new(args: Arguments, dir: PathBuf) -> Result<Cluster> {
        for build in args.created_by.iter().chain([&args.old, &args.new]) {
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
            access: args.access,
            created_by: args.created_by,
            old: args.old,
            new: args.new,
            dir,
            host: args.host,
            port: args.port,
            password: None,
            running: BTreeMap::new(),
        })
    }

    pub fn addresses(&self, group: u16) -> Vec<String> {
        let address = |id| format!("{}:{}", self.host, self.port + 10 * group + id);
        (1..=3).map(address).collect()
    }

    fn address(&self, server: Server) -> String {
        self.addresses(server.group)
            .remove(usize::from(server.id) - 1)
    }

    fn program(&self, build: Build, name: &str) -> Command {
        bare(match build {
            Build::First => self.created_by.as_ref().unwrap_or(&self.old).join(name),
            Build::Old => self.old.join(name),
            Build::New => self.new.join(name),
        })
    }

    /// Whether a release before the old one creates the cluster.
    pub fn is_created_earlier(&self) -> bool {
        self.created_by.is_some()
    }

    /// The path of a file in the directory of the run.
    pub fn path(&self, name: &str) -> String {
        self.dir.join(name).display().to_string()
    }

    /// Makes an authority, and a certificate for each server.
    pub fn issue_certificates(&self) -> Result {
        let certs = |args: &[&str]| {
            let mut command = self.program(Build::Old, "kvctl");
            let said = output(command.env("KV_CERTS", &self.dir).arg("certs").args(args))?;
            let why = || format!("kvctl certs: {}", String::from_utf8_lossy(&said.stderr));
            said.status.success().then_some(()).ok_or_else(why)
        };
        certs(&["init"])?;
        Server::all().into_iter().try_for_each(|server| {
            let (name, group) = (server.to_string(), server.group.to_string());
            let address = self.address(server);
            certs(&["issue", &name, "--group", &group, "--address", &address])
        })
    }

    /// Adds the user as whom `kvctl` and the clients log in from now on.
    pub fn add_user(&mut self) -> Result {
        let file = self.path("password");
        let add = ["user", "add", USER, "--grant=admin", "--generate", &file];
        self.order(Build::Old, &add)?;
        let password = fs::read_to_string(&file).map_err(|error| format!("{file}: {error}"))?;
        self.password = Some(password.trim().to_owned());
        Ok(())
    }

    fn authority(&self) -> Option<PathBuf> {
        (self.access == Access::Secure).then(|| self.dir.join("ca.crt"))
    }

    /// A client with the credentials that the cluster demands.
    pub fn client(&self) -> Result<ClientBuilder> {
        let client = Client::builder(self.addresses(0));
        let Some((authority, password)) = self.authority().zip(self.password.as_ref()) else {
            return Ok(client);
        };
        let own = None;
        let tls = Tls::load(Files { authority, own }, Mode::Require)?;
        Ok(client.tls(tls).login(USER, password))
    }

    pub fn old_kvctl(&self) -> OldKvctl {
        OldKvctl {
            program: self.old.join("kvctl"),
            variables: self.variables_of_kvctl(),
            timeout: PATIENCE,
        }
    }

    fn command(&self, build: Build, server: Server) -> Command {
        let mut command = self.command_without_insecure(build, server);
        if (self.access, build) == (Access::Open, Build::New) {
            command.arg("--insecure");
        }
        command
    }

    fn command_without_insecure(&self, build: Build, server: Server) -> Command {
        let mut command = self.program(build, if server.group == 0 { "ctrler" } else { "kv" });
        if server.group > 0 {
            command.arg(format!("--group={}", server.group));
            command.arg(format!("--ctrlers={}", self.addresses(0).join(",")));
        } else {
            command.arg(format!("--shards={SHARDS}"));
        }
        if let Some(authority) = self.authority() {
            let own = |ending| self.dir.join(format!("{server}.{ending}"));
            command.arg("--tls-ca").arg(authority);
            command.arg("--tls-cert").arg(own("crt"));
            command.arg("--tls-key").arg(own("key"));
        }
        let addresses = self.addresses(server.group);
        command
            .arg(format!("--id={}", server.id))
            .arg(format!("--peers={}", peers(&addresses)))
            .arg(format!("--listen={}", self.address(server)))
            .arg("--data")
            .arg(self.dir.join(server.to_string()));
        command
    }

    /// Whether the old build is the release before this one, beside which the new one can run.
    pub fn old_build_is_the_previous_release(&self) -> Result<bool> {
        let version = output(self.program(Build::Old, "kv").arg("--version"))?;
        Ok(version.stdout.ends_with(b" 0.5.0\n"))
    }

    fn log(&self, server: Server) -> PathBuf {
        self.dir.join(format!("{server}.log"))
    }

    pub fn start(&mut self, build: Build, server: Server) -> Result {
        let child = Process::logging(&mut self.command(build, server), &self.log(server))?;
        self.running.insert(server, child);
        Ok(())
    }

    /// Starts the new build without `--insecure` on the directory of a stopped server. It must exit
    /// with 2, name that flag, and change nothing.
    pub fn start_is_refused(&self, server: Server) -> Result {
        let data = self.dir.join(server.to_string());
        let (before, log) = (contents(&data)?, data.with_extension("refused.log"));
        let mut command = self.command_without_insecure(Build::New, server);
        let status = Process::logging(&mut command, &log)?.ended_within(PATIENCE);
        let said = fs::read_to_string(log).unwrap_or_default();
        if status.and_then(|status| status.code()) != Some(2) || !said.contains("--insecure") {
            let found = status.map_or("that it runs".to_owned(), |status| status.to_string());
            return Err(format!(
                "{server}: expected exit code 2 and a hint at --insecure, found {found}\n{said}"
            ));
        }
        let after = contents(&data)?;
        let mut paths = before.keys().chain(after.keys());
        match paths.rfind(|path| before.get(*path) != after.get(*path)) {
            Some(path) => Err(format!("a refused start has changed {}", path.display())),
            None => Ok(()),
        }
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

    /// The controllers, and the credentials that the cluster demands.
    fn variables_of_kvctl(&self) -> Vec<(&'static str, OsString)> {
        let mut all = vec![("KV_CTRLERS", self.addresses(0).join(",").into())];
        all.extend(self.authority().map(|file| ("KV_TLS_CA", file.into())));
        if let Some(password) = &self.password {
            all.extend([("KV_USER", USER.into()), ("KV_PASSWORD", password.into())]);
        }
        all
    }

    pub fn kvctl_command(&self, build: Build) -> Command {
        let mut command = self.program(build, "kvctl");
        command.envs(self.variables_of_kvctl());
        command
    }

    pub fn kvctl(&self, build: Build, args: &[&str]) -> Result<Output> {
        output(self.kvctl_command(build).args(args))
    }

    /// Repeats a command until it succeeds.
    pub fn order(&mut self, build: Build, args: &[&str]) -> Result {
        let mut last = String::new();
        let done = self.until(&format!("kvctl {}", args.join(" ")), |cluster| {
            let said = cluster.kvctl(build, args)?;
            last = String::from_utf8_lossy(&[said.stdout, said.stderr].concat()).into_owned();
            Ok(said.status.success())
        });
        done.map_err(|why| format!("{why}\n{last}"))
    }

    /// `Null` if `kvctl` prints none.
    pub fn status(&self, build: Build) -> Result<Value> {
        let said = self.kvctl(build, &["status", "--json"])?;
        Ok(serde_json::from_slice(&said.stdout).unwrap_or_default())
    }

    /// Waits until the cluster and all members of its groups report this feature level.
    pub fn has_level(&mut self, build: Build, level: u32) -> Result {
        self.until(&format!("the cluster is at level {level}"), |cluster| {
            let status = cluster.status(build)?;
            let has_it = |group: usize| {
                (0..3).all(|n: usize| status["groups"][group]["members"][n]["level"] == level)
            };
            Ok(status["level"] == level && (0..2).all(has_it))
        })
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

/// The permissions, the time of the last change, and the bytes of a file. A directory has no bytes.
type Content = (fs::Permissions, SystemTime, Vec<u8>);

/// A directory and everything below it.
fn contents(dir: &Path) -> Result<BTreeMap<PathBuf, Content>> {
    let read = |entry: std::result::Result<walkdir::DirEntry, walkdir::Error>| {
        let path = entry?.into_path();
        let found = fs::metadata(&path)?;
        let bytes = if found.is_dir() {
            Vec::new()
        } else {
            fs::read(&path)?
        };
        Ok((path, (found.permissions(), found.modified()?, bytes)))
    };
    let all: std::io::Result<_> = WalkDir::new(dir).into_iter().map(read).collect();
    all.map_err(|error| format!("{}: {error}", dir.display()))
}

fn output(command: &mut Command) -> Result<Output> {
    let output = command.output();
    output.map_err(|error| format!("{}: {error}", command.get_program().display()))
}
