//! The hash of scripts. It is a cache: a client that gets `NOSCRIPT` sends its script again. So
//! when it is full, scripts make room, first of all those that only `EVAL` has brought.

use super::{Catalogue, SCRIPTS};
use bytes::Bytes;
use kv_redis::{Reply, number};
use kv_script::{Code, Limits};
use kv_thresholds::Threshold;
use kv_wire::txn::workspace::Workspace;
use std::collections::VecDeque;
use world::codec::{decode, encode};

/// The field with the number of flushes. By it a server learns that its own cache is void.
pub(in crate::redis::scripts) const FLUSHED: &str = "flushed";
/// The field with the number of scripts that have made room since the last flush. While it stays
/// the same, a server knows that the scripts which it has stored are still there.
pub(in crate::redis::scripts) const EVICTED: &str = "evicted";
/// The field with the [`Shared`] scripts.
const SHARED: &str = "shared";

/// Most bytes of those.
pub(in crate::redis::scripts) fn max_shared_bytes() -> usize {
    Threshold::ScriptBytes.get() / 4
}

/// The digests and lengths of the scripts that only `EVAL` has brought, oldest first. Rows and
/// backups contain it.
type Shared = VecDeque<(String, usize)>;

/// Adds a script that `EVAL` has brought.
pub(in crate::redis::scripts) fn share(
    keys: &mut Workspace,
    limits: &Limits,
    code: &Code,
) -> Reply {
    let (before, hash) = (keys.clone(), SCRIPTS);
    let shared = Catalogue { keys, limits, hash }.share(code);
    shared.unwrap_or_else(|error| {
        keys.roll_back(before);
        error
    })
}

impl Catalogue<'_, '_> {
    /// Stores the number of flushes, which was `last`.
    pub(super) fn count_flush(&mut self, last: Reply) -> Result<(), Reply> {
        let last = match last {
            Reply::Bulk(text) => number::integer(&text),
            _ => None,
        };
        let next = last.unwrap_or(0).wrapping_add(1).to_string();
        self.call("hset", &[FLUSHED.into(), next.into()]).map(drop)
    }

    pub(super) fn load_script(&mut self, code: &Code) -> Result<(), Reply> {
        let mut shared = self.shared()?;
        let before = shared.len();
        shared.retain(|(digest, _)| *digest != code.digest);
        self.call("hsetnx", &[code.digest.clone().into(), code.source.clone()])?;
        while self.bytes()? > Threshold::ScriptBytes.get() {
            let victim = match shared.pop_front() {
                Some((digest, _)) => Some(digest.into()),
                None => self.longest_of_some(&code.digest)?,
            };
            let Some(victim) = victim else { break };
            world::mark!("script: a loaded one makes room");
            self.evict(victim)?;
        }
        if shared.len() != before {
            self.call("hset", &[SHARED.into(), encode(&shared)])?;
        }
        self.check_size()
    }

    fn share(&mut self, code: &Code) -> Result<Reply, Reply> {
        let added = self.call("hsetnx", &[code.digest.clone().into(), code.source.clone()])?;
        if added == Reply::Integer(0) {
            return Ok(Reply::ok());
        }
        let mut shared = self.shared()?;
        shared.push_back((code.digest.clone(), code.source.len()));
        let is_full = |all: &Shared| {
            all.len() > Threshold::SharedScripts.get()
                || all.iter().map(|one| one.1).sum::<usize>() > max_shared_bytes()
        };
        while (is_full(&shared) || self.bytes()? > Threshold::ScriptBytes.get())
            && let Some((oldest, _)) = shared.pop_front()
        {
            self.evict(oldest.into())?;
        }
        self.call("hset", &[SHARED.into(), encode(&shared)])?;
        Ok(Reply::ok())
    }

    fn evict(&mut self, digest: Bytes) -> Result<(), Reply> {
        self.call("hdel", &[digest])?;
        self.call("hincrby", &[EVICTED.into(), "1".into()])
            .map(drop)
    }

    fn shared(&mut self) -> Result<Shared, Reply> {
        Ok(match self.call("hget", &[SHARED.into()])? {
            Reply::Bulk(bytes) => decode(&bytes).unwrap_or_default(),
            _ => Shared::new(),
        })
    }

    /// The digest of the longest among the first few scripts, other than this one.
    fn longest_of_some(&mut self, spared: &str) -> Result<Option<Bytes>, Reply> {
        let mut cursor = Bytes::from("0");
        loop {
            let Reply::Array(step) = self.call("hscan", &[cursor])? else {
                unreachable!("HSCAN returns a list");
            };
            let [Reply::Bulk(next), Reply::Array(found)] = &step[..] else {
                unreachable!("HSCAN returns a cursor and a list");
            };
            let scripts = found.chunks(2).filter_map(|pair| match pair {
                [Reply::Bulk(name), source] if name.len() == spared.len() && name != spared => {
                    Some((source.size(), name))
                }
                _ => None,
            });
            match scripts.max() {
                None if next != "0" => cursor = next.clone(),
                longest => return Ok(longest.map(|(_, name)| name.clone())),
            }
        }
    }
}
