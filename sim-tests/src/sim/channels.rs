//! Publishers and subscribers on both Redis ports. While its connection lasts, a subscriber gets
//! the messages of each channel once, in their order and without a gap (I36).

use super::faults::between;
use super::redis::{Connection, Failure, command};
use super::trace::now_us;
use super::{KvCluster, RedisPort};
use crate::delivery::{self, Heard, Sent};
use crate::serial::End;
use kv_redis::Reply;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};
use world::random::random_u64;
use world::sync::lock;

const CHANNELS: [&[u8]; 3] = [b"news a", b"news b", b"news c"];
const PORTS: [RedisPort; 2] = [RedisPort::Cluster, RedisPort::Proxy];
/// A subscriber that hears nothing for this long tries another server.
const SILENCE: Duration = Duration::from_secs(8);

/// What was published and heard. Cheap to clone.
#[derive(Clone, Default)]
pub struct Channels {
    sent: Arc<Mutex<Vec<Sent>>>,
    heard: Arc<Mutex<Vec<Heard>>>,
}

impl Channels {
    /// Starts a publisher and a subscriber for each port, until `stop`.
    pub fn start(&self, cluster: &KvCluster, stop: &Arc<AtomicBool>) -> Vec<JoinHandle<()>> {
        let both = |port| {
            let node = cluster.nodes.client_node();
            [
                node.spawn(self.clone().publish(cluster.clone(), port, stop.clone())),
                node.spawn(self.clone().subscribe(cluster.clone(), port, stop.clone())),
            ]
        };
        PORTS.into_iter().flat_map(both).collect()
    }

    /// Alone, in a transaction with a key, or in one that must fail.
    async fn publish(self, cluster: KvCluster, port: RedisPort, stop: Arc<AtomicBool>) {
        let mut redis = cluster.redis(port);
        while !stop.load(Relaxed) {
            let (channel, way) = (random_u64() as usize % CHANNELS.len(), random_u64() % 5);
            let number = {
                let mut sent = lock(&self.sent);
                sent.push(Sent {
                    channel,
                    called: now_us(),
                    end: End::Unknown,
                    is_alone: way > 1,
                });
                sent.len() - 1
            };
            let publish = command(&[b"PUBLISH", CHANNELS[channel], number.to_string().as_bytes()]);
            let [watch, add] = [&b"WATCH"[..], b"INCR"].map(|verb| command(&[verb, b"editions"]));
            let [multi, exec] = [&b"MULTI"[..], b"EXEC"].map(|verb| command(&[verb]));
            let commands = match way {
                0 => vec![multi, publish, add, exec],
                1 => vec![watch, add, multi, publish, exec],
                _ => vec![publish],
            };
            let end = match redis
                .pipeline(b"", &commands)
                .await
                .pop()
                .expect("an answer")
            {
                Ok(Reply::Integer(_) | Reply::Array(_)) => End::Done(now_us()),
                Err(Failure::Unknown(_)) => End::Unknown,
                Ok(_) | Err(Failure::Refused(_)) => End::Refused,
            };
            lock(&self.sent)[number].end = end;
            sleep(between(1, 400)).await;
        }
    }

    async fn subscribe(self, cluster: KvCluster, port: RedisPort, stop: Arc<AtomicBool>) {
        while !stop.load(Relaxed) {
            if let Some(connection) = cluster.redis(port).take(b"").await {
                let heard = listen(connection, &stop).await;
                lock(&self.heard).extend(heard);
            }
            sleep(between(10, 300)).await;
        }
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

/// `None`: the subscription was not confirmed.
async fn listen(mut connection: Connection, stop: &AtomicBool) -> Option<Heard> {
    let request = match CHANNELS.get(random_u64() as usize % (2 * CHANNELS.len())) {
        Some(channel) => command(&[b"SUBSCRIBE", channel]),
        None => command(&[b"PSUBSCRIBE", b"news *"]),
    };
    let called = now_us();
    let Ok(Reply::Array(first)) = connection.exchange(&[request], SILENCE).await.remove(0) else {
        return None;
    };
    assert_eq!(
        first.last(),
        Some(&Reply::Integer(1)),
        "I36: a message before the confirmation"
    );
    let mut heard = Heard {
        called,
        confirmed: now_us(),
        messages: Vec::new(),
    };
    while !stop.load(Relaxed)
        && !random_u64().is_multiple_of(60)
        && let Ok(Ok(Reply::Array(mut words))) = timeout(SILENCE, connection.reply()).await
    {
        let Some(Reply::Bulk(digits)) = words.pop() else {
            panic!("I36: not a message: {words:?}");
        };
        world::mark!("campaign: a subscriber gets a message");
        heard.messages.push(
            String::from_utf8_lossy(&digits)
                .parse()
                .expect("I36: a number"),
        );
    }
    Some(heard)
}
