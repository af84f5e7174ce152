//! What a backup has, and the check that it equals one moment of the history (I33).

use crate::history::{Answer, Call, History, Operation};
use crate::linear;
use bytes::Bytes;
use kv_admin::backup::BackupError;
use kv_admin::backup::manifest::Manifest;
use kv_admin::backup::part::PartFile;
use kv_machine::backup::MAX_HOLD_MS;
use kv_machine::record::{Record, Value};
use kv_redis::memory::Memory;
use kv_redis::{KeyspaceMut, Patch};
use std::collections::BTreeMap;
use world::disk::Disk;

/// The number of the operator among the clients of a history.
const OPERATOR: u64 = 4_000_000;

/// A backup that has succeeded.
pub struct Cut {
    /// When all groups held for it (µs).
    pub at_us: u64,
    /// Its directory.
    pub disk: Disk,
    /// What it has.
    pub keys: BTreeMap<Bytes, Record>,
    /// Its collections, with their pages.
    pub collections: Memory,
}

impl Cut {
    /// The earliest moment at which a key that has this record may have been read (µs).
    pub(super) fn since_us(&self, record: Option<&Record>) -> u64 {
        match record.and_then(|record| record.expiry) {
            Some(_) => self.at_us.saturating_sub(1000 * MAX_HOLD_MS),
            None => self.at_us,
        }
    }
}

/// Reads a backup for which all groups held at `at_us`.
pub(super) fn read_cut(disk: &Disk, manifest: &Manifest, at_us: u64) -> Result<Cut, BackupError> {
    let (mut keys, mut collections, mut pages) =
        (BTreeMap::new(), Memory::default(), BTreeMap::new());
    for part in &manifest.parts {
        let mut file = PartFile::open(disk, manifest.id, part)?;
        while let Some(records) = file.next_block()? {
            for mut record in records {
                match record.value.clone() {
                    Value::Page(number, page) => {
                        pages.insert(number, Some(page));
                        continue;
                    }
                    Value::Head(kind, head) => {
                        let (paged, pages) = (
                            kv_redis::collection::paged(&head),
                            std::mem::take(&mut pages),
                        );
                        let Ok(()) = collections.patch(
                            &record.key,
                            Patch {
                                kind,
                                fresh: true,
                                grows: true,
                                head,
                                pages,
                            },
                        );
                        assert_eq!(
                            collections.paged(&record.key),
                            paged,
                            "I33: the pages of {record:?}"
                        );
                    }
                    Value::Long(head) => {
                        let pieces = std::mem::take(&mut pages).into_values().flatten();
                        let whole = Vec::from_iter(pieces).concat();
                        let len = kv_redis::collection::paged(&head);
                        assert_eq!(whole.len() as u64, len, "I33: the pages of {record:?}");
                        record.value = Value::String(whole.into());
                    }
                    Value::String(_) => {}
                }
                let twice = keys.insert(record.key.clone(), record);
                assert!(twice.is_none(), "I33: a backup has a key twice: {twice:?}");
            }
        }
    }
    Ok(Cut {
        at_us,
        disk: disk.clone(),
        keys,
        collections,
    })
}

/// I33, for a history that is linearizable: it stays so if each backup is a read of all keys that
/// takes no time. A key with a deadline may have expired while the groups held, so it counts as
/// read at some moment of the hold.
///
/// # Panics
/// When it does not.
pub fn judge(history: &History, cuts: &[Cut]) {
    if cuts.is_empty() {
        return;
    }
    let mut with_reads = history.clone();
    for (key, _) in history.keys() {
        for cut in cuts {
            let record = cut.keys.get(key);
            let value = record.map(|record| record.value.bytes().clone());
            let read = Operation {
                client: OPERATOR,
                call: Call::Get,
                called: cut.since_us(record),
                returned: Some((cut.at_us, Answer::Value(value))),
            };
            with_reads.add(key, read);
        }
    }
    match linear::check(&with_reads) {
        Ok(()) => {}
        Err(linear::Violation::NotLinearizable { report, .. }) => {
            panic!("I33: a backup, the reads of client {OPERATOR}, is of no moment: {report}")
        }
        Err(undecided) => panic!("I33: a backup cannot be judged: {undecided:?}"),
    }
}
