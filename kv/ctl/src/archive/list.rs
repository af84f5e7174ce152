//! `archive list`

use super::args::List;
use crate::backup::Screen;
use crate::table::{Table, count, size};
use crate::{Failure, Io, exit};
use kv_admin::archive::{self, Archive, Index, Listing, Point, Stride, moment};
use serde_json::{Value, json};
use std::cmp::Reverse;

/// Most falls that the text shows.
const FALLS: usize = 10;

pub(super) async fn list(
    archive: &Archive<'_>,
    args: &List,
    io: &mut Io<'_>,
) -> Result<(), Failure> {
    if args.from.zip(args.to).is_some_and(|(from, to)| from > to) {
        let (message, code) = ("--from is later than --to".to_owned(), exit::USAGE);
        return Err(Failure { message, code });
    } else if args.from.is_some() || args.to.is_some() {
        return list_cuts(archive, args, io).await;
    }
    let screen = Screen::new(io);
    let listing = archive::list(archive, &|step| screen.show(step)).await;
    drop(screen);
    let listing = listing?;
    if !args.json.json {
        return Ok(print(listing, io)?);
    }
    let span = |(first, last): &(Point, Point)| json!({ "first": first, "last": last });
    Ok(io.json(&json!({
        "cluster": format!("{:032x}", archive.cluster()),
        "spans": Vec::from_iter(listing.spans.iter().map(span)),
        "bases": listing.bases,
        "falls": listing.falls,
        "gaps": listing.gaps,
    }))?)
}

fn print(mut listing: Listing, io: &mut Io<'_>) -> std::io::Result<()> {
    if listing.spans.is_empty() {
        return writeln!(io.out, "nothing can be restored: no full copy is complete");
    }
    let time = |point: Point| moment::format(point.time_ms);
    let mut spans = Table::new(&["CAN BE RESTORED FROM", "TO", "CUTS", "KEYS AT THE END"]);
    for (first, last) in listing.spans {
        let cuts = (last.number - first.number + 1).to_string();
        spans.row(vec![time(first), time(last), cuts, last.keys.to_string()]);
    }
    spans.print(io.out, "")?;
    for gap in listing.gaps {
        let (before, after) = (time(gap.before), time(gap.after));
        match gap.after.time_ms < gap.before.time_ms {
            true => writeln!(
                io.out,
                "the cluster's clocks went back from {before} to {after}"
            )?,
            false => writeln!(io.out, "no cut between {before} and {after}")?,
        }
    }
    if listing.falls.is_empty() {
        return writeln!(io.out, "\nThe number of keys has not fallen.");
    }
    listing
        .falls
        .sort_by_key(|fall| Reverse((fall.fall(), fall.after.number)));
    listing.falls.truncate(FALLS);
    listing.falls.sort_by_key(|fall| fall.after.number);
    writeln!(
        io.out,
        "\nThe largest falls. To undo one, restore --at its last moment before."
    )?;
    let mut falls = Table::new(&["LAST MOMENT BEFORE", "KEYS", "NEXT CUT", "KEYS", ""]);
    for Stride {
        before,
        after,
        flushed,
    } in listing.falls
    {
        let (was, is) = (before.keys.to_string(), after.keys.to_string());
        let how = if flushed { "flushed" } else { "" };
        falls.row(vec![time(before), was, time(after), is, how.to_owned()]);
    }
    falls.print(io.out, "")
}

pub(super) fn cut_json(cut: &Index) -> Value {
    json!({
        "number": cut.number,
        "time_ms": cut.time_ms(),
        "keys": cut.point().keys,
        "stored_bytes": cut.data.bytes,
        "whole_shards": cut.emptied.len(),
        "hold_ms": cut.manifest.hold_us as f64 / 1000.0,
    })
}

async fn list_cuts(archive: &Archive<'_>, args: &List, io: &mut Io<'_>) -> Result<(), Failure> {
    let (mut all, mut table) = (
        Vec::new(),
        Table::new(&["CUT", "MOMENT", "KEYS", "STORED", ""]),
    );
    let mut add = |cut: &Index| match args.json.json {
        true => all.push(cut_json(cut)),
        false => table.row(vec![
            cut.number.to_string(),
            moment::format(cut.time_ms()),
            cut.point().keys.to_string(),
            size(cut.data.bytes),
            match cut.emptied.len() {
                0 => String::new(),
                shards => format!("{} whole", count(shards, "shard")),
            },
        ]),
    };
    let (times, screen) = (
        (args.from.unwrap_or(0), args.to.unwrap_or(u64::MAX)),
        Screen::new(io),
    );
    let listed = archive::list_cuts(archive, times, &mut add, &|step| screen.show(step)).await;
    drop(screen);
    listed?;
    match args.json.json {
        true => Ok(io.json(&json!({ "cuts": all }))?),
        false => Ok(table.print(io.out, "")?),
    }
}
