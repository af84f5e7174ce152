//! A client that caches a key at one server, and has it changed through any. It must be told,
//! unless its connection ends (I47).

use super::chance::{one_in, pick};
use super::line::{Line, encoded};
use super::scene::{ASIDE, Scene, User};
use super::words::{strings, words};
use crate::sim::RedisPort;
use crate::sim::conditions::{Groups, Wait, has_overflowed, was_calm};
use crate::sim::faults::between;
use crate::sim::trace::now_us;
use kv_redis::Reply;
use std::sync::Arc;
use tokio::time::sleep;

pub(super) async fn run(scene: Arc<Scene>) {
    let mut numbers = 0..;
    while scene.is_busy() && !scene.doubts.older_level {
        let _ = cache(&scene, &mut numbers).await;
        sleep(between(20, 200)).await;
    }
}

/// Whether a message invalidates a key.
fn invalidates(message: &Reply, key: &str) -> bool {
    matches!(message, Reply::Array(parts) if parts.len() == 3 && (parts[2] == Reply::Null || strings(&parts[2]).iter().any(|name| *name == key)))
}

/// Caches until one of its two connections fails.
async fn cache(scene: &Scene, numbers: &mut impl Iterator<Item = u64>) -> Option<()> {
    let server = scene.any_server();
    let opened = now_us();
    let (mut listener, mut reader) = (
        Line::open(scene, RedisPort::Proxy, User::Admin, ASIDE[2], server).await?,
        Line::open(scene, RedisPort::Proxy, User::Admin, ASIDE[2], server).await?,
    );
    let Ok(Reply::Integer(id)) = listener.ask(scene, &["CLIENT", "ID"]).await else {
        return None;
    };
    match listener
        .ask(scene, &["SUBSCRIBE", "__redis__:invalidate"])
        .await
        .ok()?
    {
        Reply::Array(_) => {}
        Reply::Error(text) if scene.may_have_lost(&text, opened) => return None,
        other => panic!("I47: SUBSCRIBE was answered {other:?}"),
    }
    let mode = pick(&["", "", " BCAST PREFIX t"]);
    let on = reader
        .ask(
            scene,
            &words(&format!("CLIENT TRACKING ON REDIRECT {id}{mode}")),
        )
        .await
        .ok()?;
    if on != Reply::ok() {
        // A connection that has ended can take no invalidations.
        listener.ask_behind_messages(opened).await?;
        panic!("I47: CLIENT TRACKING was answered {on:?}");
    }
    while scene.is_busy() && !one_in(20) {
        let key = format!("t{}", numbers.next()?);
        let change = pick(&[
            "INCR #",
            "DEL #",
            "MSET # 2 t 2",
            "EVAL redis.call('incr',KEYS[1]) 1 #",
            "FLUSHDB",
        ]);
        let is_there = one_in(2) || matches!(change, "DEL #" | "FLUSHDB");
        let set = now_us();
        if is_there {
            scene.ask(ASIDE[2], &["SET", &key, "1"]).await.ok()?;
        }
        // Neither its creation nor an earlier flush may stand in for the change.
        sleep(between(0, 100)).await;
        listener.ask_behind_messages(opened).await?;
        let read = pick(&[
            "GET #",
            "GET #",
            "EVAL return(redis.call('get',ARGV[1])) 0 #",
        ]);
        let cached = reader
            .ask(scene, &words(&read.replace('#', &key)))
            .await
            .ok()?;
        assert!(
            !matches!(cached, Reply::Error(_)),
            "I47: {read} was answered {cached:?}"
        );
        if is_there && cached == Reply::Null {
            let is_flushed = scene.rounds.may_be_flushed(ASIDE[2], set);
            assert!(is_flushed, "I47: {key} was set, and is absent");
            continue;
        }
        sleep(between(0, pick(&[0, 50, 1000]))).await;
        let flush = (change == "FLUSHDB").then(|| scene.rounds.flush(Some(ASIDE[2])));
        let changed = scene
            .ask(ASIDE[2], &words(&change.replace('#', &key)))
            .await
            .map(drop);
        if let Some(number) = flush {
            scene.rounds.flushed(number, changed);
        }
        changed.ok()?;
        let wait = Wait::new(Some(scene.machine(server)));
        while !listener
            .ask_behind_messages(opened)
            .await?
            .iter()
            .any(|message| invalidates(message, &key))
        {
            reader.ask(scene, &["ECHO", "here"]).await.ok()?;
            wait.check(|| format!("{key} is still cached after {change} (I47)"));
            sleep(between(5, 100)).await;
        }
        world::mark!("campaign: a cached key is invalidated");
    }
    Some(())
}

impl Line {
    /// The messages that a subscriber has got before the reply to a `PING`. Like any other, it may
    /// be disconnected where feeds overflow.
    async fn ask_behind_messages(&mut self, opened: u64) -> Option<Vec<Reply>> {
        let mut all = Vec::new();
        let _ = self.connection.send(&[encoded(&["PING"])]).await;
        while let Some(reply) = self
            .reply(Wait::new(Some(self.machine)), Wait::is_hopeless)
            .await
        {
            if strings(&reply).first().is_some_and(|word| *word == "pong") {
                return Some(all);
            }
            all.push(reply);
        }
        assert!(
            has_overflowed(Groups::ALL, opened) || !was_calm(opened, now_us()),
            "I47: a subscriber was disconnected without a fault"
        );
        None
    }
}

#[test]
fn only_its_name_or_a_null_invalidates_a_key() {
    let message = |names| Reply::Array(vec![Reply::bulk("message"), Reply::bulk("channel"), names]);
    let names = |name| message(Reply::Array(vec![Reply::bulk(name)]));
    assert!(invalidates(&names("t1"), "t1") && invalidates(&message(Reply::Null), "t1"));
    assert!(
        !invalidates(&names("t12"), "t1")
            && !invalidates(&Reply::Array(vec![Reply::bulk("pong")]), "pong")
    );
}
