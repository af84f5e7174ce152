//! `query`: one configuration, as text and as JSON.

use super::args::Query;
use super::table::{count, folded, ranges, shards};
use super::{Failure, Io};
use ctrler_client::config::{Config, GroupId, ShardId};
use kv_client::Client;
use std::collections::BTreeMap;
use std::time::Duration;

pub(super) async fn query(
    client: &Client,
    deadline: Duration,
    args: &Query,
    io: &mut Io<'_>,
) -> Result<(), Failure> {
    let mut config = client.ctrlers().query(args.num, deadline).await?;
    if args.num.is_none() {
        // Members may have moved since the configuration was made.
        for (group, record) in client.ctrlers().records(deadline).await? {
            if let Some(info) = config.groups.get_mut(&group) {
                info.servers = record.group.servers;
            }
        }
    }
    if args.json.json {
        io.json(&to_json(&config))?;
    } else {
        print(&config, io)?;
    }
    Ok(())
}

/// The shards of a group, or with `None` those without an owner.
pub(super) fn owned(config: &Config, owner: Option<u64>) -> impl Iterator<Item = ShardId> {
    let shards = config.shards.iter().zip(0..);
    shards
        .filter(move |(of, _)| **of == owner)
        .map(|(_, shard)| shard)
}

fn print(config: &Config, io: &mut Io<'_>) -> std::io::Result<()> {
    writeln!(
        io.out,
        "configuration {}: {}, {}",
        config.num,
        count(config.shards.len(), "shard"),
        count(config.groups.len(), "group")
    )?;
    for (group, info) in &config.groups {
        let shards: Vec<ShardId> = owned(config, Some(*group)).collect();
        let number = count(shards.len(), "shard");
        let list = if shards.is_empty() {
            String::new()
        } else {
            format!(": {}", ranges(shards))
        };
        writeln!(io.out, "  group {group}  {number}{list}")?;
        writeln!(io.out, "           members {}", info.servers.join(", "))?;
    }
    let nobody: Vec<ShardId> = owned(config, None).collect();
    if !nobody.is_empty() {
        writeln!(
            io.out,
            "  nobody   {}: {}",
            count(nobody.len(), "shard"),
            ranges(nobody)
        )?;
    }
    let mut held: BTreeMap<GroupId, Vec<ShardId>> = BTreeMap::new();
    for ((holder, owner), shard) in config.holders.iter().zip(&config.shards).zip(0..) {
        if let (Some(group), None) = (holder, owner) {
            held.entry(*group).or_default().push(shard);
        }
    }
    for (group, list) in held {
        let list = shards(list);
        writeln!(
            io.out,
            "  held by group {group} until another joins: {list}"
        )?;
    }
    print_pins(config, io)
}

/// Prints the shards that `move` has pinned, one line per group.
pub(super) fn print_pins(config: &Config, io: &mut Io<'_>) -> std::io::Result<()> {
    for group in config.groups.keys() {
        let pins = owned(config, Some(*group)).filter(|shard| config.pins.contains(shard));
        let pins: Vec<ShardId> = pins.collect();
        if !pins.is_empty() {
            let line = format!("pinned to group {group} by move: {}", shards(pins));
            writeln!(io.out, "{}", folded("  ", &line))?;
        }
    }
    Ok(())
}

/// A configuration as JSON. Bootstrap ids (`birth`) are hexadecimal text: JSON numbers are too
/// short.
pub(super) fn to_json(config: &Config) -> serde_json::Value {
    let groups: serde_json::Map<_, _> = config
        .groups
        .iter()
        .map(|(group, info)| {
            let uid = format!("{:032x}", info.uid);
            (
                group.to_string(),
                serde_json::json!({ "servers": info.servers, "birth": uid }),
            )
        })
        .collect();
    serde_json::json!({
        "num": config.num,
        "shards": config.shards,
        "holders": config.holders,
        "groups": groups,
        "pins": config.pins,
    })
}
