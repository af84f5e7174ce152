//! Clients that read and append to one collection of each kind, with transactions, and with scripts
//! that name few of their keys. Their history must be strictly serializable, with each backup as a
//! read of all collections (I37).

use super::cuts::Cut;
use super::faults::between;
use super::redis::{Failure, RedisClient, command};
use super::trace::now_us;
use super::{KvCluster, RedisPort};
use crate::serial::{self, End, Txn};
use crate::sim::nodes::Launch;
use bytes::Bytes;
use kv_client::older::TOO_NEW;
use kv_redis::Reply;
use kv_redis::parse::{self, Clock};
use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use tokio::task::JoinHandle;
use tokio::time::sleep;
use world::random::random_u64;
use world::sync::lock;

/// The key of each collection, the command that reads it, and one that appends if that needs no
/// script. An element is a position, a colon, and the number of its transaction.
const KINDS: [(&str, &str, Option<&str>); 5] = [
    ("a-list", "lrange a-list 0 -1", Some("rpush a-list")),
    ("a-stream", "xrange a-stream - +", Some("xadd a-stream * f")),
    ("a-hash", "hvals a-hash", None),
    ("a-set", "smembers a-set", None),
    ("a-zset", "zrange a-zset 0 -1", None),
];

/// Appends its first argument to the keys behind it.
const APPEND: &str = "local e = ARGV[1]
    for i = 2, #ARGV do
      local k = ARGV[i]
      if k == 'a-list' then redis.call('rpush', k, '0:' .. e)
      elseif k == 'a-stream' then redis.call('xadd', k, '*', 'f', '0:' .. e)
      elseif k == 'a-hash' then redis.call('hset', k, e, redis.call('hlen', k) .. ':' .. e)
      elseif k == 'a-set' then redis.call('sadd', k, redis.call('scard', k) .. ':' .. e)
      else redis.call('zadd', k, redis.call('zcard', k), '0:' .. e) end
    end";

/// The history of all such clients. Cheap to clone.
#[derive(Clone, Default)]
pub struct Collections(Arc<Mutex<Vec<Txn>>>);

/// A command whose words are separated by spaces.
pub(super) fn line(words: &str) -> Bytes {
    command(&words.split(' ').map(str::as_bytes).collect::<Vec<_>>())
}

/// A number as an element: as long as a node takes it, or with a page of its own.
fn padded(number: usize) -> String {
    format!(
        "{number:0len$}",
        len = if number.is_multiple_of(5) { 300 } else { 230 }
    )
}

/// The last reply to some commands. A group that has joined may be below level 3 for a time.
pub(super) async fn send(
    redis: &mut RedisClient,
    key: &str,
    commands: &[Bytes],
) -> Result<Reply, End> {
    match redis
        .pipeline(key.as_bytes(), commands)
        .await
        .pop()
        .expect("an answer")
    {
        Err(Failure::Unknown(_)) => Err(End::Unknown),
        Err(Failure::Refused(_)) => Err(End::Refused),
        Ok(Reply::Error(text)) if text.contains(TOO_NEW) || text.starts_with("CROSSSLOT ") => {
            Err(End::Refused)
        }
        Ok(reply) => Ok(reply),
    }
}

/// The numbers in a reply, in the order of their positions.
fn numbers(reply: &Reply) -> Vec<usize> {
    fn elements(reply: &Reply) -> Vec<[usize; 2]> {
        match reply {
            Reply::Array(all) | Reply::Set(all) => all.iter().flat_map(elements).collect(),
            Reply::Bulk(text) => {
                let parse =
                    |both| <[&str; 2]>::from(both).map(|n| n.parse().expect("I37: a number"));
                Vec::from_iter(
                    str::from_utf8(text)
                        .ok()
                        .and_then(|text| text.split_once(':'))
                        .map(parse),
                )
            }
            other => panic!("I37: a collection is {other:?}"),
        }
    }
    let mut all = elements(reply);
    all.sort_by_key(|[position, _]| *position);
    all.into_iter().map(|[_, number]| number).collect()
}

impl Collections {
    /// Starts these clients, until `stop`.
    pub fn start(
        &self,
        cluster: &KvCluster,
        pause_ms: u64,
        stop: &Arc<AtomicBool>,
    ) -> Vec<JoinHandle<()>> {
        let client = |_| {
            let (own, at, stop) = (self.clone(), cluster.clone(), stop.clone());
            cluster.nodes.client_node().launch(async move {
                let mut redis = at.redis(RedisPort::Proxy);
                let some = |most: u64| {
                    (0..random_u64() % (most + 1))
                        .map(|_| random_u64() % 5)
                        .collect()
                };
                while !stop.load(Relaxed) {
                    own.transact(&mut redis, some(2), some(3)).await;
                    sleep(between(1, pause_ms)).await;
                }
            })
        };
        (0..3).map(client).collect()
    }

    /// Uses all collections in one transaction, and repeats that until it is answered.
    pub async fn end(&self, cluster: &KvCluster) {
        let (mut redis, all, since) = (
            cluster.redis(RedisPort::Proxy),
            || (0..5).collect(),
            world::clock::now(),
        );
        while !self.transact(&mut redis, all(), all()).await {
            assert!(
                since.elapsed().as_secs() < 60,
                "I37: the last transaction is not answered"
            );
            sleep(between(100, 200)).await;
        }
    }

    /// Returns whether it was answered.
    async fn transact(
        &self,
        redis: &mut RedisClient,
        reads: BTreeSet<u64>,
        appends: BTreeSet<u64>,
    ) -> bool {
        let number = {
            let mut history = lock(&self.0);
            history.push(Txn {
                called: now_us(),
                appends: appends.clone(),
                ..Txn::default()
            });
            history.len() - 1
        };
        let (element, mut scripted) = (padded(number), Vec::new());
        let mut commands: Vec<Bytes> = reads.iter().map(|n| line(KINDS[*n as usize].1)).collect();
        for (key, _, plain) in appends.iter().map(|n| KINDS[*n as usize]) {
            match plain.filter(|_| !random_u64().is_multiple_of(4)) {
                Some(append) => commands.push(line(&format!("{append} 0:{element}"))),
                None => scripted.push(key.as_bytes()),
            }
        }
        if !scripted.is_empty() {
            let first = ["eval", APPEND, "1", "a-hash", &element].map(str::as_bytes);
            commands.push(command(&[&first[..], &scripted].concat()));
        }
        let replies = match commands.len() {
            1 => send(redis, "", &commands)
                .await
                .map(|one| Reply::Array(vec![one])),
            _ => {
                send(
                    redis,
                    "",
                    &[vec![line("multi")], commands, vec![line("exec")]].concat(),
                )
                .await
            }
        };
        let txn = &mut lock(&self.0)[number];
        match replies {
            Ok(Reply::Array(all)) if !all.iter().any(|one| matches!(one, Reply::Error(_))) => {
                txn.reads = reads.into_iter().zip(all.iter().map(numbers)).collect();
                txn.end = End::Done(now_us());
            }
            Ok(other) => panic!("I37: a transaction was answered {other:?}"),
            Err(end) => txn.end = end,
        }
        matches!(txn.end, End::Done(_))
    }

    /// How each transaction has ended.
    pub(super) fn ends(&self) -> Vec<End> {
        lock(&self.0).iter().map(|txn| txn.end).collect()
    }

    /// How many transactions were answered.
    pub fn committed(&self) -> usize {
        lock(&self.0)
            .iter()
            .filter(|txn| matches!(txn.end, End::Done(_)))
            .count()
    }

    pub(super) fn judge(&self, cuts: &[Cut]) {
        let mut history = lock(&self.0).clone();
        for cut in cuts {
            let mut keys = cut.collections.clone();
            let read = |(_, words, _): (_, &'static str, _)| {
                let request: Vec<Bytes> = words.split(' ').map(Bytes::from).collect();
                let op = parse::op(&words[..request[0].len()], &request, Clock { unix_ms: 0 });
                let Ok(reply) = op
                    .and_then(Result::ok)
                    .expect("a valid read")
                    .execute(&mut keys);
                numbers(&reply)
            };
            let reads = (0..).zip(KINDS.map(read)).collect();
            history.push(Txn {
                called: cut.at_us,
                end: End::Done(cut.at_us),
                reads,
                ..Txn::default()
            });
        }
        if let Err(why) = serial::check(&history) {
            panic!("I37: collections are not strictly serializable: {why}");
        }
    }
}
