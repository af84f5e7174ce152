//! Which names a command reads and changes, where only its execution or its reply tells.

use super::recent::Moment;
use bytes::Bytes;
use kv_redis::Reply;
use kv_redis::table::Command;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;
use world::sync::lock;

/// The names among the words of a request.
pub(in crate::redis) fn names<'a>(command: &Command, request: &'a [Bytes]) -> Vec<&'a Bytes> {
    match command.group {
        "pubsub" => Vec::new(),
        _ => Vec::from_iter(command.keys_of(request).into_iter().map(|(name, _)| name)),
    }
}

/// How the reply to a write shows that all its keys have changed.
#[derive(Clone, Copy)]
pub(in crate::redis) enum Proof {
    /// It is no error.
    Success,
    /// It is the number of changes, and not 0.
    Count,
}

impl Proof {
    /// `None`: no reply shows it, so an invalidation of its keys may be another's.
    pub(in crate::redis) fn of(command: &Command, request: &[Bytes]) -> Option<Proof> {
        let is_relative =
            |word: &Bytes| word.eq_ignore_ascii_case(b"ex") || word.eq_ignore_ascii_case(b"px");
        Some(match command.name {
            "set" if request.len() == 3 || request.len() == 5 && is_relative(&request[3]) => {
                Proof::Success
            }
            "setex" | "psetex" | "mset" | "getset" | "incr" | "incrby" | "decr" | "decrby"
            | "incrbyfloat" | "hset" | "hmset" | "hincrby" | "lpush" | "rpush" => Proof::Success,
            "del" | "unlink" | "setnx" | "expire" | "pexpire" | "hdel" | "sadd" | "srem"
            | "zrem"
                if names(command, request).len() == 1 =>
            {
                Proof::Count
            }
            _ => return None,
        })
    }

    pub(in crate::redis) fn holds(self, reply: &Reply) -> bool {
        !matches!(
            (self, reply),
            (_, Reply::Error(_)) | (Proof::Count, Reply::Integer(0))
        )
    }
}

#[derive(Default)]
struct Names {
    /// The names that any execution has read.
    read: BTreeSet<Bytes>,
    /// The names that the last execution has written. The value is true if one call has surely
    /// changed the name, and none has used it since.
    written: BTreeMap<Bytes, bool>,
    /// The last execution may have written keys that it does not name.
    is_open: bool,
}

/// What the scripts of one command have done. They may run several times, and use keys that they do
/// not declare.
pub(in crate::redis) struct Footprint {
    /// A moment before the first execution.
    pub(super) since: Moment,
    names: Mutex<Names>,
}

impl Footprint {
    pub(super) fn new(since: Moment) -> Footprint {
        Footprint {
            since,
            names: Mutex::default(),
        }
    }

    /// Forgets the writes of the last execution, because another one begins.
    pub(in crate::redis) fn restart(&self) {
        let recorded = &mut *lock(&self.names);
        (recorded.written, recorded.is_open) = Default::default();
    }

    /// Takes in a call.
    pub(in crate::redis) fn add(&self, command: &Command, request: &[Bytes], reply: &Reply) {
        // It has reached no key. So the limits of a script's keys bound these names too.
        if matches!(reply, Reply::Error(text) if !text.starts_with("WRONGTYPE")) {
            return;
        }
        let (recorded, all) = (&mut *lock(&self.names), names(command, request));
        let (writes, proof) = (command.has("write"), Proof::of(command, request));
        recorded.is_open |= writes && all.is_empty();
        for name in all {
            let is_sure = proof.is_some_and(|proof| proof.holds(reply));
            match recorded.written.get_mut(name) {
                Some(is_sure) => *is_sure = false,
                None if writes => drop(recorded.written.insert(name.clone(), is_sure)),
                None => {}
            }
            recorded.read.extend((!writes).then(|| name.clone()));
        }
    }

    /// The names whose values the reply may show.
    pub(super) fn read(&self) -> BTreeSet<Bytes> {
        std::mem::take(&mut lock(&self.names).read)
    }

    /// The names that the last execution has surely changed, and not read since. They no longer
    /// count as read.
    pub(in crate::redis) fn take_changed(&self) -> Vec<Bytes> {
        let recorded = &mut *lock(&self.names);
        let mut all = std::mem::take(&mut recorded.written);
        all.retain(|_, is_sure| *is_sure && !recorded.is_open);
        recorded.read.retain(|name| !all.contains_key(name));
        all.into_keys().collect()
    }
}
