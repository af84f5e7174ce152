//! Clients of the servers' Redis ports, as Redis clients are: they send commands in pipelines,
//! follow redirections, and do not repeat a command that may have taken effect.

mod absence;
mod connection;
pub mod recording;

pub use super::kv_cluster::{RedisPort, redis_address};
pub use connection::{Connection, Failure, command, judge, parse};

use super::kv_cluster::KvCluster;
use bytes::Bytes;
use connection::Answered;
use ctrler_client::config::GroupId;
use kv_client::slot::slot;
use kv_redis::Reply;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::time::{sleep, timeout};
use world::clock::now;
use world::random::random_u64;

/// Limit for a connection to be made.
const CONNECT: Duration = Duration::from_secs(1);
/// Pause before a command that was refused is sent again.
const PAUSE: Duration = Duration::from_millis(50);

/// A client of one kind of port. It has a connection to each server that it uses.
pub struct RedisClient {
    port: RedisPort,
    servers: Vec<String>,
    open: BTreeMap<String, Connection>,
    /// The server of each hash slot that redirections named. On the proxy port all slots have one
    /// server.
    places: BTreeMap<u32, String>,
    deadline: Duration,
}

impl KvCluster {
    /// A client of the Redis ports of all kv servers. It must be made and used on a machine.
    pub fn redis(&self, port: RedisPort) -> RedisClient {
        let groups = 1..=self.groups();
        let all = groups.flat_map(|group| self.members(group).into_iter().map(move |n| (group, n)));
        self.redis_of(port, &all.collect::<Vec<_>>())
    }

    /// A client that begins with one of these servers: group and node.
    pub fn redis_of(&self, port: RedisPort, servers: &[(GroupId, u64)]) -> RedisClient {
        let address = |(group, node): &(GroupId, u64)| redis_address(port, *group, *node);
        RedisClient {
            port,
            servers: servers.iter().map(address).collect(),
            open: BTreeMap::new(),
            places: BTreeMap::new(),
            deadline: Duration::from_secs(20),
        }
    }
}

impl RedisClient {
    /// The port that it uses.
    pub fn port(&self) -> RedisPort {
        self.port
    }

    fn place(&self, key: &[u8]) -> u32 {
        match self.port {
            RedisPort::Cluster => slot(key),
            RedisPort::Proxy | RedisPort::Sentinel => 0,
        }
    }

    /// Takes the connection to the server of a key; `None` when it cannot be made. Whoever takes it
    /// gives it back with [`RedisClient::give_back`], or closes it by dropping it.
    pub async fn take(&mut self, key: &[u8]) -> Option<Connection> {
        let place = self.place(key);
        let any = || self.servers[random_u64() as usize % self.servers.len()].clone();
        let address = self.places.entry(place).or_insert_with(any).clone();
        if let Some(connection) = self.open.remove(&address) {
            return Some(connection);
        }
        match timeout(CONNECT, Connection::open(&address)).await {
            Ok(Ok(connection)) => Some(connection),
            _ => {
                self.places.remove(&place);
                None
            }
        }
    }

    /// Keeps a connection for later, and takes in what the answers to commands on this key say of
    /// its place.
    pub fn give_back(&mut self, key: &[u8], connection: Connection, answers: &[Answered]) {
        let place = self.place(key);
        for failure in answers.iter().filter_map(|answer| answer.as_ref().err()) {
            match failure.moved_to() {
                Some(address) => self.places.insert(place, address.to_owned()),
                None => self.places.remove(&place),
            };
        }
        if connection.is_open() {
            self.open
                .insert(connection.address().to_owned(), connection);
        }
    }

    /// Sends commands on keys of one slot at once, and returns an answer for each. Nothing is sent
    /// again.
    pub async fn pipeline(&mut self, key: &[u8], commands: &[Bytes]) -> Vec<Answered> {
        let Some(mut connection) = self.take(key).await else {
            let refused = || Err(Failure::Refused("no connection".into()));
            return commands.iter().map(|_| refused()).collect();
        };
        let answers = connection.exchange(commands, self.deadline).await;
        self.give_back(key, connection, &answers);
        answers
    }

    /// Sends [`Connection::long_pipeline`] to the server of a key.
    pub async fn long_pipeline(&mut self, key: &[u8]) -> Result<(), Failure> {
        let Some(mut connection) = self.take(key).await else {
            return Err(Failure::Refused("no connection".into()));
        };
        // It is not kept: its buffers are small now, and replies may be left.
        connection.long_pipeline(self.deadline).await
    }

    /// Sends commands that take effect together, such as a transaction, or a single one.
    /// While they are refused they are sent again. Returns the last answer.
    pub async fn ask(&mut self, key: &[u8], commands: &[Bytes]) -> Answered {
        let since = now();
        loop {
            let answer = self.pipeline(key, commands).await.pop();
            let answer = answer.expect("there is a command");
            match &answer {
                Err(Failure::Refused(why))
                    if since.elapsed() < self.deadline && !why.starts_with("MISCONF") => {}
                _ => return answer,
            }
            sleep(PAUSE).await;
        }
    }

    /// The keys that a whole scan finds, in steps of `count`.
    ///
    /// # Panics
    /// When a reply is not that of a scan.
    pub async fn scan(&mut self, count: u32) -> Result<BTreeSet<Bytes>, Failure> {
        let (mut found, mut cursor) = (BTreeSet::new(), Bytes::from_static(b"0"));
        loop {
            let scan = command(&[b"SCAN", &cursor, b"COUNT", count.to_string().as_bytes()]);
            let reply = self.ask(b"", &[scan]).await?;
            let Reply::Array(parts) = &reply else {
                panic!("{reply:?}");
            };
            let [Reply::Bulk(next), Reply::Array(keys)] = &parts[..] else {
                panic!("{parts:?}");
            };
            found.extend(keys.iter().map(|key| match key {
                Reply::Bulk(key) => key.clone(),
                other => panic!("a key is {other:?}"),
            }));
            cursor = next.clone();
            if cursor == "0" {
                return Ok(found);
            }
        }
    }
}
