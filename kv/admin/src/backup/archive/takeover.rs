//! What an archiver checks before it adds to a chain, and before it ends another archiver.

use super::archiver::Archiver;
use super::chain::Chain;
use super::origin::{Claim, Origin, Witness};
use super::{Data, Index, stamps};
use crate::backup::BackupError;
use ctrler_client::config::GroupId;
use kv_machine::archive::Stamp;
use std::collections::BTreeMap;
use world::clock::{now, unix_ms};
use world::random::random_u128;

impl Archiver<'_> {
    /// Fails unless a cut that another archiver has stored is of this cluster.
    pub(super) fn check_origin(
        &self,
        cut: &Index,
        witness: &mut Witness,
        stamps: &BTreeMap<GroupId, Stamp>,
    ) -> Result<(), BackupError> {
        match witness.judge(&Claim::of(cut, unix_ms().max(0) as u64), stamps, now()) {
            Origin::Own => Ok(()),
            Origin::Foreign => Err(self.foreign(cut)),
            Origin::Open => Err(BackupError::Unavailable(format!(
                "waiting for three intervals, to see that the archiver of cut {} has ended",
                cut.number
            ))),
        }
    }

    pub(super) fn foreign(&self, cut: &Index) -> BackupError {
        BackupError::Unusable(format!(
            "{} has cut {}, which this cluster has not made, although it has its id. One of the two \
             clusters is a clone of the other, or this one was reset to older disks: each needs an \
             archive of its own",
            self.archive.url(),
            cut.number
        ))
    }

    /// Shows that it can write and read an object, and that the store does not overwrite it.
    pub(super) async fn try_store(&self, chain: &Chain) -> Result<(), BackupError> {
        let (number, id) = (chain.number + 1, random_u128());
        let data = Data {
            number,
            id,
            ..Data::default()
        };
        self.archive.add(&data.name(0), &[]).await?;
        self.archive.read(&data.name(0)).await?;
        let overwrites = self.archive.create(&data.name(0), &[]).await?;
        // Retention removes it if it stays.
        let _ = self.archive.once().delete(vec![data.name(0)]).await;
        match overwrites {
            false => Ok(()),
            true => Err(BackupError::Unusable(format!(
                "{} overwrites an object that is only to be created, so two archivers could fork \
                 the archive: expected a store with conditional writes",
                self.archive.url()
            ))),
        }
    }
}

/// Whether another archiver may be at work.
pub(super) fn has_rival(stamps: &BTreeMap<GroupId, Stamp>) -> bool {
    stamps.values().max().is_some_and(stamps::is_of_an_archiver)
}
