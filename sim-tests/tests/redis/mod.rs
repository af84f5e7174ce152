//! The Redis ports in the simulation, and what their tests share.

mod acl;
mod archive;
mod blocking;
mod bursts;
mod busy_searches;
mod cancelled_returns;
mod cold;
mod collections;
mod connections;
mod counts;
mod cursors;
mod cut_off;
mod deadlines;
mod departures;
mod disruptions;
mod eviction;
mod feeds;
mod fields;
mod flush;
mod growth;
mod index_caches;
mod json;
mod keyless;
mod large;
mod leader_runs;
mod lock_owners;
mod lock_queues;
mod many_shards;
mod moments;
mod order;
mod outage;
mod overload;
mod redirects;
mod replies;
mod returns;
mod rounds;
mod runs;
mod scripts;
mod search;
mod sentinel;
mod sharing;
mod snapshots;
mod spares;
mod spread;
mod time_of_day;
mod tracking;
mod upgrades;
mod values;
mod zones;

use bytes::Bytes;
use ctrler_client::config::ShardId;
use kv_redis::Reply;
use sim_tests::sim::faults::between;
use sim_tests::sim::redis::{Connection, Failure, RedisClient, command, redis_address};
use sim_tests::sim::{KvCluster, KvOptions, RedisPort};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::time::Duration;
use tokio::time::sleep;

const PORTS: [RedisPort; 2] = [RedisPort::Cluster, RedisPort::Proxy];

async fn groups(groups: u64) -> KvCluster {
    let options = KvOptions {
        groups,
        ..KvOptions::default()
    };
    let joined: Vec<u64> = (1..=groups).collect();
    let cluster = KvCluster::with_groups(options, &joined).await;
    cluster.settled().await;
    cluster
}

/// Two groups that stay at a lower feature level, of which the first `joined` have shards.
async fn at_level(level: u32, joined: usize) -> KvCluster {
    let options = KvOptions {
        groups: 2,
        adjust: Arc::new(move |replica| replica.level = level),
        ..KvOptions::default()
    };
    let cluster = KvCluster::with_groups(options, &[1, 2][..joined]).await;
    cluster.settled().await;
    cluster
}

/// Restarts the members of the controller and of all groups, one by one, with the newest build.
pub(crate) async fn install_newest(cluster: &KvCluster) {
    for group in 0..=cluster.groups() {
        for node in cluster.members(group) {
            cluster.nodes.stop(cluster.key(group, node)).await;
            cluster.install(group, node, kv_redis::level::NEWEST);
            cluster.nodes.start(cluster.key(group, node));
        }
    }
    cluster.settled().await;
    sleep(Duration::from_secs(3)).await;
}

/// The reply to a command, whose words are separated by spaces. It is sent again while it is
/// refused.
pub(crate) async fn say(cluster: &KvCluster, port: RedisPort, line: &str) -> Reply {
    say_to(cluster, cluster.redis(port), line).await
}

/// The same with a client that has no connection yet.
async fn say_to(cluster: &KvCluster, mut client: RedisClient, line: &str) -> Reply {
    let line = line.to_owned();
    let said = async move {
        let words: Vec<&[u8]> = line.split(' ').map(str::as_bytes).collect();
        let key = words.get(1).copied().unwrap_or_default();
        let answer = client.ask(key, &[command(&words)]).await;
        answer.unwrap_or_else(|failure| panic!("{line}: {failure:?}"))
    };
    cluster.nodes.run(said).await
}

/// Commands that are separated by `;`, and their words by spaces. Lua has to use tabs.
fn commands(lines: &str) -> Vec<Bytes> {
    let words = |line: &str| command(&line.split(' ').map(str::as_bytes).collect::<Vec<_>>());
    lines.split_terminator(';').map(words).collect()
}

/// Gives all shards to one group.
async fn gather_in(cluster: &KvCluster, group: u64) {
    cluster.leave(&[3 - group]).await;
    cluster.wait_settled().await;
}

fn integers(all: &[i64]) -> Reply {
    Reply::Array(all.iter().copied().map(Reply::Integer).collect())
}

/// A connection to the proxy port of the first member of a group. Only for the clients' node.
async fn proxy(group: u64) -> Connection {
    let address = redis_address(RedisPort::Proxy, group, 1);
    Connection::open(&address).await.expect("the port is open")
}

/// The replies to [`commands`] that are sent at once. None may be refused.
async fn pipe(connection: &mut Connection, lines: &str) -> Vec<Reply> {
    let answers = connection
        .exchange(&commands(lines), Duration::from_secs(60))
        .await;
    let reply =
        |answer: Result<_, Failure>| answer.unwrap_or_else(|why| panic!("{lines:.99}: {why:?}"));
    answers.into_iter().map(reply).collect()
}

/// The last of those.
async fn ask(connection: &mut Connection, lines: &str) -> Reply {
    pipe(connection, lines).await.pop().expect("a command")
}

/// A key of a shard of each of two groups. The first has the lower shard.
async fn two_keys(cluster: &KvCluster) -> [String; 2] {
    let owners = cluster.config().await.shards;
    let other = owners.iter().rposition(|owner| *owner != owners[0]);
    let shards = [0, other.expect("two groups") as ShardId];
    shards.map(|shard| String::from_utf8(cluster.key_of(shard, 0)).expect("text"))
}

/// The number in a reply. That of an absent key is 0.
fn number(reply: &Reply) -> i64 {
    match reply {
        Reply::Integer(number) => *number,
        Reply::Bulk(text) => kv_redis::number::integer(text).expect("digits"),
        Reply::Null => 0,
        other => panic!("{other:?} is no number"),
    }
}

/// Entries in the logs of all groups.
async fn entries(cluster: &KvCluster) -> u64 {
    let mut sum = 0;
    for group in 1..=cluster.groups() {
        let status = cluster.replica(group, cluster.leader(group).await).await;
        sum += status.expect("the leader answers").commit;
    }
    sum
}

/// Lets so many clients, each with its number and a connection to the address of that, do something
/// at once. Only for the clients' node.
async fn crowd<T: Send + 'static, F: Future<Output = T> + Send + 'static>(
    clients: usize,
    address: impl Fn(usize) -> String,
    client: impl Fn(usize, Connection) -> F,
) -> Vec<T> {
    let mut connections = Vec::new();
    for address in Vec::from_iter((0..clients).map(address)) {
        connections.push(Connection::open(&address).await.expect("the port is open"));
    }
    let spawn = |(n, connection)| world::sync::spawn(client(n, connection));
    let running: Vec<_> = connections.into_iter().enumerate().map(spawn).collect();
    let mut all = Vec::new();
    for one in running {
        all.push(one.await.expect("a client panicked"));
    }
    all
}

/// A shard of group 1.
async fn a_shard(cluster: &KvCluster) -> ShardId {
    let owners = cluster.config().await.shards;
    let shard = owners.iter().position(|owner| *owner == Some(1));
    shard.expect("the first group has some") as ShardId
}

/// Kills the leader of a group, and starts it again when there is another.
async fn another_leader(cluster: &KvCluster, group: u64) {
    let key = cluster.key(group, cluster.leader(group).await);
    cluster.nodes.kill(key);
    sleep(between(1000, 3000)).await;
    cluster.nodes.start(key);
    cluster.leader(group).await;
}
