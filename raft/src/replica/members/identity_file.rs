//! The identity of a running member: in memory, and in its file.

use crate::identity::{self, Identity, IdentityError};
use crate::replica::error::Fatal;
use crate::replica::lifecycle::Lifecycle;
use std::ops::Deref;
use std::sync::{Arc, Mutex};
use tokio::sync::Semaphore;
use world::disk::Disk;
use world::sync::lock;

/// Shows only what is durable, and makes one change at a time.
pub(crate) struct IdentityFile {
    durable: Mutex<Identity>,
    /// One permit, held while the file is replaced.
    saving: Arc<Semaphore>,
    disk: Disk,
    lifecycle: Arc<Lifecycle>,
}

impl IdentityFile {
    /// `identity` is what the file on `disk` contains.
    pub(crate) fn new(identity: Identity, disk: Disk, lifecycle: Arc<Lifecycle>) -> IdentityFile {
        IdentityFile {
            durable: Mutex::new(identity),
            saving: Arc::new(Semaphore::new(1)),
            disk,
            lifecycle,
        }
    }

    /// The identity. It is locked until the result is dropped.
    pub(crate) fn read(&self) -> impl Deref<Target = Identity> {
        lock(&self.durable)
    }

    /// Changes the identity: first on disk, then in memory. If the disk fails, that ends the
    /// replica.
    ///
    /// When the future is dropped, the change may still take effect.
    pub(crate) async fn update(
        self: &Arc<Self>,
        change: impl FnOnce(&mut Identity),
    ) -> Result<(), IdentityError> {
        let Ok(turn) = self.saving.clone().acquire_owned().await else {
            return Err(IdentityError::Ended);
        };
        let mut next = lock(&self.durable).clone();
        change(&mut next);
        let file = self.clone();
        let save = move || {
            let _turn = turn;
            identity::save(&file.disk, &next)?;
            *lock(&file.durable) = next;
            Ok(())
        };
        let saved = self.disk.job(save).await;
        let fail = |error: &IdentityError| self.lifecycle.fail(Fatal::Other(error.to_string()));
        saved.inspect_err(fail)
    }

    /// Waits for a change that has begun, and refuses all later ones. A server that was admitted
    /// starts again in the same process, and then the file is no longer this replica's.
    pub(crate) async fn close(&self) {
        let _last = self.saving.acquire().await;
        self.saving.close();
    }
}
