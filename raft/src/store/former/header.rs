//! Checks redb's header before redb reads it. It is the one block of a state file that has no
//! checksum of ours, and redb's own checksums cover only its two commit slots.
//!
//! ```text
//! 0 magic  9 flags  12 page size  16 shape of a region  24 length  64 slot 0  192 slot 1  320
//! slot:    0 version  …  104 transaction id  112 xxh3 of the bytes before
//! ```

use crate::store::checksums::ChecksummedFile;
use redb::StorageBackend;
use std::io::{Error, ErrorKind, Result};
use xxhash_rust::xxh3::xxh3_128;

const BYTES: usize = 320;
const FLAGS: usize = 9;
/// The flag that says which slot holds the last commit.
const PRIMARY: u8 = 1;
/// Where the header states its [`GEOMETRY`].
const GEOMETRY_OFFSET: usize = 12;
/// Pages of 4 KiB, in regions of 2^20 pages without a header. redb computes every offset from this.
const GEOMETRY: [u8; 12] = [0, 0x10, 0, 0, 0, 0, 0, 0, 0, 0, 0x10, 0];
const SLOTS: [usize; 2] = [64, 192];
const SLOT_BYTES: usize = 128;
const CHECKSUM: usize = 112;
/// The version of redb's format that this build reads.
const VERSION: u8 = 3;

/// Checks the header. Damage is `InvalidData`; an intact header of another format is `Unsupported`.
pub(super) fn check(file: &ChecksummedFile) -> Result<()> {
    let mut header = [0; BYTES];
    file.read(0, &mut header)?;
    let slots = SLOTS.map(|at| &header[at..at + SLOT_BYTES]);
    let intact = |slot: &[u8]| xxh3_128(&slot[..CHECKSUM]).to_le_bytes() == slot[CHECKSUM..];
    if let Some(slot) = slots.iter().find(|s| s[0] != VERSION && intact(s)) {
        let why = format!(
            "redb's format version {} is not known (this program knows {VERSION})",
            slot[0]
        );
        return Err(Error::new(ErrorKind::Unsupported, why));
    }
    let primary = usize::from(header[FLAGS] & PRIMARY);
    let (primary, other) = (slots[primary], slots[1 - primary]);
    if !intact(primary) || other[0] != VERSION || !header[GEOMETRY_OFFSET..].starts_with(&GEOMETRY)
    {
        return Err(Error::new(ErrorKind::InvalidData, "its header is damaged"));
    }
    Ok(())
}
