//! Whose archive it is. The label says so before the first base exists, and is then only believed
//! if the newest bases do not contradict it.

use super::objects::{BASES, CUTS, LONGER, name};
use super::{Archive, Key, Store};
use crate::backup::BackupError;
use std::time::Duration;

const LABEL: &str = "archive";

/// The cluster of an archive.
struct Owner {
    cluster: u128,
    /// The object that names it.
    source: String,
    /// What is wrong with the label, if there is one.
    label_fault: Option<String>,
}

impl<'a> Archive<'a> {
    /// Opens the archive in a store, and checks the key. A call to the store that fails is repeated
    /// for `patience`, and for longer once the archive is open.
    pub async fn open(
        store: &'a dyn Store,
        key: Option<Key>,
        patience: Duration,
    ) -> Result<Archive<'a>, BackupError> {
        let mut archive = Archive::of(store, 0, key, patience);
        let Some(owner) = archive.owner().await? else {
            return Err(BackupError::Refused(format!(
                "{} has no archive: expected the place of `kvctl archive run`",
                store.url()
            )));
        };
        (archive.seal.cluster, archive.label_fault) = (owner.cluster, owner.label_fault);
        archive.control = Some(owner.source);
        archive.patience = patience.saturating_mul(LONGER);
        Ok(archive)
    }

    /// The damage of its label, which no restore needs.
    pub fn label_damage(&self) -> Option<BackupError> {
        let fault = self.label_fault.as_ref()?;
        let why = format!("{fault}. No cut needs it, and an archiver replaces it");
        Some(self.damaged(LABEL, why))
    }

    /// `None`: the store has no archive.
    async fn owner(&self) -> Result<Option<Owner>, BackupError> {
        let bases = self.numbers(BASES, 0).await?;
        let label = self.owner_of(LABEL).await;
        let by_label = label.as_ref().ok().copied().flatten().map(|cluster| Owner {
            cluster,
            source: LABEL.to_owned(),
            label_fault: None,
        });
        let label_fault = match &label {
            Ok(named) => named.map(|other| format!("it is of the cluster {other:032x}")),
            Err(error) if error.can_pass() => Some(format!("it cannot be read: {error}")),
            Err(_) => Some("it was changed".to_owned()),
        };
        let (mut by_index, mut failure) = (None, label.err());
        let newest = bases.into_iter().rev().take(2);
        let indexes = newest.flat_map(|base| [name(BASES, base), name(CUTS, base)]);
        for source in Vec::from_iter(indexes) {
            match self.owner_of(&source).await {
                Ok(None) => {}
                Ok(Some(cluster)) => {
                    if by_label.as_ref().is_some_and(|own| own.cluster == cluster) {
                        return Ok(by_label);
                    }
                    by_index.get_or_insert(Owner {
                        cluster,
                        source,
                        label_fault: label_fault.clone(),
                    });
                }
                Err(error) if error.can_pass() => failure = Some(error),
                Err(error) => failure = failure.or(Some(error)),
            }
        }
        match (by_index.or(by_label), failure) {
            (None, Some(failure)) => Err(failure),
            (owner, _) => Ok(owner),
        }
    }

    /// Fails if the archive is another cluster's. Returns whether it has a good label. It writes
    /// nothing, so it works on a full store.
    pub(super) async fn check_owner(&self) -> Result<bool, BackupError> {
        Ok(self.own().await?.is_some_and(|own| own.source == LABEL))
    }

    async fn own(&self) -> Result<Option<Owner>, BackupError> {
        match self.owner().await? {
            Some(Owner { cluster, .. }) if cluster != self.cluster() => {
                Err(BackupError::Unusable(format!(
                    "{} is of the cluster {cluster:032x}, not of {:032x}: each cluster needs an \
                     archive of its own",
                    self.url(),
                    self.cluster()
                )))
            }
            owner => Ok(owner),
        }
    }

    /// Writes the label, also in place of a damaged one. Fails if the archive is another cluster's.
    pub(super) async fn claim(&self) -> Result<(), BackupError> {
        let owner = self.own().await?;
        if owner.is_some_and(|own| own.label_fault.is_some()) {
            let _ = self.once().delete(vec![LABEL.to_owned()]).await;
        }
        self.create(LABEL, &[]).await?;
        // Another archiver may have begun at the same time.
        self.own().await.map(drop)
    }
}
