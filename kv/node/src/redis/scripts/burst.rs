//! A script in a [burst](kv_engine::Burst): its code is at hand, and its leader may run it.

use super::program::{Program, Step};
use super::{Request, Scripts};
use crate::redis::levels::Levels;
use crate::redis::store::Kind;
use bytes::Bytes;
use ctrler::access::Rights;
use kv_engine::{Job, are_spread};
use kv_redis::table::Script;
use kv_script::Invocation;
use smallvec::SmallVec;
use world::clock::Instant;

impl Scripts {
    /// The job of a request, with its keys. `None`: it needs more, or something is wrong with it.
    pub(in crate::redis) fn at_once(
        &self,
        request: Request,
        (port, rights, levels): (Kind, &Rights, Levels),
        (at, seed): (Instant, u64),
    ) -> Option<(impl Job + use<>, SmallVec<[Bytes; 2]>)> {
        let Request {
            script,
            name,
            only_reads,
            database,
            keys,
            args,
        } = request;
        let code = match script {
            Script::Source => self.cache.at_once(&kv_script::digest(&name), true, at)?,
            Script::Digest => self.cache.at_once(str::from_utf8(&name).ok()?, false, at)?,
            Script::Function => return None,
        };
        let writes = code.writes.unwrap_or(!only_reads);
        if writes && only_reads
            || port == Kind::Cluster && are_spread(&keys)
            || crate::access::check_named(rights, &keys).is_err()
        {
            return None;
        }
        let invocation = Invocation {
            code,
            function: None,
            keys,
            args,
            seed,
        };
        let program = Program {
            steps: vec![Step::Script {
                invocation,
                database,
                writes,
            }],
            rights: rights.clone(),
            level: levels.group,
            cluster_level: levels.cluster,
            listings: Default::default(),
            inquiries: Default::default(),
            runs: self.runs.clone(),
            fate: Default::default(),
        };
        let keys = program.keys().collect();
        Some((program, keys))
    }
}
