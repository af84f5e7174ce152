//! A client that fills a database of its own, lists and counts it, and flushes it (I46). Nobody
//! else writes there, so every answer is exact, whatever shard moves meanwhile.

use super::chance::pick;
use super::scene::{ASIDE, Scene};
use super::words::{strings, words};
use crate::history::End;
use crate::sim::faults::between;
use bytes::Bytes;
use kv_redis::Reply;
use std::collections::BTreeSet;
use std::sync::Arc;
use tokio::time::sleep;

struct Census {
    scene: Arc<Scene>,
    keys: BTreeSet<Bytes>,
}

/// It stops after a write whose outcome is unknown.
pub(super) async fn run(scene: Arc<Scene>) {
    let keys = BTreeSet::new();
    let mut census = Census { scene, keys };
    for number in 0.. {
        if !census.scene.is_busy() {
            return;
        }
        let names = Vec::from_iter((0..4).map(|n| format!("c{number}-{n}")));
        let written = match census.keys.len() >= pick(&[4, 12]) {
            true => census.ask("FLUSHDB").await.map(|_| census.keys.clear()),
            false => (census.ask(&format!("MSET {} 1", names.join(" 1 "))).await)
                .map(|_| census.keys.extend(names.into_iter().map(Bytes::from))),
        };
        if written == Err(End::Unknown) {
            return;
        }
        for _ in 0..4 {
            let _ = census.check().await;
            sleep(between(0, 150)).await;
        }
    }
}

/// Whether a reply fits a database with these keys. A scan may repeat some.
fn is_right(line: &str, reply: &Reply, keys: &BTreeSet<Bytes>) -> bool {
    let found = Vec::from_iter(strings(reply).into_iter().cloned());
    match line {
        "DBSIZE" => *reply == Reply::count(keys.len()),
        "RANDOMKEY" => found
            .first()
            .map_or(keys.is_empty(), |key| keys.contains(key)),
        "KEYS *" if found.len() != keys.len() => false,
        _ => BTreeSet::from_iter(found) == *keys,
    }
}

impl Census {
    async fn ask(&self, line: &str) -> Result<Reply, End> {
        match self.scene.ask(ASIDE[1], &words(line)).await? {
            Reply::Error(text) => panic!("I46: {line} was answered {text}"),
            reply => Ok(reply),
        }
    }

    async fn check(&self) -> Result<(), End> {
        let (line, keys) = (pick(&["DBSIZE", "KEYS *", "SCAN", "RANDOMKEY"]), &self.keys);
        let reply = match line {
            "SCAN" => self.scan().await?,
            _ => self.ask(line).await?,
        };
        assert!(
            is_right(line, &reply, keys),
            "I46: {line} finds {reply:?} of {keys:?}"
        );
        Ok(())
    }

    /// Each step goes to any server.
    async fn scan(&self) -> Result<Reply, End> {
        let (mut cursor, mut found) = ("0".to_owned(), Vec::new());
        loop {
            let reply = self
                .ask(&format!("SCAN {cursor} COUNT {}", pick(&[1, 3])))
                .await?;
            let parts = strings(&reply);
            cursor = parts[0].escape_ascii().to_string();
            found.extend(parts[1..].iter().map(|key| Reply::Bulk((*key).clone())));
            if cursor == "0" {
                return Ok(Reply::Array(found));
            }
        }
    }
}

#[test]
fn a_missing_a_repeated_and_a_strange_key_are_noticed() {
    let keys = ["a", "b"].map(Bytes::from).into();
    let list = |names: &str| Reply::Array(words(names).into_iter().map(Reply::bulk).collect());
    for (line, right, wrong) in [
        ("DBSIZE", Reply::count(2), Reply::count(1)),
        ("RANDOMKEY", Reply::bulk("b"), Reply::Null),
        ("KEYS *", list("b a"), list("a b a")),
        ("SCAN", list("a b a"), list("a")),
        ("SCAN", list("a b"), list("a b c")),
    ] {
        assert!(
            is_right(line, &right, &keys) && !is_right(line, &wrong, &keys),
            "{wrong:?}"
        );
    }
}
