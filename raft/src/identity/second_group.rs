//! A directory that has founded a group a second time, after it was emptied.
//!
//! The file `SECOND-GROUP` says so, in words for the operator. With the identity of a member beside
//! it, the server does not start. With that of a server that waits to be admitted, the next start
//! removes the log and the state, and then the file.

use super::{Identity, IdentityError, LOG, Later, fresh, io_error, is_state, save};
use world::disk::Disk;

/// Name of the file, at the root of the data directory.
pub(crate) const FILE: &str = "SECOND-GROUP";
/// A longer file was not written by a server.
const MAX_FILE_BYTES: usize = 1 << 16;

/// Keeps the directory from being started, durably and for this reason. Blocking.
pub(crate) fn retain(disk: &Disk, reason: &str) -> Result<(), IdentityError> {
    let written = disk.write_atomic(FILE, format!("{reason}\n").as_bytes());
    written.map_err(io_error(disk))
}

/// Turns a directory that is [retained](retain) into a new one that waits to be admitted, and that
/// is started with the same flags. Blocking.
pub(crate) fn give_up(disk: &Disk, own: &Identity) -> Result<(), IdentityError> {
    let later = Later {
        id: Some(own.id()),
        ..Later::default()
    };
    let joiner = Identity {
        later,
        ..fresh(own.group, 0, world::random::random_u128())
    };
    save(disk, &joiner)
}

/// Refuses a directory that is retained, and empties one that was given up. Blocking.
pub(super) fn check(disk: &Disk, own: &Identity) -> Result<(), IdentityError> {
    let failed = io_error(disk);
    if !disk.exists(FILE).map_err(&failed)? {
        return Ok(());
    }
    if own.node == 0 {
        return empty(disk).map_err(failed);
    }
    let reason = disk.read(FILE, MAX_FILE_BYTES).map_err(failed)?;
    let reason = String::from_utf8_lossy(&reason);
    Err(IdentityError::SecondGroup(reason.trim_end().to_owned()))
}

fn empty(disk: &Disk) -> std::io::Result<()> {
    // A killed process may have replaced the identity without syncing the directory.
    disk.sync_dir("")?;
    for name in disk.list(LOG)? {
        disk.remove(&format!("{LOG}/{name}"))?;
    }
    disk.sync_dir(LOG)?;
    for name in disk.list("")?.iter().filter(|name| is_state(name)) {
        disk.remove(name)?;
    }
    disk.sync_dir("")?;
    disk.remove(FILE)?;
    disk.sync_dir("")
}
