//! An operator who takes backups. The recorder judges each as a [`Cut`].

pub use super::cuts::{Cut, judge};

use super::cuts::read_cut;
use super::kv_cluster::KvCluster;
use super::recorder::Recorder;
use super::trace::now_us;
use kv_admin::backup::{BackupError, BackupOptions, Progress, Report, Taken};
use std::collections::BTreeMap;
use std::sync::Mutex;
use world::disk::{Disk, SimDisk, SimDiskOptions};
use world::sync::lock;

/// A directory for one backup.
pub struct Shelf {
    /// The directory.
    pub disk: Disk,
    /// When all groups held, by the id of the backup. One that is continued was cut earlier.
    moments: Mutex<BTreeMap<u128, u64>>,
}

impl Default for Shelf {
    fn default() -> Shelf {
        let seed = world::random::random_u64();
        Shelf {
            disk: SimDisk::new("backup", seed, SimDiskOptions::default()).disk(),
            moments: Mutex::default(),
        }
    }
}

impl KvCluster {
    /// Runs `kvctl backup` once. If it succeeds, `recorder` judges it with its history. The caller
    /// must be on a machine.
    ///
    /// # Panics
    /// When a backup that has succeeded cannot be read, or has a key twice.
    pub async fn back_up(
        &self,
        shelf: &Shelf,
        options: BackupOptions,
        recorder: &Recorder,
        report: Report<'_>,
    ) -> Result<Taken, BackupError> {
        let note = |progress: Progress| {
            if let Progress::AllHold(id) = progress {
                lock(&shelf.moments).insert(id, now_us());
            }
            report(progress);
        };
        let taken = kv_admin::backup::take(&self.controller(), &shelf.disk, options, &note).await?;
        let at_us = lock(&shelf.moments)[&taken.manifest.id];
        let cut = read_cut(&shelf.disk, &taken.manifest, at_us);
        recorder.add_backup(cut.unwrap_or_else(|error| panic!("I33: a finished backup: {error}")));
        Ok(taken)
    }
}
