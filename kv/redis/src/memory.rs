//! A keyspace in memory: what the store must do, without the store. For tests, and for tools that
//! convert files.

use crate::channels::Classes;
use crate::{Deadline, Keyspace, KeyspaceMut, Kind, Now, Patch, Stat, level};
use bytes::Bytes;
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::ops::Range;

#[derive(Clone, Debug)]
struct Entry {
    kind: Kind,
    pages: BTreeMap<u64, Bytes>,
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
    /// All that commands have [spent](Keyspace::spend).
    pub work: u64,
    /// It stands for a coordinator that does heavy work.
    pub is_heavy: bool,
    /// Commands may copy collections of any size.
    pub is_boundless: bool,
    /// If there is a list, it gets what commands [notify](KeyspaceMut::notify) of.
    pub notified: Option<Vec<(Classes, &'static str, Bytes)>>,
    keys: BTreeMap<Bytes, Entry>,
    changes: u64,
}

impl Memory {
    /// The keys that exist, in their order.
    pub fn keys(&self) -> Vec<Bytes> {
        let living = self.keys.keys().filter(|key| self.live(key).is_some());
        living.cloned().collect()
    }

    /// Bytes of all pages of a key.
    pub fn paged(&self, key: &Bytes) -> u64 {
        let pages = self
            .live(key)
            .into_iter()
            .flat_map(|entry| entry.pages.values());
        pages.map(|page| page.len() as u64).sum()
    }

    /// Gives a key that exists its next version.
    fn changed(&mut self, key: &Bytes) -> &mut Entry {
        self.changes += 1;
        let entry = self.keys.get_mut(key).expect("the key exists");
        entry.version = self.changes;
        entry
    }

    fn live(&self, key: &Bytes) -> Option<&Entry> {
        let live = |entry: &&Entry| entry.deadline.is_none_or(|at| at.remaining(self.now()) > 0);
        self.keys.get(key).filter(live)
    }

    fn change(&mut self, key: &Bytes, value: Vec<u8>, deadline: Option<Deadline>) {
        self.changes += 1;
        let entry = Entry {
            kind: Kind::String,
            pages: BTreeMap::new(),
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
            kind: entry.kind,
            len: entry.value.len(),
            deadline: entry.deadline,
            version: entry.version,
        }))
    }

    fn read(&mut self, key: &Bytes, range: Range<usize>) -> Result<Bytes, Infallible> {
        let entry = self.live(key).expect("only a key that exists is read");
        Ok(Bytes::copy_from_slice(&entry.value[range]))
    }

    fn page(&mut self, key: &Bytes, number: u64) -> Result<Option<Bytes>, Infallible> {
        Ok(self
            .live(key)
            .and_then(|entry| entry.pages.get(&number).cloned()))
    }

    fn spend(&mut self, work: u64) -> Result<(), Infallible> {
        self.work = self.work.saturating_add(work);
        Ok(())
    }

    fn roam(&mut self) -> Result<(), Infallible> {
        Ok(())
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
        if self.live(key).is_none() {
            self.change(key, Vec::new(), None);
        }
        let value = &mut self.changed(key).value;
        value.resize(value.len().max(offset + bytes.len()), 0);
        value[offset..offset + bytes.len()].copy_from_slice(bytes);
        Ok(())
    }

    fn set_deadline(&mut self, key: &Bytes, deadline: Option<Deadline>) -> Result<(), Infallible> {
        self.changed(key).deadline = deadline;
        Ok(())
    }

    fn patch(&mut self, key: &Bytes, patch: Patch) -> Result<(), Infallible> {
        if patch.fresh {
            self.change(
                key,
                Vec::new(),
                self.live(key).and_then(|entry| entry.deadline),
            );
        }
        let entry = self.changed(key);
        (entry.kind, entry.value) = (patch.kind, patch.head.into());
        for (number, page) in patch.pages {
            match page {
                Some(page) => entry.pages.insert(number, page),
                None => entry.pages.remove(&number),
            };
        }
        Ok(())
    }

    fn notify(&mut self, class: Classes, event: &'static str, key: &Bytes) {
        if let Some(notified) = &mut self.notified {
            notified.push((class, event, key.clone()));
        }
    }

    fn capacity(&self) -> usize {
        if self.is_boundless {
            usize::MAX / 16
        } else {
            crate::MAX_VALUE
        }
    }

    fn is_copy(&self) -> bool {
        self.is_heavy
    }

    fn may_cut(&self) -> bool {
        self.is_heavy
    }

    fn delete(&mut self, key: &Bytes) -> Result<bool, Infallible> {
        let lived = self.live(key).is_some();
        self.keys.remove(key);
        Ok(lived)
    }
}
