//! `MULTI`, `EXEC` and `WATCH`. The server keeps the queue and the watched keys of a connection.

use super::base::action::{Control, Local};
use super::base::row::{Command, command};
use crate::{Keyspace, Reply};
use bytes::Bytes;

/// The rows of this family.
#[rustfmt::skip]
pub(super) const COMMANDS: &[Command] = &[
    command("discard", 1, "noscript loading stale fast allow_busy", (0, 0, 0), "fast transaction", "2.0.0", "transactions", "Discard all commands issued after MULTI")
        .control(Control::Discard),
    command("exec", 1, "noscript loading stale skip_slowlog", (0, 0, 0), "slow transaction", "1.2.0", "transactions", "Execute all commands issued after MULTI")
        .control(Control::Exec),
    command("multi", 1, "noscript loading stale fast allow_busy", (0, 0, 0), "fast transaction", "1.2.0", "transactions", "Mark the start of a transaction block")
        .control(Control::Multi),
    command("unwatch", 1, "noscript loading stale fast allow_busy", (0, 0, 0), "fast transaction", "2.2.0", "transactions", "Forget about all watched keys")
        .local(Local::Unwatch),
    command("watch", -2, "noscript loading stale fast allow_busy", (1, -1, 1), "fast transaction", "2.2.0", "transactions", "Watch the given keys to determine execution of the MULTI/EXEC block")
        .using(&["RO"])
        .control(Control::Watch),
];

/// `WATCH`: the version of each key. An absent key may have one too.
pub(crate) fn run_watch<K: Keyspace>(db: &mut K, keys: &[Bytes]) -> Result<Reply, K::Error> {
    versions(db, keys, K::absence)
}

/// The version of each key that exists.
pub(crate) fn run_versions<K: Keyspace>(db: &mut K, keys: &[Bytes]) -> Result<Reply, K::Error> {
    versions(db, keys, |_, _| Ok(None))
}

fn versions<K: Keyspace>(
    db: &mut K,
    keys: &[Bytes],
    absent: impl Fn(&mut K, &Bytes) -> Result<Option<u64>, K::Error>,
) -> Result<Reply, K::Error> {
    let mut versions = Vec::with_capacity(keys.len());
    for key in keys {
        let version = match db.stat(key)? {
            Some(stat) => Some(stat.version),
            None => absent(db, key)?,
        };
        versions.push(version.map_or(Reply::Null, |v| Reply::Integer(v as i64)));
    }
    Ok(Reply::Array(versions))
}
