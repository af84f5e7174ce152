//! What a server says of itself: INFO and CONFIG GET.

use super::command_context::{CommandContext, Kind};
use super::port::{Port, Shared};
use super::{all_keys, eviction, names, overload};
use bytes::Bytes;
use futures_util::future::try_join;
use kv_redis::Reply;
use kv_redis::eviction::Limit;
use kv_wire::feed::{Call, FeedReply, FeedRequest};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use world::clock::{timeout, unix_ms};
use world::glob;
use world::{memory, process};

/// The newest version of Redis whose commands are all here. Those from 8.0 on have modules.
pub(super) const REDIS_VERSION: &str = "7.4.0";

/// How long INFO waits for the groups to count their keys.
const KEYSPACE_WAIT: Duration = Duration::from_secs(1);

/// Settings that clients ask for, and that cannot be changed.
const SETTINGS: &[(&str, &str)] = &[
    ("appendfsync", "always"),
    ("appendonly", "yes"),
    ("databases", "16"),
    ("latency-tracking", "yes"),
    ("save", ""),
];

/// Counts of what never happens here.
const NEVER: [&str; 6] = [
    "evicted_clients",
    "sync_full",
    "sync_partial_ok",
    "sync_partial_err",
    "latest_fork_usec",
    "total_forks",
];

/// The settings that CONFIG SET cannot change.
fn fixed(port: &Port) -> impl Iterator<Item = (&'static str, String)> {
    let longest = port.context.longest_string().to_string();
    let all = SETTINGS
        .iter()
        .map(|(name, value)| (*name, value.to_string()));
    all.chain([("proto-max-bulk-len", longest)])
        .chain(port.settings())
}

/// The arguments of CONFIG SET, without those that set a fixed setting, or one of `others`, to the
/// value that it has.
pub(super) fn changes(
    port: &Port,
    args: &[Bytes],
    others: &[(&'static str, String)],
) -> Vec<Bytes> {
    let holds = |pair: &[Bytes]| {
        let is = |word: &Bytes, text: &str| word.eq_ignore_ascii_case(text.as_bytes());
        matches!(pair, [name, value] if fixed(port).chain(others.iter().cloned()).any(|setting| is(name, setting.0) && is(value, &setting.1)))
    };
    args.chunks(2)
        .filter(|pair| !holds(pair))
        .flatten()
        .cloned()
        .collect()
}

/// CONFIG GET pattern …. `classes`: the setting of notifications, if it was read.
pub(super) fn config(
    port: &Port,
    patterns: &[Bytes],
    limit: Limit,
    classes: Option<String>,
) -> Reply {
    let settings = fixed(port)
        .chain(port.instruments.settings())
        .chain(eviction::shown(limit))
        .chain(classes.map(|letters| (super::pubsub::setting::NAME, letters)));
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
pub(super) async fn info(
    port: &Arc<Port>,
    context: &CommandContext,
    database: u8,
    args: &[Bytes],
) -> Reply {
    let wanted: Vec<Vec<u8>> = args.iter().map(|arg| arg.to_ascii_lowercase()).collect();
    let wants = |section: &str| {
        let is_default = !matches!(section, "commandstats" | "latencystats");
        let names = |word: &Vec<u8>| match &word[..] {
            b"all" | b"everything" => true,
            b"default" => is_default,
            word => word == section.as_bytes(),
        };
        let exists = match section {
            "server" | "clients" | "stats" | "cpu" => true,
            _ => port.is_sentinel == (section == "sentinel"),
        };
        exists && ((wanted.is_empty() && is_default) || wanted.iter().any(names))
    };
    let masters = match wants("sentinel") {
        true => port.shared.sentinel.lines().await,
        false => Vec::new(),
    };
    let keyspace = match wants("keyspace") {
        true => keyspace(port).await,
        false => Vec::new(),
    };
    let size = match wants("memory") {
        true => eviction::size(&context.detached(), database).await,
        false => None,
    };
    let mut text = String::new();
    let mut section = |name: &str, lines: &dyn Fn() -> Vec<String>| {
        if wants(&name.to_lowercase()) {
            if !text.is_empty() {
                text += "\r\n";
            }
            text += &format!("# {name}\r\n");
            for line in lines() {
                text += &line;
                text += "\r\n";
            }
        }
    };
    let status = port.context.status();
    let is_cluster = port.kind == Kind::Cluster;
    let leads = port.kind == Kind::Proxy || port.context.leads();
    let followers = if leads { port.topology.followers() } else { 0 };
    let stats = &port.instruments.stats;
    section("Server", &|| server(port));
    section("Clients", &|| clients(port));
    section("Memory", &|| {
        used_memory(port, context.limit(database), size)
    });
    section("Persistence", &persistence);

    section("Stats", &|| {
        let Shared { tracking, acl, .. } = &*port.shared;
        [
            port.total_lines(),
            overload::work_lines(port.context.gate()),
            stats.lines(),
            channels(port),
            tracking.lines(),
            acl.lines(port.context.guard()),
            NEVER.map(|name| format!("{name}:0")).into(),
        ]
        .concat()
    });
    section("Replication", &|| {
        vec![
            format!("role:{}", if leads { "master" } else { "slave" }),
            format!("connected_slaves:{followers}"),
            "master_failover_state:no-failover".into(),
            format!("master_replid:{}", names::id(status.group, 0)),
            format!("master_repl_offset:{}", status.commit),
            format!("master_replid2:{:040}", 0),
            "second_repl_offset:-1".into(),
            "repl_backlog_active:0".into(),
        ]
    });
    section("CPU", &cpu);
    section("Modules", &|| {
        let line = |(name, version)| {
            format!(
                "module:name={name},ver={version},api=1,filters=0,usedby=[],using=[],options=[]"
            )
        };
        kv_redis::commands::server::MODULES.map(line).into()
    });
    section("Commandstats", &|| stats.command_lines());
    section("Errorstats", &|| stats.error_lines());
    section("Latencystats", &|| stats.latency_lines());
    section("Raft", &|| {
        if status.group == raft::identity::SPARE {
            return vec!["spare:1".to_owned()];
        }
        vec![
            format!("group:{}", status.group),
            format!("node:{}", status.node),
            format!("term:{}", status.term),
            format!("leader:{}", status.leader.unwrap_or(0)),
            format!("commit_index:{}", status.commit),
            format!("applied_index:{}", status.applied),
        ]
    });
    section("Cluster", &|| {
        vec![format!("cluster_enabled:{}", i32::from(is_cluster))]
    });
    section("Keyspace", &|| keyspace.clone());
    section("Sentinel", &|| masters.clone());
    Reply::Text(text)
}

fn server(port: &Port) -> Vec<String> {
    let uptime = port.started.elapsed().as_secs();
    vec![
        format!("redis_version:{REDIS_VERSION}"),
        "redis_git_sha1:00000000".into(),
        "redis_git_dirty:0".into(),
        format!("redis_mode:{}", port.mode()),
        "server_name:holdfast".into(),
        format!("holdfast_version:{}", env!("CARGO_PKG_VERSION")),
        format!("os:{}", std::env::consts::OS),
        format!("arch_bits:{}", usize::BITS),
        format!("process_id:{}", std::process::id()),
        "process_supervised:no".into(),
        format!(
            "executable:{}",
            std::env::current_exe().unwrap_or_default().display()
        ),
        format!("run_id:{}", port.run_id()),
        format!("tcp_port:{}", port.number),
        format!("server_time_usec:{}", unix_ms() * 1000),
        format!("uptime_in_seconds:{uptime}"),
        format!("uptime_in_days:{}", uptime / 86_400),
    ]
}

/// Each write is on disk before its reply, so nothing is ever being saved, or left to save.
fn persistence() -> Vec<String> {
    let lines = [
        "loading:0",
        "async_loading:0",
        "rdb_changes_since_last_save:0",
        "rdb_bgsave_in_progress:0",
        &format!("rdb_last_save_time:{}", unix_ms() / 1000),
        "rdb_last_bgsave_status:ok",
        "rdb_last_bgsave_time_sec:-1",
        "rdb_current_bgsave_time_sec:-1",
        "aof_enabled:1",
        "aof_last_rewrite_time_sec:-1",
        "aof_current_rewrite_time_sec:-1",
        "aof_rewrite_in_progress:0",
        "aof_rewrite_scheduled:0",
        "aof_last_bgrewrite_status:ok",
        "aof_last_write_status:ok",
    ];
    lines.map(String::from).into()
}

fn channels(port: &Port) -> Vec<String> {
    use kv_redis::channels::Kind::{Channel, Pattern, Sharded};
    let kinds = [
        ("pubsub_channels", Channel),
        ("pubsub_patterns", Pattern),
        ("pubsubshard_channels", Sharded),
    ];
    let registry = port.shared.hub.registry();
    kinds
        .map(|(name, kind)| format!("{name}:{}", registry.counts(kind).count()))
        .into()
}

fn clients(port: &Port) -> Vec<String> {
    let mut lines = vec![
        format!("connected_clients:{}", port.clients.count()),
        format!("maxclients:{}", port.limits.max_connections),
    ];
    lines.extend(port.instruments.stats.buffer_lines());
    let (awaited, by_groups) = port.shared.waits.awaited_keys();
    lines.extend([
        format!("blocked_clients:{}", port.clients.blocked()),
        format!("tracking_clients:{}", port.clients.tracking()),
        format!("pubsub_clients:{}", port.clients.subscribers()),
        format!("watching_clients:{}", port.clients.watching()),
        format!("total_blocking_keys:{awaited}"),
        format!("total_blocking_keys_on_nokey:{by_groups}"),
    ]);
    lines
}

/// The memory of the whole process. The keys are on disk, so it does not grow with them.
/// The `limit` is that of the connection's database, and so is the `size` if that evicts.
fn used_memory(port: &Port, limit: Limit, size: Option<u64>) -> Vec<String> {
    let used = memory::resident().unwrap_or(0);
    let sizes = [
        ("used_memory", used),
        ("used_memory_rss", used),
        (
            "used_memory_peak",
            process::peak_memory().unwrap_or(0).max(used),
        ),
        ("total_system_memory", memory::available().unwrap_or(0)),
        ("maxmemory", limit.bytes),
    ];
    let both = |(name, bytes)| {
        [
            format!("{name}:{bytes}"),
            format!("{name}_human:{}", human(bytes)),
        ]
    };
    let lines = sizes.into_iter().flat_map(both);
    lines
        .chain([
            format!("maxmemory_policy:{}", limit.policy),
            "mem_fragmentation_ratio:1.00".into(),
            "lazyfree_pending_objects:0".into(),
            format!("number_of_cached_scripts:{}", port.shared.scripts.cached()),
        ])
        .chain(overload::memory_lines(port.context.account()))
        .chain(size.map(|bytes| format!("used_memory_dataset:{bytes}")))
        .collect()
}

/// `MEMORY STATS`. The data are on disk, so all memory is overhead.
pub(super) fn memory_stats() -> Reply {
    let used = memory::resident().unwrap_or(0).max(1);
    let peak = process::peak_memory().unwrap_or(0).max(used);
    let ratio = |ratio: f64| Reply::Double(ratio.to_string());
    let pairs = [
        ("peak.allocated", Reply::Integer(peak as i64)),
        ("total.allocated", Reply::Integer(used as i64)),
        ("overhead.total", Reply::Integer(used as i64)),
        ("dataset.bytes", Reply::Integer(0)),
        ("dataset.percentage", ratio(0.0)),
        ("peak.percentage", ratio(100.0 * used as f64 / peak as f64)),
        ("fragmentation", ratio(1.0)),
    ];
    Reply::Map(pairs.map(|(name, value)| (Reply::bulk(name), value)).into())
}

/// A size as Redis abbreviates it.
fn human(bytes: u64) -> String {
    let mut units = [(40, 'T'), (30, 'G'), (20, 'M'), (10, 'K')].into_iter();
    match units.find(|(bits, _)| bytes >> bits > 0) {
        Some((bits, unit)) => format!("{:.2}{unit}", bytes as f64 / (1u64 << bits) as f64),
        None => format!("{bytes}B"),
    }
}

fn cpu() -> Vec<String> {
    process::cpu().map_or(Vec::new(), |(user, system)| {
        vec![
            format!("used_cpu_sys:{:.6}", system.as_secs_f64()),
            format!("used_cpu_user:{:.6}", user.as_secs_f64()),
            "used_cpu_sys_children:0.000000".into(),
            "used_cpu_user_children:0.000000".into(),
        ]
    })
}

/// Clients ask for this when they connect, so it does not wait long for a group. A part of the keys
/// is not shown.
async fn keyspace(port: &Port) -> Vec<String> {
    let counts = try_join(all_keys::size(&port.context), timed_hashes(&port.context));
    match timeout(KEYSPACE_WAIT, counts).await {
        Ok(Ok((sizes, timed))) => {
            let line = |(number, (keys, expires))| {
                // Older exporters drop a line with a fourth field, and many with a fifth.
                let more = (timed.get(&number)).map_or(String::new(), |count| {
                    format!(",keys_with_volatile_items={count}")
                });
                format!("db{number}:keys={keys},expires={expires},avg_ttl=0{more}")
            };
            sizes.into_iter().map(line).collect()
        }
        _ => vec![kv_redis::KEYSPACE_UNAVAILABLE.to_owned()],
    }
}

/// The number of hashes whose fields have deadlines, in each database that has any.
async fn timed_hashes(context: &CommandContext) -> Result<BTreeMap<u8, u64>, Reply> {
    let mut all = BTreeMap::new();
    let request = FeedRequest::new(Call::Timed, 0..context.shards().await?);
    for reply in context.ask_feeds(request).await? {
        if let FeedReply::Timed(counts) = reply {
            counts
                .into_iter()
                .for_each(|(database, count)| *all.entry(database).or_default() += count);
        }
    }
    Ok(all)
}
