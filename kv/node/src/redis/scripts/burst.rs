//! A script in a burst: its code is at hand, so it becomes a job without a wait.

use super::program::Program;
use super::{Request, Scripts};
use crate::redis::acl::Denial;
use crate::redis::command_context::Kind;
use bytes::Bytes;
use ctrler::access::Rights;
use kv_engine::{Job, are_spread};
use kv_redis::table::Script;
use smallvec::SmallVec;
use std::sync::Arc;
use world::clock::Instant;
use world::sync::lock;

/// A script with its code and its arguments.
pub(in crate::redis) struct ReadyScript(Arc<Program>);

impl ReadyScript {
    pub(in crate::redis) fn job(&self) -> Arc<dyn Job> {
        self.0.clone()
    }

    /// The keys that it names.
    pub(in crate::redis) fn keys(&self) -> SmallVec<Bytes, 2> {
        self.0.keys().collect()
    }

    /// Why its last execution had a command denied, if that was on this server.
    pub(in crate::redis) fn denial(&self) -> Option<Denial> {
        lock(&self.0.history.denied).clone()
    }

    /// Whether it has missed a listing or a keyless reply, which no burst can fetch.
    pub(in crate::redis) fn lacks_input(&self) -> bool {
        self.0.listings.is_missing() || self.0.keyless_replies.is_missing()
    }
}

impl Scripts {
    /// The script of a request. `None`: it needs more, or something is wrong with it.
    pub(in crate::redis) fn at_once(
        &self,
        request: Request,
        port: Kind,
        rights: &Rights,
        level: u32,
        at: Instant,
        seed: u64,
    ) -> Option<ReadyScript> {
        let request = request.authorize(rights).ok()?;
        if port == Kind::Cluster && are_spread(&request.keys) {
            return None;
        }
        let name = &request.name;
        let code = match request.script {
            Script::Source => {
                let brought = self.cache.code_of(name).ok()?;
                self.cache.at_once(&brought.digest, true, at)?
            }
            Script::Digest => self.cache.at_once(str::from_utf8(name).ok()?, false, at)?,
            Script::Function => return None,
        };
        let program = Program {
            steps: vec![request.into_step(code.writes, code, seed).ok()?],
            rights: rights.clone(),
            level,
            listings: Default::default(),
            keyless_replies: Default::default(),
            executions: self.executions.clone(),
            history: Default::default(),
            received: None,
        };
        Some(ReadyScript(Arc::new(program)))
    }
}
