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
use super::line::{LOOK, Line, Needs};
use super::round::PREFIX;
use super::scene::{NOTIFIED, Scene, User};
use crate::history::End;
use crate::sim::RedisPort;
use crate::sim::conditions::{Wait, clocks, was_touched};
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
/// A round takes no further step when it has more worlds, or more writes in doubt.
const MOST_WORLDS: usize = 24;
const MOST_DOUBTS: usize = 4;
/// It is given up when its writes in doubt can make more worlds.
const MOST_OUTCOMES: usize = 512;

struct Soloist<'a> {
    scene: &'a Scene,
    client: &'a Client,
    prefix: String,
    port: RedisPort,
    line: Option<Line>,
    style: Style,
    worlds: Worlds,
    listener: Option<Listener>,
    /// All its keys are in the slot of its prefix.
    has_one_slot: bool,
    /// No message may have been overtaken.
    are_messages_ordered: bool,
    /// A unit of this connection was answered so late that its messages may be unsent.
    has_late_messages: bool,
}

pub(super) async fn run(scene: Arc<Scene>, number: u64) {
    let client = scene.native_client();
    let pause_ms = (2 * scene.crowd.busy_ms / ROUNDS / STEPS).min(4 * scene.crowd.pause_ms);
    for round in (0..ROUNDS).take_while(|_| scene.is_busy()) {
        let soloist = Soloist::new(&scene, &client, &format!("{number}.{round}"));
        soloist.round(pause_ms, || scene.is_busy()).await;
    }
}

/// Plays a round without pauses, when the crowd has ended.
pub(super) async fn last_round(scene: &Scene) {
    let client = scene.native_client();
    Soloist::new(scene, &client, "last").round(0, || true).await;
}

impl<'a> Soloist<'a> {
    /// One for the round with this name.
    fn new(scene: &'a Scene, client: &'a Client, name: &str) -> Soloist<'a> {
        let (has_one_slot, port) = pick(&[
            (true, RedisPort::Cluster),
            (true, RedisPort::Proxy),
            (false, RedisPort::Proxy),
            (false, RedisPort::Proxy),
        ]);
        let (open, close) = if has_one_slot { ("{", "}") } else { ("", "") };
        let prefix = format!("{PREFIX}-solo{open}{name}{close}:");
        let notified = Classes::parse(NOTIFIED.as_bytes()).filter(|_| scene.crowd.notifies);
        let most = if scene.doubts.has_usual_sizes {
            400
        } else {
            12
        };
        Soloist {
            scene,
            client,
            style: Style::draw(&prefix, most),
            prefix,
            port,
            line: None,
            worlds: Worlds::new(notified.unwrap_or_default()),
            listener: None,
            has_one_slot,
            are_messages_ordered: true,
            has_late_messages: false,
        }
    }

    /// Takes steps while it `goes_on`, and then judges what its observers have heard.
    async fn round(mut self, pause_ms: u64, goes_on: impl Fn() -> bool) -> Option<()> {
        world::mark!("campaign: a soloist begins a round");
        let (scene, opened) = (self.scene, now_us());
        let watch = self.client.watch(Watched::prefix(self.prefix.as_bytes()));
        let watch = match one_in(3) {
            true => None,
            false => timeout(4 * LOOK, watch).await.ok().and_then(Result::ok),
        };
        if !one_in(3) {
            self.listener = Listener::open(scene, scene.newest_server(), &self.prefix).await;
        }
        for _ in (0..STEPS).take_while(|_| goes_on()) {
            sleep(between(0, pause_ms)).await;
            self.step().await?;
            if self.worlds.all.len() > MOST_WORLDS || self.worlds.doubts() > MOST_DOUBTS {
                break;
            }
        }
        self.fence().await?;
        let keys = self.keys();
        if !keys.is_empty() {
            self.exchange(vec![self.style.audit(keys.clone().into_iter())])
                .await?;
            let names = keys.keys().map(|key| format!(" {}", key.escape_ascii()));
            self.say(&format!("del{}", String::from_iter(names)))
                .await?;
            self.fence().await?;
        }
        // No fence holds back a message, a call of the Rust client, or the write of a lost
        // connection. The observers may hear of those, or not.
        self.worlds.branch();
        world::mark!("campaign: a soloist has its observers judged");
        if let Some(watch) = watch {
            self.judge_watch(watch, opened).await;
        }
        self.judge_messages().await
    }

    /// Writes until no earlier write of its connection can take effect any more.
    async fn fence(&mut self) -> Option<()> {
        let (begun, key) = (now_us(), format!("{}fence", self.prefix));
        while self.worlds.needs_fence() {
            // Else an outage would leave dozens of fences in doubt.
            if self.say(&format!("exists {key}")).await? && self.say(&format!("incr {key}")).await?
            {
                continue;
            }
            let Some(line) = &self.line else { continue };
            let wait = line.wait(self.scene, begun);
            wait.check(|| format!("{key} is not served"));
            self.line.take_if(|_| wait.is_hopeless());
            sleep(LOOK).await;
        }
        Some(())
    }

    /// A key of each shard that its keys are in. None: they may be in any.
    fn shards(&self) -> Vec<String> {
        Vec::from_iter(self.has_one_slot.then(|| self.prefix.clone()))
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
            self.natively().await?;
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

    async fn say(&mut self, line: &str) -> Option<bool> {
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
        self.are_messages_ordered &= !std::mem::take(&mut self.has_late_messages);
        let server = server.unwrap_or_else(|| self.scene.newest_server());
        let mut line = Line::open(self.scene, self.port, User::Admin, 0, server).await?;
        if self.style.protocol == Protocol::V3 {
            line.ask(self.scene, &["HELLO", "3"]).await.ok()?;
        }
        Some(line)
    }

    /// Sends a pipeline, and compares its replies. Returns whether all of it was answered. `None`:
    /// the round has too many worlds to go on.
    async fn exchange(&mut self, units: Vec<Unit>) -> Option<bool> {
        let Some(mut line) = self.connect().await else {
            sleep(Duration::from_millis(50)).await;
            return Some(false);
        };
        // Scripts are stored in a shard of their own, and messages pass through one.
        let stays = !units.iter().any(|it| it.is_script() || it.has_messages());
        line.needs = Needs {
            prefix: stays.then(|| self.prefix.clone()),
            keys: if stays { self.shards() } else { Vec::new() },
        };
        let (scene, mut is_whole) = (self.scene, true);
        let (called, requests) = (now_us(), Vec::from_iter(units.iter().map(Unit::requests)));
        tracing::debug!(self.prefix, server = ?line.server, ?units, "a soloist sends");
        let _ = line.connection.send(&requests.concat()).await;
        for (unit, requests) in units.iter().zip(requests) {
            let reply = line
                .last_of(line.wait(scene, now_us()), requests.len())
                .await;
            // A message has no place in the order of a connection's writes.
            let is_ordered = self.port == RedisPort::Proxy && !unit.has_messages();
            let outcome = line.outcome(self.scene, called, reply);
            self.scene.rounds.asked(outcome.as_ref().err().copied());
            // A reply waits for the messages of its transaction for three quarters of its time.
            let waited = now_us() - called + clocks::gain(called, now_us());
            let is_late = 4 * waited >= 3 * scene.timeout().as_micros() as u64
                || was_touched(line.machine, called);
            self.has_late_messages |= outcome.is_ok() && is_late && unit.has_messages();
            self.are_messages_ordered &= !(outcome == Err(End::Unknown) && unit.has_messages());
            is_whole &= outcome.is_ok();
            self.take(unit, outcome, is_ordered)?;
        }
        self.line = Some(line);
        Some(is_whole)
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
        (self.worlds.outcomes() <= MOST_OUTCOMES).then_some(())
    }

    /// Takes all events of the round. The watch has lagged until now.
    async fn judge_watch(&mut self, mut watch: Watch, opened: u64) {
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
                Ok(Err(WatchError::Compacted))
                    if self.scene.may_lose_events(&self.shards(), opened) =>
                {
                    return;
                }
                other => panic!("I59: {}, and then {other:?}", story()),
            };
            shown.entry(key).or_default().push(event);
        }
    }

    async fn judge_messages(&mut self) -> Option<()> {
        let (mut listener, scene) = (self.listener.take()?, self.scene);
        let wait = listener.listen(scene).await?;
        let is_ordered = self.are_messages_ordered;
        if is_ordered {
            world::mark!("campaign: a soloist judges the order of its messages");
        }
        let sorted = |mut all: Messages| {
            let lists = all
                .iter_mut()
                .filter(|(to, _)| !is_ordered && !to.starts_with(b"__keyspace"));
            lists.for_each(|(_, list)| list.sort());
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
