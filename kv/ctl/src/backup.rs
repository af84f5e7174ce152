//! `backup` and `backup verify`.

pub(crate) mod destination;
pub(crate) mod restore;
mod rotation;
pub(crate) mod utc;

pub use super::args::backup as args;

use super::table::{count, size};
use super::{Failure, Io, exit};
use args::{Backup, Verify};
use destination::Destination;
use indicatif::{ProgressBar, ProgressStyle};
use kv_admin::backup::manifest::Manifest;
use kv_admin::backup::{self, BackupError, BackupOptions, Progress};
use kv_client::Client;
use serde_json::{Value, json};
use std::path::Path;
use std::sync::Mutex;
use std::time::Duration;
use world::disk::Disk;
use world::sync::lock;

/// A progress bar on standard error, if that is a terminal, and notes above it.
pub(crate) struct Screen<'a, 'b> {
    bar: ProgressBar,
    io: Mutex<&'a mut Io<'b>>,
}

impl<'a, 'b> Screen<'a, 'b> {
    pub(crate) fn new(io: &'a mut Io<'b>) -> Self {
        let template = "{msg:9} [{wide_bar}] {bytes} of {total_bytes}, {bytes_per_sec}, {eta} left";
        let style = ProgressStyle::with_template(template).expect("a valid template");
        let bar = ProgressBar::no_length().with_style(style.progress_chars("=> "));
        let io = Mutex::new(io);
        Screen { bar, io }
    }

    /// Prints a line of the result.
    fn print(&self, line: impl std::fmt::Display) {
        self.bar
            .suspend(|| drop(writeln!(lock(&self.io).out, "{line}")));
    }

    pub(crate) fn show(&self, progress: Progress) {
        match progress {
            Progress::Stage(name, bytes) => {
                self.bar.set_length(bytes);
                self.bar.reset();
                self.bar.set_message(name);
            }
            Progress::Bytes(bytes) => self.bar.inc(bytes),
            Progress::Note(note) => self.bar.suspend(|| lock(&self.io).note(note)),
            _ => {}
        }
    }
}

impl Drop for Screen<'_, '_> {
    fn drop(&mut self) {
        self.bar.finish_and_clear();
    }
}

/// `backup DIR`
pub(super) async fn back_up(
    client: &Client,
    deadline: Duration,
    args: &Backup,
    io: &mut Io<'_>,
) -> Result<(), Failure> {
    let given = args.dir.as_deref().expect("required without a subcommand");
    let destination = match args.rotate {
        Some(_) => Destination::dated(given).await,
        None => Destination::open(given),
    };
    let destination = destination.map_err(BackupError::from)?;
    let Destination { dir, disk, .. } = &destination;
    let options = BackupOptions {
        deadline,
        max_hold: args.max_hold,
        rate: args.rate.limit(),
    };
    let screen = Screen::new(io);
    let taken = backup::take(client.ctrlers(), disk, options, &|step| screen.show(step)).await;
    drop(screen);
    let taken = taken.inspect_err(|_| destination.remove_if_unused())?;
    let held = taken.manifest.hold_us as f64 / 1000.0;
    if args.json.json {
        let mut result = summary(dir, &taken.manifest);
        result["continued"] = taken.continued.into();
        io.done(result);
    } else {
        let how = if taken.continued { "continued" } else { "took" };
        io.done(format_args!(
            "{how} a backup in {}: {}\nwrites were held for {held:.1} ms",
            dir.display(),
            contents(&taken.manifest)
        ));
    }
    if let Some(keep) = args.rotate {
        rotation::remove_older(given, dir, &taken.manifest, keep as usize, io);
    }
    Ok(())
}

/// `backup verify DIR`
pub(super) async fn verify(args: &Verify, io: &mut Io<'_>) -> Result<(), Failure> {
    let disk = existing_directory(&args.dir)?;
    let screen = Screen::new(io);
    let manifest = backup::verify(&disk, &|step| screen.show(step)).await;
    drop(screen);
    let manifest = manifest?;
    if args.json.json {
        return Ok(io.json(&summary(&args.dir, &manifest))?);
    }
    let (dir, contents) = (args.dir.display(), contents(&manifest));
    Ok(writeln!(
        io.out,
        "the backup in {dir} is intact: {contents}"
    )?)
}

pub(crate) fn existing_directory(dir: &Path) -> Result<Disk, BackupError> {
    if let Some(newest) = rotation::newest(dir) {
        return Err(BackupError::Refused(format!(
            "{} holds the backups of --rotate: expected one of them. The newest is {}",
            dir.display(),
            newest.display()
        )));
    }
    match dir.is_dir() {
        true => Ok(Disk::real(dir)?),
        false => Err(BackupError::Refused(format!(
            "{} is no directory: expected that of a backup",
            dir.display()
        ))),
    }
}

pub(crate) fn contents(manifest: &Manifest) -> String {
    let totals = manifest.totals();
    format!(
        "{}, {} ({} on disk), as of {}",
        count(totals.keys as usize, "key"),
        size(totals.bytes),
        size(totals.file_bytes),
        utc::readable(manifest.time_ms)
    )
}

pub(crate) fn summary(dir: &Path, manifest: &Manifest) -> Value {
    let totals = manifest.totals();
    json!({
        "dir": dir.to_string_lossy(),
        "id": format!("{:032x}", manifest.id),
        "cluster": format!("{:032x}", manifest.cluster),
        "time_ms": manifest.time_ms,
        "hold_ms": manifest.hold_us as f64 / 1000.0,
        "users": manifest.users.len(),
        "keys": totals.keys,
        "bytes": totals.bytes,
        "file_bytes": totals.file_bytes,
    })
}

impl From<BackupError> for Failure {
    fn from(error: BackupError) -> Failure {
        let code = match error {
            BackupError::Unavailable(_) => exit::UNAVAILABLE,
            BackupError::Incomplete(_) => exit::UNKNOWN,
            _ => exit::NO,
        };
        let message = error.to_string();
        Failure { message, code }
    }
}
