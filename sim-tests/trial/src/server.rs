//! Runs one controller and one group as child processes.

use kv_client::Client;
use kv_ctl::args::GroupSpec;
use kv_ctl::groups::{find, join_surely};
pub use processes::Process;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;
use world::clock::{now, sleep};

/// The environment variable with the role of a child process.
pub const ROLE: &str = "HOLDFAST_TRIAL_ROLE";

/// Time for the group to start and join.
const PATIENCE: Duration = Duration::from_secs(30);

/// The arguments of an attacker's process.
pub struct Target {
    pub attack: String,
    pub shards: u32,
    pub server: String,
    pub ctrlers: Vec<String>,
}

impl Target {
    /// Parses the arguments that [`Cluster::attack`] passes.
    pub fn from_args(mut args: impl Iterator<Item = String>) -> Option<Target> {
        Some(Target {
            attack: args.next()?,
            shards: args.next()?.parse().ok()?,
            server: args.next()?,
            ctrlers: args.collect(),
        })
    }
}

/// A client whose calls have a timeout of a minute.
pub fn client(ctrlers: &[String]) -> Client {
    Client::builder(ctrlers)
        .timeout(Duration::from_secs(60))
        .build()
        .expect("well-formed addresses")
}

/// A cluster of one controller and one group. Dropping it kills the processes and removes their
/// data.
pub struct Cluster {
    ctrler: Option<Process>,
    /// The group's members: the process, if it runs, and its arguments.
    members: Vec<(Option<Process>, Vec<String>)>,
    /// The members write their output to files.
    logs: bool,
    directory: PathBuf,
    ctrlers: Vec<String>,
    /// The members' addresses.
    pub servers: Vec<String>,
}

impl Drop for Cluster {
    fn drop(&mut self) {
        self.members.clear();
        self.ctrler = None;
        let _ = std::fs::remove_dir_all(&self.directory);
    }
}

/// Ports that are free at present.
fn ports(number: usize) -> std::io::Result<Vec<u16>> {
    let free: Vec<_> = (0..number)
        .map(|_| std::net::TcpListener::bind("127.0.0.1:0"))
        .collect::<Result<_, _>>()?;
    free.iter()
        .map(|listener| Ok(listener.local_addr()?.port()))
        .collect()
}

impl Cluster {
    /// Starts a cluster whose group has this number of members.
    pub async fn start(
        members: usize,
        connection_memory: Option<usize>,
    ) -> Result<Cluster, String> {
        Cluster::start_as(members, connection_memory, false).await
    }

    /// Starts a cluster whose members write their output to files.
    pub async fn start_with_logs(members: usize) -> Result<Cluster, String> {
        Cluster::start_as(members, None, true).await
    }

    async fn start_as(
        members: usize,
        connection_memory: Option<usize>,
        logs: bool,
    ) -> Result<Cluster, String> {
        let ports = ports(1 + members).map_err(|e| format!("no free port: {e}"))?;
        let name = format!("holdfast-trial-{}-{}", std::process::id(), ports[0]);
        let addresses: Vec<String> = ports.iter().map(|p| format!("127.0.0.1:{p}")).collect();
        let directory = std::env::temp_dir().join(name);
        let (ctrler, servers) = (addresses[0].clone(), addresses[1..].to_vec());
        let data = |name: &str| directory.join(name).display().to_string();
        let own = |args: &[&str]| args.iter().map(|arg| (*arg).to_owned()).collect::<Vec<_>>();
        let peers = processes::peers(&servers);
        let memory = connection_memory.map(|mib| mib.to_string());
        let flags = |id: usize| {
            let (id, data) = (id.to_string(), data(&format!("kv-{id}")));
            let mut args = own(&["--group", "1", "--id", &id, "--peers", &peers]);
            args.extend(own(&["--ctrlers", &ctrler, "--data", &data]));
            if let Some(memory) = &memory {
                args.extend(own(&["--connection-memory", memory]));
            }
            args
        };
        let members = (1..=members).map(|id| (None, flags(id))).collect();
        let of_ctrler = own(&["--id", "1", "--peers", &format!("1={ctrler}"), "--data"]);
        let of_ctrler = [of_ctrler, vec![data("ctrler")]].concat();
        let mut cluster = Cluster {
            ctrler: Some(start("ctrler", &of_ctrler, None)?),
            members,
            logs,
            directory,
            ctrlers: vec![ctrler],
            servers,
        };
        for member in 0..cluster.members.len() {
            cluster.restart(member)?;
        }
        cluster.join().await?;
        Ok(cluster)
    }

    /// Lets the group join, and waits until it serves.
    async fn join(&self) -> Result<(), String> {
        let spec = GroupSpec {
            group: 1,
            servers: self.servers.clone(),
        };
        let failed = |failure: kv_ctl::Failure| failure.message;
        let found = find(&spec, None, PATIENCE).await.map_err(failed)?;
        let group = ctrler_client::config::Group {
            servers: spec.servers,
            uid: found.uid,
        };
        let client = self.client();
        let groups = BTreeMap::from([(1, group)]);
        let wait = Duration::from_secs(2);
        join_surely(client.ctrlers(), groups, wait, |_| {})
            .await
            .map_err(failed)?;
        let put = client.put(b"started", b"yes").await;
        put.map_err(|e| format!("the store does not start: {e}"))
    }

    /// Starts a member; the first is 0.
    pub fn restart(&mut self, member: usize) -> Result<(), String> {
        let log = self.logs.then(|| self.log(member));
        let (process, args) = &mut self.members[member];
        *process = Some(start("kv", args, log)?);
        Ok(())
    }

    fn log(&self, member: usize) -> PathBuf {
        self.directory.join(format!("kv-{}.log", member + 1))
    }

    /// The lines of all members' output that contain `text`.
    pub fn lines_in_logs(&self, text: &str) -> Result<Vec<String>, String> {
        let mut lines = Vec::new();
        for member in 0..self.members.len() {
            let log = std::fs::read_to_string(self.log(member)).map_err(|e| e.to_string())?;
            let said = log.lines().filter(|line| line.contains(text));
            lines.extend(said.map(str::to_owned));
        }
        Ok(lines)
    }

    /// Kills a member, as `kill -9` does; the first is 0.
    pub fn kill(&mut self, member: usize) {
        self.members[member].0 = None;
    }

    /// Stops a member with SIGTERM, and waits until it has exited; the first is 0.
    pub async fn stop(&mut self, member: usize) -> Result<(), String> {
        let Some(mut process) = self.members[member].0.take() else {
            return Ok(());
        };
        let stopped = tokio::task::spawn_blocking(move || process.stop(PATIENCE)).await;
        let status = stopped.ok().flatten();
        status.map(drop).ok_or("it does not stop".into())
    }

    /// Starts an attack on the first member, in its own process.
    pub fn attack(&self, attack: &str, shards: u32) -> Result<Process, String> {
        let target = [
            attack.to_owned(),
            shards.to_string(),
            self.servers[0].clone(),
        ];
        start("attack", &[&target[..], &self.ctrlers].concat(), None)
    }

    /// A new client of the cluster.
    pub fn client(&self) -> Client {
        client(&self.ctrlers)
    }

    /// Resident memory of the first member in MiB. Errors: it is not running.
    pub fn resident(&self) -> Result<u64, String> {
        self.resident_of(0)
    }

    /// Processor time of all members so far, in the kernel and outside of it.
    pub fn processor_time(&self) -> Result<Duration, String> {
        let of = |(process, _): &(Option<Process>, _)| {
            process.as_ref().ok_or("it was killed")?.processor_time()
        };
        self.members.iter().map(of).sum()
    }

    /// Resident memory of a member in MiB; the first is 0.
    pub fn resident_of(&self, member: usize) -> Result<u64, String> {
        self.members[member]
            .0
            .as_ref()
            .ok_or("it was killed")?
            .resident()
    }

    /// The maximum of [`Cluster::resident`] during `time`.
    pub async fn most_resident(&self, time: Duration) -> Result<u64, String> {
        let (end, mut most) = (now() + time, 0);
        while now() < end {
            most = most.max(self.resident()?);
            sleep(Duration::from_millis(100)).await;
        }
        Ok(most)
    }
}

/// Starts a child process. It logs to the file `log`, or only its errors to this program's stderr.
pub fn start(role: &str, args: &[String], log: Option<PathBuf>) -> Result<Process, String> {
    let program = std::env::current_exe().map_err(|e| e.to_string())?;
    let mut command = processes::bare(program);
    command.args(args).env(ROLE, role);
    match log {
        None => Process::start(command.env("RUST_LOG", "error")),
        Some(path) => Process::logging(command.env("RUST_LOG", "info"), &path),
    }
}
