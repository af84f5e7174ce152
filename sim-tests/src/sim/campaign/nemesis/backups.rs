//! The operator who takes backups, or runs an archiver.

use super::{Nemesis, Running, ms};
use crate::campaign::fault::Fault;
use crate::sim::backups::Shelf;
use kv_admin::archive::ArchiveOptions;
use kv_admin::backup::{BackupError, BackupOptions};
use std::num::NonZeroU64;
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// Limit for one step of a backup with its retries.
const DEADLINE: Duration = Duration::from_secs(3);

impl Nemesis {
    pub(super) async fn archive(&self, running: &Running<'_>) {
        self.machines.note_backups();
        let &Fault::Archive {
            every_ms,
            hold_ms,
            keep_ms,
            percent,
            patience_ms,
        } = running.fault
        else {
            unreachable!("no archiver: {:?}", running.fault);
        };
        let options = ArchiveOptions {
            begins_whole: false,
            backup: BackupOptions {
                deadline: DEADLINE,
                max_hold: ms(hold_ms),
                rate: None,
            },
            every: ms(every_ms),
            keep: Some(ms(keep_ms)),
        };
        let (since, vault) = (world::clock::now(), self.vault.apart());
        world::sync::lock(&vault.bucket.faults).percent = percent;
        while let Some(left) = running.long.checked_sub(since.elapsed()) {
            let archiver = self
                .machines
                .cluster
                .archive(&vault, options, &self.recorder);
            match timeout(ms(patience_ms).min(left), archiver).await {
                // The cluster is not upgraded yet, or the other operator has taken over.
                Ok(BackupError::Refused(why)) if why.contains("feature level") => {}
                Err(_) | Ok(BackupError::Unavailable(_) | BackupError::Superseded(_)) => {}
                Ok(error) => panic!("I61: an archiver has ended: {error}"),
            }
            self.works(running, vault.holds() > 0);
            sleep(ms(every_ms)).await;
        }
    }

    pub(super) async fn backups(&self, running: &Running<'_>) {
        self.machines.note_backups();
        let &Fault::Backups {
            every_ms,
            hold_ms,
            rate,
            patience_ms,
        } = running.fault
        else {
            unreachable!("no backup: {:?}", running.fault);
        };
        let options = BackupOptions {
            deadline: DEADLINE,
            max_hold: ms(hold_ms),
            rate: NonZeroU64::new(rate),
        };
        let (since, cluster) = (world::clock::now(), &self.machines.cluster);
        let mut shelf = Shelf::default();
        while since.elapsed() < running.long {
            let backup = cluster.back_up(&shelf, options, &self.recorder, &|_| {});
            match timeout(ms(patience_ms), backup).await {
                Ok(Ok(taken)) => {
                    world::mark!("campaign: a backup is finished among faults");
                    if taken.continued {
                        world::mark!("campaign: a backup is continued");
                    }
                    self.works(running, true);
                    shelf = Shelf::default();
                }
                Err(_) | Ok(Err(BackupError::Unavailable(_))) => {}
                // The cluster is not upgraded yet, or the last run was killed at its very end.
                Ok(Err(BackupError::Refused(_))) => shelf = Shelf::default(),
                Ok(Err(error)) => panic!("I33: a backup on a sound disk has failed: {error}"),
            }
            sleep(ms(every_ms)).await;
        }
    }
}
