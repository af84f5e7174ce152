//! A client that loads, replaces and flushes code through one server, and calls it through another
//! (I43).

use super::chance::one_in;
use super::scene::Scene;
use crate::serial::End;
use crate::sim::conditions::was_calm;
use crate::sim::faults::between;
use crate::sim::trace::now_us;
use kv_redis::Reply;
use std::sync::Arc;
use tokio::time::sleep;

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
    for number in 1.. {
        if !librarian.scene.is_busy() {
            return;
        }
        match one_in(2) {
            true => librarian.replace_function(number).await,
            false => _ = librarian.load_script(number).await,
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

    /// `None`: a step has failed.
    async fn load_script(&mut self, number: i64) -> Option<()> {
        let (source, begun) = (format!("return {number}"), now_us());
        let digest = kv_script::Code::script(source.as_bytes()).ok()?.digest;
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
            let may_keep = !was_calm(begun, now_us()) || self.scene.doubts.older_level;
            let is_right = matches!(found, Reply::Error(_)) || may_keep;
            assert!(
                is_right,
                "I43: a script that was flushed is answered {found:?}"
            );
        }
        Some(())
    }
}
