//! A request to run a script or a function, and the checks before it becomes a step of a program.

use super::program::Step;
use bytes::Bytes;
use ctrler::access::Rights;
use kv_redis::Reply;
use kv_redis::table::Script;
use kv_script::{Code, Invocation};
use std::sync::Arc;

/// `EVAL`, `EVALSHA` or `FCALL`.
#[derive(Clone)]
pub(in crate::redis) struct Request {
    pub(super) script: Script,
    /// The source, the digest, or the name of the function.
    pub(super) name: Bytes,
    pub(super) only_reads: bool,
    pub(super) database: u8,
    pub(super) keys: Vec<Bytes>,
    pub(super) args: Vec<Bytes>,
}

/// A request whose user may name its keys. Only such a request becomes a step.
pub(super) struct Authorized(Request);

impl Request {
    /// The error says which right the user lacks.
    pub(super) fn authorize(self, rights: &Rights) -> Result<Authorized, String> {
        crate::access::check_named(rights, &self.keys)?;
        Ok(Authorized(self))
    }

    /// The digest or the name of the function, as the cache has it.
    pub(super) fn lower_name(&self) -> String {
        String::from_utf8_lossy(&self.name).to_ascii_lowercase()
    }
}

impl std::ops::Deref for Authorized {
    type Target = Request;

    fn deref(&self) -> &Request {
        &self.0
    }
}

impl Authorized {
    /// The step that runs `code`. `writes` is what the flags of the script or function declare.
    pub(super) fn into_step(
        self,
        writes: Option<bool>,
        code: Arc<Code>,
        seed: u64,
    ) -> Result<Step, Reply> {
        let function = (self.script == Script::Function).then(|| self.lower_name());
        let Request {
            only_reads,
            database,
            keys,
            args,
            ..
        } = self.0;
        if writes == Some(true) && only_reads {
            let why = "Can not execute a script with write flag using *_ro command.";
            return Err(Reply::error(why));
        }
        Ok(Step::Script {
            invocation: Invocation {
                code,
                function,
                keys,
                args,
                seed,
            },
            database,
            writes: writes.unwrap_or(!only_reads),
        })
    }
}
