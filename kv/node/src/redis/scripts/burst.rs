//! A script in a [burst](kv_engine::Burst): its code is at hand, and its leader may run it.

use super::program::Program;
use super::{Request, Scripts};
use crate::redis::command_context::Kind;
use bytes::Bytes;
use ctrler::access::Rights;
use kv_engine::{Job, are_spread};
use kv_redis::table::Script;
use smallvec::SmallVec;
use world::clock::Instant;

impl Scripts {
    /// The job of a request, with its keys. `None`: it needs more, or something is wrong with it.
    pub(in crate::redis) fn at_once(
        &self,
        request: Request,
        port: Kind,
        rights: &Rights,
        level: u32,
        at: Instant,
        seed: u64,
    ) -> Option<(impl Job + use<>, SmallVec<Bytes, 2>)> {
        let request = request.authorize(rights).ok()?;
        if port == Kind::Cluster && are_spread(&request.keys) {
            return None;
        }
        let name = &request.name;
        let code = match request.script {
            Script::Source => self.cache.at_once(&kv_script::digest(name), true, at)?,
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
        };
        let keys = program.keys().collect();
        Some((program, keys))
    }
}
