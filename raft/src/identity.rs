//! The identity file: which member a data directory belongs to, how often it was started, and which
//! other members it has met.
//!
//! Peers use it to refuse a member that comes back with an empty, copied or restored directory.
//!
//! ```text
//! IDENTITY:  0 "HFIDENTY"   8 format version u32   12 body length u32
//!            16 crc32 of the 16 bytes before and the body   20 body
//!   body     postcard of a versioned enum
//! ```
//!
//! The file is always replaced as a whole: write a temporary file, sync it, rename it, sync the
//! directory.

mod peer_check;
pub(crate) mod second_group;

pub use peer_check::PeerCheck;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use world::disk::{DirLock, Disk};
use world::net::STARTS;

/// Name of the file, at the root of the data directory.
pub const FILE: &str = "IDENTITY";
/// In the place of the group of a spare that has not been given one.
pub const SPARE: u64 = u64::MAX;
/// A longer file is not an identity file.
const MAX_FILE_BYTES: usize = 1 << 20;
/// The directory of the log's segments.
const LOG: &str = "log";
/// Prefix of the names of the snapshot files that earlier releases leave behind.
const SPOOL: &str = "spool-";
const MAGIC: [u8; 8] = *b"HFIDENTY";
const FORMAT_VERSION: u32 = 1;
const PREFIX: usize = 20;

/// Contents of the identity file (versioned, checksummed, replaced atomically).
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct Identity {
    /// Random id, drawn when the directory was first used.
    pub disk: u128,
    /// The cluster, once known.
    pub cluster: Option<u128>,
    /// The replica group; 0 is the group of controllers.
    pub group: u64,
    /// This member's number in the group. 0 until the group has admitted a server that was started
    /// to join it.
    pub node: u64,
    /// How often this directory was started, including this start.
    pub boot: u64,
    /// Random number drawn at this start.
    pub nonce: u64,
    /// True once every initial member has answered that it never met this node with another disk.
    /// The node may vote only then.
    pub bootstrapped: bool,
    /// The initial members and their disks, this node included; empty until `bootstrapped`.
    pub initial: BTreeMap<u64, u128>,
    /// The disk with which each other node of the group was met: node -> disk.
    pub met: BTreeMap<u64, u128>,
    /// The latest start seen of each peer's disk: disk -> (boot, nonce).
    pub boots: BTreeMap<u128, (u64, u64)>,
    /// Nonces of the earlier starts, newest first, at most [`STARTS`].
    pub before: Vec<u64>,
    /// What matters only once members change.
    #[serde(skip)]
    pub later: Later,
    /// The first release began the group's log: see [`Machine::first_release`](crate::Machine).
    #[serde(skip)]
    pub first_release: bool,
}

/// The part of an [`Identity`] that matters only once the members of a group change.
#[derive(Clone, Debug, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct Later {
    /// The id in the server's flags, if it has another number or waits for one.
    pub id: Option<u64>,
    /// The members of the group have changed since its bootstrap. The log names them; the flags of
    /// a server may still name the initial ones.
    pub changed: bool,
    /// The era of the group when this server last had all that the group had settled with others:
    /// see [`unsafe_recovery`](crate::replica::unsafe_recovery).
    pub era: u64,
    /// Where members are reached that the flags do not name. The log may know better.
    pub addresses: BTreeMap<u64, String>,
    /// The addresses of the controllers when they last answered.
    pub controllers: Vec<String>,
}

#[derive(serde::Serialize, serde::Deserialize)]
enum Versioned {
    V1(First),
    V2(Identity),
    V3(Identity, Later),
    /// With [`Identity::first_release`]. Builds that would misread such a log cannot read this.
    V4(Identity, Later),
}

/// The first version of [`Identity`], without `before`.
#[derive(serde::Serialize, serde::Deserialize)]
struct First {
    disk: u128,
    cluster: Option<u128>,
    group: u64,
    node: u64,
    boot: u64,
    nonce: u64,
    bootstrapped: bool,
    initial: BTreeMap<u64, u128>,
    met: BTreeMap<u64, u128>,
    boots: BTreeMap<u128, (u64, u64)>,
}

impl From<First> for Identity {
    fn from(first: First) -> Identity {
        Identity {
            disk: first.disk,
            cluster: first.cluster,
            group: first.group,
            node: first.node,
            boot: first.boot,
            nonce: first.nonce,
            bootstrapped: first.bootstrapped,
            initial: first.initial,
            met: first.met,
            boots: first.boots,
            before: Vec::new(),
            later: Later::default(),
            first_release: false,
        }
    }
}

/// Why a data directory cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum IdentityError {
    /// It belongs to another member.
    #[error(
        "{path} belongs to {found}, not to {expected}: use the flags it was created with, or another directory"
    )]
    Foreign {
        /// The identity file.
        path: String,
        /// The member named in it.
        found: String,
        /// The member that was to be started.
        expected: String,
    },
    /// The group was bootstrapped with other members.
    #[error(
        "{path}: the group was born with the members {recorded}, and --peers names {named}: name the original members (their addresses may have changed)"
    )]
    Members {
        /// The identity file.
        path: String,
        /// The initial members recorded in it, separated by commas.
        recorded: String,
        /// The members named at this start, separated by commas.
        named: String,
    },
    /// Another process uses it.
    #[error("{path} is in use by another process")]
    InUse {
        /// The directory.
        path: String,
    },
    /// The replica that wanted to change it has ended.
    #[error("the server has stopped, and changes its identity no more")]
    Ended,
    /// The identity file is damaged, or a newer version wrote it.
    #[error("{path}: damaged identity file: {reason}")]
    Damaged {
        /// The identity file.
        path: String,
        /// What is wrong with it.
        reason: String,
    },
    /// The directory holds data, but no identity file.
    #[error(
        "{path} holds {found} but no {FILE} file, so its owner is unknown: restore the file, or start with an empty directory"
    )]
    Missing {
        /// The directory.
        path: String,
        /// The data file or directory that was found.
        found: String,
    },
    /// The directory has founded a group that existed already. The text says what to do.
    #[error("{0}")]
    SecondGroup(String),
    /// The disk failed, or the directory may not be written.
    #[error("data directory {path}: {source}")]
    Io {
        /// The directory.
        path: String,
        /// The error; it names the operation and the file.
        source: io::Error,
    },
}

pub(crate) fn name_of(group: u64, node: u64) -> String {
    let who = match node {
        0 => "a new member".to_owned(),
        node => format!("node {node}"),
    };
    match group {
        0 => format!("{who} of the controllers"),
        SPARE if node == 0 => "a spare".to_owned(),
        group => format!("{who} of group {group}"),
    }
}

fn io_error(disk: &Disk) -> impl Fn(io::Error) -> IdentityError {
    let path = disk.path("").display().to_string();
    move |source| IdentityError::Io {
        path: path.clone(),
        source,
    }
}

/// Reads the identity of a data directory, and changes nothing. Blocking.
pub fn read(disk: &Disk) -> Result<Identity, IdentityError> {
    match disk.read(FILE, MAX_FILE_BYTES) {
        Ok(bytes) => decode(&bytes).map_err(|reason| damaged(disk, reason)),
        Err(error) if error.kind() == io::ErrorKind::InvalidData => {
            Err(damaged(disk, error.to_string()))
        }
        Err(error) => Err(io_error(disk)(error)),
    }
}

/// Checks that `members` are the members with which the group was bootstrapped. With another number
/// of members the server would count quorums wrongly, and nothing else would show the mistake.
///
/// Writes nothing. A missing or unreadable file is no error here: [`open`] deals with it. Blocking.
pub fn check_members(
    disk: &Disk,
    group: u64,
    node: u64,
    members: &BTreeSet<u64>,
) -> Result<(), IdentityError> {
    let read = disk.read(FILE, MAX_FILE_BYTES).ok();
    let Some(identity) = read.and_then(|bytes| decode(&bytes).ok()) else {
        return Ok(());
    };
    let ours = (identity.group, identity.id()) == (group, node);
    // Once members have changed, only the log knows them.
    let changed = identity.later.changed;
    if !ours || changed || identity.initial.is_empty() || identity.initial.keys().eq(members) {
        return Ok(());
    }
    let list = |ids: &mut dyn Iterator<Item = &u64>| {
        let ids: Vec<String> = ids.map(u64::to_string).collect();
        ids.join(", ")
    };
    Err(IdentityError::Members {
        path: disk.path(FILE).display().to_string(),
        recorded: list(&mut identity.initial.keys()),
        named: list(&mut members.iter()),
    })
}

/// Opens the identity of a data directory, or creates it, and syncs the new boot number. Blocking.
///
/// The directory stays locked until the returned guard is dropped.
pub fn open(disk: &Disk, group: u64, node: u64) -> Result<(Identity, DirLock), IdentityError> {
    let failed = io_error(disk);
    let lock = disk.lock().map_err(|error| match error.kind() {
        io::ErrorKind::WouldBlock => IdentityError::InUse {
            path: disk.path("").display().to_string(),
        },
        _ => failed(error),
    })?;
    let mut identity = match disk.read(FILE, MAX_FILE_BYTES) {
        Ok(bytes) => decode(&bytes).map_err(|reason| damaged(disk, reason))?,
        Err(error) if error.kind() == io::ErrorKind::NotFound => make(disk, group, node)?,
        Err(error) if error.kind() == io::ErrorKind::InvalidData => {
            return Err(damaged(disk, error.to_string()));
        }
        Err(error) => return Err(failed(error)),
    };
    if (identity.group, identity.id()) != (group, node) {
        return Err(IdentityError::Foreign {
            path: disk.path(FILE).display().to_string(),
            found: name_of(identity.group, identity.id()),
            expected: name_of(group, node),
        });
    }
    second_group::check(disk, &identity)?;
    if identity.boot > 0 {
        identity.before.insert(0, identity.nonce);
        identity.before.truncate(STARTS);
    }
    identity.boot += 1;
    identity.nonce = world::random::random_u64();
    clear(disk).map_err(&failed)?;
    save(disk, &identity)?;
    Ok((identity, lock))
}

/// Removes unfinished files of an earlier run. This happens before anything is written, because on
/// a full disk those files may be what fills it.
fn clear(disk: &Disk) -> io::Result<()> {
    let leftovers = crate::store::leftovers(disk)?;
    if !leftovers.is_empty() {
        // A killed process may have renamed CURRENT without syncing the directory. Until that is
        // synced, a power failure can bring back the old CURRENT, which names one of these files.
        disk.sync_dir("")?;
    }
    for leftover in leftovers {
        world::mark!("start: an old state file is removed");
        disk.remove(&leftover)?;
    }
    for dir in ["", LOG] {
        if !disk.exists(dir)? {
            continue;
        }
        for name in disk.list(dir)? {
            let snapshot_file = dir.is_empty() && name.starts_with(SPOOL);
            if snapshot_file || name.ends_with(".tmp") {
                disk.remove([dir, &name].join("/").trim_start_matches('/'))?;
            }
        }
    }
    Ok(())
}

/// A new identity, for a directory without data.
fn make(disk: &Disk, group: u64, node: u64) -> Result<Identity, IdentityError> {
    let names = disk.list("").map_err(io_error(disk))?;
    let is_data = |name: &&String| name.as_str() == LOG || is_state(name);
    if let Some(found) = names.iter().find(is_data) {
        return Err(IdentityError::Missing {
            path: disk.path("").display().to_string(),
            found: found.clone(),
        });
    }
    Ok(fresh(group, node, world::random::random_u128()))
}

/// Whether a file at the root of the directory is a part of the state.
fn is_state(name: &str) -> bool {
    name == "CURRENT" || name.starts_with("state-")
}

/// The identity of a directory that has never been started.
pub(crate) fn fresh(group: u64, node: u64, disk: u128) -> Identity {
    Identity {
        disk,
        cluster: None,
        group,
        node,
        boot: 0,
        nonce: 0,
        bootstrapped: false,
        initial: BTreeMap::new(),
        met: BTreeMap::new(),
        boots: BTreeMap::new(),
        before: Vec::new(),
        later: Later::default(),
        first_release: false,
    }
}

/// Replaces the identity file durably. Blocking.
pub fn save(disk: &Disk, identity: &Identity) -> Result<(), IdentityError> {
    let failed = io_error(disk);
    let bytes = encode(identity).map_err(|e| failed(io::Error::other(e)))?;
    disk.write_atomic(FILE, &bytes).map_err(failed)
}

fn damaged(disk: &Disk, reason: String) -> IdentityError {
    IdentityError::Damaged {
        path: disk.path(FILE).display().to_string(),
        reason,
    }
}

fn checksum(prefix: &[u8], body: &[u8]) -> [u8; 4] {
    let mut hasher = crc32fast::Hasher::new();
    hasher.update(prefix);
    hasher.update(body);
    hasher.finalize().to_le_bytes()
}

/// Whether the file's checksum is right. If it cannot be read all the same, it is of another build.
pub(crate) fn is_intact(disk: &Disk) -> bool {
    let bytes = disk.read(FILE, MAX_FILE_BYTES).unwrap_or_default();
    let parts = bytes.split_at_checked(PREFIX);
    parts.is_some_and(|(prefix, body)| checksum(&prefix[..16], body) == prefix[16..])
}

fn encode(identity: &Identity) -> Result<Vec<u8>, world::codec::Unencodable> {
    let later = identity.later.clone();
    let body = postcard::to_vec(&match later == Later::default() {
        _ if identity.first_release => Versioned::V4(identity.clone(), later),
        true => Versioned::V2(identity.clone()),
        false => Versioned::V3(identity.clone(), later),
    })?;
    let mut bytes = MAGIC.to_vec();
    bytes.extend_from_slice(&FORMAT_VERSION.to_le_bytes());
    bytes.extend_from_slice(&(body.len() as u32).to_le_bytes());
    bytes.extend_from_slice(&checksum(&bytes, &body));
    bytes.extend_from_slice(&body);
    Ok(bytes)
}

fn decode(bytes: &[u8]) -> Result<Identity, String> {
    let Some((prefix, body)) = bytes.split_at_checked(PREFIX) else {
        return Err(format!("it has only {} bytes", bytes.len()));
    };
    let word = |at: usize| {
        let bytes = prefix[at..at + 4].try_into().expect("four bytes");
        u32::from_le_bytes(bytes)
    };
    if prefix[..8] != MAGIC {
        return Err("it does not begin with the magic number".into());
    }
    if word(12) as usize != body.len() || checksum(&prefix[..16], body) != prefix[16..] {
        return Err("its length or checksum is wrong".into());
    }
    if word(8) != FORMAT_VERSION {
        return Err(format!("this build does not know format {}", word(8)));
    }
    match postcard::take_from_bytes(body) {
        Ok((Versioned::V1(first), [])) => Ok(first.into()),
        Ok((Versioned::V2(identity), [])) => Ok(identity),
        Ok((Versioned::V3(identity, later), [])) => Ok(Identity { later, ..identity }),
        Ok((Versioned::V4(identity, later), [])) => Ok(Identity {
            later,
            first_release: true,
            ..identity
        }),
        Ok(_) => Err("there are bytes after its contents".into()),
        Err(error) => Err(error.to_string()),
    }
}

impl Identity {
    /// The id in the flags with which the server is started.
    pub fn id(&self) -> u64 {
        self.later.id.unwrap_or(self.node)
    }
}

#[cfg(test)]
#[path = "identity_tests.rs"]
mod tests;
