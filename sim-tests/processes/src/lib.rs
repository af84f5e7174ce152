//! Child processes that never outlive their owner: the one harness of the process tests, of
//! `rolling` and of `trial`.
#![allow(
    clippy::disallowed_methods,
    reason = "real processes need the real clock"
)]

use std::ffi::OsStr;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::{Duration, Instant};

/// A command without input, whose flags cannot come from the environment.
pub fn bare(program: impl AsRef<OsStr>) -> Command {
    let mut command = Command::new(program);
    for (name, _) in std::env::vars_os() {
        let text = name.to_string_lossy();
        if ["KV_", "CTRLER_", "HOLDFAST_"]
            .iter()
            .any(|prefix| text.starts_with(prefix))
        {
            command.env_remove(&name);
        }
    }
    command.env_remove("RUST_LOG").stdin(Stdio::null());
    command
}

/// "1=HOST:PORT,…", the value of `--peers`.
pub fn peers(addresses: &[String]) -> String {
    let peers = (1..).zip(addresses).map(|(id, at)| format!("{id}={at}"));
    peers.collect::<Vec<_>>().join(",")
}

/// Sends a signal, such as "TERM", to processes at once. Ignores those that have ended.
pub fn signal(name: &str, pids: &[u32]) {
    let pids = Vec::from_iter(pids.iter().map(u32::to_string)).join(" ");
    let mut kill = Command::new("sh");
    let _ = (kill
        .arg("-c")
        .arg(format!("kill -{name} {pids}"))
        .stderr(Stdio::null()))
    .status();
}

/// A child process. Dropping it kills it, as `kill -9` does.
pub struct Process(Child);

impl Process {
    /// Starts a command. Errors name its program.
    pub fn start(command: &mut Command) -> Result<Process, String> {
        let child = command.spawn().map(Process);
        child.map_err(|error| format!("{}: {error}", command.get_program().display()))
    }

    /// The same, with all its output added to a file.
    pub fn logging(command: &mut Command, log: &Path) -> Result<Process, String> {
        let open = || -> io::Result<fs::File> {
            log.parent().map_or(Ok(()), fs::create_dir_all)?;
            fs::File::options().create(true).append(true).open(log)
        };
        let open = || open().map_err(|error| format!("{}: {error}", log.display()));
        Process::start(command.stdout(open()?).stderr(open()?))
    }

    /// Its process id.
    pub fn id(&self) -> u32 {
        self.0.id()
    }

    /// How it has exited, if it has.
    pub fn ended(&mut self) -> Option<ExitStatus> {
        self.0.try_wait().ok()?
    }

    /// Waits until it exits. `None`: it still runs after `patience`.
    pub fn ended_within(&mut self, patience: Duration) -> Option<ExitStatus> {
        let end = Instant::now() + patience;
        while self.ended().is_none() && Instant::now() < end {
            std::thread::sleep(Duration::from_millis(5));
        }
        self.ended()
    }

    /// The same after SIGTERM.
    pub fn stop(&mut self, patience: Duration) -> Option<ExitStatus> {
        signal("TERM", &[self.id()]);
        self.ended_within(patience)
    }

    /// A file in which Linux describes it.
    fn described(&self, name: &str) -> Result<String, String> {
        let text = fs::read_to_string(format!("/proc/{}/{name}", self.id()));
        text.map_err(|error| format!("the server has ended: {error}"))
    }

    /// Its processor time so far, in the kernel and outside of it. Errors: it has ended.
    pub fn processor_time(&self) -> Result<Duration, String> {
        let stat = self.described("stat")?;
        // Fields 14 and 15, in hundredths of a second. Field 2 may contain spaces.
        let (_, fields) = stat.rsplit_once(") ").ok_or("no name in its stat")?;
        let time = |field: &str| match field.parse::<u64>() {
            Ok(ticks) => Ok(Duration::from_millis(10 * ticks)),
            Err(error) => Err(format!("{stat:?}: {error}")),
        };
        fields.split(' ').skip(11).take(2).map(time).sum()
    }

    /// Its resident memory in MiB. Errors: it has ended.
    pub fn resident(&self) -> Result<u64, String> {
        let status = self.described("status")?;
        let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:"));
        let kib = line.and_then(|rest| rest.trim().strip_suffix(" kB")?.parse::<u64>().ok());
        Ok(kib.ok_or("the server has ended")? >> 10)
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// The directory `<target>/<profile>` below which cargo has built the running program or test.
/// Cargo keeps its lock file there.
pub fn profile_directory() -> Result<PathBuf, String> {
    let program = std::env::current_exe().map_err(|error| error.to_string())?;
    let found = program
        .ancestors()
        .find(|dir| dir.join(".cargo-lock").is_file());
    let outside = || format!("{} is not in a target directory", program.display());
    found.map(PathBuf::from).ok_or_else(outside)
}
