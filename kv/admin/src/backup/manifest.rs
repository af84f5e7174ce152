//! The manifest of a backup: what it is of, and which files it has. It is JSON, and begins with the
//! checksum of all that follows.

use super::BackupError;
use super::users::SavedUsers;
use ctrler_client::config::{GroupId, SHARDS, ShardId};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::io::ErrorKind;
use world::disk::Disk;
use xxhash_rust::xxh3::xxh3_64;

/// The manifest of a finished backup.
pub const FINISHED: &str = "manifest.json";
/// That of a backup that is being written. Its counts are those at the cut, with expired keys.
pub const UNFINISHED: &str = "unfinished.json";
/// The format that this build writes, and the newest that it reads.
pub const FORMAT: u32 = 1;
/// Most bytes of a manifest.
const MAX_BYTES: usize = 64 << 20;

/// What a backup is of.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Manifest {
    /// The version of the format.
    pub format: u32,
    /// A random number that identifies the backup.
    #[serde(with = "hexadecimal")]
    pub id: u128,
    /// The id of the cluster.
    #[serde(with = "hexadecimal")]
    pub cluster: u128,
    /// The time of day of the cut, milliseconds since 1970.
    pub time_ms: u64,
    /// How long writes have waited for the cut at most, microseconds.
    pub hold_us: u64,
    /// No key of the cluster had had a higher version.
    pub version: u64,
    /// The settings of the cluster.
    pub settings: Settings,
    /// Its users, with their rights.
    pub users: SavedUsers,
    /// The files with the keys.
    pub parts: Vec<Part>,
}

/// The settings of a cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Settings {
    /// The number of its shards.
    pub shards: u32,
    /// The shards that are pinned, each with its group.
    pub pins: BTreeMap<ShardId, GroupId>,
    /// The letters of Redis's `notify-keyspace-events`.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub notify_keyspace_events: String,
    /// By the number of the database.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub eviction: BTreeMap<u8, Eviction>,
    /// `None`: they were never changed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub autopilot: Option<Autopilot>,
}

/// The settings of the autopilot, as the flags of `kvctl autopilot` name them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Autopilot {
    /// What it may do.
    pub mode: ctrler::autopilot::Mode,
    /// For how long a member may be absent, milliseconds.
    pub replace_after_ms: u64,
    /// Spares form a group when the quotas are nearly used up.
    pub grow: bool,
    /// Spares beyond this number form groups.
    pub keep_spares: Option<u32>,
}

/// The settings of Redis for one database.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Eviction {
    /// Its size, bytes.
    pub maxmemory: u64,
    /// The name of its policy.
    pub maxmemory_policy: String,
    /// Writes get `OOM` at that size.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub refuses_writes: bool,
}

/// A file of keys: those that came from one group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Part {
    /// The group.
    pub group: GroupId,
    /// The log index of its hold.
    pub index: u64,
    /// The shards, in the order of the file. Those without keys are left out.
    pub shards: Vec<ShardId>,
    /// What the file holds.
    #[serde(flatten)]
    pub totals: Totals,
}

/// What a file of keys holds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Totals {
    /// Number of keys.
    pub keys: u64,
    /// Bytes of keys and values.
    pub bytes: u64,
    /// Length of the file.
    pub file_bytes: u64,
}

impl Part {
    /// The name of its file.
    pub fn file(&self) -> String {
        format!("group-{}.keys", self.group)
    }

    /// Whether a file of this name may be a part.
    pub fn is_file(name: &str) -> bool {
        let group = name.strip_prefix("group-");
        let group = group.and_then(|rest| rest.strip_suffix(".keys"));
        group.is_some_and(|group| group.parse::<GroupId>().is_ok())
    }
}

/// The first bytes of a manifest whose other bytes are `rest`.
fn beginning(rest: &[u8]) -> String {
    format!("{{\n  \"checksum\": \"{:016x}\",", xxh3_64(rest))
}

impl Manifest {
    /// What all its files hold together.
    pub fn totals(&self) -> Totals {
        let sum = |of: fn(&Totals) -> u64| {
            let all = self.parts.iter().map(|part| of(&part.totals));
            all.fold(0, u64::saturating_add)
        };
        Totals {
            keys: sum(|totals| totals.keys),
            bytes: sum(|totals| totals.bytes),
            file_bytes: sum(|totals| totals.file_bytes),
        }
    }

    /// The contents of its file.
    pub fn to_bytes(&self) -> Vec<u8> {
        let mut json = serde_json::to_vec_pretty(self).expect("plain data");
        json.push(b'\n');
        let rest = &json[1..];
        [beginning(rest).as_bytes(), rest].concat()
    }

    /// Reads the manifest of this name. `None`: there is no such file. Blocks.
    pub fn read(disk: &Disk, name: &str) -> Result<Option<Manifest>, BackupError> {
        #[derive(Deserialize)]
        struct Versioned {
            format: u32,
        }
        let bytes = match disk.read(name, MAX_BYTES) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            read => read?,
        };
        let path = disk.path(name);
        let damaged = |reason: String| BackupError::Damaged {
            path: path.clone(),
            reason,
        };
        match bytes.split_at_checked(beginning(b"").len()) {
            Some((first, rest)) if first == beginning(rest).as_bytes() => {}
            _ => return Err(damaged("its checksum does not match".to_owned())),
        }
        let unreadable = |error: serde_json::Error| damaged(error.to_string());
        let Versioned { format } = serde_json::from_slice(&bytes).map_err(unreadable)?;
        if format > FORMAT {
            return Err(BackupError::Refused(format!(
                "{} has format {format}, and this build reads up to {FORMAT}: expected the kvctl \
                 that wrote it, or a newer one",
                path.display()
            )));
        }
        let manifest: Manifest = serde_json::from_slice(&bytes).map_err(unreadable)?;
        match SHARDS.contains(&manifest.settings.shards) {
            true => Ok(Some(manifest)),
            false => Err(damaged("an impossible number of shards".to_owned())),
        }
    }
}

/// An id as 32 hexadecimal digits: most readers of JSON would round the number.
pub(super) mod hexadecimal {
    use serde::de::Error;
    use serde::{Deserialize, Deserializer, Serializer};

    pub(crate) fn serialize<S: Serializer>(id: &u128, to: S) -> Result<S::Ok, S::Error> {
        to.collect_str(&format_args!("{id:032x}"))
    }

    pub(crate) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<u128, D::Error> {
        u128::from_str_radix(&String::deserialize(from)?, 16).map_err(D::Error::custom)
    }
}
