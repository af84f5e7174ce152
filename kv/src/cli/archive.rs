//! `up --archive`, and the way of `archive` to the program that knows the clouds.

use super::output::say;
use super::secure::quoted;
use ctrler_client::Client;
use kv_admin::backup::archive::{self, ArchiveOptions, Key};
use kv_admin::backup::{BackupError, BackupOptions};
use kv_ctl::archive::{Directory, Journal, args::is_remote, key_in};
use kv_ctl::machine::program_name;
use kv_ctl::plan::Up;
use kv_ctl::{Failure, exit};
use std::ffi::OsStr;
use std::io::ErrorKind;
use std::num::NonZeroU64;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use world::disk::Disk;
use world::net::Hello;

/// It is not in the usual build, which would take much longer with its libraries.
const CLOUD: &str = "kvctl-cloud";
/// Among the data of `up`: the paths of its archive and of the key, with a zero byte between them.
const RECORD: &str = "archive.paths";
/// The name that [`RECORD`] gets when another archiver takes over.
const SUPERSEDED: &str = "archive.superseded";
/// The defaults of `archive run`.
const OPTIONS: ArchiveOptions = ArchiveOptions {
    backup: BackupOptions {
        deadline: Duration::from_secs(10),
        max_hold: Duration::from_millis(200),
        rate: NonZeroU64::new(64 << 20),
    },
    every: Duration::from_secs(10),
    keep: None,
    begins_whole: false,
};

/// Becomes [`CLOUD`], with the same arguments. Returns only if that fails.
pub fn hand_over() -> Failure {
    let beside = std::env::current_exe().map(|own| own.with_file_name(CLOUD));
    let program = beside.ok().filter(|path| path.exists());
    let mut command = std::process::Command::new(program.unwrap_or(CLOUD.into()));
    command
        .arg0(program_name())
        .args(std::env::args_os().skip(1));
    let error = world::signal::exec(&mut command);
    Failure::no(match error.kind() {
        ErrorKind::NotFound => format!(
            "an archive that is no directory needs the program {CLOUD}, beside kvctl or in PATH. \
             The image and the packages have it, and `cargo build --release -p kv-cloud` builds it"
        ),
        _ => format!("cannot start {CLOUD}: {error}"),
    })
}

/// The archive of `up`.
pub struct Archiving {
    dir: PathBuf,
    key_file: PathBuf,
    key: Key,
    record: PathBuf,
}

impl Archiving {
    /// Reads the key, or makes one. What is not given is as it was at the last start.
    pub fn prepare(up: &Up, data: &Disk) -> Result<Option<Archiving>, Failure> {
        let record = up.data.join(RECORD);
        let at = |error| Failure::no(format!("{}: {error}", record.display()));
        let recorded = match std::fs::read(&record) {
            Err(error) if error.kind() == ErrorKind::NotFound => Vec::new(),
            read => read.map_err(at)?,
        };
        let mut recorded = (recorded.split(|byte| *byte == 0))
            .filter(|path| !path.is_empty())
            .map(|path| PathBuf::from(OsStr::from_bytes(path)));
        let (last_dir, last_key) = (recorded.next(), recorded.next());
        let Some(dir) = up.archive.clone().or(last_dir) else {
            if up.data.join(SUPERSEDED).exists() {
                say(format_args!(
                    "warning: `up` archives nothing since another archiver has taken over. \
                     `kvctl status` shows the age of its last cut, and --archive DIR takes over again"
                ));
            }
            return Ok(None);
        };
        if is_remote(&dir.to_string_lossy()) {
            let message =
                "--archive takes a directory; `kvctl archive run` takes the others".into();
            let code = exit::USAGE;
            return Err(Failure { message, code });
        }
        let given = std::env::var_os("KV_ARCHIVE_KEY_FILE").filter(|path| !path.is_empty());
        let key_file = match given.map(PathBuf::from).or(last_key) {
            Some(path) => path,
            None => {
                let own = up.data.join("archive.key");
                kv_ctl::users::generated(&own).map_err(Failure::no)?;
                own
            }
        };
        let key = key_in(&key_file).map_err(Failure::no)?;
        let [dir, key_file] =
            [dir, key_file].map(|path| std::path::absolute(&path).unwrap_or(path));
        let paths = [&dir, &key_file].map(|path| path.as_os_str().as_bytes());
        data.write_atomic(RECORD, &paths.join(&0)).map_err(at)?;
        Ok(Some(Archiving {
            dir,
            key_file,
            key,
            record,
        }))
    }

    /// Archives the cluster, which is ready, until that is refused for good.
    pub async fn run(self, ctrlers: Vec<String>) {
        say(format_args!(
            "The archive is encrypted, so keep a copy of its key elsewhere. To read it:\n  \
             export KV_ARCHIVE_KEY_FILE={}\n  kvctl archive list {}",
            quoted(&self.key_file),
            quoted(&self.dir)
        ));
        let (client, journal) = (
            Client::new(ctrlers, Arc::new(Hello::operator)),
            Journal::default(),
        );
        let store = Directory::new(&self.dir);
        let report = |progress| {
            if let Some(line) = journal.line(progress) {
                say(format_args!("archive: {line}"));
            }
        };
        loop {
            let Err(error) =
                archive::run(&client, &store, Some(self.key.clone()), OPTIONS, &report).await;
            say(format_args!("warning: nothing is archived: {error}"));
            match error {
                BackupError::Unavailable(_) => {}
                // The next start must not take over again.
                BackupError::Superseded(_) => {
                    let superseded = self.record.with_file_name(SUPERSEDED);
                    return drop(std::fs::rename(&self.record, superseded));
                }
                _ => return,
            }
            world::clock::sleep(OPTIONS.every).await;
        }
    }
}
