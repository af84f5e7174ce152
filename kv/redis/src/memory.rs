//! A keyspace in memory, for tests: what the store must do, without the store.

use crate::{Deadline, Keyspace, KeyspaceMut, Now, Stat, level};
use bytes::Bytes;
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::ops::Range;

#[derive(Clone, Debug)]
struct Entry {
    value: Vec<u8>,
    deadline: Option<Deadline>,
    version: u64,
}

/// Keys in memory.
#[derive(Clone, Debug, Default)]
pub struct Memory {
    /// Log time, milliseconds.
    pub now_ms: u64,
    /// Time of day, milliseconds since 1970.
    pub unix_ms: u64,
    keys: BTreeMap<Bytes, Entry>,
    changes: u64,
}

impl Memory {
    /// The keys that exist, in their order.
    pub fn keys(&self) -> Vec<Bytes> {
        let living = self.keys.keys().filter(|key| self.live(key).is_some());
        living.cloned().collect()
    }

    fn live(&self, key: &Bytes) -> Option<&Entry> {
        let live = |entry: &&Entry| entry.deadline.is_none_or(|at| at.remaining(self.now()) > 0);
        self.keys.get(key).filter(live)
    }

    fn change(&mut self, key: &Bytes, value: Vec<u8>, deadline: Option<Deadline>) {
        self.changes += 1;
        let entry = Entry {
            value,
            deadline,
            version: self.changes,
        };
        self.keys.insert(key.clone(), entry);
    }
}

impl Keyspace for Memory {
    type Error = Infallible;

    fn now(&self) -> Now {
        Now {
            log_ms: self.now_ms,
            unix_ms: self.unix_ms,
        }
    }

    fn level(&self) -> u32 {
        level::NEWEST
    }

    fn stat(&mut self, key: &Bytes) -> Result<Option<Stat>, Infallible> {
        Ok(self.live(key).map(|entry| Stat {
            len: entry.value.len(),
            deadline: entry.deadline,
            version: entry.version,
        }))
    }

    fn read(&mut self, key: &Bytes, range: Range<usize>) -> Result<Bytes, Infallible> {
        let entry = self.live(key).expect("only a key that exists is read");
        Ok(Bytes::copy_from_slice(&entry.value[range]))
    }
}

impl KeyspaceMut for Memory {
    fn set(
        &mut self,
        key: &Bytes,
        value: Bytes,
        deadline: Option<Deadline>,
    ) -> Result<(), Infallible> {
        self.change(key, value.to_vec(), deadline);
        Ok(())
    }

    fn write(&mut self, key: &Bytes, offset: usize, bytes: &[u8]) -> Result<(), Infallible> {
        let (mut value, deadline) = match self.live(key) {
            Some(entry) => (entry.value.clone(), entry.deadline),
            None => (Vec::new(), None),
        };
        value.resize(value.len().max(offset + bytes.len()), 0);
        value[offset..offset + bytes.len()].copy_from_slice(bytes);
        self.change(key, value, deadline);
        Ok(())
    }

    fn set_deadline(&mut self, key: &Bytes, deadline: Option<Deadline>) -> Result<(), Infallible> {
        let value = self.live(key).expect("the key exists").value.clone();
        self.change(key, value, deadline);
        Ok(())
    }

    fn delete(&mut self, key: &Bytes) -> Result<bool, Infallible> {
        let lived = self.live(key).is_some();
        self.keys.remove(key);
        Ok(lived)
    }
}
