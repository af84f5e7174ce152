//! A copy of the keys of a transaction, on which its operations are executed.

use super::{ABSENT, Change, Claim, Found, Look, Part, Parts, Remaining};
use crate::api::{MAX_FOUND_BYTES, Op, Outcome};
use crate::execute::{self, Atomic, check_length};
use crate::step::Batch;
use bytes::{Bytes, BytesMut};
use ctrler_client::config::ShardId;
use kv_redis::channels::{Classes, Message, Note};
use kv_redis::{Deadline, Keyspace, KeyspaceMut, Now, Stat};
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::ops::Range;

struct Key {
    shard: ShardId,
    /// The version that a change gives it.
    next_version: u64,
    found: Found,
    /// It has a change that is not in its part yet.
    changed: bool,
    classes: Classes,
}

impl Key {
    fn hand_in(&mut self, name: &Bytes, part: &mut Part) {
        if std::mem::take(&mut self.changed) {
            let set = |value| Change::Set(value, self.found.expires);
            let change = self.found.value.clone().map_or(Change::Delete, set);
            part.changes.push((name.clone(), change));
        }
    }
}

/// Keys of any shards. Its log time is 0: each key counts from the moment of its own look.
pub struct Scratch {
    keys: BTreeMap<Bytes, Key>,
    parts: BTreeMap<ShardId, Part>,
    now: Now,
    level: u32,
    /// Bytes of values that were read or made.
    spent: usize,
}

impl Scratch {
    /// No keys yet. Commands have the behaviour of this feature level.
    pub fn new(level: u32) -> Scratch {
        Scratch {
            keys: BTreeMap::new(),
            parts: BTreeMap::new(),
            now: Now::default(),
            level,
            spent: 0,
        }
    }

    /// Adds the keys of a shard.
    pub fn add(&mut self, shard: ShardId, claim: &Claim, look: Look) {
        self.now.unix_ms = self.now.unix_ms.max(look.unix_ms);
        let key = |found| Key {
            shard,
            next_version: look.version,
            found,
            changed: false,
            classes: look.classes,
        };
        self.parts.insert(shard, Part::default());
        let keys = claim.keys.keys().cloned();
        self.keys.extend(keys.zip(look.found.into_iter().map(key)));
    }

    /// Its keys.
    pub fn found(&self) -> impl Iterator<Item = (&Bytes, &Found)> {
        self.keys.iter().map(|(name, key)| (name, &key.found))
    }

    /// Executes operations. Returns their outcomes, and their changes: none if one has failed.
    pub fn execute(mut self, ops: &[Op]) -> (Vec<Outcome>, Parts) {
        let Ok(outcomes) = execute::all(&mut self, ops);
        let stands = !outcomes.iter().any(Outcome::fails);
        (outcomes, self.into_parts(stands))
    }

    /// Executes writes one after the other. Watchers get the change that each makes. `None`: one
    /// has failed.
    pub fn execute_each(mut self, writes: &[Batch]) -> Option<(Vec<Vec<Outcome>>, Parts)> {
        let mut all = Vec::with_capacity(writes.len());
        for Batch(ops) in writes {
            let Ok(outcomes) = execute::all(&mut self, ops);
            if outcomes.iter().any(Outcome::fails) {
                return None;
            }
            all.push(outcomes);
            for name in ops.iter().flat_map(Op::key_list) {
                let key = self.keys.get_mut(name)?;
                if key.found.audience.watched {
                    key.hand_in(name, self.parts.get_mut(&key.shard)?);
                    let kept = key.found.len as usize;
                    self.spend(kept).ok()?;
                }
            }
        }
        Some((all, self.into_parts(true)))
    }

    fn into_parts(mut self, stands: bool) -> Parts {
        for (name, key) in &mut self.keys {
            key.hand_in(name, self.parts.entry(key.shard).or_default());
        }
        let kept = |part| if stands { part } else { Part::default() };
        self.parts
            .into_iter()
            .map(|(shard, part)| (shard, kept(part).into()))
            .collect()
    }

    fn key(&mut self, key: &Bytes) -> Result<&mut Key, String> {
        let unnamed = || "the command uses a key that it does not name".to_owned();
        self.keys.get_mut(key).ok_or_else(unnamed)
    }

    /// The value of a key. That of an absent one is empty.
    fn value(&mut self, key: &Bytes) -> Result<Bytes, String> {
        match &self.key(key)?.found {
            found if found.len == 0 => Ok(Bytes::new()),
            found => found.value.clone().ok_or_else(too_many_values),
        }
    }

    fn spend(&mut self, bytes: usize) -> Result<(), String> {
        self.spent += bytes;
        (self.spent <= MAX_FOUND_BYTES)
            .then_some(())
            .ok_or_else(too_many_values)
    }

    fn replace(
        &mut self,
        key: &Bytes,
        value: Option<Bytes>,
        deadline: Option<Deadline>,
    ) -> Result<(), String> {
        let expires = deadline.map(|at| Remaining::of(at, self.now));
        let key = self.key(key)?;
        key.changed = true;
        key.found = Found {
            version: key.next_version | if value.is_some() { 0 } else { ABSENT },
            len: value.as_ref().map_or(0, |value| value.len() as u64),
            expires,
            value,
            audience: key.found.audience,
        };
        Ok(())
    }
}

/// The reason for which a transaction above [`MAX_FOUND_BYTES`] is refused.
pub fn too_many_values() -> String {
    format!("the keys of this command have values of more than {MAX_FOUND_BYTES} bytes together")
}

impl Keyspace for Scratch {
    /// The limit that is exceeded.
    type Error = String;

    fn now(&self) -> Now {
        self.now
    }

    fn level(&self) -> u32 {
        self.level
    }

    fn stat(&mut self, key: &Bytes) -> Result<Option<Stat>, String> {
        let (now, found) = (self.now, &self.key(key)?.found);
        Ok(found.exists().then(|| Stat {
            len: found.len as usize,
            deadline: found.expires.map(|left| left.after(now)),
            version: found.version,
        }))
    }

    fn read(&mut self, key: &Bytes, range: Range<usize>) -> Result<Bytes, String> {
        self.spend(range.len())?;
        let value = self.value(key)?;
        // A short reply must not keep a long value in memory.
        Ok(match range.len() < value.len() / 2 {
            true => Bytes::copy_from_slice(&value[range]),
            false => value.slice(range),
        })
    }
}

impl KeyspaceMut for Scratch {
    fn set(&mut self, key: &Bytes, value: Bytes, at: Option<Deadline>) -> Result<(), String> {
        check_length(value.len())?;
        self.replace(key, Some(value), at)
    }

    fn write(&mut self, key: &Bytes, offset: usize, bytes: &[u8]) -> Result<(), String> {
        let end = offset + bytes.len();
        check_length(end)?;
        let (value, stat) = (self.value(key)?, self.stat(key)?);
        self.spend(end.saturating_sub(value.len()))?;
        // Without a second owner it changes in place.
        self.key(key)?.found.value = None;
        let mut value = BytesMut::from(value);
        value.resize(value.len().max(end), 0);
        value[offset..end].copy_from_slice(bytes);
        self.replace(
            key,
            Some(value.freeze()),
            stat.and_then(|stat| stat.deadline),
        )
    }

    fn set_deadline(&mut self, key: &Bytes, deadline: Option<Deadline>) -> Result<(), String> {
        if self.key(key)?.found.exists() {
            let value = self.value(key)?;
            self.replace(key, Some(value), deadline)?;
        }
        Ok(())
    }

    fn delete(&mut self, key: &Bytes) -> Result<bool, String> {
        let exists = self.key(key)?.found.exists();
        if exists {
            self.replace(key, None, None)?;
        }
        Ok(exists)
    }

    fn notify(&mut self, class: Classes, event: &'static str, name: &Bytes) {
        if let Some(key) = self.keys.get(name).filter(|key| key.classes.has(class)) {
            let note = Note::Happened(class, event.into(), name.clone());
            self.parts.entry(key.shard).or_default().notes.push(note);
        }
    }

    fn publish(&mut self, message: &Message) -> u64 {
        let key = &self.keys[&message.channel];
        let note = Note::Published(message.clone());
        self.parts.entry(key.shard).or_default().notes.push(note);
        key.found.audience.subscribers[usize::from(message.sharded)]
    }
}

impl Atomic for Scratch {
    type Fatal = Infallible;

    fn limit(reason: String) -> Result<String, Infallible> {
        Ok(reason)
    }

    fn is_unchanged(&mut self, key: &Bytes, version: Option<u64>) -> Result<bool, String> {
        let Key { found, changed, .. } = self.key(key)?;
        Ok(match version {
            Some(seen @ ABSENT..) => !*changed && (ABSENT..=seen).contains(&found.version),
            Some(seen) => found.version == seen,
            None => !found.exists(),
        })
    }
}
