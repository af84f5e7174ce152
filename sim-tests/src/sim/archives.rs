//! An archiver, and the check that each of its cuts equals a full read of its state (I61).
//!
//! That read is an ordinary backup, which shares no code with differences. The recorder judges it
//! with the history (I33). No cut may be removed while a moment within the retention needs it.

use super::backups::Shelf;
use super::bucket::Bucket;
use super::cuts::read_cut;
use super::kv_cluster::KvCluster;
use super::recorder::Recorder;
use super::trace::now_us;
use bytes::Bytes;
use kv_admin::archive::{self, Archive, ArchiveOptions, Index, Key, Verified};
use kv_admin::backup::manifest::Manifest;
use kv_admin::backup::part::PartFile;
use kv_admin::backup::{BackupError, Progress, Selection, copy_cut};
use kv_machine::record::{Record, Value};
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::sleep;
use world::disk::Disk;
use world::sync::lock;

/// The key of every archive.
pub fn key() -> Option<Key> {
    Key::new(&[b'k'; 32]).ok()
}

/// An archive, and what its archivers have done. Cheap to clone.
#[derive(Clone, Default)]
pub struct Vault {
    /// Its store.
    pub bucket: Bucket,
    seen: Arc<Mutex<Seen>>,
}

#[derive(Default)]
struct Seen {
    /// When all groups held, by the id of the cut.
    moments: BTreeMap<u128, u64>,
    /// The ids of the cuts that an archiver has called stored, by their numbers.
    stored: BTreeMap<u64, u128>,
    /// The last one that was compared.
    checked: Option<Index>,
    /// The shortest retention that an archiver was given.
    keep: Option<Duration>,
}

/// The records of each key of a backup, with long strings in one piece, and without what may differ
/// between two reads: the versions of pages, and the drift of a time to live.
pub fn records(disk: &Disk, manifest: &Manifest) -> BTreeMap<Bytes, Vec<Record>> {
    let mut all = BTreeMap::<Bytes, Vec<Record>>::new();
    for part in &manifest.parts {
        let mut file = PartFile::open(disk, manifest.id, part).expect("I61: a file of keys");
        while let Some(block) = file.next_block().expect("I61: a block") {
            for mut record in block {
                let own = all.entry(record.key.clone()).or_default();
                if record.is_page() {
                    record.version = 0;
                } else if record.is_long() {
                    let pieces = own.drain(..).map(|page| page.value.bytes().clone());
                    record.value = Value::String(Vec::from_iter(pieces).concat().into());
                }
                if let Some(expiry) = record.expiry.as_mut().filter(|expiry| !expiry.dated) {
                    expiry.unix_ms = 0;
                }
                own.push(record);
            }
        }
    }
    all
}

/// The first key that differs. An archive also has the keys that have expired.
fn difference(
    full: &BTreeMap<Bytes, Vec<Record>>,
    archived: &BTreeMap<Bytes, Vec<Record>>,
) -> Option<String> {
    let may_expire = |last: &Record| last.expiry.is_some() || last.is_timed();
    let key = full
        .keys()
        .chain(archived.keys())
        .find(|key| match full.get(*key) {
            Some(records) => archived.get(*key) != Some(records),
            None => !archived[*key].last().is_some_and(may_expire),
        })?;
    let [is, was] = [archived, full].map(|all| format!("{:?}", all.get(key)));
    Some(format!("{is:.600} for {was:.600}"))
}

impl Vault {
    /// The same archive, through a way of its own.
    pub fn apart(&self) -> Vault {
        Vault {
            bucket: self.bucket.sound(),
            seen: self.seen.clone(),
        }
    }

    /// The number of times that all groups have held.
    pub fn holds(&self) -> usize {
        lock(&self.seen).moments.len()
    }

    /// Waits for a cut that is made from now on, and has passed its check.
    ///
    /// # Panics
    /// When none comes in five minutes.
    pub async fn next_cut(&self) -> Index {
        let since_us = now_us();
        while now_us() < since_us + 300_000_000 {
            sleep(Duration::from_millis(20)).await;
            let Seen {
                moments, checked, ..
            } = &*lock(&self.seen);
            if let Some(cut) = checked
                .as_ref()
                .filter(|cut| moments[&cut.manifest.id] > since_us)
            {
                return cut.clone();
            }
        }
        panic!("I61: no cut is stored");
    }

    /// A way that only reads, so that the checks hold no lease against retention.
    fn reading(&self) -> Bucket {
        let store = self.bucket.sound();
        lock(&store.faults).adds_nothing = true;
        store
    }

    /// Checks the cuts that were removed since the last call, by the simulation's own time.
    fn check_retention(&self) {
        let seen = lock(&self.seen);
        let keep = seen.keep.unwrap_or(Duration::from_secs(7 * 86_400));
        for (name, at_us) in lock(&self.bucket.deleted).drain(..) {
            let number = name
                .strip_prefix("cuts/")
                .and_then(|n| n.parse::<u64>().ok());
            // A cut stands for all moments until the next.
            if let Some(next) = number.and_then(|number| seen.stored.get(&(number + 1))) {
                let age = Duration::from_micros(at_us - seen.moments[next]);
                assert!(
                    age >= keep,
                    "I61: {name} is removed after {age:?} of {keep:?}"
                );
                world::mark!("campaign: retention has removed a cut in time");
            }
        }
    }

    /// Runs `kvctl archive extract`.
    pub async fn extract(&self, at_ms: Option<u64>) -> Result<(Disk, Manifest), BackupError> {
        let (store, aside, Shelf { disk, .. }) =
            (self.reading(), Bucket::default(), Shelf::default());
        let archive = Archive::open(&store, key(), Duration::ZERO).await?;
        let (cut, all) = (
            archive::find(&archive, at_ms, &drop).await?,
            Selection::default(),
        );
        let extracted = archive::extract(&archive, &aside, &cut, &all, &disk, &drop).await;
        if extracted.is_ok() {
            assert_eq!(aside.names(""), [""; 0], "I61: temporary objects stay");
        } else {
            assert_eq!(disk.list("")?, [""; 0], "I61: a failed extract has written");
        }
        Ok((disk, extracted?))
    }

    /// Runs `kvctl archive verify`.
    pub async fn verify(&self) -> Result<Verified, BackupError> {
        self.check_retention();
        let (store, aside) = (self.reading(), Bucket::default());
        let archive = Archive::open(&store, key(), Duration::ZERO).await?;
        archive::verify(&archive, &aside, &drop).await
    }

    async fn check(&self, cluster: &KvCluster, cut: Index, recorder: &Recorder) {
        let (Shelf { disk, .. }, ctrlers) = (Shelf::default(), cluster.controller());
        // Members give up its state when the next cut is stored.
        let copied = copy_cut(
            &ctrlers,
            &disk,
            cut.manifest.clone(),
            Duration::from_secs(1),
        );
        let Ok(full) = copied.await else { return };
        let (directory, manifest) = match self.extract(Some(cut.time_ms())).await {
            Ok(extracted) => extracted,
            // Retention has taken it meanwhile.
            Err(_) if self.bucket.names("bases/")[0] > format!("bases/{:012}", cut.number) => {
                return;
            }
            Err(_) => (self.extract(Some(cut.time_ms())).await)
                .unwrap_or_else(|error| panic!("I61: cut {} is stored, and: {error}", cut.number)),
        };
        // Clocks that were set back can give two cuts the same millisecond. The earlier one counts.
        let moment = |id| lock(&self.seen).moments[id];
        if manifest.time_ms == full.time_ms && moment(&manifest.id) < moment(&full.id) {
            return;
        }
        assert_eq!(manifest.id, full.id, "I61: another cut is extracted");
        if let Some(difference) =
            difference(&records(&disk, &full), &records(&directory, &manifest))
        {
            panic!("I61: cut {} has {difference}", cut.number);
        }
        let at_us = lock(&self.seen).moments[&full.id];
        let mut read = read_cut(&disk, &full, at_us).expect("it was read before");
        // If it is restored, then from the archive.
        read.disk = directory;
        recorder.add_backup(read);
        world::mark!("campaign: a cut of an archive equals a full read");
        lock(&self.seen).checked = Some(cut);
    }
}

impl KvCluster {
    /// Runs `kvctl archive run`, and checks as many of its cuts as it can keep up with. The caller
    /// must be on a machine.
    ///
    /// # Panics
    /// When a cut differs from a full read, two have one number, or one is removed early.
    pub async fn archive(
        &self,
        vault: &Vault,
        options: ArchiveOptions,
        recorder: &Recorder,
    ) -> BackupError {
        let (newest, is_stored) = (Mutex::new(None), Notify::new());
        let shortest = lock(&vault.seen).keep.into_iter().chain(options.keep).min();
        lock(&vault.seen).keep = shortest;
        let note = |progress: Progress| match progress {
            Progress::AllHold(id) => drop(lock(&vault.seen).moments.insert(id, now_us())),
            Progress::Archived(cut) => {
                let other = lock(&vault.seen).stored.insert(cut.number, cut.manifest.id);
                assert_eq!(
                    other, None,
                    "I61: the archive is forked at cut {}",
                    cut.number
                );
                vault.check_retention();
                *lock(&newest) = Some(*cut);
                is_stored.notify_one();
            }
            Progress::Note(note) => tracing::info!(note, "archiver"),
            _ => {}
        };
        let checks = async {
            loop {
                is_stored.notified().await;
                let cut = lock(&newest).take();
                if let Some(cut) = cut {
                    vault.check(self, cut, recorder).await;
                }
            }
        };
        let ctrlers = self.controller();
        let ended: Result<Infallible, _> = tokio::select! {
            biased;
            ended = archive::run(&ctrlers, &vault.bucket, key(), options, &note) => ended,
            never = checks => never,
        };
        let Err(error) = ended;
        error
    }
}

#[test]
fn a_key_that_is_lost_changed_or_back_is_noticed() {
    let keys = |all: &[(&'static str, &'static str)]| {
        let record = |(key, value): &(&'static str, &'static str)| Record {
            key: (*key).into(),
            version: 1,
            expiry: None,
            value: Value::String((*value).into()),
        };
        BTreeMap::from_iter(
            all.iter()
                .map(record)
                .map(|one| (one.key.clone(), vec![one])),
        )
    };
    let full = keys(&[("a", "1")]);
    assert_eq!(difference(&full, &full), None);
    for wrong in [&[][..], &[("a", "2")], &[("a", "1"), ("b", "1")]] {
        assert!(difference(&full, &keys(wrong)).is_some(), "{wrong:?}");
    }
}
