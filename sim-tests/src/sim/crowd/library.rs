//! A client that loads, replaces and flushes code through one server, and calls it through another
//! (I43).

use super::chance::one_in;
use super::line::Line;
use super::scene::{Scene, User};
use crate::history::End;
use crate::sim::RedisPort;
use crate::sim::conditions::was_calm;
use crate::sim::faults::between;
use crate::sim::trace::now_us;
use kv_redis::Reply;
use kv_script::digest;
use kv_thresholds::Threshold;
use std::sync::Arc;
use tokio::time::sleep;
use world::random::random_u64;

/// Its steps come in turns of so many, and it takes each at least once.
const TURN: u64 = 7;
/// It fills a store of scripts that has fewer bytes.
const FILLED: usize = 64 << 10;

struct Librarian {
    scene: Arc<Scene>,
    /// The versions of the function that a call may find: the last that was confirmed, and all
    /// whose load is in doubt.
    confirmed: Option<i64>,
    in_doubt: Vec<i64>,
    /// The outcome of a flush is unknown, so it may come at any time.
    may_flush: bool,
}

pub(super) async fn run(scene: Arc<Scene>) {
    let mut librarian = Librarian {
        scene,
        confirmed: None,
        in_doubt: Vec::new(),
        may_flush: false,
    };
    let first = (random_u64() % TURN) as i64;
    for number in first.. {
        if number >= first + TURN as i64 && !librarian.scene.is_busy() {
            return;
        }
        match number as u64 % TURN {
            0 => _ = librarian.bring_script(number).await,
            1 if Threshold::ScriptBytes.get() < FILLED => _ = librarian.overfill(number).await,
            1 | 3 | 5 => _ = librarian.load_script(number).await,
            _ => librarian.replace_function(number).await,
        }
        sleep(between(0, 4 * librarian.scene.crowd.pause_ms)).await;
    }
}

impl Librarian {
    async fn ask(&self, words: &[&str]) -> Result<Reply, End> {
        self.scene.ask(0, words).await
    }

    async fn replace_function(&mut self, version: i64) {
        let source = format!(
            "#!lua name=crowd\nredis.register_function('version', function() return {version} end)"
        );
        match self.ask(&["FUNCTION", "LOAD", "REPLACE", &source]).await {
            Ok(Reply::Bulk(_)) => self.confirmed = Some(version),
            Ok(other) => panic!("I43: loading a function was answered {other:?}"),
            Err(end) => self
                .in_doubt
                .extend((end == End::Unknown).then_some(version)),
        }
        for _ in 0..2 {
            let found = match self.ask(&["FCALL", "version", "0"]).await {
                Ok(Reply::Integer(found)) => Some(found),
                Ok(Reply::Error(text)) if text.contains("not found") => None,
                Ok(other) => panic!("I43: a function was answered {other:?}"),
                Err(_) => continue,
            };
            assert!(
                found == self.confirmed || found.is_some_and(|it| self.in_doubt.contains(&it)),
                "I43: version {found:?} of a function is called after {:?}",
                self.confirmed
            );
        }
    }

    /// Whether servers may have missed a script or a flush since then.
    fn may_lag(&self, begun: u64) -> bool {
        !was_calm(begun, now_us()) || self.scene.doubts.older_level
    }

    /// What `EVAL` brings reaches other servers, unless it has to make room.
    async fn bring_script(&self, number: i64) -> Option<()> {
        let (source, begun) = (format!("return {number}"), now_us());
        let call = ["EVALSHA", &digest(source.as_bytes()), "0"];
        // A server that has found the store slow leaves it alone for two seconds.
        for _ in 0..6 {
            let brought = self.ask(&["EVAL", &source, "0"]).await.ok()?;
            assert_eq!(brought, Reply::Integer(number), "I43: {source}");
            (self.ask(&call).await.ok()? != brought).then_some(())?;
            sleep(between(500, 1000)).await;
        }
        let is_small =
            [Threshold::ScriptBytes, Threshold::SharedScripts].map(|it| it.get() < it.usual());
        assert!(
            self.may_flush || self.may_lag(begun) || is_small.contains(&true),
            "I43: no other server finds a script that EVAL has brought"
        );
        Some(())
    }

    /// Loads four times what the cluster keeps. Each script gets in, and others make room.
    async fn overfill(&self, number: i64) -> Option<()> {
        let (scene, begun) = (&self.scene, now_us());
        let mut line =
            Line::open(scene, RedisPort::Proxy, User::Admin, 0, scene.any_server()).await?;
        let padding = "-".repeat(Threshold::ScriptBytes.get() / 2);
        let source = |n| format!("return {n} {padding}{number}");
        for n in 0..8 {
            let (source, own) = (source(n), digest(source(n).as_bytes()));
            let loaded = line.ask(scene, &["SCRIPT", "LOAD", &source]).await.ok()?;
            assert_eq!(loaded, Reply::bulk(own.clone()), "I43: script {n} of many");
            let found = self.ask(&["EVALSHA", &own, "0"]).await.ok()?;
            assert!(
                found == Reply::Integer(n) || self.may_flush,
                "I43: script {n} of many is answered {found:?}"
            );
        }
        let first = digest(source(0).as_bytes());
        let kept = line.ask(scene, &["SCRIPT", "EXISTS", &first]).await.ok()?;
        assert!(
            kept == Reply::Array(vec![Reply::Integer(0)]) || self.may_lag(begun),
            "I43: more scripts are kept than may be"
        );
        world::mark!("campaign: the store of scripts is overfilled");
        Some(())
    }

    /// `None`: a step has failed.
    async fn load_script(&mut self, number: i64) -> Option<()> {
        let (source, begun) = (format!("return {number}"), now_us());
        let digest = digest(source.as_bytes());
        self.ask(&["SCRIPT", "LOAD", &source]).await.ok()?;
        let call = ["EVALSHA", &digest, "0"];
        for _ in 0..2 {
            let found = self.ask(&call).await.ok()?;
            let is_right = found == Reply::Integer(number) || self.may_flush;
            assert!(
                is_right,
                "I43: a script that was loaded is answered {found:?}"
            );
        }
        one_in(2).then_some(())?;
        let flushed = self.ask(&["SCRIPT", "FLUSH"]).await;
        self.may_flush |= flushed == Err(End::Unknown);
        flushed.ok()?;
        for _ in 0..3 {
            let found = self.ask(&call).await.ok()?;
            // A server that is cut off keeps what it has.
            let is_right = matches!(found, Reply::Error(_)) || self.may_lag(begun);
            assert!(
                is_right,
                "I43: a script that was flushed is answered {found:?}"
            );
        }
        Some(())
    }
}
