//! Publishers and subscribers on both Redis ports. While its connection lasts, a subscriber gets
//! the messages of each channel once, in their order and without a gap (I36). It also publishes
//! itself, through its own server, and must hear that (I41): before its subscription is confirmed,
//! and before it ends.

use super::collections::line;
use super::conditions::Wait;
use super::faults::between;
use super::redis::{Connection, Failure, command};
use super::trace::now_us;
use super::{Key, KvCluster, RedisPort};
use crate::delivery::{self, Heard, Sent};
use crate::serial::End;
use crate::sim::nodes::Launch;
use bytes::Bytes;
use kv_redis::Reply;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};
use world::random::random_u64;
use world::sync::lock;

/// The last one has keyspace notifications. Their keys share a shard, and so an order.
const CHANNELS: [&[u8]; 4] = [b"news a", b"news b", b"news c", b"__keyevent@3__:set"];
const NOTIFIED: usize = 3;
/// The database of those keys.
pub const DATABASE: u8 = 3;
const PORTS: [RedisPort; 2] = [RedisPort::Cluster, RedisPort::Proxy];
/// Limit for the reply to a subscriber's own message.
const SILENCE: Duration = Duration::from_secs(8);

/// What was published and heard. Cheap to clone.
#[derive(Clone, Default)]
pub struct Channels {
    sent: Arc<Mutex<Vec<Sent>>>,
    heard: Arc<Mutex<Vec<Heard>>>,
    notifies: Arc<AtomicBool>,
}

impl Channels {
    /// Starts a publisher and two subscribers for each port, until `stop`. Two stay at one server.
    pub fn start(&self, cluster: &KvCluster, stop: &Arc<AtomicBool>) -> Vec<JoinHandle<()>> {
        let shared = any_server(cluster);
        let both = |port| {
            let node = cluster.nodes.client_node();
            let subscribe = |server| {
                node.launch(
                    self.clone()
                        .subscribe(cluster.clone(), (port, server), stop.clone()),
                )
            };
            [
                node.launch(self.clone().publish(cluster.clone(), port, stop.clone())),
                subscribe(Some(shared)),
                subscribe(None),
            ]
        };
        PORTS.into_iter().flat_map(both).collect()
    }

    /// Turns keyspace notifications on, in a cluster whose groups all stay at level 3 or above. It
    /// must be on a machine.
    pub async fn notify(self, cluster: KvCluster) {
        let set = command(&[b"CONFIG", b"SET", b"notify-keyspace-events", b"KEA"]);
        let answer = cluster.redis(RedisPort::Proxy).ask(b"", &[set]).await;
        self.notifies.store(answer == Ok(Reply::ok()), Relaxed);
    }

    fn any_channel(&self) -> usize {
        random_u64() as usize % (NOTIFIED + usize::from(self.notifies.load(Relaxed)))
    }

    /// Alone, in a transaction with a key, or in one that must fail.
    async fn publish(self, cluster: KvCluster, port: RedisPort, stop: Arc<AtomicBool>) {
        let mut redis = cluster.redis(port);
        while !stop.load(Relaxed) {
            let (channel, way) = (self.any_channel(), random_u64() % 5);
            if channel == NOTIFIED && port == RedisPort::Cluster {
                continue;
            }
            let number = self.call(channel, way > 1);
            let [select, publish] = message(channel, number);
            let [watch, add] = [&b"WATCH"[..], b"INCR"].map(|verb| command(&[verb, b"editions"]));
            let [multi, exec] = [&b"MULTI"[..], b"EXEC"].map(|verb| command(&[verb]));
            let commands = match way {
                0 => vec![multi, publish, add, exec],
                1 => vec![watch, add, multi, publish, exec],
                _ => vec![publish],
            };
            let answer = redis
                .pipeline(b"", &[vec![select], commands].concat())
                .await
                .pop();
            lock(&self.sent)[number].end = end(answer.expect("an answer"));
            sleep(between(1, 400)).await;
        }
    }

    /// Notes that a message is published now, and returns its number.
    fn call(&self, channel: usize, is_alone: bool) -> usize {
        let mut sent = lock(&self.sent);
        sent.push(Sent {
            channel,
            called: now_us(),
            end: End::Unknown,
            is_alone,
            is_ordered: is_alone || channel != NOTIFIED,
        });
        sent.len() - 1
    }

    /// Subscribes and unsubscribes on one connection, as long as that lasts.
    async fn subscribe(
        self,
        cluster: KvCluster,
        (port, server): (RedisPort, Option<(u64, u64)>),
        stop: Arc<AtomicBool>,
    ) {
        while !stop.load(Relaxed) {
            let (group, node) = server.unwrap_or_else(|| any_server(&cluster));
            let connect = async || cluster.redis_of(port, &[(group, node)]).take(b"").await;
            if let Some((listening, publishing)) = connect().await.zip(connect().await) {
                let mut subscriber = Subscriber {
                    channels: self.clone(),
                    server: cluster.key(group, node),
                    listening,
                    publishing,
                };
                while !stop.load(Relaxed) && subscriber.session().await.is_some() {}
            }
            sleep(between(10, 300)).await;
        }
    }

    /// How each message has ended.
    pub(super) fn ends(&self) -> Vec<End> {
        lock(&self.sent).iter().map(|sent| sent.end).collect()
    }

    /// How many messages have arrived.
    pub fn delivered(&self) -> usize {
        lock(&self.heard)
            .iter()
            .map(|heard| heard.messages.len())
            .sum()
    }

    pub(super) fn judge(&self) {
        for heard in lock(&self.heard).iter() {
            if let Err(why) = delivery::check(&lock(&self.sent), heard) {
                panic!("I36: {why}");
            }
        }
    }
}

/// The commands that choose a database, and that send a message.
fn message(channel: usize, number: usize) -> [Bytes; 2] {
    match channel {
        NOTIFIED => [
            format!("SELECT {DATABASE}"),
            format!("SET {{notes}}{number} 1 PX 500"),
        ]
        .map(|words| line(&words)),
        _ => [
            line("SELECT 0"),
            command(&[b"PUBLISH", CHANNELS[channel], number.to_string().as_bytes()]),
        ],
    }
}

fn any_server(cluster: &KvCluster) -> (u64, u64) {
    let group = 1 + random_u64() % cluster.groups();
    let members = cluster.members(group);
    (group, members[random_u64() as usize % members.len()])
}

/// Two connections to one server.
struct Subscriber {
    channels: Channels,
    server: Key,
    listening: Connection,
    publishing: Connection,
}

impl Subscriber {
    /// One subscription. `None`: a connection is not used further.
    async fn session(&mut self) -> Option<()> {
        let channel = self.channels.any_channel();
        let (request, end): ([&[u8]; 2], &[u8]) = match random_u64() % 3 {
            0 if channel != NOTIFIED => ([b"PSUBSCRIBE", b"news *"], b"PUNSUBSCRIBE"),
            _ => ([b"SUBSCRIBE", CHANNELS[channel]], b"UNSUBSCRIBE"),
        };
        let called = now_us();
        // With the reply to the PING, the server has read what was sent along.
        self.listening
            .send(&[command(&[b"PING"]), command(&request)])
            .await
            .ok()?;
        let pong = self.next(Wait::new(Some(self.server))).await?;
        assert_eq!(
            pong,
            Reply::Simple("PONG".into()),
            "I36: a message without a subscription"
        );
        let early = match channel != NOTIFIED && random_u64().is_multiple_of(2) {
            true => self.publish(channel).await,
            false => None,
        };
        let Reply::Array(first) = self.next(Wait::new(Some(self.server))).await? else {
            return None;
        };
        assert_eq!(
            first.last(),
            Some(&Reply::Integer(1)),
            "I36: a message before the confirmation"
        );
        let place = {
            let mut all = lock(&self.channels.heard);
            all.push(Heard {
                called,
                confirmed: now_us(),
                messages: Vec::new(),
            });
            all.len() - 1
        };
        self.hear(place, early).await?;
        sleep(between(0, 1500)).await;
        let last = self.publish(channel).await;
        self.hear(place, last).await?;
        (!random_u64().is_multiple_of(4)).then_some(())?;
        self.listening.send(&[command(&[end])]).await.ok()?;
        let wait = Wait::new(Some(self.server));
        while self.take(place, wait).await?.is_some() {}
        Some(())
    }

    /// The number of a message that was published, if that was confirmed.
    async fn publish(&mut self, channel: usize) -> Option<usize> {
        self.publishing.is_open().then_some(())?;
        let number = self.channels.call(channel, true);
        let [select, publish] = message(channel, number);
        let end = end(self
            .publishing
            .exchange(&[select, publish], SILENCE)
            .await
            .remove(1));
        lock(&self.channels.sent)[number].end = end;
        matches!(end, End::Done(_)).then_some(number)
    }

    /// Takes messages until this one.
    async fn hear(&mut self, place: usize, number: Option<usize>) -> Option<()> {
        let wait = Wait::new(Some(self.server));
        while number.is_some() && self.take(place, wait).await? != number {}
        Some(())
    }

    /// Takes a message and returns its number, or within `Some` the end of the subscription.
    async fn take(&mut self, place: usize, wait: Wait) -> Option<Option<usize>> {
        let Reply::Array(mut words) = self.next(wait).await? else {
            return None;
        };
        let Some(Reply::Bulk(digits)) = words.pop() else {
            return Some(None);
        };
        world::mark!("campaign: a subscriber gets a message");
        let number = String::from_utf8_lossy(&digits)
            .trim_start_matches("{notes}")
            .parse()
            .expect("I36: a number");
        lock(&self.channels.heard)[place].messages.push(number);
        Some(Some(number))
    }

    async fn next(&mut self, wait: Wait) -> Option<Reply> {
        while !wait.is_hopeless() {
            match timeout(Duration::from_millis(500), self.listening.reply()).await {
                Ok(reply) => return reply.ok(),
                Err(_) => wait.check(|| "a subscriber misses a reply, or its own message".into()),
            }
        }
        None
    }
}

fn end(answer: Result<Reply, Failure>) -> End {
    match answer {
        Ok(Reply::Integer(_) | Reply::Array(_) | Reply::Simple(_)) => End::Done(now_us()),
        Err(Failure::Unknown(_)) => End::Unknown,
        Ok(_) | Err(Failure::Refused(_)) => End::Refused,
    }
}
