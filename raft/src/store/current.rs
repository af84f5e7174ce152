//! The file `CURRENT`, which says what the state consists of.

use super::condemned::verdict;
use super::runs::{RunEntry, name_of};
use super::stamp::Meta;
use super::{Family, StoreError, Totals};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::io::ErrorKind;
use world::codec::try_decode;
use world::disk::Disk;

pub(super) const CURRENT: &str = "CURRENT";
/// The most bytes of `CURRENT`.
const MAX_BYTES: usize = 64 << 20;

/// The contents of `CURRENT`. In the file, their CRC-32 follows.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Current {
    /// No state, or one in the [former](super::former) format.
    V1 {
        /// Number of its file. 0: no state was ever complete.
        generation: u64,
        /// The index it covered when it became current. It never covers less.
        index: u64,
    },
    /// A state in runs, whose families have to be summed.
    V2(Manifest),
    /// A state in runs.
    V3(Manifest, Families),
}

/// What a manifest says of [families](super::family).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Families {
    pub(super) totals: BTreeMap<Family, Totals>,
    /// For each part: the dropped ones, and the number of its oldest runs that still have them.
    pub(super) holes: Vec<Vec<(Family, usize)>>,
}

/// The runs of a state, and what they cover.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Manifest {
    pub(super) meta: Meta,
    pub(super) parts: Vec<PartEntry>,
}

/// A [`Part`](super::base::Part) in the manifest.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct PartEntry {
    pub(super) start: Bytes,
    pub(super) live: u64,
    pub(super) runs: Vec<RunEntry>,
}

impl Current {
    /// That of a directory in which no state was ever complete.
    pub(super) const FRESH: Current = Current::V1 {
        generation: 0,
        index: 0,
    };

    pub(super) fn encode(&self) -> Vec<u8> {
        let mut bytes = postcard::to_vec(self).expect("plain data encodes into memory");
        let sum = crc32fast::hash(&bytes);
        bytes.extend_from_slice(&sum.to_le_bytes());
        bytes
    }

    pub(super) fn decode(bytes: &[u8]) -> Option<Current> {
        try_decode(intact(bytes)?).ok()
    }

    /// The files of the state: the number by which `CONDEMNED` knows each, and its name.
    pub(super) fn files(&self) -> Vec<(u64, String)> {
        match self {
            Current::V1 { generation: 0, .. } => Vec::new(),
            Current::V1 { generation, .. } => vec![(*generation, former_name(*generation))],
            Current::V2(manifest) | Current::V3(manifest, _) => {
                let runs = manifest.parts.iter().flat_map(|part| &part.runs);
                runs.map(|run| (run.id, name_of(run.id))).collect()
            }
        }
    }

    /// Reads `CURRENT`. `Ok(None)` when it is absent; an inner error when it is damaged.
    pub(super) fn read(disk: &Disk) -> Result<Option<Result<Current, String>>, StoreError> {
        match disk.read(CURRENT, MAX_BYTES) {
            Ok(bytes) => {
                if let Some(&[variant @ 3..0x80, ..]) = intact(&bytes) {
                    return Err(StoreError::unknown_format(&disk.path(CURRENT), variant + 1));
                }
                let current = Current::decode(&bytes);
                Ok(Some(
                    current.ok_or_else(|| "its checksum does not match".to_string()),
                ))
            }
            Err(e) if e.kind() == ErrorKind::NotFound => Ok(None),
            Err(e) if e.kind() == ErrorKind::InvalidData => Ok(Some(Err(e.to_string()))),
            Err(e) => Err(StoreError::from_io(&disk.path(CURRENT), e)),
        }
    }

    /// Replaces `CURRENT` durably, after making the names of its files durable.
    pub(super) fn write(&self, disk: &Disk) -> Result<(), StoreError> {
        let io = |e| StoreError::from_io(&disk.path(CURRENT), e);
        disk.sync_dir("").map_err(io)?;
        disk.write_atomic(CURRENT, &self.encode()).map_err(io)
    }

    /// The damage that was noted about one of its files, if any.
    pub(super) fn condemned(&self, disk: &Disk) -> Option<String> {
        let (number, reason) = verdict(disk)?;
        let is_meant = |(own, _): &(u64, String)| number == *own;
        self.files().iter().any(is_meant).then_some(reason)
    }
}

/// The names of the files that a `CURRENT` with these contents lists. `None`: it is damaged.
pub fn listed_files(current: &[u8]) -> Option<Vec<String>> {
    let files = Current::decode(current)?.files().into_iter();
    Some(files.map(|(_, name)| name).collect())
}

/// The name of a state file in the former format.
pub(super) fn former_name(generation: u64) -> String {
    format!("state-{generation}.redb")
}

/// The number of the state file that has this name.
pub(super) fn generation_of(name: &str) -> Option<u64> {
    let number = name.strip_prefix("state-")?.strip_suffix(".redb")?;
    number.parse().ok()
}

/// The bytes before the checksum, if that matches.
fn intact(bytes: &[u8]) -> Option<&[u8]> {
    let (body, sum) = bytes.split_last_chunk::<4>()?;
    (crc32fast::hash(body).to_le_bytes() == *sum).then_some(body)
}
