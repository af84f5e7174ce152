//! What a server says of itself: INFO and CONFIG GET.

use super::all_keys;
use super::port::Port;
use super::store::Kind;
use bytes::Bytes;
use kv_client::api::MAX_VALUE;
use kv_redis::{Reply, glob};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use world::clock::timeout;

/// The version of Redis whose replies are given.
pub(super) const REDIS_VERSION: &str = "7.0.15";

/// How long INFO waits for the groups to count their keys.
const KEYSPACE_WAIT: Duration = Duration::from_secs(1);

/// Settings that clients ask for. None can be changed.
const SETTINGS: &[(&str, &str)] = &[
    ("appendfsync", "always"),
    ("appendonly", "yes"),
    ("databases", "1"),
    ("maxmemory", "0"),
    ("maxmemory-policy", "noeviction"),
    ("save", ""),
];

/// CONFIG GET pattern ….
pub(super) fn config(port: &Port, patterns: &[Bytes]) -> Reply {
    let longest = MAX_VALUE.to_string();
    let settings = SETTINGS.iter().copied();
    let settings = settings.chain([("proto-max-bulk-len", &longest[..])]);
    let limits = port.settings();
    let settings = settings.chain(limits.iter().map(|(name, value)| (*name, &value[..])));
    let pairs = settings.filter_map(|(name, value)| {
        let mut patterns = patterns.iter();
        let asked = patterns.find(|pattern| glob::matches(pattern, name.as_bytes(), true))?;
        // A name is repeated as it was written.
        let name = match asked.eq_ignore_ascii_case(name.as_bytes()) {
            true => Reply::Bulk(Bytes::copy_from_slice(asked)),
            false => Reply::bulk(name),
        };
        Some((name, Reply::bulk(value)))
    });
    Reply::Map(pairs.collect())
}

/// INFO [section …].
pub(super) async fn info(port: &Arc<Port>, args: &[Bytes]) -> Reply {
    let wanted: Vec<Vec<u8>> = args.iter().map(|arg| arg.to_ascii_lowercase()).collect();
    let all = |word: &Vec<u8>| matches!(&word[..], b"all" | b"everything" | b"default");
    let wants = |section: &str| {
        wanted.is_empty() || wanted.iter().any(|w| all(w) || w == section.as_bytes())
    };
    let mut text = String::new();
    let mut section = |name: &str, lines: Vec<String>| {
        if wants(&name.to_lowercase()) {
            if !text.is_empty() {
                text += "\r\n";
            }
            text += &format!("# {name}\r\n");
            for line in lines {
                text += &line;
                text += "\r\n";
            }
        }
    };
    let status = port.store.status();
    let cluster = port.kind == Kind::Cluster;
    let mode = if cluster { "cluster" } else { "standalone" };
    let leads = port.kind == Kind::Proxy || port.store.leads();
    let followers = if leads { port.topology.followers() } else { 0 };
    section(
        "Server",
        vec![
            format!("redis_version:{REDIS_VERSION}"),
            format!("redis_mode:{mode}"),
            "server_name:holdfast".into(),
            format!("holdfast_version:{}", env!("CARGO_PKG_VERSION")),
            format!("os:{}", std::env::consts::OS),
            format!("process_id:{}", std::process::id()),
            format!("uptime_in_seconds:{}", port.started.elapsed().as_secs()),
        ],
    );
    let clients = port.clients.count();
    section(
        "Clients",
        vec![
            format!("connected_clients:{clients}"),
            format!("maxclients:{}", port.limits.max_connections),
            "blocked_clients:0".into(),
        ],
    );
    section(
        "Memory",
        vec![
            format!("used_memory:{}", world::memory::resident().unwrap_or(0)),
            "maxmemory:0".into(),
        ],
    );
    section(
        "Persistence",
        vec!["loading:0".into(), "aof_enabled:1".into()],
    );
    section(
        "Stats",
        vec![
            format!("total_connections_received:{}", port.clients.accepted()),
            format!(
                "total_commands_processed:{}",
                port.commands.load(Ordering::Relaxed)
            ),
        ]
        .into_iter()
        .chain(port.limited())
        .collect(),
    );
    section(
        "Replication",
        vec![
            format!("role:{}", if leads { "master" } else { "slave" }),
            format!("connected_slaves:{followers}"),
            format!("master_repl_offset:{}", status.commit),
        ],
    );
    section("CPU", Vec::new());
    section(
        "Raft",
        vec![
            format!("group:{}", status.group),
            format!("node:{}", status.node),
            format!("term:{}", status.term),
            format!("leader:{}", status.leader.unwrap_or(0)),
            format!("commit_index:{}", status.commit),
            format!("applied_index:{}", status.applied),
        ],
    );
    section(
        "Cluster",
        vec![format!("cluster_enabled:{}", i32::from(cluster))],
    );
    if wants("keyspace") {
        // Clients ask for this when they connect, so it does not wait long for a group. A part of
        // the keys is not shown.
        let lines = match timeout(KEYSPACE_WAIT, all_keys::size(&port.store)).await {
            Ok(Ok((0, _))) => Vec::new(),
            Ok(Ok((keys, expires))) => vec![format!("db0:keys={keys},expires={expires},avg_ttl=0")],
            _ => vec!["keyspace_unavailable:1".to_owned()],
        };
        section("Keyspace", lines);
    }
    Reply::Text(text)
}
