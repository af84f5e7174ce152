//! `restore`, and the second half of `archive restore`.

use super::args::Restoring;
use super::{Screen, existing_directory, utc};
use crate::args::archive::is_remote;
use crate::data::{bytes, put_bytes};
use crate::table::{count, shown_bytes};
use crate::{Failure, Io};
use bytes::Bytes;
use kv_admin::backup::{self, Code, Fate, Merged, Progress, RestoreOptions, Restored, Selection};
use kv_client::Client;
use kv_redis::database;
use serde_json::{Map, Value, json};
use std::collections::BTreeSet;
use std::ffi::OsString;
use std::path::Path;
use std::time::Duration;

pub(crate) fn options(args: &Restoring, deadline: Duration) -> RestoreOptions {
    let copy = |text: &OsString| Bytes::copy_from_slice(bytes(text));
    RestoreOptions {
        deadline,
        selection: Selection {
            keys: BTreeSet::from_iter(args.keys.iter().map(copy)),
            prefix: args.prefix.as_ref().map(copy),
            database: args.db,
        },
        is_dry: args.dry_run,
        keep_existing: args.keep_existing,
        rate: args.rate.limit(),
    }
}

pub(crate) async fn restore(
    client: &Client,
    deadline: Duration,
    dir: &Path,
    args: &Restoring,
    io: &mut Io<'_>,
) -> Result<(), Failure> {
    if dir.join("cuts").is_dir() || is_remote(&dir.to_string_lossy()) {
        return Err(Failure::no(
            "expected the directory of a backup; `kvctl archive restore` restores from an archive",
        ));
    }
    let (disk, options) = (existing_directory(dir)?, options(args, deadline));
    let screen = Screen::new(io);
    let report = |step| match step {
        Progress::Planned { key, exists } => screen.print(planned(&key, exists, args.json.json)),
        step => screen.show(step),
    };
    let restored = backup::restore(client, &disk, &options, &report).await;
    drop(screen);
    let restored = restored?;
    match args.json.json {
        true => io.done(to_json(&restored, args.dry_run)),
        false => io.done(to_text(&restored, args.dry_run)),
    }
    if !restored.code.is_empty() && !args.json.json {
        io.note("`backup` and `status` count up to 3 more keys: those of scripts, libraries and indexes");
    }
    let prefix = options.selection.prefix.unwrap_or_default();
    if restored.keys == Default::default() && prefix.contains(&b'*') {
        io.note("no key begins with that prefix; it is no pattern, so its * stands for itself");
    }
    Ok(())
}

/// The line of a dry run for one key.
fn planned(key: &[u8], exists: bool, is_json: bool) -> String {
    let ((database, name), mut fields) = (database::split(key), Map::new());
    let action = if exists { "overwrite" } else { "create" };
    if !is_json {
        return format!("{action:9} db{database} {}", shown_bytes(name));
    }
    fields.extend([
        ("action".into(), action.into()),
        ("db".into(), database.into()),
    ]);
    put_bytes(&mut fields, "key", name);
    Value::Object(fields).to_string()
}

fn kind(code: Code) -> &'static str {
    match code {
        Code::Library => "library",
        Code::Script => "script",
        Code::Index => "index",
    }
}

/// Its name in JSON, and its words.
fn fate(fate: Fate) -> (&'static str, &'static str) {
    match fate {
        Fate::Added => ("added", "added"),
        Fate::Same => ("same", "the cluster has the same"),
        Fate::Kept => ("kept", "kept as found; the backup has another"),
        Fate::Clashes => (
            "clashes",
            "left out; another library has one of its functions",
        ),
        Fate::NoRoom => ("no_room", "left out; the cluster has no room for it"),
    }
}

fn to_json(restored: &Restored, is_dry: bool) -> Value {
    let merged = |merged: &Merged| {
        let mut fields = Map::from_iter([("kind".into(), kind(merged.code).into())]);
        put_bytes(&mut fields, "name", &merged.name);
        fields.insert("fate".into(), fate(merged.fate).0.into());
        Value::Object(fields)
    };
    json!({
        "id": format!("{:032x}", restored.manifest.id),
        "time_ms": restored.manifest.time_ms,
        "dry_run": is_dry,
        "restored": restored.keys.stored,
        "expired": restored.keys.expired,
        "kept": restored.keys.kept,
        "code": Vec::from_iter(restored.code.iter().map(merged)),
        "users": restored.users,
    })
}

fn to_text(restored: &Restored, is_dry: bool) -> String {
    let mut text = format!(
        "{} {} as of {}",
        if is_dry { "would restore" } else { "restored" },
        count(restored.keys.stored as usize, "key"),
        utc::readable(restored.manifest.time_ms)
    );
    for (number, why) in [
        (restored.keys.expired, "expired since"),
        (restored.keys.kept, "kept as found"),
    ] {
        if number > 0 {
            text += &format!("; {number} {why}");
        }
    }
    for merged in &restored.code {
        let words = match merged.fate {
            Fate::Added if is_dry => "would be added",
            other => fate(other).1,
        };
        text += &format!(
            "\n{} {}: {words}",
            kind(merged.code),
            shown_bytes(&merged.name)
        );
    }
    if restored.users > 0 {
        let users = count(restored.users, "user");
        let added = if is_dry { "would add" } else { "added" };
        text += &format!("\n{added} {users}; clients must log in here as they did there");
    }
    text
}
