//! Finds out, without changing a directory, whether a start would refuse it.

use super::error::Fatal;
use super::net::wire::unwrap;
use super::options::Options;
use super::start::{open_identity, open_log};
use crate::identity::{self, Identity, IdentityError};
use crate::log::LogError;
use crate::machine::Machine;
use crate::store::{Opened, Store, StoreError, former_stamp};
use raft_protocol::Body;
use std::io::ErrorKind;
use std::path::Path;
use world::disk::Disk;

/// Opens a directory as a start does, with all changes kept in memory. Returns its identity; `None`
/// if it is damaged, or the disk fails. Those are not refused: the group may do without the member.
///
/// `check` is given each command of the log, which may be at a higher level than the state.
///
/// # Errors
///
/// The directory is in use, is that of another member, or has a format or a feature level that this
/// build does not read.
pub async fn rehearse(
    options: &Options,
    directory: &Path,
    machine: impl Machine,
    check: impl Fn(&[u8]) -> Result<(), StoreError>,
) -> Result<Option<Identity>, Fatal> {
    let disk = Disk::overlay(directory);
    match open(options, &disk, machine, check).await {
        Ok(identity) => Ok(Some(identity)),
        Err(error) if is_refusal(&error, &disk) => Err(error),
        Err(_) => Ok(None),
    }
}

async fn open(
    options: &Options,
    disk: &Disk,
    mut machine: impl Machine,
    check: impl Fn(&[u8]) -> Result<(), StoreError>,
) -> Result<Identity, Fatal> {
    let (identity, _lock) = open_identity(options, disk).await?;
    // A conversion would keep the whole state in memory. This build knows the levels of all builds
    // that wrote the former format.
    let overlay = disk.clone();
    let stamp = match disk.job(move || former_stamp(&overlay)).await? {
        Some(stamp) => stamp,
        None => {
            let opened = Store::open(disk, options.store.clone()).await?;
            let (Opened::Ready(store) | Opened::Lost(store, _)) = opened;
            machine.load(store.rows())?;
            store.stamp()
        }
    };
    let (_, recovered) = open_log(options, &disk.into(), &identity, &stamp).await?;
    for entry in &recovered.entries {
        if let Body::Command(payload) = &entry.body
            && let Some((_, command)) = unwrap(&payload.0)
        {
            check(command)?;
        }
    }
    Ok(identity)
}

fn is_refusal(error: &Fatal, disk: &Disk) -> bool {
    match error {
        Fatal::Identity(IdentityError::Damaged { .. }) => identity::is_intact(disk),
        Fatal::Identity(error) => matches!(
            error,
            IdentityError::Foreign { .. }
                | IdentityError::Members { .. }
                | IdentityError::InUse { .. }
        ),
        Fatal::Store(StoreError::Io { source, .. }) => source.kind() == ErrorKind::Unsupported,
        Fatal::Store(error) => !matches!(error, StoreError::Damaged { .. }),
        Fatal::Log(error) => matches!(
            error,
            LogError::Foreign { .. } | LogError::UnknownFormat { .. }
        ),
        _ => false,
    }
}
