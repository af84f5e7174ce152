//! `holdfast start`: checks the flags, the directory and the ports, and then runs
//! [the supervisor](kv_supervisor).

mod credentials;
mod flags;
mod ports;
mod processes;

pub use flags::Start;

use credentials::Credentials;
use kv_ctl::machine::{self, UP_FILE};
use kv_ctl::{Failure, exit};
use kv_supervisor::Options;
use kv_supervisor::record::{self, Record};
use ports::Ports;
use processes::{LEAST_TOTAL_MEMORY, Processes};
use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::path::Path;
use std::sync::Arc;
use tracing::info;
use world::disk::Disk;

fn wrong(message: String) -> Failure {
    let code = exit::USAGE;
    Failure { message, code }
}

/// Runs the machine until SIGINT or SIGTERM.
pub async fn start(flags: Start) -> Result<(), Failure> {
    startup::set_log_format(flags.log_format);
    startup::init_tracing().map_err(wrong)?;
    let shutdown = startup::shutdown(false).map_err(Failure::no)?;
    let password = credentials::password(&flags).map_err(wrong)?;
    let is_loopback = startup::is_loopback(&format!("{}:1", ports::public_host(&flags)));
    if let Some(why) = credentials::refusal(&flags, password.is_some(), is_loopback) {
        return Err(wrong(why));
    }
    if flags.memory.is_some_and(|bytes| bytes < LEAST_TOTAL_MEMORY) {
        let least = LEAST_TOTAL_MEMORY >> 20;
        return Err(wrong(format!("--memory: expected at least {least}M")));
    }
    let path = std::path::absolute(&flags.data)?;
    refuse_other_data(&path).map_err(Failure::no)?;
    let data = Disk::real(&path)?;
    let _lock = data.lock().map_err(|error| match error.kind() {
        ErrorKind::WouldBlock => Failure::no(format!("{} is in use", path.display())),
        _ => error.into(),
    })?;
    let recorded = Record::load(&data).map_err(Failure::no)?;
    let recorded = recorded.map(|record| record.address);
    let ports = Ports::choose(&flags, recorded.as_ref().map(|at| at.port)).await;
    let ports = ports.map_err(Failure::no)?;

    let options = Options {
        list: flags.list(),
        address: match flags.join {
            Some(_) => flags.own_address(),
            None => Some(ports.native.clone()),
        },
        listen: ports.native.clone(),
        host_name: world::machine::host_name(),
        password,
    };
    // A supervisor answers under a listed name before it knows which of them is its own.
    let machines = (options.list.iter().cloned())
        .chain(flags.own_address())
        .chain(recorded);
    let mut hosts = BTreeSet::from_iter(machines.map(|machine| machine.host));
    hosts.extend(["localhost", "127.0.0.1", "::1", &options.host_name].map(str::to_owned));
    hosts.extend(flags.tls_host.clone());
    let is_named = startup::wildcard_hint(&format!("{}:1", ports.public)).is_none();
    hosts.extend(is_named.then(|| ports.public.clone()));
    let credentials = Credentials::install(&flags, data.clone(), options.password.as_ref(), hosts);
    let host = Arc::new(Processes {
        credentials: credentials.map_err(Failure::no)?,
        flags,
        data: data.clone(),
        ports,
        status: Default::default(),
    });
    if machine::advertise(path.clone()).is_err() {
        info!(
            "other commands reach this machine with HOLDFAST_DATA={}",
            path.display()
        );
    }
    let ended = tokio::select! {
        biased;
        ended = kv_supervisor::run(options, data, host.clone(), Box::pin(shutdown)) => ended,
        never = host.credentials.follow() => match never {},
    };
    host.write_client_file(Some(match &ended {
        Ok(()) => "`holdfast start` has been stopped on this machine".to_owned(),
        Err(why) => format!("`holdfast start` has ended on this machine: {why}"),
    }));
    ended.map_err(Failure::no)?;
    info!("stopped; the data are in {}", path.display());
    Ok(())
}

/// Refuses a directory that has the data of servers, and no record of a supervisor. The machine
/// would pass for empty, and found a new cluster.
fn refuse_other_data(data: &Path) -> Result<(), String> {
    let inner = std::fs::read_dir(data).into_iter().flatten().flatten();
    let mut directories = inner.map(|entry| entry.path()).chain([data.to_owned()]);
    let server = directories.find(|dir| dir.join(raft::identity::FILE).exists());
    match server.filter(|_| !data.join(record::FILE).exists()) {
        _ if data.join(UP_FILE).exists() => Err(format!(
            "{} has the cluster of `kvctl up`: choose another directory with --data",
            data.display()
        )),
        Some(server) => Err(format!(
            "{} has the data of a server, but {} is missing: restore that file if `holdfast start` \
             has made the directory, or else choose another one with --data",
            server.display(),
            data.join(record::FILE).display()
        )),
        None => Ok(()),
    }
}
