//! A client that overfills a database in which keys with a TTL may be evicted. The database must
//! shrink, and keep every key without a TTL, and all once eviction is off (I49). The other clients
//! notice if another database loses a key.

use super::chance::{one_in, pick};
use super::scene::{ASIDE, Scene};
use super::words::{strings, words};
use crate::history::End;
use crate::sim::conditions::Wait;
use crate::sim::faults::between;
use bytes::Bytes;
use kv_redis::Reply;
use std::collections::BTreeSet;
use std::sync::Arc;
use tokio::time::sleep;

/// Bytes of the database.
const DATABASE_BYTES: usize = 4000;
/// Bytes of a value.
const VALUE_BYTES: usize = 400;

struct Filler {
    scene: Arc<Scene>,
    /// The keys that must exist.
    kept: BTreeSet<Bytes>,
}

/// It stops after a command that has failed: a setting may then hold in some shards only.
pub(super) async fn run(scene: Arc<Scene>) {
    let mut filler = Filler {
        scene,
        kept: BTreeSet::new(),
    };
    for number in 0.. {
        if !filler.scene.is_busy()
            || filler.scene.doubts.older_level
            || filler.overfill(number).await.is_err()
        {
            return;
        }
    }
}

/// The keys that were to be kept, and are not among those found.
fn lost(kept: &BTreeSet<Bytes>, found: &Reply) -> Vec<Bytes> {
    let found = strings(found);
    kept.iter()
        .filter(|key| !found.contains(key))
        .cloned()
        .collect()
}

impl Filler {
    /// Each of its commands may be repeated.
    async fn ask(&self, line: &str) -> Result<Reply, End> {
        loop {
            match self.scene.ask(ASIDE[4], &words(line)).await {
                Ok(Reply::Error(text)) => panic!("I49: {line:.40} was answered {text}"),
                Err(End::Refused) if self.scene.is_busy() => sleep(between(20, 100)).await,
                outcome => return outcome,
            }
        }
    }

    async fn count(&self) -> Result<usize, End> {
        let found = self.ask("KEYS *").await?;
        let lost = lost(&self.kept, &found);
        assert!(lost.is_empty(), "I49: {lost:?} were evicted");
        Ok(strings(&found).len())
    }

    async fn overfill(&mut self, round: u64) -> Result<(), End> {
        let policy = pick(&["lru", "lfu", "random", "ttl", "lrm"]);
        self.ask(&format!(
            "CONFIG SET maxmemory {DATABASE_BYTES} maxmemory-policy volatile-{policy}"
        ))
        .await?;
        let value = "v".repeat(VALUE_BYTES);
        for batch in 0..3 {
            let keys = Vec::from_iter((0..8).map(|n| format!("e{round}-{batch}-{n}")));
            let pairs = Vec::from_iter(keys.iter().map(|key| format!("{key} {value}")));
            self.ask(&format!("MSETEX 8 {} EX 100000", pairs.join(" ")))
                .await?;
            // The leader may have chosen it already.
            if self.ask(&format!("PERSIST {}", keys[0])).await? == Reply::Integer(1) {
                self.kept.insert(keys[0].clone().into());
            }
            sleep(between(0, 30)).await;
        }
        if one_in(2) {
            self.ask("CONFIG SET maxmemory 0").await?;
            self.count().await?;
            self.kept
                .extend(strings(&self.ask("KEYS *").await?).into_iter().cloned());
            sleep(between(0, 300)).await;
        } else {
            let wait = Wait::new(None);
            while self.count().await? > self.kept.len() + DATABASE_BYTES / VALUE_BYTES {
                wait.check(|| "a database is still above its limit (I49)".into());
                sleep(between(20, 100)).await;
            }
            world::mark!("campaign: a database is back within its limit");
        }
        self.count().await?;
        self.kept.clear();
        self.ask("FLUSHDB").await.map(drop)
    }
}

#[test]
fn a_missing_key_is_noticed() {
    let found = Reply::Array(vec![Reply::bulk("a"), Reply::bulk("c")]);
    assert_eq!(lost(&["a", "b"].map(Bytes::from).into(), &found), ["b"]);
}
