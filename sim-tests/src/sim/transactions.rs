//! Clients that read and append to lists in any shards, in every way that the store offers. Their
//! history must be strictly serializable, with each backup as a read of all lists (I34).

use super::conditions::CALM;
use super::cuts::Cut;
use super::faults::between;
use super::redis::{Failure, RedisClient, command};
use super::trace::{self, now_us};
use super::{KvCluster, RedisPort};
use crate::serial::{self, End, Txn};
use bytes::Bytes;
use kv_client::{Client, Op, WriteError};
use kv_machine::record::Value;
use kv_redis::Reply;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::time::{sleep, timeout};
use world::Event;
use world::random::random_u64;
use world::sync::lock;

/// Number of lists.
pub(super) const KEYS: u64 = 6;
/// What their keys begin with.
pub(super) const PREFIX: &str = "list of transactions ";
/// One caller of so many gives up in the middle, as a coordinator that dies.
const DIES_ONE_IN: u64 = 40;

type Keys = BTreeSet<u64>;
/// What a transaction has read, or how else it has ended.
type Ended = Result<BTreeMap<u64, Vec<usize>>, End>;

/// The history of all such clients. Cheap to clone.
#[derive(Clone, Default)]
pub struct Lists {
    history: Arc<Mutex<Vec<Txn>>>,
    /// Until when each group has served below level 3 (µs), as one does that joins while a member
    /// is away. Its keys are in no transaction until then.
    below: Arc<Mutex<BTreeMap<u64, u64>>>,
    /// When each server has first raised its level to 4 or above (µs), by its group and number.
    risen: Arc<Mutex<BTreeMap<(u64, u64), u64>>>,
}

pub(super) fn key(n: u64) -> Bytes {
    format!("{PREFIX}{n}").into()
}

/// Long, so that a list soon does not come along with its lock.
fn element(number: usize) -> Bytes {
    format!("{number:100}").into()
}

pub(super) fn list(value: Option<&Bytes>) -> Vec<usize> {
    let text = String::from_utf8_lossy(value.map_or(&[][..], |value| value));
    let numbers = text.split_whitespace().map(str::parse);
    numbers
        .collect::<Result<_, _>>()
        .expect("I34: a list has numbers")
}

fn end(error: WriteError) -> End {
    match error {
        WriteError::Unknown(_) => End::Unknown,
        _ => End::Refused,
    }
}

impl Lists {
    /// Notes the groups that serve below level 3. To be called before any joins.
    pub fn follow_levels(&self) {
        let (below, risen) = (self.below.clone(), self.risen.clone());
        trace::check(move |site, event| match event {
            Event::Enter { .. } | Event::Skip { .. } => {
                _ = lock(&below).entry(site.group).or_insert(u64::MAX)
            }
            Event::Level {
                level: level @ 3..,
                first,
            } => {
                if *level >= 4 && !first {
                    (lock(&risen).entry((site.group, site.node))).or_insert_with(now_us);
                }
                let raised = |until: &mut u64| *until = now_us().min(*until);
                lock(&below)
                    .entry(site.group)
                    .and_modify(raised)
                    .or_insert(0);
            }
            _ => {}
        });
    }

    pub(super) fn is_level_3_since(&self, us: u64) -> bool {
        lock(&self.below).values().all(|until| *until < us)
    }

    /// Whether some servers may have known of level 4 during this time, and others not, in a
    /// cluster that began below it.
    pub(super) fn rises_to_level_4(&self, from: u64, until: u64) -> bool {
        let risen = lock(&self.risen);
        let is_felt = |at: &u64| from < at + CALM.as_micros() as u64;
        risen.values().any(|at| *at <= until) && risen.values().any(is_felt)
    }

    /// One client, until `stop`. It must be on a machine.
    pub async fn client(self, cluster: KvCluster, pause_ms: u64, stop: Arc<AtomicBool>) {
        let client = cluster.client_within(Duration::from_secs(5));
        let mut redis = cluster.redis(RedisPort::Proxy);
        let some = || {
            (0..=random_u64() % 4)
                .map(|_| random_u64() % KEYS)
                .collect::<Keys>()
        };
        while !stop.load(Relaxed) {
            let way = random_u64() % 7;
            let (reads, appends) = (some(), if way < 3 { Keys::new() } else { some() });
            let (number, called) = (self.call(&appends), now_us());
            let promised = || self.is_level_3_since(called);
            let transaction = async {
                match way {
                    0 | 3 => by_closure(&client, &reads, &appends, number).await,
                    4 | 5 => by_batch(&client, &appends, number).await,
                    _ => by_redis(&mut redis, &reads, &appends, number, promised).await,
                }
            };
            let ended = match random_u64() % DIES_ONE_IN {
                0 => timeout(between(0, 100), transaction)
                    .await
                    .unwrap_or(Err(End::Unknown)),
                _ => transaction.await,
            };
            self.answer(number, ended);
            sleep(between(1, pause_ms)).await;
        }
    }

    /// Reads all lists and appends to all, once faults have ended.
    ///
    /// # Panics
    /// When that fails: no lock may outlive its transaction.
    pub async fn last(self, cluster: KvCluster) {
        let (client, all) = (
            cluster.client_within(Duration::from_secs(60)),
            (0..KEYS).collect(),
        );
        let (number, called) = (self.call(&all), now_us());
        let ended = by_closure(&client, &all, &all, number).await;
        assert!(
            ended.is_ok() || !self.is_level_3_since(called),
            "I34: the last transaction has ended as {ended:?}"
        );
        self.answer(number, ended);
    }

    /// How many transactions with appends to several lists were answered.
    pub fn committed(&self) -> usize {
        let counts = |txn: &&Txn| txn.appends.len() > 1 && matches!(txn.end, End::Done(_));
        lock(&self.history).iter().filter(counts).count()
    }

    /// How each transaction has ended.
    pub(super) fn ends(&self) -> Vec<End> {
        lock(&self.history).iter().map(|txn| txn.end).collect()
    }

    fn call(&self, appends: &Keys) -> usize {
        let mut history = lock(&self.history);
        history.push(Txn {
            called: now_us(),
            appends: appends.clone(),
            ..Txn::default()
        });
        history.len() - 1
    }

    fn answer(&self, number: usize, ended: Ended) {
        let txn = &mut lock(&self.history)[number];
        match ended {
            Ok(reads) => (txn.reads, txn.end) = (reads, End::Done(now_us())),
            Err(end) => txn.end = end,
        }
    }

    pub(super) fn judge(&self, cuts: &[Cut]) {
        let mut history = lock(&self.history).clone();
        for cut in cuts {
            let value = |n| {
                cut.keys
                    .get(&key(n))
                    .map(|record| &record.value)
                    .map(Value::bytes)
            };
            history.push(Txn {
                called: cut.at_us,
                end: End::Done(cut.at_us),
                reads: (0..KEYS).map(|n| (n, list(value(n)))).collect(),
                appends: Keys::new(),
            });
        }
        if let Err(why) = serial::check(&history) {
            panic!("I34: transactions are not strictly serializable: {why}");
        }
    }
}

async fn by_closure(client: &Client, reads: &Keys, appends: &Keys, number: usize) -> Ended {
    let transaction = client.transaction(|tx| async move {
        let mut found = BTreeMap::new();
        for n in reads | appends {
            let value = tx.get(&key(n)).await?;
            found.insert(n, list(value.as_ref()));
            if appends.contains(&n) {
                tx.put(
                    &key(n),
                    &[value.unwrap_or_default(), element(number)].concat(),
                );
            }
        }
        Ok(found)
    });
    transaction.await.map_err(end)
}

async fn by_batch(client: &Client, appends: &Keys, number: usize) -> Ended {
    let ops = appends.iter().map(|n| Op::Append {
        key: key(*n),
        value: element(number),
    });
    client
        .batch(ops.collect())
        .await
        .map(|_| BTreeMap::new())
        .map_err(end)
}

/// An MGET; with appends, in a MULTI. `promised`: all groups have had level 3 meanwhile.
async fn by_redis(
    redis: &mut RedisClient,
    reads: &Keys,
    appends: &Keys,
    number: usize,
    promised: impl Fn() -> bool,
) -> Ended {
    let words: Vec<Bytes> = ["MGET".into()]
        .into_iter()
        .chain(reads.iter().copied().map(key))
        .collect();
    let mut commands = vec![command(
        &words.iter().map(|word| &word[..]).collect::<Vec<_>>(),
    )];
    if !appends.is_empty() {
        commands.insert(0, command(&[b"MULTI"]));
        commands.extend(
            appends
                .iter()
                .map(|n| command(&[b"APPEND", &key(*n), &element(number)])),
        );
        commands.push(command(&[b"EXEC"]));
    }
    let values = match redis
        .pipeline(b"", &commands)
        .await
        .pop()
        .expect("an answer")
    {
        Err(Failure::Unknown(_)) => return Err(End::Unknown),
        Err(Failure::Refused(_)) => return Err(End::Refused),
        Ok(Reply::Array(mut replies)) if !appends.is_empty() => replies.remove(0),
        Ok(reply) => reply,
    };
    let read = |reply: Reply| match reply {
        Reply::Bulk(value) => list(Some(&value)),
        Reply::Null => list(None),
        other => panic!("I34: a list is {other:?}"),
    };
    match values {
        Reply::Array(_) if appends.is_empty() && !promised() => Ok(BTreeMap::new()),
        Reply::Error(text) if text.starts_with("CROSSSLOT ") && !promised() => Err(End::Refused),
        Reply::Array(values) => Ok(reads
            .iter()
            .copied()
            .zip(values.into_iter().map(read))
            .collect()),
        Reply::Error(text) if text.contains("its reply is lost") => Ok(BTreeMap::new()),
        other => panic!("I34: a transaction was answered {other:?}"),
    }
}
