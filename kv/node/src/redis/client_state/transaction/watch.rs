//! `WATCH`: the keys that a connection watches, the reads of their versions, and the `EXEC` that
//! fails early because one of them has changed.

use crate::access;
use crate::redis::acl::Denial;
use crate::redis::client_state::change::Change;
use crate::redis::client_state::{ClientState, Completion, Dispatched, Phase};
use crate::redis::command_context::{CommandContext, Kind, ReadFailure, Versions, cross_slot};
use bytes::Bytes;
use futures_util::future::try_join_all;
use kv_engine::are_spread;
use kv_redis::{Read, Reply, database};
use kv_wire::api::Op;
use kv_wire::slot;
use kv_wire::txn::slices;
use raft::measure::Limit;
use world::clock::Duration;

/// Bytes that a watched key takes besides its name, with the spare room of the map.
const KEY_BYTES: usize = 128;
/// Most slices of one `WATCH` that are read at a time. A slice has up to 1 024 keys.
const CONCURRENT_SLICES: usize = 16;

/// The keys that a connection watches for its next transaction.
#[derive(Default)]
pub(in crate::redis::client_state) struct WatchedKeys {
    versions: Versions,
    /// The memory of the keys, with those of a `WATCH` that is under way.
    bytes: usize,
    /// A `WATCH` was refused, so the next `EXEC` must fail: a client that pipelines has not seen
    /// that error.
    pub(in crate::redis::client_state) refused: bool,
}

impl WatchedKeys {
    pub(in crate::redis::client_state) fn clear(&mut self) {
        *self = WatchedKeys::default();
    }

    /// Whether the next transaction depends on nothing.
    pub(in crate::redis::client_state) fn is_empty(&self) -> bool {
        self.versions.is_empty() && !self.refused
    }

    pub(in crate::redis::client_state) fn count(&self) -> usize {
        self.versions.len()
    }

    pub(in crate::redis::client_state) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Makes the next `EXEC` fail, and frees the keys.
    fn refuse(&mut self) {
        self.clear();
        self.refused = true;
    }

    /// Takes the result of a `WATCH`, as in [`Change::Watch`].
    pub(super) fn add(&mut self, versions: Option<Vec<(Bytes, Option<u64>)>>) {
        match versions {
            Some(versions) => self.versions.extend(versions),
            None => self.refuse(),
        }
    }

    /// The operations that fail a transaction if one of the keys has changed.
    pub(super) fn expectations(&self) -> Vec<Op> {
        let expect = |(key, version): (&Bytes, &Option<u64>)| Op::Expect {
            key: key.clone(),
            version: *version,
        };
        self.versions.iter().map(expect).collect()
    }
}

impl ClientState {
    /// Records that a `WATCH` was refused before it could be dispatched.
    pub(in crate::redis) fn refuse_watch(&mut self) {
        self.watched.refuse();
    }

    /// Dispatches `WATCH`, which reads the present versions of the keys.
    pub(in crate::redis::client_state) fn watch(&mut self, names: &[Bytes]) -> Dispatched {
        if self.transaction.is_some() {
            return self.now(Reply::error("WATCH inside MULTI is not allowed"));
        }
        let keys = match self.admit_watch(names) {
            Ok(keys) => keys,
            Err(refusal) => {
                self.watched.refuse();
                return self.now(refusal);
            }
        };
        let (context, read_only) = (self.context(), self.read_only);
        let command = async move {
            let (reply, versions) = match read_versions(context, keys, read_only).await {
                Ok(versions) => (Reply::ok(), Some(versions)),
                Err(refusal) => (refusal, None),
            };
            Completion {
                change: Some(Box::new(Change::Watch(versions))),
                ..Completion::counted(reply)
            }
        };
        Dispatched::Later(Phase::Alone, Box::pin(command))
    }

    /// Checks the rights and the limits of a `WATCH`, and counts its memory. Returns the keys that
    /// are not watched yet, each once.
    fn admit_watch(&mut self, names: &[Bytes]) -> Result<Vec<Bytes>, Reply> {
        access::check_named(&self.rights, names).map_err(|why| self.deny(&Denial::Grant(why)))?;
        // Copies: the request's buffer is not kept.
        let copy = |name: &Bytes| database::key(self.database, &Bytes::copy_from_slice(name));
        let mut keys: Vec<Bytes> = names.iter().map(copy).collect();
        if self.port.kind == Kind::Cluster && are_spread(&keys) {
            return Err(cross_slot());
        }
        keys.sort_unstable();
        keys.dedup();
        keys.retain(|key| !self.watched.versions.contains_key(key));

        let added: usize = keys.iter().map(|key| key.len() + KEY_BYTES).sum();
        let bytes = self.watched.bytes + added;
        let count = self.watched.versions.len() + keys.len();
        let most_keys = self.port.context.capacity().keys;
        let most_bytes = self.port.limits.large_memory;
        let refusal = if count > most_keys {
            format!("a connection may watch {most_keys} keys, not {count}")
        } else if bytes > most_bytes {
            format!(
                "watched keys may have {most_bytes} bytes, with {KEY_BYTES} on top of each key, \
                 not {bytes}"
            )
        } else {
            self.watched.bytes = bytes;
            return Ok(keys);
        };
        self.port.instruments.measures().hit(Limit::Transaction);
        Err(Reply::error(refusal))
    }

    /// Delays a dispatched `EXEC`, and drops it unsent if a read shows that its `WATCH` is broken.
    pub(super) fn unless_changed(&self, watched: WatchedKeys, exec: Dispatched) -> Dispatched {
        let execution = match exec {
            Dispatched::Write(write) => self.write_one(write),
            Dispatched::Later(_, execution) => execution,
            other => return other,
        };
        let (context, versions) = (self.context(), watched.versions);
        let command = async move {
            let early_reply = context.reply_of_broken_watch(versions).await;
            match early_reply {
                Some(reply) => Completion::counted(reply),
                None => execution.await,
            }
        };
        Dispatched::Later(Phase::Alone, Box::pin(command))
    }
}

/// Reads the version of each key. The versions need not be of one moment.
async fn read_versions(
    mut context: CommandContext,
    mut keys: Vec<Bytes>,
    read_only: bool,
) -> Result<Vec<(Bytes, Option<u64>)>, Reply> {
    let mut versions = Vec::with_capacity(keys.len());
    // A slice takes a request for each of its shards, and in this order it has few of them.
    keys.sort_by_cached_key(|key| slot::slot(key));
    let all_slices = slices::packs(keys, Bytes::len);
    for concurrent in all_slices.chunks(CONCURRENT_SLICES) {
        if !versions.is_empty() {
            // The command makes progress, so its timeout starts anew.
            context = context.with_new_timeout(Duration::ZERO);
        }
        let mut reads = Vec::with_capacity(concurrent.len());
        for slice in concurrent {
            reads.push(read_slice(&context, slice, read_only));
        }
        versions.extend(try_join_all(reads).await?.into_iter().flatten());
    }
    Ok(versions)
}

async fn read_slice(
    context: &CommandContext,
    keys: &[Bytes],
    read_only: bool,
) -> Result<Vec<(Bytes, Option<u64>)>, Reply> {
    // A slice has few keys, so the reply needs no limit and no charge.
    let (read, budget) = (Read::Watch(keys.to_vec()), context.reply_budget(usize::MAX));
    let version = |reply: Reply| match reply {
        Reply::Integer(version) => Some(version as u64),
        _ => None,
    };
    match context.read(read, read_only, &budget).await {
        Ok(Reply::Array(replies)) if replies.len() == keys.len() => {
            let versions = replies.into_iter().map(version);
            Ok(keys.iter().cloned().zip(versions).collect())
        }
        Ok(error @ Reply::Error(_)) | Err(ReadFailure::Error(error)) => Err(error),
        Ok(_) | Err(ReadFailure::Long(_)) => Err(Reply::error("the keys' versions were not read")),
    }
}
