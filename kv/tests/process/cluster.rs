//! Clusters: one that `kvctl up` runs, and groups whose members are started by hand.

use crate::machine::{Ports, TempDir, runs, signal, text_of, until};
use crate::program::{KV, KVCTL, Said, Server, bare, path_of, say};
use processes::Process;
pub use processes::peers;
use serde_json::Value;
use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::ExitStatus;
use std::time::Duration;

/// Runs `kvctl` with these controllers to its end.
pub fn kvctl(ctrlers: &str, args: &[&str], stdin: &[u8]) -> Said {
    let mut command = bare(KVCTL);
    command.env("KV_CTRLERS", ctrlers).args(args);
    say(command, stdin)
}

/// A cluster that `kvctl up` runs. Killed when dropped.
pub struct Up {
    child: Option<Process>,
    program: PathBuf,
    flags: Vec<String>,
    /// Files with the output of each start.
    outs: Vec<PathBuf>,
    pub ctrlers: String,
    pub ports: Ports,
    pub dir: TempDir,
}

impl Up {
    /// Waits until all groups have entered the newest configuration and no shard moves.
    pub fn settled(&self) {
        until("shards settle", Duration::from_secs(30), || {
            let status = self.status();
            let num = status["config"]["num"].as_u64()?;
            let groups = status["groups"].as_array()?;
            let quiet = |group: &Value| {
                let serving = |shard: &Value| shard["state"] == "serving";
                group["config"] == num
                    && group["settled"] == num
                    && group["shards"]
                        .as_array()
                        .is_some_and(|s| s.iter().all(serving))
            };
            groups.iter().all(quiet).then_some(())
        });
    }

    /// Starts it and waits until it is ready. It has ten shards, so that tests can name each.
    pub fn start(groups: u16, replicas: u16, ctrlers: u16) -> Up {
        Up::start_with(groups, replicas, ctrlers, &[])
    }

    /// The same with more flags.
    pub fn start_with(groups: u16, replicas: u16, ctrlers: u16, flags: &[&str]) -> Up {
        Up::launch(&path_of(KVCTL), [groups, replicas, ctrlers], flags)
    }

    /// The same with another copy of the program.
    pub fn start_as(program: &Path, groups: u16, replicas: u16, ctrlers: u16) -> Up {
        Up::launch(program, [groups, replicas, ctrlers], &[])
    }

    /// The same with the number of shards that users get.
    pub fn with_default_shards(groups: u16, replicas: u16, ctrlers: u16) -> Up {
        Up::launch_with_only(&path_of(KVCTL), [groups, replicas, ctrlers], &[])
    }

    fn launch(program: &Path, shape: [u16; 3], more: &[&str]) -> Up {
        let has_shards = more.iter().any(|flag| flag.starts_with("--shards"));
        let ten: &[&str] = if has_shards { &[] } else { &["--shards=10"] };
        Up::launch_with_only(program, shape, &[ten, more].concat())
    }

    fn launch_with_only(program: &Path, shape: [u16; 3], more: &[&str]) -> Up {
        let [groups, replicas, ctrlers] = shape;
        let ports = Ports::find();
        let addresses: Vec<String> = (0..ctrlers)
            .map(|n| format!("127.0.0.1:{}", ports.base + n))
            .collect();
        let flags = [
            ("--groups", groups),
            ("--replicas", replicas),
            ("--ctrlers", ctrlers),
            ("--port", ports.base),
        ];
        let flags = flags.map(|(flag, value)| format!("{flag}={value}"));
        let mut up = Up {
            child: None,
            program: program.to_path_buf(),
            flags: flags
                .into_iter()
                .chain(more.iter().map(|flag| flag.to_string()))
                .collect(),
            outs: Vec::new(),
            ctrlers: addresses.join(","),
            ports,
            dir: TempDir::new(),
        };
        up.again();
        up
    }

    /// Starts it again on the same data and waits until it is ready.
    pub fn again(&mut self) {
        assert!(self.child.is_none(), "it runs already");
        let out = self.dir.path().join(format!("up-{}.log", self.outs.len()));
        let mut up = processes::bare(&self.program);
        up.arg("up")
            .arg("--data")
            .arg(self.data())
            .args(&self.flags);
        let child = Process::logging(&mut up, &out);
        self.child = Some(child.expect("kvctl starts"));
        self.outs.push(out);
        let mut ended = None;
        until("`up` is ready", Duration::from_secs(40), || {
            ended = self.child.as_mut().and_then(Process::ended);
            (ended.is_some() || self.said().contains("\nready\n")).then_some(())
        });
        assert_eq!(ended, None, "`up` ended: {}", self.said());
    }

    /// Changes the value of a flag for the next start.
    pub fn set(&mut self, flag: &str, value: u16) {
        self.unset(flag);
        self.flags.push(format!("{flag}={value}"));
    }

    /// Leaves a flag out at the next start.
    pub fn unset(&mut self, flag: &str) {
        self.flags.retain(|f| !f.starts_with(&format!("{flag}=")));
    }

    pub fn data(&self) -> PathBuf {
        self.dir.path().join("data")
    }

    /// The output of the latest start.
    pub fn said(&self) -> String {
        self.outs.last().map(|out| text_of(out)).unwrap_or_default()
    }

    /// The newest process id of each server.
    pub fn pids(&self) -> BTreeMap<String, u32> {
        let mut pids = BTreeMap::new();
        for line in self.said().lines() {
            let words: Vec<&str> = line.split_whitespace().collect();
            let (name, pid) = match words[..] {
                [name, address, pid, _] if address.contains(':') => (name, pid),
                [name, "runs", "again", "(pid", pid] => (name, pid.trim_end_matches(')')),
                _ => continue,
            };
            if let Ok(pid) = pid.parse() {
                pids.insert(name.to_string(), pid);
            }
        }
        pids
    }

    pub fn pid(&self) -> u32 {
        self.child.as_ref().expect("it runs").id()
    }

    pub fn kvctl(&self, args: &[&str]) -> Said {
        kvctl(&self.ctrlers, args, b"")
    }

    pub fn status(&self) -> Value {
        let said = self.kvctl(&["status", "--json"]);
        // 1: a shard is not served at the moment.
        assert!(matches!(said.code, Some(0 | 1)), "{said:?}");
        serde_json::from_slice(&said.out).expect("status prints JSON")
    }

    /// Name of the server that leads a group (0: the controllers). Waits for a leader.
    pub fn leader(&self, group: u64) -> String {
        until("a leader", Duration::from_secs(10), || {
            let status = self.status();
            let leader = |of: &Value| of["leader"].as_u64();
            if group == 0 {
                let leader = status["ctrlers"].as_array()?.iter().find_map(leader)?;
                return Some(format!("ctrler-{leader}"));
            }
            let groups = status["groups"].as_array()?;
            let leader = leader(groups.iter().find(|g| g["group"] == group)?)?;
            Some(format!("kv-{group}-{leader}"))
        })
    }

    /// Name of a member that does not lead.
    pub fn follower(&self, group: u64) -> String {
        let leader = self.leader(group);
        let prefix = match group {
            0 => "ctrler-".to_string(),
            group => format!("kv-{group}-"),
        };
        let mut names = self.pids().into_keys();
        names
            .find(|name| name.starts_with(&prefix) && *name != leader)
            .expect("a follower")
    }

    pub fn ended_within(&mut self, patience: Duration) -> Option<ExitStatus> {
        let status = self.child.as_mut()?.ended_within(patience)?;
        self.child = None;
        Some(status)
    }

    /// Kills `up` and all its servers with one SIGKILL.
    pub fn kill_all(&mut self) {
        let mut pids: Vec<u32> = self.pids().into_values().collect();
        if let Some(child) = &self.child {
            pids.push(child.id());
        }
        signal("KILL", &pids);
        self.child = None;
        until("the processes end", Duration::from_secs(5), || {
            pids.iter().all(|pid| !runs(*pid)).then_some(())
        });
    }
}

impl Drop for Up {
    fn drop(&mut self) {
        // Only processes that name this directory: the system may have reused an id.
        let pids: Vec<u32> = self.pids().into_values().collect();
        let ours = self.data().display().to_string();
        self.child = None;
        for pid in pids {
            let line = fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default();
            if String::from_utf8_lossy(&line).contains(&ours) {
                signal("KILL", &[pid]);
            }
        }
    }
}

/// Three members of a group, started by hand with the program `kv`.
pub struct Members {
    pub group: u64,
    pub addresses: Vec<String>,
    pub servers: Vec<Server>,
}

impl Members {
    /// Members on the three ports after `port`, not started yet.
    pub fn new(dir: &Path, group: u64, port: u16, ctrlers: &str) -> Members {
        let addresses: Vec<String> = (1..=3u16)
            .map(|n| format!("127.0.0.1:{}", port + n))
            .collect();
        let peers = peers(&addresses);
        let servers = (1..=3)
            .map(|id| {
                let args = kv_args(group, id, &peers, ctrlers, &addresses[id as usize - 1]);
                Server::new(dir, &format!("kv-{group}-{id}"), KV, args)
            })
            .collect();
        Members {
            group,
            addresses,
            servers,
        }
    }

    /// "GID=HOST:PORT,…", the argument of `join`.
    pub fn spec(&self) -> String {
        format!("{}={}", self.group, self.addresses.join(","))
    }

    /// The status page of a member, counted from 0; `None` if it does not answer.
    pub fn page(&self, member: usize) -> Option<kv_client::api::KvStatus> {
        page(&self.addresses[member])
    }
}

/// A cluster of one controller, which `up` runs, and group 2 with three members started by hand.
pub struct Small {
    pub members: Members,
    pub up: Up,
}

impl Small {
    pub fn start() -> Small {
        // `up` needs at least one group. Its group leaves again.
        let up = Up::start(1, 1, 1);
        let mut members = Members::new(up.dir.path(), 2, up.ports.base + 40, &up.ctrlers);
        for server in &mut members.servers {
            server.start();
        }
        up.kvctl(&["join", &members.spec()]).ok();
        up.kvctl(&["leave", "1"]).ok();
        Small { members, up }
    }

    pub fn put(&self, key: &str, value: &str) {
        self.up.kvctl(&["put", key, value]).ok();
    }

    /// Asserts that a key has this value.
    pub fn has(&self, key: &str, value: &str) {
        assert_eq!(self.up.kvctl(&["get", key]).ok(), format!("{value}\n"));
    }

    /// Waits until a member (from 0) has applied everything that the group has committed.
    pub fn caught_up(&mut self, member: usize, what: &str) {
        until(
            &format!("{what}: the member catches up"),
            Duration::from_secs(30),
            || {
                let pages: Vec<_> = (0..3).filter_map(|m| self.members.page(m)).collect();
                let newest = pages.iter().map(|p| p.replica.commit).max()?;
                let own = self.members.page(member)?;
                (own.replica.applied >= newest && own.replica.leader.is_some()).then_some(())
            },
        );
    }
}

/// The flags of `kv`, without `--data`.
pub fn kv_args(group: u64, id: u64, peers: &str, ctrlers: &str, listen: &str) -> Vec<String> {
    let flags = [
        ("--group", group.to_string()),
        ("--id", id.to_string()),
        ("--peers", peers.to_string()),
        ("--ctrlers", ctrlers.to_string()),
        ("--listen", listen.to_string()),
    ];
    let args = flags.into_iter().flat_map(|(f, v)| [f.to_string(), v]);
    args.collect()
}

/// The status page of a kv server; `None` if it does not answer.
pub fn page(address: &str) -> Option<kv_client::api::KvStatus> {
    use kv_client::api::{Request, Response};
    let address = address.to_string();
    let answer = world::testing::block_on_test(async move {
        kv_admin::ask(&address, &Request::Status, None, Duration::from_secs(2)).await
    });
    match answer {
        Ok(Response::Status(page)) => Some(*page),
        _ => None,
    }
}
