//! Soloists: clients with keys of their own, which draw from the whole command table.
//!
//! Nobody else writes those keys, so each reply is compared at once with that of a
//! [`Memory`](kv_redis::memory::Memory), whatever its wrapping, its route and the faults are (I58).
//! A watch, a subscriber, a cache and a `WATCH` must hear of each change there, and of no other
//! (I59).

mod author;
mod listener;
mod model;
mod native;
mod unit;

use super::chance::{one_in, pick};
use super::line::{LOOK, Line};
use super::round::PREFIX;
use super::scene::{NOTIFIED, Scene, User};
use crate::history::End;
use crate::sim::RedisPort;
use crate::sim::conditions::{Wait, has_overflowed, was_any_touched, was_calm};
use crate::sim::faults::between;
use crate::sim::trace::now_us;
use author::Style;
use bytes::Bytes;
use kv_client::{Client, Watch, WatchError, Watched};
use kv_redis::channels::Classes;
use kv_redis::{Keyspace, Kind, Protocol, Reply, database};
use listener::Listener;
use model::{Event, Messages, World, Worlds};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{sleep, timeout};
use unit::{Command, Unit, Wrapping};

/// The rounds of a soloist, and the pipelines of each.
const ROUNDS: u64 = 4;
const STEPS: u64 = 16;
/// A round is given up when it has more worlds, or more writes in doubt.
const MOST_WORLDS: usize = 24;
const MOST_DOUBTS: usize = 4;

struct Soloist<'a> {
    scene: &'a Scene,
    client: &'a Client,
    prefix: String,
    port: RedisPort,
    line: Option<Line>,
    style: Style,
    worlds: Worlds,
    listener: Option<Listener>,
}

pub(super) async fn run(scene: Arc<Scene>, number: u64) {
    let client = scene.native_client();
    for round in (0..ROUNDS).take_while(|_| scene.is_busy()) {
        // In one slot, or anywhere.
        let (tag, port) = pick(&[
            (true, RedisPort::Cluster),
            (true, RedisPort::Proxy),
            (false, RedisPort::Proxy),
            (false, RedisPort::Proxy),
        ]);
        let (open, close) = if tag { ("{", "}") } else { ("", "") };
        let prefix = format!("{PREFIX}-solo{open}{number}.{round}{close}:");
        let notified = Classes::parse(NOTIFIED.as_bytes()).filter(|_| scene.crowd.notifies);
        let soloist = Soloist {
            scene: &scene,
            client: &client,
            style: Style::draw(
                &prefix,
                if scene.doubts.has_usual_sizes {
                    400
                } else {
                    12
                },
            ),
            prefix,
            port,
            line: None,
            worlds: Worlds::new(notified.unwrap_or_default()),
            listener: None,
        };
        soloist.round().await;
    }
}

impl Soloist<'_> {
    async fn round(mut self) -> Option<()> {
        let (scene, opened) = (self.scene, now_us());
        let watch = self.client.watch(Watched::prefix(self.prefix.as_bytes()));
        let watch = match one_in(3) {
            true => None,
            false => timeout(4 * LOOK, watch).await.ok().and_then(Result::ok),
        };
        if !one_in(3) {
            self.listener = Listener::open(scene, scene.newest_server(), &self.prefix).await;
        }
        let pause_ms = (2 * scene.crowd.busy_ms / ROUNDS / STEPS).min(4 * scene.crowd.pause_ms);
        for _ in (0..STEPS).take_while(|_| scene.is_busy()) {
            sleep(between(0, pause_ms)).await;
            self.step().await?;
        }
        let keys = self.keys();
        if !keys.is_empty() {
            self.exchange(vec![self.style.audit(keys.clone().into_iter())])
                .await?;
            let names = keys.keys().map(|key| format!(" {}", key.escape_ascii()));
            self.say(&format!("del{}", String::from_iter(names)))
                .await?;
        }
        (self.worlds.doubts() == 0).then_some(())?;
        if let Some(watch) = watch {
            self.judge_watch(watch).await;
        }
        self.judge_messages(opened).await
    }

    /// The keys of database 0 in any world.
    fn keys(&mut self) -> BTreeMap<Bytes, Kind> {
        let mut all = BTreeMap::new();
        for World { memory, .. } in &mut self.worlds.all {
            for key in memory
                .keys()
                .into_iter()
                .filter(|key| database::of(key) == 0)
            {
                all.extend(
                    memory
                        .stat(&key)
                        .ok()
                        .flatten()
                        .map(|stat| (key, stat.kind)),
                );
            }
        }
        all
    }

    /// `None`: the round has too many worlds to go on.
    async fn step(&mut self) -> Option<()> {
        let is_sure = self.worlds.doubts() == 0;
        let mut probing = self.listener.take_if(|_| is_sure && one_in(2));
        if let Some(listener) = &mut probing {
            let keys = (0..pick(&[1, 1, 3]))
                .map(|_| pick(&self.style.keys))
                .collect();
            for world in &mut self.worlds.all {
                (world.changed, world.stale) = Default::default();
            }
            if listener.probe(self.scene, keys).await.is_none() {
                probing = None;
            }
        }
        if is_sure && one_in(6) {
            self.natively().await;
        } else {
            let pipeline = self.style.pipeline();
            self.exchange(pipeline).await?;
        }
        if self.worlds.doubts() > 0 && one_in(2) {
            self.say(&format!("incr {}fence", self.prefix)).await?;
        }
        if let Some(mut listener) = probing {
            let judged = listener.judge(self.scene, &mut self.worlds).await;
            self.listener = judged.map(|()| listener);
        }
        Some(())
    }

    async fn say(&mut self, line: &str) -> Option<()> {
        let unit = self.style.unit(Wrapping::Plain, vec![Command::of(line)]);
        self.exchange(vec![unit]).await
    }

    /// Its connection, or a new one if that is lost or was redirected.
    async fn connect(&mut self) -> Option<Line> {
        let server = match self.line.take() {
            Some(line) if line.is_open() && line.moved_to().is_none() => return Some(line),
            line => line.and_then(|line| line.moved_to()),
        };
        self.worlds.forget_order();
        let server = server.unwrap_or_else(|| self.scene.newest_server());
        let mut line = Line::open(self.scene, (self.port, User::Admin, 0), server).await?;
        if self.style.protocol == Protocol::V3 {
            line.ask(self.scene, &["HELLO", "3"]).await.ok()?;
        }
        Some(line)
    }

    /// Sends a pipeline, and compares its replies. `None`: the round has too many worlds to go on.
    async fn exchange(&mut self, units: Vec<Unit>) -> Option<()> {
        let Some(mut line) = self.connect().await else {
            sleep(Duration::from_millis(50)).await;
            return Some(());
        };
        let (called, requests) = (now_us(), Vec::from_iter(units.iter().map(Unit::requests)));
        tracing::debug!(self.prefix, server = ?line.server, ?units, "a soloist sends");
        let _ = line.connection.send(&requests.concat()).await;
        for (unit, requests) in units.iter().zip(requests) {
            let reply = line
                .last_of(self.scene.wait_for_reply(line.machine), requests.len())
                .await;
            // A message has no place in the order of a connection's writes.
            let is_ordered =
                self.port == RedisPort::Proxy && !unit.commands.iter().any(Command::is_message);
            let outcome = line.outcome(self.scene, called, reply);
            self.scene.rounds.asked(outcome.as_ref().err().copied());
            self.take(unit, outcome, is_ordered)?;
        }
        self.line = Some(line);
        Some(())
    }

    fn take(&mut self, unit: &Unit, outcome: Result<Reply, End>, is_ordered: bool) -> Option<()> {
        let unix = std::time::UNIX_EPOCH.elapsed().expect("after 1970");
        self.worlds
            .set_time(now_us() / 1000, unix.as_millis() as u64);
        match outcome {
            Ok(reply) => {
                let verdict = self.worlds.answer(unit, &reply);
                verdict.unwrap_or_else(|why| panic!("I58: {why:.2000}"));
            }
            Err(End::Unknown) => {
                world::mark!("campaign: a soloist is in doubt");
                self.worlds.doubt(unit, is_ordered);
            }
            Err(_) => {}
        }
        (self.worlds.all.len() <= MOST_WORLDS && self.worlds.doubts() <= MOST_DOUBTS).then_some(())
    }

    /// Takes all events of the round. The watch has lagged until now.
    async fn judge_watch(&mut self, mut watch: Watch) {
        let (wait, mut shown) = (Wait::new(None), BTreeMap::<Bytes, Vec<Event>>::new());
        loop {
            let due = self.worlds.all[0].events();
            let story = || format!("a watch has shown {shown:?} of {due}");
            self.worlds
                .all
                .retain(|world| world.is_shown(&shown).is_some());
            assert!(!self.worlds.all.is_empty(), "I59: {}", story());
            if (self.worlds.all.iter()).any(|world| world.is_shown(&shown) == Some(true)) {
                return world::mark!("campaign: a soloist's watch has shown all");
            }
            let (key, event) = match timeout(LOOK, watch.next()).await {
                Ok(Ok(kv_client::Event::Put { key, value, .. })) => (key, Some(value)),
                Ok(Ok(kv_client::Event::Delete { key, .. })) => (key, None),
                Err(_) | Ok(Err(WatchError::Unavailable(_))) => {
                    wait.check(|| story() + " (I59)");
                    continue;
                }
                Ok(Err(WatchError::Compacted)) if self.scene.may_lose_events() => return,
                other => panic!("I59: {}, and then {other:?}", story()),
            };
            shown.entry(key).or_default().push(event);
        }
    }

    async fn judge_messages(&mut self, opened: u64) -> Option<()> {
        let (mut listener, scene) = (self.listener.take()?, self.scene);
        let wait = listener.listen(scene).await?;
        // A transaction does not wait for long for the group of its messages.
        let is_ordered = was_calm(opened, now_us()) && !was_any_touched(opened..now_us());
        let sorted = |mut all: Messages| {
            all.values_mut()
                .filter(|_| !is_ordered)
                .for_each(|list| list.sort());
            all
        };
        let due = Vec::from_iter(
            self.worlds
                .all
                .iter()
                .map(|world| sorted(world.messages.clone())),
        );
        let count = |all: &Messages| all.values().map(Vec::len).sum::<usize>();
        while !due.contains(&sorted(listener.messages.clone())) {
            let differing = |all: &Messages, other: &Messages| {
                let own = all.iter().filter(|(to, list)| other.get(*to) != Some(list));
                format!("{:?}", Vec::from_iter(own.map(|(_, list)| list)))
            };
            let story = format!(
                "a subscriber has got {} of {}",
                differing(&listener.messages, &due[0]),
                differing(&due[0], &listener.messages)
            );
            let may_follow = due.iter().any(|all| count(all) > count(&listener.messages));
            assert!(may_follow, "I59: {story}");
            (!has_overflowed()).then_some(())?;
            wait.check(|| story + " (I59)");
            sleep(between(5, 100)).await;
            listener.listen(scene).await?;
        }
        let is_changed = |key: &&Bytes| self.worlds.all.iter().any(|it| it.names.contains(*key));
        let needless = listener.invalidated.iter().find(|key| !is_changed(key));
        assert!(
            needless.is_none() || listener.late_echo.was_hit(),
            "I59: {needless:?} is invalidated, and has never changed"
        );
        world::mark!("campaign: a soloist's subscriber has heard all");
        Some(())
    }
}
