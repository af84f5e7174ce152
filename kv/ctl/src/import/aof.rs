//! An append-only file as a source. Its commands cannot be repeated, and some are older than their
//! keys' deadlines. So they are [replayed](replay) here, and only the result is imported.
//!
//! Its deletions do not reach the cluster: the former master of a slot has a `DEL` for each key
//! that the file of the new one has.

mod commands;
pub(super) mod manifest;
mod replay;
mod shelf;

use super::meter::Meter;
use super::queue::{Item, Left, Sink, Stop};
use super::rdb;
use super::unpack::open;

use commands::{Commands, Next};
use kv_admin::foreign::commands::is_of_other_type;
use kv_admin::table::shown_start;
use kv_redis::dump::file::Dialect;
use replay::{Refusal, Replay};
use std::io::Read;
use std::path::PathBuf;

/// How a file begins.
pub(super) enum Start {
    Base(rdb::Reader<Box<dyn Read + Send>>),
    Commands(Box<dyn Read + Send>),
}

/// Refuses an input that is one part of an append-only file, unless the user accepts that.
pub(super) fn leave_other_parts(skips_bad: bool, send: Sink<'_>) -> Result<(), Stop> {
    let why = "this is one part of an append-only file, and the others are left out: its directory \
               has all";
    if !skips_bad {
        return Err(Stop::no(format!("{why}; --skip-bad accepts that")));
    }
    send(Item::Left(Left::Other(why.into())));
    Ok(())
}

/// Reads one file that has all. `skips_bad`: the commands of modules are left out.
pub(super) fn read(
    start: Start,
    skips_bad: bool,
    meter: &Meter,
    send: Sink<'_>,
) -> Result<(), Stop> {
    shelf::with(|shelf| {
        let mut replay = Replay::new(shelf);
        let is_part = matches!(&start, Start::Base(reader) if reader.is_part);
        if !read_part(start, &mut replay, skips_bad, true, send)? && is_part {
            leave_other_parts(skips_bad, send)?;
        }
        replay.finish(meter, send)
    })
}

/// Reads the files of a manifest.
pub(super) fn read_files(
    files: &[PathBuf],
    skips_bad: bool,
    meter: &Meter,
    send: Sink<'_>,
) -> Result<(), Stop> {
    let lengths = files
        .iter()
        .filter_map(|path| Some(path.metadata().ok()?.len()));
    meter.begin("replaying", lengths.sum());
    // All at once: a running Redis deletes them when it rewrites its file.
    let opened: Result<Vec<_>, _> = files.iter().map(|path| open(path, meter)).collect();
    let opened = opened?;
    shelf::with(|shelf| {
        let mut replay = Replay::new(shelf);
        for (at, (first, bytes)) in opened.into_iter().enumerate() {
            let start = match Dialect::of(&first) {
                Some(_) => rdb::Reader::open(bytes).map(Start::Base),
                None => Ok(Start::Commands(bytes)),
            };
            let is_last = at + 1 == files.len();
            let read =
                start.and_then(|start| read_part(start, &mut replay, skips_bad, is_last, send));
            read.map_err(|stop| Stop::no(format!("{}: {}", files[at].display(), stop.why)))?;
        }
        replay.finish(meter, send)
    })
}

/// Returns whether it has had any commands.
fn read_part(
    start: Start,
    replay: &mut Replay<'_>,
    skips_bad: bool,
    is_last: bool,
    send: Sink<'_>,
) -> Result<bool, Stop> {
    let mut commands = match start {
        Start::Commands(bytes) => Commands::new(bytes, 0),
        Start::Base(reader) => {
            let mut stored = Ok(());
            let (rest, offset) = reader.read(&mut |item| {
                if stored.is_ok() {
                    stored = replay.take(item, send);
                }
            })?;
            stored.map(|()| Commands::new(Box::new(rest), offset))?
        }
    };
    replay.select(0);
    let mut has_commands = false;
    loop {
        let (offset, all) = match commands.next()? {
            Next::Commands(offset, all) => (offset, all),
            Next::End => return Ok(has_commands),
            // As Redis does: the server died while it wrote, and had answered nothing of this.
            Next::Torn(offset) if is_last => {
                let why = format!(
                    "the last command or transaction, from byte {offset} on, is not complete and is left out"
                );
                send(Item::Left(Left::Other(why)));
                return Ok(true);
            }
            Next::Torn(offset) => {
                return Err(Stop::no(format!("byte {offset}: the file is cut off")));
            }
        };
        has_commands = true;
        for words in all {
            match replay.apply(&words, send) {
                Ok(()) => {}
                Err(Refusal::Disk(stop)) => return Err(stop),
                Err(Refusal::Command(_)) if skips_bad && is_of_other_type(&words[0]) => {
                    replay.leave_out(&words, send)
                }
                Err(Refusal::Command(why)) => {
                    let advice = match is_of_other_type(&words[0]) {
                        true => "--skip-bad leaves such keys out",
                        false => {
                            "Run BGREWRITEAOF, after which the file has values in place of commands"
                        }
                    };
                    let shown = Vec::from_iter(words.iter().take(2).map(|word| shown_start(word)))
                        .join(" ");
                    return Err(Stop::no(format!(
                        "byte {offset}: `{shown}` cannot be replayed: {why}. {advice}"
                    )));
                }
            }
        }
    }
}
