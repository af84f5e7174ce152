//! Implements the keyspace traits of `kv-redis` for the workspace, so that every Redis command runs
//! on it unchanged. Reads record the data that are missing, and writes become pending changes.
//!
//! A *page* is a node of a collection's tree, and a *patch* is a change of its pages and of its
//! head, the key's value. A *pop return* puts back the elements of a pop whose reply was never
//! sent. `count` charges the limit on bytes of values, and `spend` the budget for computation.

use super::{Key, MAX_REPLACED, TOO_MUCH, Workspace};
use crate::capacity::Capacity;
use crate::execute::{Atomic, check_length};
use crate::op::{MAX_STRING, MAX_VALUE};
use crate::txn::{ABSENT, KeyState, RemainingTtl};
use bytes::{Bytes, BytesMut};
use kv_redis::channels::{Classes, Message, Note};
use kv_redis::level::REFINED_TRANSACTIONS;
use kv_redis::popped::PopEvent;
use kv_redis::{Deadline, Keyspace, KeyspaceMut, Kind, Now, Patch, Stat, size_seen};
use kv_thresholds::Threshold;
use std::convert::Infallible;
use std::ops::Range;

impl Keyspace for Workspace<'_> {
    /// The text of an exceeded limit, or of data that are missing.
    type Error = String;

    fn now(&self) -> Now {
        self.now
    }

    fn level(&self) -> u32 {
        self.level
    }

    fn longest(&self) -> usize {
        if self.is_whole { MAX_VALUE } else { MAX_STRING }
    }

    fn stat(&mut self, key: &Bytes) -> Result<Option<Stat>, String> {
        let (now, key_state) = (self.now, &self.key(key)?.state);
        Ok(key_state.exists().then(|| Stat {
            kind: key_state.kind,
            len: key_state.len as usize,
            deadline: key_state.expires.map(|left| left.after(now)),
            version: key_state.version,
        }))
    }

    fn read(&mut self, key: &Bytes, range: Range<usize>) -> Result<Bytes, String> {
        if self.key(key)?.state.kind == Kind::String {
            self.count(range.len())?;
        }
        if self.key(key)?.blocks.is_some() {
            return self.read_blocks(key, range);
        }
        let value = self.value(key)?;
        // A short reply must not keep a long value in memory.
        Ok(match range.len() < value.len() / 2 {
            true => Bytes::copy_from_slice(&value[range]),
            false => value.slice(range),
        })
    }

    fn page(&mut self, name: &Bytes, number: u64) -> Result<Option<Bytes>, String> {
        let Key { patch, fetched, .. } = self.key(name)?;
        // The pending patch hides the fetched pages. The outer `None` means that it is unknown
        // whether the page exists.
        let page = match (patch, fetched) {
            (Some(patch), _) if patch.fresh || patch.pages.contains_key(&number) => {
                return Ok(patch.pages.get(&number).cloned().flatten());
            }
            (_, Some(fetched)) => {
                (fetched.pages.get(&number).cloned()).or(fetched.is_whole.then_some(None))
            }
            (_, None) => return Ok(None),
        };
        let page = page.or_else(|| self.load_page(name, number));
        page.ok_or_else(|| {
            self.record_missing_page(name, number);
            "a page is not fetched yet".to_owned()
        })
    }

    fn spend(&mut self, work: u64) -> Result<(), String> {
        self.work = self.work.saturating_sub(work);
        (self.work > 0)
            .then_some(())
            .ok_or_else(|| TOO_MUCH.to_owned())
    }

    fn allocate(&mut self, bytes: usize) -> Result<(), String> {
        if self.heap.is_some_and(|heap| bytes > heap) {
            if !self.is_speculating() {
                self.missing_heap = self.missing_heap.max(bytes);
            }
            return Err("its memory is not granted yet".to_owned());
        }
        Ok(())
    }

    fn roam(&mut self) -> Result<(), String> {
        // A command may read keys that it does not name, as `SORT BY` does: they count as missing.
        Ok(())
    }
}

impl KeyspaceMut for Workspace<'_> {
    fn set(&mut self, key: &Bytes, value: Bytes, at: Option<Deadline>) -> Result<(), String> {
        check_length(value.len(), self.longest())?;
        self.replace(key, Some(value), at)
    }

    fn write(&mut self, key: &Bytes, offset: usize, bytes: &[u8]) -> Result<(), String> {
        let end = offset + bytes.len();
        check_length(end, self.longest())?;
        let len = end.max(self.key(key)?.state.len as usize);
        if !self.is_whole && len > Threshold::StringBlock.get() {
            return self.write_blocks(key, offset, bytes);
        }
        let (value, stat) = (self.value(key)?, self.stat(key)?);
        self.count(end.saturating_sub(value.len()))?;
        // Drop the key's reference, so that the buffer can be changed in place without a copy.
        self.key(key)?.state.value = None;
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
        let Some(Stat { kind, .. }) = self.stat(key)? else {
            return Ok(());
        };
        let expires = deadline.map(|at| RemainingTtl::of(at, self.now));
        // A long string needs none of its blocks to get a new deadline.
        if let long_string @ Key {
            blocks: Some(_), ..
        } = self.key(key)?
        {
            (
                long_string.changed,
                long_string.state.version,
                long_string.state.expires,
            ) = (true, long_string.next_version, expires);
            return Ok(());
        }
        let value = self.value(key)?;
        if kind == Kind::String {
            return self.replace(key, Some(value), deadline);
        }
        // For a collection, a patch without pages carries the new deadline.
        self.key(key)?.state.expires = expires;
        self.patch(
            key,
            Patch {
                kind,
                head: value,
                ..Patch::default()
            },
        )
    }

    fn patch(&mut self, key: &Bytes, next: Patch) -> Result<(), String> {
        self.replaced += self.key(key)?.replaced_by(&next);
        if self.replaced > MAX_REPLACED && self.capacity == Capacity::ENTRY {
            let size = size_seen(self.replaced, self.level);
            return Err(format!(
                "the command removes more than {MAX_REPLACED} bytes of pages{size}: use smaller ranges"
            ));
        }
        self.resizing(key, |key| {
            (key.changed, key.state.version, key.state.kind) = (true, key.next_version, next.kind);
            (key.state.len, key.state.value) = (next.head.len() as u64, Some(next.head.clone()));
            key.blocks = None;
            match &mut key.patch {
                Some(patch) if !next.fresh => {
                    (patch.head, patch.grows) = (next.head, patch.grows || next.grows);
                    patch.pages.extend(next.pages);
                }
                patch => *patch = Some(Box::new(next)),
            }
        })
    }

    fn renew(&mut self, key: &Bytes) {
        // The key has got a new TTL, even if that happens to equal what was left of the old one.
        if let Some(key) = self.keys.get_mut(key) {
            key.kept_ttl = None;
        }
    }

    fn is_copy(&self) -> bool {
        self.level >= REFINED_TRANSACTIONS
    }

    fn may_cut(&self) -> bool {
        // A large removal may detach subtrees unread, which the leader frees later.
        self.is_heavy && !self.is_whole
    }

    fn capacity(&self) -> usize {
        if self.is_whole {
            MAX_VALUE
        } else {
            self.capacity.bytes
        }
    }

    fn give_up(&mut self, reason: &str) -> Result<(), String> {
        Err(reason.to_owned())
    }

    fn delete(&mut self, key: &Bytes) -> Result<bool, String> {
        let exists = self.key(key)?.state.exists();
        if exists {
            // No value and no deadline.
            self.replace(key, None, None)?;
        }
        Ok(exists)
    }

    fn notify(&mut self, class: Classes, event: &'static str, name: &Bytes) {
        // A command that replaces a key may not have used it yet.
        if let Ok(&mut Key { shard, classes, .. }) = self.key(name)
            && classes.has(class)
        {
            let note = Note::Happened(class, event.into(), name.clone());
            self.add_note(shard, note);
        }
    }

    fn has_popped_keys(&self) -> bool {
        self.has_popped_keys
    }

    fn is_popped(&self, name: &Bytes) -> bool {
        self.keys.get(name).is_some_and(|key| key.is_popped)
    }

    fn note_for_returns(&mut self, name: &Bytes, event: PopEvent) {
        let Ok(key) = self.key(name) else {
            return;
        };
        match event {
            PopEvent::Removed(_) if key.removals == u8::MAX => return,
            PopEvent::Removed(_) => key.removals += 1,
            _ => key.is_popped = event != PopEvent::Cancelled,
        }
        let (shard, note) = (key.shard, Note::Returns(name.clone(), event.into()));
        self.add_note(shard, note);
    }

    fn publish(&mut self, message: &Message) -> u64 {
        let Ok(&mut Key {
            shard,
            state: KeyState { audience, .. },
            ..
        }) = self.key(&message.channel)
        else {
            // This method cannot fail. Record the channel as missing, so that the caller meets the
            // limit when it adds that key.
            self.missing_keys.insert(message.channel.clone());
            return 0;
        };
        let note = Note::Published(message.clone());
        self.add_note(shard, note);
        audience.reached(message.sharded)
    }
}

impl Atomic for Workspace<'_> {
    type Fatal = Infallible;

    fn limit(reason: String) -> Result<String, Infallible> {
        Ok(reason)
    }

    fn most_replied(&self) -> usize {
        self.capacity.bytes
    }

    fn begins(&mut self, op: &kv_redis::Op) {
        self.allow_for(op);
    }

    fn is_unchanged(&mut self, key: &Bytes, version: Option<u64>) -> Result<bool, String> {
        let Key {
            state: key_state,
            changed,
            ..
        } = self.key(key)?;
        Ok(match version {
            // The key was absent. It must still be, and must not have existed in between.
            Some(expected @ ABSENT..) => {
                !*changed && (ABSENT..=expected).contains(&key_state.version)
            }
            Some(expected) => key_state.version == expected,
            None => !key_state.exists(),
        })
    }
}
