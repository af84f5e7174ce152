//! The commands CLUSTER and ROLE: who has which slots, and who leads.

use super::all_keys;
use super::command_context::{CommandContext, Kind};
use super::errors::not_an_integer;
use super::names::{host_and_port, id};
use super::port::Port;
use super::topology::{Member, View};
use bytes::Bytes;
use kv_redis::table::Cluster;
use kv_redis::{Reply, number};
use kv_wire::slot;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Answers a subcommand of `CLUSTER`. `args` are the words after the subcommand's name.
pub(super) async fn answer(
    port: &Arc<Port>,
    context: &CommandContext,
    asked: Cluster,
    args: &[Bytes],
) -> Reply {
    let key_slot = || Reply::Integer(slot::slot(&args[0]).into());
    // It needs no view of the cluster, and both ports answer it.
    if asked == Cluster::KeySlot {
        return key_slot();
    }
    if port.kind == Kind::Proxy {
        return Reply::error("This instance has cluster support disabled");
    }
    let view = port.topology.view().await;
    let this_member = (port.topology.group(), port.topology.node());
    match asked {
        Cluster::KeySlot => key_slot(),
        Cluster::Slots => slots(&view, this_member),
        Cluster::Shards => shards(&view),
        Cluster::Nodes => Reply::Text(nodes(&view, this_member, None)),
        Cluster::Replicas => {
            let node = &args[0];
            let groups = view.groups().into_iter();
            let mut members = groups.flat_map(|group| view.members(group));
            if !members.any(|member| id(member.group, member.node).as_bytes() == node) {
                return Reply::error(format_args!("Unknown node {}", node.escape_ascii()));
            }
            let lines = nodes(&view, this_member, Some(node));
            Reply::Array(lines.lines().map(Reply::bulk).collect())
        }
        Cluster::Info => {
            let stranded = port.topology.stranded(&view).await;
            Reply::Text(info(&view, view.served_slots(&stranded)))
        }
        Cluster::MyId => Reply::bulk(id(this_member.0, this_member.1)),
        Cluster::MyShardId => Reply::bulk(id(this_member.0, 0)),
        Cluster::Links => Reply::Array(Vec::new()),
        Cluster::CountKeysInSlot => match keys_of_slot(context, &args[0], None).await {
            Ok(keys) => Reply::count(keys.len()),
            Err(error) => error,
        },
        Cluster::GetKeysInSlot => match keys_of_slot(context, &args[0], Some(&args[1])).await {
            Ok(keys) => Reply::Array(keys.into_iter().map(Reply::Bulk).collect()),
            Err(error) => error,
        },
        Cluster::Change => Reply::error(
            "slots are assigned by the controllers: use 'kvctl join', 'kvctl leave' and 'kvctl move'",
        ),
    }
}

/// ROLE. The proxy port takes all writes, so it is a master without replicas.
pub(super) async fn role(port: &Port) -> Reply {
    let status = port.context.status();
    let master = |replicas| {
        let offset = Reply::Integer(status.commit as i64);
        Reply::Array(vec![Reply::bulk("master"), offset, Reply::Array(replicas)])
    };
    if port.is_sentinel {
        return port.shared.sentinel.role();
    } else if port.kind == Kind::Proxy {
        return master(Vec::new());
    }
    let view = port.topology.view().await;
    let member = |node| {
        view.member(status.group, node)
            .filter(|m| m.answers && m.redis.is_some())
    };
    if status.leader == Some(status.node) {
        let replica = |(node, matched): &(u64, u64)| {
            let (host, number) = address(member(*node)?);
            let parts = [host, number.to_string(), matched.to_string()];
            Some(Reply::Array(parts.map(Reply::bulk).into()))
        };
        let followers = status
            .matched
            .iter()
            .filter(|(node, _)| *node != status.node);
        return master(followers.filter_map(replica).collect());
    }
    let leader = status.leader.and_then(member);
    let (host, number) = leader.map(address).unwrap_or_default();
    let (state, offset) = match leader {
        Some(_) => ("connected", status.applied as i64),
        None => ("connect", -1),
    };
    Reply::Array(vec![
        Reply::bulk("slave"),
        Reply::bulk(host),
        Reply::Integer(number),
        Reply::bulk(state),
        Reply::Integer(offset),
    ])
}

/// The keys of a slot, at most `count` if it is given.
async fn keys_of_slot(
    context: &CommandContext,
    slot: &[u8],
    count: Option<&Bytes>,
) -> Result<Vec<Bytes>, Reply> {
    let slot = number::integer(slot).ok_or_else(not_an_integer)?;
    let most = match count {
        Some(count) => number::integer(count).ok_or_else(not_an_integer)?,
        None => i64::MAX,
    };
    match (u32::try_from(slot), usize::try_from(most)) {
        (Ok(slot), Ok(most)) if slot < slot::SLOTS => all_keys::of_slot(context, slot, most).await,
        _ if count.is_some() => Err(Reply::error("Invalid slot or number of keys")),
        _ => Err(Reply::error("Invalid slot")),
    }
}

/// Host and port of a member.
fn address(member: &Member) -> (String, i64) {
    host_and_port(member.redis.as_deref().unwrap_or_default())
}

/// The servers that CLUSTER SLOTS names for a group, the master first. It has no way to mark one as
/// failed, and several clients refuse to work at all when a range is missing. So without a leader
/// it names a server that answers: that one says CLUSTERDOWN, and MOVED once there is a leader.
fn servers(view: &View, group: u64, this_member: (u64, u64)) -> Vec<&Member> {
    let mut servers = view.members(group);
    servers.retain(|member| member.answers);
    if servers.is_empty() {
        // Clients would take a follower of another group for a further master.
        let leader = view
            .groups()
            .into_iter()
            .find_map(|other| view.serving(other));
        servers.extend(leader.or_else(|| view.member(this_member.0, this_member.1)));
    }
    servers
}

/// A group that is down, and for whose slots [`servers`] names this one. A client that asks every
/// master for its keys would skip that group without an error.
pub(super) async fn down_group(port: &Port) -> Option<u64> {
    if port.kind == Kind::Proxy {
        return None;
    }
    let view = port.topology.view().await;
    let this_member = (port.topology.group(), port.topology.node());
    let is_named = |group: &u64| {
        let master = servers(&view, *group, this_member).into_iter().next();
        *group != this_member.0
            && master.is_some_and(|master| (master.group, master.node) == this_member)
    };
    view.ranges()
        .into_iter()
        .map(|range| range.2)
        .find(is_named)
}

fn slots(view: &View, this_member: (u64, u64)) -> Reply {
    let node = |member: &Member| {
        let (host, port) = address(member);
        Reply::Array(vec![
            Reply::bulk(host),
            Reply::Integer(port),
            Reply::bulk(id(member.group, member.node)),
            Reply::Array(Vec::new()),
        ])
    };
    let range = |(first, last, group): (u32, u32, u64)| {
        let mut range = vec![Reply::Integer(first.into()), Reply::Integer(last.into())];
        range.extend(servers(view, group, this_member).into_iter().map(node));
        (range.len() > 2).then_some(Reply::Array(range))
    };
    Reply::Array(view.ranges().into_iter().filter_map(range).collect())
}

/// Whether a member is shown as failed: a master is unless it leads.
fn has_failed(member: &Member, master: bool) -> bool {
    !member.answers || (master && !member.leads)
}

/// The first and the last slot of each range that a group owns.
fn ranges_by_group(view: &View) -> BTreeMap<u64, Vec<(u32, u32)>> {
    let mut ranges: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for (first, last, group) in view.ranges() {
        ranges.entry(group).or_default().push((first, last));
    }
    ranges
}

fn shards(view: &View) -> Reply {
    let pairs = |pairs: Vec<(&str, Reply)>| {
        let pairs = pairs
            .into_iter()
            .map(|(name, value)| (Reply::bulk(name), value));
        Reply::Map(pairs.collect())
    };
    let node = |(place, member): (usize, &Member)| {
        let (host, port) = address(member);
        let failed = has_failed(member, place == 0);
        pairs(vec![
            ("id", Reply::bulk(id(member.group, member.node))),
            ("port", Reply::Integer(port)),
            ("ip", Reply::bulk(host.clone())),
            ("endpoint", Reply::bulk(host)),
            (
                "role",
                Reply::bulk(if place == 0 { "master" } else { "replica" }),
            ),
            ("replication-offset", Reply::Integer(0)),
            (
                "health",
                Reply::bulk(if failed { "fail" } else { "online" }),
            ),
        ])
    };
    let mut ranges = ranges_by_group(view);
    let groups = view.groups().into_iter().map(|group| {
        let ranges = ranges.remove(&group).into_iter().flatten();
        let slots = ranges.flat_map(|(first, last)| [first, last]);
        let slots = slots.map(|slot| Reply::Integer(slot.into())).collect();
        let nodes = view.members(group).into_iter().enumerate();
        let nodes = nodes.map(node).collect();
        pairs(vec![
            ("slots", Reply::Array(slots)),
            ("nodes", Reply::Array(nodes)),
        ])
    });
    Reply::Array(groups.collect())
}

/// A line for each member, or for the followers of one.
fn nodes(view: &View, this_member: (u64, u64), followers_of: Option<&Bytes>) -> String {
    let (mut lines, ranges) = (String::new(), ranges_by_group(view));
    for group in view.groups() {
        let members = view.members(group);
        let leader = members.first().map(|master| id(group, master.node));
        if followers_of.is_some_and(|id| leader.as_deref().map(str::as_bytes) != Some(&id[..])) {
            continue;
        }
        for (place, member) in members.into_iter().enumerate() {
            let is_master = place == 0;
            if followers_of.is_some() && is_master {
                continue;
            }
            let (host, port) = address(member);
            let myself = if this_member == (group, member.node) {
                "myself,"
            } else {
                ""
            };
            let role = if is_master { "master" } else { "slave" };
            let fail = if has_failed(member, is_master) {
                ",fail"
            } else {
                ""
            };
            let master = match &leader {
                Some(leader) if !is_master => leader,
                _ => "-",
            };
            let state = if member.answers {
                "connected"
            } else {
                "disconnected"
            };
            lines += &format!(
                "{} {host}:{port}@{port} {myself}{role}{fail} {master} 0 0 {} {state}",
                id(group, member.node),
                view.num
            );
            if is_master {
                for (first, last) in ranges.get(&group).into_iter().flatten() {
                    lines += &match first == last {
                        true => format!(" {first}"),
                        false => format!(" {first}-{last}"),
                    };
                }
            }
            lines.push('\n');
        }
    }
    lines
}

/// `served`: number of the slots whose keys can be used.
fn info(view: &View, served: u32) -> String {
    let ranges = view.ranges();
    let assigned: u32 = ranges.iter().map(|(first, last, _)| last - first + 1).sum();
    let groups = view.groups();
    let members: usize = groups.iter().map(|group| view.members(*group).len()).sum();
    let owners: BTreeSet<u64> = ranges.iter().map(|(.., group)| *group).collect();
    let state = if served == slot::SLOTS { "ok" } else { "fail" };
    let lines = [
        format!("cluster_state:{state}"),
        format!("cluster_slots_assigned:{assigned}"),
        format!("cluster_slots_ok:{served}"),
        "cluster_slots_pfail:0".into(),
        format!("cluster_slots_fail:{}", assigned - served),
        format!("cluster_known_nodes:{members}"),
        format!("cluster_size:{}", owners.len()),
        format!("cluster_current_epoch:{}", view.num),
        format!("cluster_my_epoch:{}", view.num),
        "cluster_stats_messages_sent:0".into(),
        "cluster_stats_messages_received:0".into(),
    ];
    lines.join("\r\n") + "\r\n"
}
