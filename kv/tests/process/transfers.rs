//! Transfers between accounts on three groups, while leaders and proxies are killed and shards
//! move. Every reader sees the same total, and a watcher's replay equals the store.

#[allow(dead_code, reason = "its `main` expects the default ports")]
#[path = "../../client/examples/transfers.rs"]
mod example;

use crate::cluster::Up;
use crate::http::{Scrape, port};
use crate::machine::{signal, turn, until};
use crate::redis::{Redis, proxy};
use futures_util::future::{join, join_all};
use kv_client::{Client, Event, Watched};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::time::Duration;
use world::clock::timeout;
use world::random::random_u64;
use world::testing::block_on_test;

const PATIENCE: Duration = Duration::from_secs(60);
/// What each account begins with.
const BALANCE: u64 = 1_000_000;

#[derive(Default)]
struct Bank {
    accounts: u64,
    /// Of each kind: Rust clients, and Redis clients.
    tellers: u64,
    opened: AtomicBool,
    closed: AtomicBool,
    /// Redis clients that have not ended.
    connected: AtomicU64,
    /// Transfers of each kind.
    done: [AtomicU64; 2],
}

impl Bank {
    fn keys(&self) -> Vec<String> {
        (0..self.accounts).map(|n| format!("account:{n}")).collect()
    }

    /// Two accounts and an amount, which changes both.
    fn draw(&self) -> [u64; 3] {
        let [from, beyond, amount] =
            [self.accounts, self.accounts - 1, 60].map(|n| random_u64() % n);
        [from, (from + 1 + beyond) % self.accounts, 1 + amount]
    }

    /// Counts a transfer. Returns whether its teller reads all accounts next.
    fn count(&self, kind: usize) -> bool {
        self.done[kind]
            .fetch_add(1, Relaxed)
            .is_multiple_of(self.accounts)
    }

    /// Until the bank closes, or a command fails.
    fn through_proxy(&self, port: u16) -> redis::RedisResult<()> {
        let mut redis = redis::Client::open(("127.0.0.1", port))?.get_connection()?;
        let keys = self.keys();
        while !self.closed.load(Relaxed) {
            let [from, to, amount] = self.draw().map(|n| n as usize);
            redis::pipe()
                .atomic()
                .decr(&keys[from], amount)
                .incr(&keys[to], amount)
                .exec(&mut redis)?;
            if self.count(1) {
                let all: Vec<u64> = redis::cmd("MGET").arg(&keys).query(&mut redis)?;
                assert_eq!(all.iter().sum::<u64>(), BALANCE * self.accounts);
            }
        }
        Ok(())
    }

    async fn teller(&self, client: &Client) {
        while !self.closed.load(Relaxed) || self.connected.load(Relaxed) > 0 {
            let [from, to, amount] = self.draw();
            assert_eq!(example::transfer(client, from, to, amount).await, Ok(true));
            if self.count(0) {
                assert_eq!(
                    example::total(client, self.accounts).await,
                    Ok(BALANCE * self.accounts)
                );
            }
        }
    }

    /// The Rust clients, and the watcher. In the end all accounts are deleted at once.
    async fn natively(&self, client: Client) {
        let mut watch = client
            .watch(Watched::prefix(b"account:"))
            .await
            .expect("a watch");
        self.opened.store(true, Relaxed);
        let keys = &self.keys();
        let number = |digits: &[u8]| {
            String::from_utf8_lossy(digits)
                .parse::<i64>()
                .expect("a balance")
        };
        let stored = async {
            join_all((0..self.tellers).map(|_| self.teller(&client))).await;
            let last = client.transaction(|tx| async move {
                let mut all = BTreeMap::new();
                for key in keys {
                    let value = tx.get(key.as_bytes()).await?.expect("an account");
                    all.insert(key.clone().into(), number(&value));
                    tx.delete(key.as_bytes());
                }
                Ok::<_, kv_client::WriteError>(all)
            });
            last.await.expect("it commits")
        };
        let replayed = async {
            let mut open: BTreeMap<bytes::Bytes, _> = keys
                .iter()
                .map(|key| (key.clone().into(), (BALANCE as i64, 0)))
                .collect();
            let (mut closed, mut sums) = (BTreeMap::new(), BTreeMap::new());
            while !open.is_empty() {
                match timeout(PATIENCE, watch.next())
                    .await
                    .expect("an event")
                    .expect("no gap")
                {
                    Event::Put {
                        key,
                        value: Some(value),
                        version,
                        transaction,
                    } => {
                        let before = open
                            .insert(key, (number(&value), version))
                            .expect("an account");
                        // Transfers that share a commit share a version.
                        assert!(
                            version >= before.1 && number(&value) != before.0,
                            "an event comes twice"
                        );
                        *sums.entry(transaction).or_insert(0) += number(&value) - before.0;
                    }
                    Event::Delete { key, .. } => {
                        closed.extend(open.remove(&key).map(|last| (key, last.0)))
                    }
                    other => panic!("{other:?}"),
                }
            }
            assert!(
                sums.values().all(|sum| *sum == 0),
                "half a transfer is missing"
            );
            closed
        };
        let (stored, replayed) = join(stored, replayed).await;
        assert_eq!(stored, replayed);
    }

    /// Each round has a move and kills a leader; each second one kills the proxy too.
    fn faults(&self, up: &Up, rounds: u64) {
        for round in 0..rounds {
            let (shard, group) = ((3 * round % 10) as usize, 1 + round % 3);
            let owner = up.status()["config"]["shards"][shard]
                .as_u64()
                .expect("an owner");
            up.kvctl(&["move", &shard.to_string(), &(1 + owner % 3).to_string()])
                .ok();
            let proxy = (round % 2 == 1).then(|| "kv-1-1".to_owned());
            for name in [up.leader(group)].into_iter().chain(proxy) {
                let pid = up.pids()[&name];
                signal("KILL", &[pid]);
                until("it runs again", PATIENCE, || {
                    up.pids().get(&name).filter(|new| **new != pid).map(drop)
                });
                up.settled();
                for done in &self.done {
                    let goal = done.load(Relaxed) + 3 * self.accounts;
                    until("transfers go on", PATIENCE, || {
                        (done.load(Relaxed) >= goal).then_some(())
                    });
                }
            }
        }
    }
}

fn run(replicas: u16, clients: u64, accounts: u64, rounds: u64) {
    let _turn = turn();
    let up = Up::start(3, replicas, 1);
    up.settled();
    let (tellers, proxy) = (clients / 2, proxy(&up, 1, 1));
    let bank = Arc::new(Bank {
        accounts,
        tellers,
        connected: tellers.into(),
        ..Bank::default()
    });
    let opening = bank.keys().iter().fold("mset".to_owned(), |all, key| {
        format!("{all} {key} {BALANCE}")
    });
    assert_eq!(
        Redis::connect(proxy).pipeline(&[&opening, "dbsize"])[0],
        "OK"
    );
    let (native, builder) = (
        bank.clone(),
        Client::builder(up.ctrlers.split(',')).timeout(PATIENCE),
    );
    let through_proxy = || {
        while bank.through_proxy(proxy).is_err() && !bank.closed.load(Relaxed) {
            std::thread::sleep(Duration::from_millis(50));
        }
    };
    std::thread::scope(|scope| {
        scope.spawn(|| {
            block_on_test(async move { native.natively(builder.build().expect("a client")).await })
        });
        until("the watch begins", PATIENCE, || {
            bank.opened.load(Relaxed).then_some(())
        });
        let redis: Vec<_> = (0..tellers).map(|_| scope.spawn(through_proxy)).collect();
        let mut ended = scope.spawn(|| bank.faults(&up, rounds)).join();
        bank.closed.store(true, Relaxed);
        for teller in redis {
            ended = ended.and(teller.join());
            bank.connected.fetch_sub(1, Relaxed);
        }
        ended.expect("no thread panics");
    });
    println!(
        "transfers of Rust clients and of Redis clients: {:?}",
        bank.done
    );
    for name in ["kv-1-1", "kv-2-1", "kv-3-1"] {
        until("no record and no lock is left", PATIENCE, || {
            let scrape = Scrape::of(port(&up, name));
            let left = scrape.find("holdfast_transactions", "")?
                + scrape.find("holdfast_locked_keys", "")?;
            (left == 0.0).then_some(())
        });
    }
}

/// With `TRANSFERS=long` it takes minutes: 64 clients, 100 accounts, 30 kills and 20 moves.
#[test]
fn they_keep_their_total_and_a_watcher_sees_each() {
    match std::env::var("TRANSFERS").as_deref() {
        Ok("long") => run(3, 64, 100, 20),
        _ => run(1, 6, 10, 3),
    }
}
