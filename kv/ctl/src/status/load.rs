//! `status --shards` and `status --keys`: where the bytes and the requests are.

use crate::args::{Common, Status};
use crate::table::{Table, shown_bytes, shown_start, size};
use crate::{Failure, Io, exit};
use kv_admin::overview::{SHOWN, keys_json, per_second};
use kv_admin::survey::{Keys, Survey, Surveyor};
use serde_json::json;
use std::cmp::Reverse;
use std::io::Result as IoResult;
use world::net::Hello;

/// Columns of the longest bar.
const BAR: u64 = 20;

pub(super) async fn print(common: &Common, args: &Status, io: &mut Io<'_>) -> Result<(), Failure> {
    let mut surveyor = Surveyor::new(common.ctrlers.0.clone(), Hello::operator, common.deadline());
    let survey = surveyor.take().await;
    let Some(config) = &survey.config else {
        return Err(Failure {
            message: survey.config_error.unwrap_or_default(),
            code: exit::UNAVAILABLE,
        });
    };
    let shown = if args.shards {
        print_shards(&survey, args.json.json, io)?
    } else {
        let keys = survey.keys(Hello::operator, None).await;
        match args.json.json {
            true => io.json(&keys_json(&keys, |_| true))?,
            false => print_keys(&keys, io)?,
        }
        keys.searched
    };
    match config.shards.len() {
        all if shown < all => Err(Failure::no(format!(
            "that covers only {shown} of {all} shards: see `kvctl status`"
        ))),
        _ => Ok(()),
    }
}

/// Returns their number.
fn print_shards(survey: &Survey, as_json: bool, io: &mut Io<'_>) -> IoResult<usize> {
    let mut loads = Vec::from_iter(survey.loads());
    loads.sort_by_key(|(_, load)| Reverse((load.rate.all(), load.bytes)));
    let most = loads.iter().fold((1, 1), |(bytes, rate), (_, load)| {
        (load.bytes.max(bytes), load.rate.all().max(rate))
    });
    let bar = |value: u64, most: u64| "#".repeat((value * BAR).div_ceil(most) as usize);
    let mut table = Table::new(&["SHARD", "GROUP", "KEYS", "SIZE", "", "READS/S", "WRITES/S"]);
    let mut rows = Vec::new();
    for (shard, load) in &loads {
        let (reads, writes) = (per_second(load.rate.reads), per_second(load.rate.writes));
        rows.push(json!({
            "shard": shard, "group": load.group, "keys": load.keys, "bytes": load.bytes,
            "reads": reads, "writes": writes,
        }));
        table.row(vec![
            shard.to_string(),
            load.group.to_string(),
            load.keys.to_string(),
            size(load.bytes),
            bar(load.bytes, most.0),
            format!("{reads:.0}"),
            format!("{writes:.0}"),
            bar(load.rate.all(), most.1),
        ]);
    }
    match as_json {
        true => io.json(&json!({ "shards": rows }))?,
        false => table.print(io.out, "")?,
    }
    Ok(loads.len())
}

fn print_keys(keys: &Keys, io: &mut Io<'_>) -> IoResult<()> {
    let named = |key: &[u8]| {
        let (database, name) = kv_redis::database::split(key);
        let shown = match shown_start(name) {
            start if start == shown_bytes(name) => start,
            start => start + "…",
        };
        vec![shown, database.to_string()]
    };
    let mut hottest = Table::new(&["HOTTEST", "DB", "READS/S", "WRITES/S"]);
    for (key, rate) in keys.hottest.iter().take(SHOWN) {
        let rates = [rate.reads, rate.writes].map(|count| per_second(count).to_string());
        hottest.row([named(key), rates.into()].concat());
    }
    match keys.hottest.is_empty() {
        true => writeln!(io.out, "no key has stood out in the last seconds")?,
        false => hottest.print(io.out, "")?,
    }
    writeln!(io.out)?;
    let mut largest = Table::new(&["LARGEST", "DB", "SIZE"]);
    for (key, bytes) in keys.largest.iter().take(SHOWN) {
        largest.row([named(key), vec![size(*bytes)]].concat());
    }
    largest.print(io.out, "")
}
