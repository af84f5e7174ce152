//! How a command finds the cluster of the `holdfast start` that runs on its machine.
//!
//! The supervisor keeps a file in its data directory, with the addresses of the controllers and the
//! paths of its credentials. Whoever may read that directory has the rights of a server.

use super::args::Common;
use super::login::LoginFlags;
use super::{Failure, exit};
use clap::ArgMatches;
use clap::parser::ValueSource;
use serde::{Deserialize, Serialize};
use std::io::{self, ErrorKind, Read, Write};
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::os::unix::net::{SocketAddr, UnixListener, UnixStream};
use std::path::{Path, PathBuf};
use std::time::Duration;

/// The data directory of `holdfast start` and of `kvctl up`, unless `--data` names another.
pub const DEFAULT_DATA: &str = "./holdfast-data";
/// The name of the file, in the data directory of a machine.
pub const FILE: &str = "client.json";
/// The file by which `kvctl up` marks its data directory.
pub const UP_FILE: &str = "up.json";
/// Time limit for the supervisor to tell its directory.
const ASK: Duration = Duration::from_secs(2);
const MAX_PATH: u64 = 4096;

/// The contents of the file.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Machine {
    /// The addresses of the controllers.
    pub controllers: Vec<String>,
    /// The default of `--ctrlers` leads to this machine's controller.
    pub has_default_port: bool,
    /// With TLS: the files of the authority, of the machine's certificate, and of its key.
    pub tls: Option<[PathBuf; 3]>,
    /// The file with the cluster's secret. It may not exist yet.
    pub secret_file: PathBuf,
    /// For whom the machine waits, or that its supervisor has ended.
    pub note: Option<String>,
}

/// The name under which this program was started: `holdfast` or `kvctl`.
pub fn program_name() -> &'static str {
    let program = std::env::args_os().next().map(PathBuf::from);
    match program.is_some_and(|path| path.ends_with("holdfast")) {
        true => "holdfast",
        false => "kvctl",
    }
}

/// The socket at which a supervisor tells its data directory. An abstract name belongs to a network
/// namespace, as the supervisor's ports do, and needs no place in the file system.
fn socket() -> io::Result<SocketAddr> {
    cfg_select! {
        target_os = "linux" => {
            <SocketAddr as std::os::linux::net::SocketAddrExt>::from_abstract_name("holdfast")
        }
        _ => Err(ErrorKind::Unsupported.into()),
    }
}

/// Tells every caller from now on that this machine's data directory is `data`. Fails if another
/// supervisor does so already.
pub fn advertise(data: PathBuf) -> io::Result<()> {
    let listener = UnixListener::bind_addr(&socket()?)?;
    let tell = move || {
        for mut caller in listener.incoming().map_while(Result::ok) {
            let _ = caller.write_all(data.as_os_str().as_bytes());
        }
    };
    std::thread::Builder::new().spawn(tell).map(drop)
}

fn advertised() -> io::Result<PathBuf> {
    let (stream, mut path) = (UnixStream::connect_addr(&socket()?)?, Vec::new());
    stream.set_read_timeout(Some(ASK))?;
    stream.take(MAX_PATH).read_to_end(&mut path)?;
    Ok(std::ffi::OsString::from_vec(path).into())
}

fn read(data: &Path) -> Result<Option<Machine>, String> {
    let path = data.join(FILE);
    let at = |why: String| format!("{}: {why}", path.display());
    match std::fs::read(&path) {
        Ok(bytes) => serde_json::from_slice(&bytes).map_err(|error| at(error.to_string())),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        Err(error) => Err(at(format!(
            "{error}\nexpected the account that runs `holdfast start`, or root. Other accounts \
             need --ctrlers and a login"
        ))),
    }
}

fn find() -> Result<Option<Machine>, String> {
    let given = std::env::var_os("HOLDFAST_DATA").filter(|path| !path.is_empty());
    if let Some(data) = given {
        let (data, is_meant) = (Path::new(&data), program_name() == "holdfast");
        return match read(data)? {
            // The image sets the variable for `kvctl` and the separate servers too.
            None if is_meant && !data.join(UP_FILE).exists() => Err(format!(
                "HOLDFAST_DATA names {}, where `holdfast start` has not run",
                data.display()
            )),
            found => Ok(found),
        };
    }
    let data = Path::new(DEFAULT_DATA);
    if data.join(FILE).exists() || data.join(UP_FILE).exists() {
        return read(data);
    }
    let found = advertised().map_or(Ok(None), |data| read(&data));
    match program_name() {
        "holdfast" => found,
        // The default addresses of `kvctl` may lead to a `kvctl up` beside the machine.
        _ => Ok((found.ok().flatten()).filter(|machine| machine.has_default_port)),
    }
}

fn names_controllers(matches: &ArgMatches) -> bool {
    let is_given = |id: &clap::Id| {
        id == "ctrlers" && matches.value_source("ctrlers") != Some(ValueSource::DefaultValue)
    };
    let inner = matches.subcommand().map(|(_, inner)| inner);
    matches.ids().any(is_given) || inner.is_some_and(names_controllers)
}

/// Directs a command that names no controllers to the cluster of this machine, if there is one.
pub fn direct(
    matches: &ArgMatches,
    common: &mut Common,
    login: &mut LoginFlags,
) -> Result<(), Failure> {
    if names_controllers(matches) {
        return Ok(());
    }
    let Some(machine) = find().map_err(Failure::no)? else {
        return Ok(());
    };
    if machine.controllers.is_empty() {
        return Err(Failure {
            message: (machine.note).unwrap_or_else(|| "this machine has no cluster yet".to_owned()),
            code: exit::UNAVAILABLE,
        });
    }
    if let Some(note) = machine.note {
        let _ = writeln!(io::stderr(), "note: {note}");
    }
    login.complete(machine.tls, machine.secret_file);
    common.ctrlers.0 = machine.controllers;
    Ok(())
}
