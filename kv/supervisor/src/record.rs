//! The file `MACHINE`: what a supervisor has decided. An empty machine has none.
//!
//! ```text
//! MACHINE:  0 "HFMACHIN"   8 crc32 of the body   12 body: postcard of a versioned Record
//! ```

use crate::address::Address;
use crate::founding::{MachineId, Stage};
use serde::{Deserialize, Serialize};
use std::io::{self, ErrorKind};
use world::codec::{decode_versioned, encode_versioned};
use world::disk::Disk;

/// The name of the file, at the root of the machine's data directory.
pub const FILE: &str = "MACHINE";
const MAGIC: &[u8] = b"HFMACHIN";
const MAX_FILE: usize = 64 << 10;

/// The contents of the file. The order of fields is a format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Record {
    /// The id of this directory.
    pub machine: MachineId,
    /// What the machine has decided.
    pub stage: Stage,
    /// The address at which the cluster knows the machine's servers.
    pub address: Address,
    /// The addresses of the controllers when they were last heard of.
    pub controllers: Vec<String>,
}

impl Record {
    /// Reads the file, unless the machine is empty. Blocking.
    pub fn load(disk: &Disk) -> Result<Option<Record>, String> {
        let bytes = match disk.read(FILE, MAX_FILE) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            read => read.map_err(|error| error.to_string())?,
        };
        let parts = bytes
            .strip_prefix(MAGIC)
            .and_then(<[u8]>::split_first_chunk);
        let intact = parts.filter(|(sum, body)| **sum == crc32fast::hash(body).to_le_bytes());
        let path = disk.path(FILE);
        let (_, body) = intact.ok_or_else(|| format!("{} is damaged", path.display()))?;
        let newer = || format!("{} was written by a newer release", path.display());
        decode_versioned(body).map(Some).ok_or_else(newer)
    }

    /// Replaces the file durably. Blocking.
    pub(crate) fn save(&self, disk: &Disk) -> io::Result<()> {
        let body = encode_versioned(self);
        let sum = crc32fast::hash(&body).to_le_bytes();
        disk.write_atomic(FILE, &[MAGIC, &sum, &body].concat())
    }

    /// Removes the file durably. Blocking.
    pub(crate) fn remove(disk: &Disk) -> io::Result<()> {
        disk.remove(FILE)?;
        disk.sync_dir("")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::founding::Founder;

    #[test]
    fn a_record_keeps_its_bytes() {
        let address = Address::new("a", 5);
        let founders = vec![Founder {
            address: address.clone(),
            machine: 1,
        }];
        let record = Record {
            machine: 1,
            stage: Stage::Member {
                cluster: 9,
                founders,
                has_peers: true,
            },
            address,
            controllers: vec!["c".into()],
        };
        let bytes = [0, 1, 2, 9, 1, 1, b'a', 5, 1, 1, 1, b'a', 5, 1, 1, b'c'];
        assert_eq!(encode_versioned(&record), bytes[..]);
    }
}
