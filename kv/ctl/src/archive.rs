//! `archive` and its commands. They know directories; another program adds the clouds.

mod directory;
mod journal;
mod list;

pub use super::args::archive as args;
pub use directory::Directory;
pub use journal::Journal;

use super::args::Common;
use super::backup::destination::Destination;
use super::backup::{Screen, contents, restore, summary};
use super::table::count;
use super::{CLOSE_TIMEOUT, Failure, Io, exit, reach, temporary};
use args::{ArchiveCommand, Place};
use kv_admin::archive::{self, Archive, ArchiveOptions, Index, Key, Store, moment};
use kv_admin::backup::manifest::Manifest;
use kv_admin::backup::{BackupError, BackupOptions, Progress, Selection};
use kv_client::Client;
use serde_json::json;
use std::io::Read;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::time::Duration;
use world::disk::Disk;

/// Most bytes of the file of a key.
const MAX_KEY_FILE: u64 = 4096;

/// Runs a command. `remote` is the store of an archive that is no directory.
pub async fn run(
    before: &Common,
    command: &ArchiveCommand,
    remote: Option<&dyn Store>,
    io: &mut Io<'_>,
) -> Result<(), Failure> {
    temporary::remove_abandoned(&std::env::temp_dir());
    if matches!(command, ArchiveCommand::Run(_)) {
        world::signal::prepare_service();
    }
    let shutdown = startup::interruption().map_err(Failure::no)?;
    // The work is dropped, and so its temporary files are removed.
    let message = tokio::select! {
        biased;
        () = shutdown => "interrupted".to_owned(),
        result = Box::pin(dispatch(before, command, remote, io)) => return result,
    };
    let code = match command {
        ArchiveCommand::Run(_) => return Ok(()),
        ArchiveCommand::Restore(_) | ArchiveCommand::Stop(_) => exit::UNKNOWN,
        _ => exit::UNAVAILABLE,
    };
    Err(Failure { message, code })
}

async fn dispatch(
    before: &Common,
    command: &ArchiveCommand,
    remote: Option<&dyn Store>,
    io: &mut Io<'_>,
) -> Result<(), Failure> {
    let (common, place) = (command.common(before), command.place());
    let key = place.map(key).transpose()?.flatten();
    let directory = Directory::new(place.map_or("", |place| &place.url));
    let (store, deadline) = (remote.unwrap_or(&directory), common.deadline());
    let open = async |io: &mut Io<'_>| {
        let archive = Archive::open(store, key.clone(), deadline).await?;
        if let Some(damage) = archive.label_damage() {
            io.note(format_args!("warning: {damage}"));
        }
        Ok::<_, Failure>(archive)
    };
    let connect = async || {
        let client = super::client(&common)?;
        reach::controllers(&client, &common).await?;
        Ok::<Client, Failure>(client)
    };
    match command {
        ArchiveCommand::Run(with) => {
            if key.is_none() && !with.own.place.plain {
                return Err(usage(
                    "an archive is encrypted: make a key with `openssl rand -hex 32 > FILE`, keep \
                     a copy elsewhere, and give --key-file FILE. --plain does without",
                ));
            }
            if remote.is_none() && !Path::new(&with.own.place.url).exists() {
                let path = std::path::absolute(&with.own.place.url)?;
                io.note(format_args!(
                    "beginning an archive in the new directory {}",
                    path.display()
                ));
            }
            // A supervisor is to try again, since a refused login may be renewed.
            let (client, code) = (super::client(&common)?, exit::UNAVAILABLE);
            let reached = reach::controllers(&client, &common).await;
            reached.map_err(|failure| Failure { code, ..failure })?;
            keep_archiving(&client, store, key, deadline, &with.own, io).await
        }
        ArchiveCommand::List(with) => list::list(&open(io).await?, &with.own, io).await,
        ArchiveCommand::Verify(with) => verify(&open(io).await?, with.own.json.json, io).await,
        ArchiveCommand::Extract(with) => {
            let (archive, args) = (open(io).await?, &with.own);
            if std::path::absolute(&args.dir)?.starts_with(std::path::absolute(&args.place.url)?) {
                return Err(usage(
                    "a backup is not encrypted: expected a directory outside of the archive",
                ));
            }
            let cut = find(&archive, args.at.ms(), io).await?;
            let destination = Destination::open(&args.dir).map_err(BackupError::from)?;
            let unfinished = Unfinished(&destination);
            let manifest =
                extract(&archive, &cut, &Selection::default(), &destination.disk, io).await;
            std::mem::forget(unfinished);
            let manifest = manifest.inspect_err(|_| destination.remove_if_unused())?;
            match args.json.json {
                true => io.done(summary(&args.dir, &manifest)),
                false => io.done(format_args!(
                    "wrote a backup of the cut at {} into {}: {}",
                    moment::format(manifest.time_ms),
                    args.dir.display(),
                    contents(&manifest)
                )),
            }
            Ok(())
        }
        ArchiveCommand::Restore(with) => {
            let (archive, client) = (open(io).await?, connect().await?);
            let restored = extract_and_restore(&archive, &client, deadline, &with.own, io).await;
            client.close(CLOSE_TIMEOUT).await;
            restored
        }
        ArchiveCommand::Prune(with) => prune(&open(io).await?, &with.own, io).await,
        ArchiveCommand::Stop(with) => {
            archive::stop(connect().await?.ctrlers(), deadline).await?;
            match with.own.json {
                true => io.done(json!({ "archive": null })),
                false => io.done("the cluster is no longer archived"),
            }
            Ok(())
        }
    }
}

/// Removes the keys of an extraction that is interrupted, since they are not encrypted.
struct Unfinished<'a>(&'a Destination);

impl Drop for Unfinished<'_> {
    fn drop(&mut self) {
        let _ = archive::discard_unfinished(&self.0.disk);
        self.0.remove_if_unused();
    }
}

async fn prune(archive: &Archive<'_>, args: &args::Prune, io: &mut Io<'_>) -> Result<(), Failure> {
    let screen = Screen::new(io);
    let report = |step| match step {
        Progress::Retention(line) => screen.show(Progress::Note(line)),
        step => screen.show(step),
    };
    let pruned = archive::prune(archive, args.keep, &report).await;
    drop(screen);
    let pruned = pruned?;
    match (args.json.json, pruned.objects) {
        (true, objects) => io.done(json!({ "removed_objects": objects })),
        (false, 0) if !pruned.is_held => io.done(format_args!(
            "removed nothing: no intact full copy but the first is older than {}, and each moment \
             needs the one before it",
            kv_admin::table::time(pruned.keep)
        )),
        (false, objects) => io.done(format_args!("removed {}", count(objects, "object"))),
    }
    match pruned.is_held {
        false => Ok(()),
        true => Err(Failure {
            message: "older cuts stay, because a restore or a verification reads them. The lease \
                      of one that was killed lapses within five minutes"
                .to_owned(),
            code: exit::UNAVAILABLE,
        }),
    }
}

fn usage(message: impl Into<String>) -> Failure {
    Failure {
        message: message.into(),
        code: exit::USAGE,
    }
}

/// The key that is given, if any.
fn key(place: &Place) -> Result<Option<Key>, Failure> {
    let variable = std::env::var_os("KV_ARCHIVE_KEY").filter(|text| !text.is_empty());
    let key = match (&place.key_file, variable) {
        (None, None) => return Ok(None),
        _ if place.plain => Err("--plain does not go with a key".to_owned()),
        (Some(path), None) => key_in(path),
        (None, Some(text)) => {
            Key::new(text.as_bytes()).map_err(|why| format!("KV_ARCHIVE_KEY: {why}"))
        }
        (Some(path), Some(_)) => Err(format!(
            "expected one key, not both KV_ARCHIVE_KEY and the file {}",
            path.display()
        )),
    };
    key.map(Some).map_err(usage)
}

/// The key in a file.
pub fn key_in(path: &Path) -> Result<Key, String> {
    let mut bytes = Vec::new();
    let file = std::fs::File::open(path);
    let key = match file.and_then(|file| file.take(MAX_KEY_FILE + 1).read_to_end(&mut bytes)) {
        Ok(len) if len as u64 > MAX_KEY_FILE => {
            Err(format!("expected at most {MAX_KEY_FILE} bytes"))
        }
        Ok(_) => Key::new(&bytes),
        Err(error) => Err(error.to_string()),
    };
    key.map_err(|why| format!("{}: {why}", path.display()))
}

async fn keep_archiving(
    client: &Client,
    store: &dyn Store,
    key: Option<Key>,
    deadline: Duration,
    args: &args::Run,
    io: &mut Io<'_>,
) -> Result<(), Failure> {
    let options = ArchiveOptions {
        backup: BackupOptions {
            deadline,
            max_hold: args.max_hold,
            rate: args.rate.limit(),
        },
        every: args.every,
        keep: args.keep,
        begins_whole: args.full,
    };
    let (journal, io) = (Journal::default(), std::sync::Mutex::new(io));
    let report = |progress: Progress| {
        let mut io = world::sync::lock(&io);
        if let Some(line) = journal::json(&progress).filter(|_| args.json.json) {
            io.done(line);
        }
        if let Some(line) = journal.line(progress) {
            let now = moment::format(world::clock::unix_ms().max(0) as u64);
            io.note(format_args!("{now} {line}"));
        }
    };
    match archive::run(client.ctrlers(), store, key, options, &report).await? {}
}

/// A directory that lasts for one command.
fn scratch() -> Result<temporary::Directory, BackupError> {
    Ok(temporary::Directory::new(&std::env::temp_dir())?)
}

async fn verify(archive: &Archive<'_>, is_json: bool, io: &mut Io<'_>) -> Result<(), Failure> {
    let (aside, screen) = (scratch()?, Screen::new(io));
    let show = |step| screen.show(step);
    let verified = archive::verify(archive, &Directory::new(&aside.0), &show).await;
    drop(screen);
    let archive::Verified {
        cuts,
        bases,
        times_ms: (from, to),
    } = verified?;
    if is_json {
        return Ok(io.json(&json!({ "cuts": cuts, "bases": bases, "from_ms": from, "to_ms": to }))?);
    }
    Ok(writeln!(
        io.out,
        "the archive is intact: {} and {}, from {} to {}",
        count(cuts as usize, "cut"),
        count(bases as usize, "base"),
        moment::format(from),
        moment::format(to)
    )?)
}

async fn find(
    archive: &Archive<'_>,
    at_ms: Option<u64>,
    io: &mut Io<'_>,
) -> Result<Index, BackupError> {
    let screen = Screen::new(io);
    archive::find(archive, at_ms, &|step| screen.show(step)).await
}

async fn extract(
    archive: &Archive<'_>,
    cut: &Index,
    selection: &Selection,
    disk: &Disk,
    io: &mut Io<'_>,
) -> Result<Manifest, BackupError> {
    let (aside, screen) = (scratch()?, Screen::new(io));
    let show = |step| screen.show(step);
    archive::extract(
        archive,
        &Directory::new(&aside.0),
        cut,
        selection,
        disk,
        &show,
    )
    .await
}

async fn extract_and_restore(
    archive: &Archive<'_>,
    client: &Client,
    deadline: Duration,
    args: &args::Restore,
    io: &mut Io<'_>,
) -> Result<(), Failure> {
    let cut = find(archive, args.at.ms(), io).await?;
    let options = restore::options(&args.how, deadline);
    kv_admin::backup::check_target(client, &cut.manifest, &options).await?;
    let backup = scratch()?;
    let disk = Disk::real(&backup.0).map_err(BackupError::from)?;
    extract(archive, &cut, &options.selection, &disk, io).await?;
    // `latest` or `10m ago` would be another cut by then.
    let at = moment::format(cut.time_ms());
    io.note(match options.is_dry {
        true => format!("this is the cut --at {at}"),
        false => {
            format!("restoring the cut at {at}; if this is interrupted, repeat it with --at {at}")
        }
    });
    restore::restore(client, deadline, &backup.0, &args.how, io).await
}
