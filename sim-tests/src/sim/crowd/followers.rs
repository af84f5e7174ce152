//! The watcher and the subscriber of a round. They record the feeds of its keys and its channel.

use super::chance::one_in;
use super::line::{LOOK, Line};
use super::round::Round;
use super::scene::{Scene, User};
use super::words::{strings, words};
use crate::campaign::crowd::Habit;
use crate::keyspace::{Event, Feed, Key, Token};
use crate::sim::RedisPort;
use crate::sim::conditions::{Groups, Wait, clocks, has_overflowed, was_calm};
use crate::sim::faults::between;
use crate::sim::trace::now_us;
use bytes::Bytes;
use kv_client::{Client, Watch, WatchError, Watched, slot};
use kv_redis::Reply;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};
use world::sync::lock;

/// A round begins without a follower that is not ready in this time.
const READY: Duration = Duration::from_secs(1);

/// A subscription that nobody renews lapses after this much of its group's time (µs).
const LAPSE: u64 = 3_600_000_000;

/// Those that a round has. Each task ends when its feed does.
#[derive(Default)]
pub(super) struct Followers {
    pub(super) watcher: Option<JoinHandle<()>>,
    /// The keys [beside](super::words::Names::beside) those of the round that the watcher has heard
    /// of.
    pub(super) others: Arc<Mutex<BTreeSet<Bytes>>>,
    /// With the machine of its server.
    pub(super) subscriber: Option<(JoinHandle<()>, crate::sim::Key)>,
}

pub(super) async fn start(scene: &Arc<Scene>, client: &Client, round: &Arc<Round>) -> Followers {
    let mut followers = Followers::default();
    let watched = Watched::prefix(round.names.prefix.as_bytes());
    if round.has(Habit::Watchers)
        && round.names.database == 0
        && let Ok(Ok(watch)) = timeout(READY, client.watch(watched.clone())).await
    {
        for key in round.names.keys() {
            round.state().feeds[key] = Some(Feed::default());
        }
        let watcher = Watcher {
            scene: scene.clone(),
            round: round.clone(),
            others: followers.others.clone(),
            versions: BTreeMap::new(),
        };
        followers.watcher = Some(world::sync::spawn(watcher.run(
            client.clone(),
            watched,
            watch,
        )));
    }
    if let Some(channel) = round.names.channel()
        && let Ok(Some(line)) = timeout(READY, subscribe(scene, round, channel)).await
    {
        round.state().feeds[channel] = Some(Feed::default());
        let machine = line.machine;
        let task = world::sync::spawn(listen(round.clone(), channel, line));
        followers.subscriber = Some((task, machine));
    }
    followers
}

impl Round {
    fn hear(&self, key: Key, event: Event) {
        let feeds = &mut self.state().feeds;
        feeds[key].get_or_insert_default().events.push(event);
    }

    /// Whether the subscriber has heard a message.
    pub(super) fn has_heard(&self, channel: Key, token: Token) -> bool {
        let message = Event::Put(Some(vec![token]));
        let feeds = &self.state().feeds;
        feeds[channel]
            .iter()
            .any(|feed| feed.events.contains(&message))
    }
}

struct Watcher {
    scene: Arc<Scene>,
    round: Arc<Round>,
    others: Arc<Mutex<BTreeSet<Bytes>>>,
    versions: BTreeMap<Bytes, u64>,
}

impl Watcher {
    /// Takes events, lags at times, and continues at its cursor.
    async fn run(mut self, client: Client, watched: Watched, mut watch: Watch) {
        let error = loop {
            let stepped = match one_in(40) {
                true => {
                    sleep(between(0, 300)).await;
                    let cursor = watch.cursor().to_string().parse().expect("I40: a cursor");
                    let resumed = client.watch(watched.clone().after(cursor)).await;
                    world::mark!("campaign: a watch continues at its cursor");
                    resumed.map(|resumed| watch = resumed)
                }
                false => match timeout(LOOK, watch.next()).await {
                    Ok(event) => event.map(|event| self.take(event)),
                    Err(_) => Ok(()),
                },
            };
            match stepped {
                Ok(()) | Err(WatchError::Unavailable(_)) => {}
                Err(error) => break error,
            }
        };
        let (names, opened) = (&self.round.names, self.round.opened);
        let keys = Vec::from_iter(names.keys().map(|key| names.name(key)));
        let may_lose = error == WatchError::Compacted && self.scene.may_lose_events(&keys, opened);
        assert!(may_lose, "I40: a watch has ended without a reason: {error}");
    }

    fn take(&mut self, event: kv_client::Event) {
        use kv_client::Event::*;
        let names = &self.round.names;
        let (name, version, value) = match &event {
            Put {
                key,
                version,
                value,
                ..
            } => (key, *version, value.as_ref()),
            Delete { key, version, .. } | Expire { key, version } => (key, *version, None),
            Flush { slots, .. } => {
                let is_hit = |key: &Key| slots.contains(&slot::slot(names.name(*key).as_bytes()));
                let hit = names.keys().filter(is_hit);
                return hit.for_each(|key| self.round.hear(key, Event::Flush));
            }
            _ => panic!("I40: nobody has done this: {event:?}"),
        };
        let before = self.versions.insert(name.clone(), version);
        assert!(
            before <= Some(version),
            "I40: {event:?} follows version {before:?}"
        );
        let Some(key) = names.find(name) else {
            lock(&self.others).insert(name.clone());
            return;
        };
        let heard = match event {
            Put { .. } => Event::Put(value.map(|value| names.tokens(value))),
            Delete { .. } => Event::Delete,
            _ => Event::Expire,
        };
        self.round.hear(key, heard);
    }
}

impl Scene {
    /// Whether a subscription that was sent at some time may get this error. A server that was cut
    /// off from a group for long gives up all its subscribers, the new ones too.
    pub(super) fn may_have_lost(&self, error: &str, called: u64) -> bool {
        error.contains("has dropped messages")
            && (has_overflowed(Groups::ALL, called) || !was_calm(called, now_us()))
    }

    /// Whether a watch of some keys that has begun at a time may end because its events are gone.
    pub(super) fn may_lose_events(&self, keys: &[String], begun: u64) -> bool {
        // A flush gives the watch of a prefix an event in every shard.
        let flushes = self.has(Habit::FlushAll) || self.has(Habit::FlushDatabase);
        let keys = if flushes { &[] } else { keys };
        has_overflowed(self.groups_of(keys, begun), begun) || clocks::gain(begun, now_us()) >= LAPSE
    }
}

async fn subscribe(scene: &Scene, round: &Round, channel: Key) -> Option<Line> {
    let port = if one_in(4) {
        RedisPort::Cluster
    } else {
        RedisPort::Proxy
    };
    let mut line = Line::open(scene, port, User::Reader, 0, scene.any_server()).await?;
    let request = match (round.names.is_sharded, one_in(3)) {
        (true, _) => format!("SSUBSCRIBE {}", round.names.name(channel)),
        (false, true) => format!("PSUBSCRIBE {}*", round.names.prefix),
        (false, false) => format!("SUBSCRIBE {}", round.names.name(channel)),
    };
    let called = now_us();
    match line.ask(scene, &words(&request)).await.ok()? {
        Reply::Array(parts) if parts.last() == Some(&Reply::Integer(1)) => Some(line),
        Reply::Error(text) if scene.may_have_lost(&text, called) => None,
        other => panic!("I40: {request} was answered {other:?}"),
    }
}

async fn listen(round: Arc<Round>, channel: Key, mut line: Line) {
    while let Some(message) = line.reply(Wait::UNBOUNDED, |_| false).await {
        world::mark!("campaign: a subscriber gets a message");
        let text = strings(&message).pop().expect("I40: a message");
        round.hear(channel, Event::Put(Some(round.names.tokens(text))));
    }
    assert!(
        has_overflowed(Groups::ALL, round.opened) || !was_calm(round.opened, now_us()),
        "I40: a subscriber was disconnected without a fault"
    );
}
