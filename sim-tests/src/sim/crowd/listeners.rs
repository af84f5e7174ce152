//! Connections that subscribe and unsubscribe at the same time, mostly at one server. Once all have
//! their confirmations, a message reaches exactly those who listen, and is counted so (I45).

use super::chance::{one_in, pick};
use super::line::{Line, encoded};
use super::scene::{Scene, User};
use super::words::{strings, words};
use crate::history::End;
use crate::sim::RedisPort;
use crate::sim::conditions::{Groups, Wait, has_overflowed, was_calm};
use crate::sim::faults::between;
use crate::sim::trace::now_us;
use kv_redis::Reply;
use std::collections::BTreeSet;
use std::sync::Arc;
use tokio::time::sleep;
use world::random::random_u64;

/// An `UNSUBSCRIBE` that is confirmed within this time has not given up on any shard (µs).
const PROMPT: u64 = 500_000;

struct Listener {
    line: Line,
    /// Its channels, and the pattern for all.
    filters: BTreeSet<String>,
}

/// Listeners and their channels, until anything fails.
struct Room<'a> {
    scene: &'a Scene,
    opened: u64,
    /// Two channels, and the pattern.
    filters: [String; 3],
    listeners: Vec<Listener>,
    /// Every shard knows who has left.
    is_exact: bool,
}

pub(super) async fn run(scene: Arc<Scene>) {
    while scene.is_busy() {
        let name = format!("room{}:", random_u64());
        let mut room = Room {
            scene: &scene,
            opened: now_us(),
            filters: ["a", "b", "*"].map(|end| format!("{name}{end}")),
            listeners: Vec::new(),
            is_exact: true,
        };
        room.use_up().await;
        sleep(between(10, 100)).await;
    }
}

/// Strikes off the filter for which a message has come. False: it is not the one that was `sent`,
/// or none of these filters is owed it.
fn take(owed: &mut BTreeSet<String>, message: &Reply, sent: (&str, u64)) -> bool {
    let parts = Vec::from_iter(
        strings(message)
            .iter()
            .map(|s| s.escape_ascii().to_string()),
    );
    parts.ends_with(&[sent.0.into(), sent.1.to_string()]) && owed.remove(&parts[1])
}

impl Room<'_> {
    async fn use_up(&mut self) -> Option<()> {
        let first = self.scene.well_server();
        for _ in 0..pick(&[1, 2, 3]) {
            let server = if one_in(4) {
                self.scene.well_server()
            } else {
                first
            };
            let port = pick(&[RedisPort::Proxy, RedisPort::Cluster]);
            let line = Line::open(self.scene, port, User::Admin, 0, server).await?;
            let filters = BTreeSet::new();
            self.listeners.push(Listener { line, filters });
        }
        for number in 0..20 {
            self.scene.is_busy().then_some(())?;
            if !one_in(3) {
                self.change().await?;
            }
            sleep(between(0, pick(&[0, 50, 400]))).await;
            self.publish(number).await?;
        }
        Some(())
    }

    /// Each listener turns some filters on or off, without waiting for the others.
    async fn change(&mut self) -> Option<()> {
        let (called, mut awaited) = (now_us(), Vec::new());
        for (place, listener) in self.listeners.iter_mut().enumerate() {
            for _ in 0..pick(&[0, 1, 1, 2]) {
                let filter = pick(&self.filters);
                let is_on =
                    !listener.filters.remove(&filter) && listener.filters.insert(filter.clone());
                let kind = if filter.ends_with('*') { "p" } else { "" };
                let verb = format!("{kind}{}subscribe", if is_on { "" } else { "un" });
                let request = encoded(&[&verb, &filter]);
                listener.line.connection.send(&[request]).await.ok()?;
                let count = Reply::count(listener.filters.len());
                awaited.push((
                    place,
                    Reply::Array(vec![Reply::bulk(verb), Reply::bulk(filter), count]),
                ));
                sleep(between(0, pick(&[0, 8]))).await;
            }
        }
        for (place, confirmation) in awaited {
            let reply = self.next(place).await?;
            assert!(
                reply == confirmation,
                "I45: {reply:?} comes instead of {confirmation:?}"
            );
        }
        self.is_exact &= now_us() < called + PROMPT;
        Some(())
    }

    async fn publish(&mut self, number: u64) -> Option<()> {
        let (channel, pattern) = (pick(&self.filters[..2]), self.filters[2].clone());
        let count = match self
            .scene
            .ask(0, &words(&format!("PUBLISH {channel} {number}")))
            .await
        {
            Ok(count) => count,
            Err(end) => return (end == End::Refused).then_some(()),
        };
        let mut heard = 0;
        for place in 0..self.listeners.len() {
            let mut owed = self.listeners[place].filters.clone();
            owed.retain(|filter| [&channel, &pattern].contains(&filter));
            while !owed.is_empty() {
                let message = self.next(place).await?;
                let is_owed = take(&mut owed, &message, (&channel, number));
                assert!(
                    is_owed,
                    "I45: {message:?} comes instead of {number} for {owed:?}"
                );
                heard += 1;
            }
        }
        // A server that loses messages gives up its subscribers without telling the shards.
        let is_exact = self.is_exact && !has_overflowed(Groups::ALL, self.opened);
        let is_right = matches!(count, Reply::Integer(n) if n == heard || n > heard && !is_exact);
        assert!(
            is_right,
            "I45: message {number} on {channel} counts {count:?}, and has reached {heard}"
        );
        Some(())
    }

    /// The next reply or message of a listener, unless it is an error.
    async fn next(&mut self, place: usize) -> Option<Reply> {
        let line = &mut self.listeners[place].line;
        let reply = line
            .reply(Wait::new(Some(line.machine)), Wait::is_hopeless)
            .await;
        let is_fine = matches!(reply, Some(Reply::Array(_)));
        let has_lost = match &reply {
            Some(Reply::Error(text)) => self.scene.may_have_lost(text, self.opened),
            other => other.is_none() && has_overflowed(Groups::ALL, self.opened),
        };
        assert!(
            is_fine || has_lost || !was_calm(self.opened, now_us()),
            "I45: a subscriber gets {reply:?} without a fault"
        );
        reply.filter(|_| is_fine)
    }
}

#[test]
fn an_old_a_repeated_and_an_unwanted_message_are_noticed() {
    let mut owed = ["a".to_owned(), "*".to_owned()].into();
    for (message, is_owed) in [
        ("message a 6", false),
        ("pmessage ? a 7", false),
        ("message a 7", true),
        ("message a 7", false),
        ("pmessage * a 7", true),
    ] {
        let reply = Reply::Array(words(message).into_iter().map(Reply::bulk).collect());
        assert_eq!(take(&mut owed, &reply, ("a", 7)), is_owed, "{message}");
    }
}
