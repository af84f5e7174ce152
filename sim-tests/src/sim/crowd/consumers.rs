//! A stream, and the blocked consumers of its group. Each entry goes to one of them, once, and is
//! pending under its name. A reader that waits at the stream's end gets the first (I44).

use super::chance::pick;
use super::line::{Line, encoded};
use super::scene::{ASIDE, Scene, User};
use super::words::{strings, words};
use crate::history::End;
use crate::sim::RedisPort;
use crate::sim::conditions::{Wait, was_calm, was_touched};
use crate::sim::faults::between;
use crate::sim::trace::now_us;
use bytes::Bytes;
use kv_redis::Reply;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::time::sleep;
use world::random::random_u64;
use world::sync::lock;

/// Time between two looks at what is pending.
const AGAIN: Duration = Duration::from_millis(100);

struct Stream {
    scene: Arc<Scene>,
    name: String,
    /// The consumer that has got each entry.
    owners: Mutex<BTreeMap<Bytes, Bytes>>,
    /// Those that have lost their connection, and perhaps a reply.
    in_doubt: Mutex<BTreeSet<Bytes>>,
}

pub(super) async fn run(scene: Arc<Scene>) {
    while scene.is_busy() {
        let stream = Arc::new(Stream {
            scene: scene.clone(),
            name: format!("stream{}", random_u64()),
            owners: Mutex::default(),
            in_doubt: Mutex::default(),
        });
        if stream.ask("XGROUP CREATE # g 0 MKSTREAM").await.is_ok() {
            let consume = |_| world::sync::spawn(stream.clone().consume());
            let consumers = Vec::from_iter((0..pick(&[1, 2, 3])).map(consume));
            stream.produce().await;
            for consumer in consumers {
                consumer.abort();
                let _ = consumer.await;
            }
        }
        let _ = stream.ask("DEL #").await;
        sleep(between(10, 100)).await;
    }
}

/// The ids in a reply.
fn ids(reply: &Reply) -> Vec<Bytes> {
    let all = strings(reply).into_iter();
    all.filter(|word| word.contains(&b'-')).cloned().collect()
}

/// The consumer of each entry that `XPENDING` lists. `None`: one was delivered more than once, or
/// the group does not know that it has gone to its `owner`.
fn pending(entries: &[Reply], owners: &BTreeMap<Bytes, Bytes>) -> Option<BTreeMap<Bytes, Bytes>> {
    let entry = |entry: &Reply| match (entry, &strings(entry)[..]) {
        (Reply::Array(parts), &[id, owner]) if parts.last() == Some(&Reply::Integer(1)) => {
            Some((id.clone(), owner.clone()))
        }
        _ => None,
    };
    let pending: BTreeMap<Bytes, Bytes> = entries.iter().map(entry).collect::<Option<_>>()?;
    let agree = owners
        .iter()
        .all(|(id, owner)| pending.get(id) == Some(owner));
    agree.then_some(pending)
}

impl Stream {
    async fn ask(&self, line: &str) -> Result<Reply, End> {
        match self
            .scene
            .ask(ASIDE[0], &words(&line.replace('#', &self.name)))
            .await?
        {
            Reply::Error(text) => panic!("I44: {line} was answered {text}"),
            reply => Ok(reply),
        }
    }

    async fn line(&self) -> Option<Line> {
        Line::open(
            &self.scene,
            RedisPort::Proxy,
            User::Admin,
            ASIDE[0],
            self.scene.well_server(),
        )
        .await
    }

    /// Each connection is a consumer of its own.
    async fn consume(self: Arc<Self>) {
        loop {
            let name = format!("c{}", random_u64());
            let mut open = self.line().await;
            while let Some(line) = &mut open {
                let (count, ms, stream) = (pick(&[1, 3]), pick(&[0, 0, 200]), &self.name);
                let read = format!(
                    "XREADGROUP GROUP g {name} COUNT {count} BLOCK {ms} STREAMS {stream} >"
                );
                let (called, wait) = (now_us(), Wait::new(Some(line.machine)));
                let _ = line.connection.send(&[encoded(&words(&read))]).await;
                // Whoever adds an entry judges this wait.
                let reply = line.reply(Wait::UNBOUNDED, |_| wait.is_hopeless()).await;
                match (line.outcome(&self.scene, called, reply.clone()), reply) {
                    (Ok(Reply::Error(text)), _) => panic!("I44: {read} was answered {text}"),
                    (Ok(reply), _) => {
                        for id in ids(&reply) {
                            let other = lock(&self.owners).insert(id.clone(), name.clone().into());
                            assert!(other.is_none(), "I44: {id:?} of {stream} comes twice");
                        }
                    }
                    (Err(End::Unknown), told) => {
                        let is_told = told.is_some() && !was_touched(line.machine, called);
                        assert!(!is_told, "I38: {read} is told {told:?}");
                        lock(&self.in_doubt).insert(name.clone().into());
                        open = None;
                    }
                    (Err(_), _) => open = None,
                }
            }
            sleep(AGAIN).await;
        }
    }

    /// Adds some entries, and waits until each has reached its consumer.
    async fn produce(&self) {
        let (called, mut reader) = (now_us(), self.line().await);
        if let Some(line) = &mut reader {
            let read = format!("XREAD COUNT 1 BLOCK 0 STREAMS {} $", self.name);
            let _ = line.connection.send(&[encoded(&words(&read))]).await;
        }
        let pause = pick(&[0, 500]);
        sleep(Duration::from_millis(pause)).await;
        let (mut added, mut knows_first) = (Vec::new(), true);
        for _ in 0..pick(&[1, 3, 8]) {
            added.extend(self.ask("XADD # * f v").await.iter().flat_map(ids));
            knows_first &= !added.is_empty();
            sleep(between(0, pick(&[0, 10, 100]))).await;
        }
        if let Some(line) = reader
            .as_mut()
            .filter(|_| pause > 0 && knows_first && was_calm(called, now_us()))
        {
            let reply = line
                .reply(Wait::new(Some(line.machine)), |_| {
                    !was_calm(called, now_us())
                })
                .await;
            let first = reply.as_ref().map(ids);
            assert!(
                first.as_deref() == added.get(..1) || !was_calm(called, now_us()),
                "I44: a reader at the end of {} gets {reply:?} of {added:?}",
                self.name
            );
        }
        let wait = Wait::new(None);
        while !self.has_delivered(&added).await {
            wait.check(|| format!("an entry of {} has not reached a consumer", self.name));
            sleep(AGAIN).await;
        }
    }

    async fn has_delivered(&self, added: &[Bytes]) -> bool {
        let owners = lock(&self.owners).clone();
        let Ok(Reply::Array(entries)) = self.ask("XPENDING # g - + 100").await else {
            return false;
        };
        let Some(pending) = pending(&entries, &owners) else {
            panic!(
                "I44: {} has {entries:?} pending, and delivered {owners:?}",
                self.name
            );
        };
        let is_lost = |owner| lock(&self.in_doubt).contains(owner);
        added
            .iter()
            .all(|id| owners.contains_key(id) || pending.get(id).is_some_and(is_lost))
    }
}

#[test]
fn a_second_delivery_and_another_consumer_are_noticed() {
    let owners = [("1-0".into(), "c".into())].into();
    let entry = |owner: &'static str, times| {
        let numbers = [0, times].map(Reply::Integer);
        Reply::Array([[Reply::bulk("1-0"), Reply::bulk(owner)], numbers].concat())
    };
    assert!(pending(&[entry("c", 1)], &owners).is_some());
    for wrong in [&[entry("c", 2)][..], &[entry("d", 1)], &[]] {
        assert_eq!(pending(wrong, &owners), None);
    }
}
