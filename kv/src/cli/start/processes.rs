//! The servers of `holdfast start` as child processes, and their directories.

use super::credentials::Credentials;
use super::flags::{PASSWORD, Start};
use super::ports::Ports;
use crate::cli::child::{self, Backoff};
use kv_ctl::machine::{self, Machine};
use kv_supervisor::{DEFAULT_PORT, Host, Program, Role, Server, Status};
use std::ffi::OsString;
use std::io::ErrorKind;
use std::sync::Mutex;
use tokio::process::Command;
use tokio::sync::oneshot;
use tracing::{info, warn};
use world::Boxed;
use world::clock::{now, sleep};
use world::disk::Disk;
use world::sync::lock;

/// The directory to which those of former members are moved.
const SET_ASIDE: &str = "set-aside";
/// The least that a server accepts for `--memory`, in bytes.
const LEAST_MEMORY: u64 = 128 << 20;
/// The memory that the supervisor and the controller use together, in bytes.
const OTHERS_MEMORY: u64 = 32 << 20;
/// The least memory of a machine, in bytes.
pub const LEAST_TOTAL_MEMORY: u64 = LEAST_MEMORY + OTHERS_MEMORY;
/// The exit code of a server whose flags are wrong.
const WRONG_FLAGS: i32 = 2;

/// The machine on which `holdfast start` runs.
pub struct Processes {
    pub flags: Start,
    pub data: Disk,
    pub ports: Ports,
    pub credentials: Credentials,
    /// What the supervisor has last published.
    pub status: Mutex<Status>,
}

impl Processes {
    /// The command line of a server.
    fn arguments(&self, server: &Server) -> Vec<OsString> {
        let (flags, ports, program) = (&self.flags, &self.ports, server.program);
        let mut words = vec![
            format!("--listen={}", ports.native.of(program)),
            format!("--http={}", ports.http(program)),
            format!("--machine={}", server.address),
            format!("--ctrlers={}", server.controllers.join(",")),
        ];
        match &server.role {
            Role::Spare => words.push(format!("--spare={}", server.address.of(program))),
            Role::Initial { id, peers } => {
                let peers = Vec::from_iter(peers.iter().map(|(id, at)| format!("{id}={at}")));
                words.extend([format!("--id={id}"), format!("--peers={}", peers.join(","))]);
                words.extend((program == Program::Member).then(|| "--group=1".to_owned()));
            }
        }
        words.extend(flags.zone.iter().map(|zone| format!("--zone={zone}")));
        words.extend(flags.insecure.then(|| "--insecure".to_owned()));
        let is_json = flags.log_format == startup::LogFormat::Json;
        words.extend(is_json.then(|| "--log-format=json".to_owned()));
        let memory = flags.memory.or_else(world::memory::available);
        let mut passed = Vec::new();
        match program {
            Program::Controller => words.extend([
                format!("--shards={}", flags.shards),
                format!("--memory={LEAST_MEMORY}"),
            ]),
            Program::Member => {
                let own = memory.map(|all| all.max(LEAST_TOTAL_MEMORY) - OTHERS_MEMORY);
                words.extend(own.map(|bytes| format!("--memory={bytes}")));
                words.push(format!("--redis-proxy={}:{}", ports.public, ports.redis));
                words.push(format!(
                    "--beside={}",
                    server.address.of(Program::Controller)
                ));
                passed.clone_from(&flags.member.0);
            }
        }
        passed.extend(["--data".into(), self.data.path(program.name()).into()]);
        let words = words.into_iter().map(OsString::from);
        words
            .chain(passed)
            .chain(self.credentials.flags())
            .collect()
    }

    fn command(&self, server: &Server) -> std::io::Result<Command> {
        let name = server.program.name();
        let mut command = child::command(name)?;
        (command.args([format!("serve-{name}"), "--exit-with-stdin".to_owned()]))
            .args(self.arguments(server));
        // The variables of the separate programs, and of kvctl, are not meant for these servers.
        let variables = std::env::vars_os().map(|(name, _)| name);
        let is_foreign = |name: &OsString| {
            let name = name.to_string_lossy();
            name.starts_with("KV_") || name.starts_with("CTRLER_") || name == PASSWORD
        };
        variables
            .filter(is_foreign)
            .for_each(|name| _ = command.env_remove(name));
        Ok(command)
    }

    /// Writes the file by which other commands find the cluster.
    pub fn write_client_file(&self, note: Option<String>) {
        let machine = Machine {
            controllers: lock(&self.status).controllers.clone(),
            has_default_port: self.ports.native.port == DEFAULT_PORT,
            tls: self.credentials.tls_files.clone(),
            secret_file: self.credentials.secret_file(),
            note,
        };
        let text = serde_json::to_vec_pretty(&machine).map_err(std::io::Error::other);
        if let Err(error) = text.and_then(|text| self.data.write_atomic(machine::FILE, &text)) {
            warn!("other commands on this machine may need --ctrlers: {error}");
        }
    }

    fn say_ready(&self, status: &Status) {
        let Ports { redis, http, .. } = self.ports;
        let listens = &self.ports.public;
        let host = match (
            &status.address,
            startup::wildcard_hint(&format!("{listens}:{redis}")),
        ) {
            (Some(address), Some(_)) => &address.host,
            _ => listens,
        };
        let s = self.credentials.tls_files.as_ref().map_or("", |_| "s");
        info!(
            "ready: Redis clients connect to redis{s}://{host}:{redis}, and the status page is at http{s}://{host}:{http}/"
        );
    }
}

/// Runs a server until `stop` resolves, and starts it again whenever it ends.
async fn keep_running(
    name: &str,
    mut command: Command,
    mut stop: oneshot::Receiver<()>,
) -> Result<(), String> {
    let mut backoff = Backoff::default();
    loop {
        let since = now();
        let ended = match command.spawn() {
            Ok(process) => child::wait(process, &mut stop).await,
            Err(error) => child::End::Exited(Err(error)),
        };
        let how = match ended {
            child::End::Stopped => return Ok(()),
            child::End::Killed => return Err(child::killed(name)),
            child::End::Exited(Ok(status)) if status.code() == Some(WRONG_FLAGS) => {
                return Err(format!("{name} cannot run with these flags: see above"));
            }
            child::End::Exited(Ok(status)) => status.to_string(),
            child::End::Exited(Err(error)) => error.to_string(),
        };
        let pause = backoff.after_run_of(since.elapsed());
        warn!(
            "{name} has ended ({how}), and starts again in {} ms",
            pause.as_millis()
        );
        tokio::select! {
            biased;
            _ = &mut stop => return Ok(()),
            () = sleep(pause) => {}
        }
    }
}

impl Host for Processes {
    fn run(
        &self,
        server: Server,
        stop: oneshot::Receiver<()>,
    ) -> Boxed<'static, Result<(), String>> {
        let command = self.command(&server).map_err(|error| error.to_string());
        Box::pin(async move { keep_running(server.program.name(), command?, stop).await })
    }

    fn disk(&self, program: Program) -> Disk {
        Disk::overlay(self.data.path(program.name()))
    }

    fn set_aside(&self, program: Program) -> Result<(), String> {
        let (data, name) = (&self.data, program.name());
        let target = format!("{SET_ASIDE}/{name}-{}", world::clock::unix_ms());
        let moved = data
            .create_dir(SET_ASIDE)
            .and_then(|()| data.rename(name, &target));
        match moved
            .and_then(|()| data.sync_dir(SET_ASIDE))
            .and_then(|()| data.sync_dir(""))
        {
            Ok(()) => info!("{name}'s directory is now {}", data.path(&target).display()),
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            Err(error) => return Err(error.to_string()),
        }
        Ok(())
    }

    fn has_set_aside(&self) -> bool {
        self.data.exists(SET_ASIDE).unwrap_or(false)
    }

    fn delete_set_aside(&self) -> Result<(), String> {
        let path = self.data.path(SET_ASIDE);
        std::fs::remove_dir_all(&path).map_err(|error| format!("{}: {error}", path.display()))
    }

    fn publish(&self, status: &Status) -> Result<(), String> {
        if let Some(address) = &status.address {
            self.credentials.add_host(&address.host)?;
        }
        let before = std::mem::replace(&mut *lock(&self.status), status.clone());
        let waiting = status.waiting.as_ref();
        self.write_client_file(waiting.map(|why| format!("this machine waits: {why}")));
        if status.is_open && !before.is_open {
            self.say_ready(status);
        }
        Ok(())
    }
}
