//! `DUMP` and `RESTORE`: a key as one [payload](crate::dump).

use crate::channels::Classes;
use crate::collection::Content;
use crate::collection::db::{reading, writing};
use crate::commands::base::arguments::{Call, Options, Parsed, integer, syntax};
use crate::commands::base::op::{Lifetime, Op, Write};
use crate::commands::expiry::{self, store};
use crate::{Keyspace, KeyspaceMut, Kind, MAX_STRING, MAX_VALUE, Reply, dump};
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// `DUMP`.
pub(crate) fn run_dump<K: Keyspace>(db: &mut K, key: &Bytes) -> Result<Reply, K::Error> {
    match db.stat(key)?.map(|stat| stat.kind) {
        None | Some(Kind::String) => {
            Ok(Reply::value(db.get(key)?.map(|value| dump::write(&value))))
        }
        Some(kind) => reading(db, |db| {
            Ok(Reply::Bulk(dump::write_collection(&Content::read(
                db, key, kind,
            )?)))
        }),
    }
}

pub(super) fn restore(Call { args, .. }: Call) -> Parsed<Op> {
    let mut options = Options { rest: &args[3..] };
    let (mut replace, mut absolute) = (false, false);
    while let Some(option) = options.next() {
        match &option[..] {
            b"replace" => replace = true,
            b"absttl" => absolute = true,
            // Neither is kept: the key counts as just used.
            b"idletime" if !options.rest.is_empty() => {
                if integer(options.value()?)? < 0 {
                    return Err(Reply::error("Invalid IDLETIME value, must be >= 0"));
                }
            }
            b"freq" if !options.rest.is_empty() => {
                if !(0..=255).contains(&integer(options.value()?)?) {
                    return Err(Reply::error("Invalid FREQ value, must be >= 0 and <= 255"));
                }
            }
            _ => return syntax(),
        }
    }
    let lifetime = match integer(&args[1])? {
        ..0 => return Err(Reply::error("Invalid TTL value, must be >= 0")),
        0 => Lifetime::Unlimited,
        ms if absolute => Lifetime::Until(ms),
        ms => Lifetime::Limited(ms),
    };
    if dump::is_collection(&args[2]) {
        let (key, payload) = (args[0].clone(), args[2].clone());
        return Ok(RestoreCollection {
            key,
            payload,
            lifetime,
            replace,
        }
        .into());
    }
    let value = dump::read(&args[2], MAX_STRING).map_err(unreadable)?;
    Ok(Op::Write(Write::Restore {
        key: args[0].clone(),
        value: value.into(),
        lifetime,
        replace,
    }))
}

fn unreadable(error: dump::PayloadError) -> Reply {
    match error {
        dump::PayloadError::Checksum => Reply::error("DUMP payload version or checksum are wrong"),
        dump::PayloadError::Value => Reply::error("Bad data format"),
    }
}

fn busy_key() -> Reply {
    Reply::Error("BUSYKEY Target key name already exists.".into())
}

/// `RESTORE` of anything but a string.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestoreCollection {
    /// The key.
    pub key: Bytes,
    /// What `DUMP` has returned.
    pub payload: Bytes,
    /// For how long.
    pub lifetime: Lifetime,
    /// Also if the key exists.
    pub replace: bool,
}

impl RestoreCollection {
    /// `level`: that of the variant of [`Writes`](super::Writes) as which it has come.
    pub(crate) fn execute<K: KeyspaceMut>(
        &self,
        db: &mut K,
        level: u32,
    ) -> Result<Reply, K::Error> {
        let room = (8 * MAX_VALUE).max(3 * db.capacity());
        let key = &self.key;
        if db.stat(key)?.is_some() && !self.replace {
            return Ok(busy_key());
        }
        db.spend(256 * self.payload.len() as u64)?;
        let read = |room| match dump::read_logged(&self.payload, room) {
            // As in the release, which does not know these types.
            Ok(_) if dump::level(&self.payload) > level => Err(dump::PayloadError::Value),
            content => content,
        };
        let mut content = read((64 * self.payload.len()).min(room));
        if matches!(content, Err(dump::PayloadError::Value)) {
            // It may be compressed very well.
            db.spend(4 * room as u64)?;
            content = read(room);
        }
        let content = match content {
            Ok(content) => content.at_level(db.level()),
            Err(error) => return Ok(unreadable(error)),
        };
        let Ok(deadline) = expiry::deadline(db.now(), self.lifetime, None) else {
            return expiry::delete(db, key).map(|_| Reply::ok());
        };
        let reply = writing(db, |db| content.store(db, key).map(|()| Reply::ok()))?;
        db.notify(Classes::GENERIC, "restore", key);
        db.renew(key);
        db.set_deadline(key, deadline).map(|()| reply)
    }
}

/// `RESTORE` of a string.
pub(crate) fn run_restore<K: KeyspaceMut>(
    db: &mut K,
    key: &Bytes,
    value: &Bytes,
    lifetime: Lifetime,
    replace: bool,
) -> Result<Reply, K::Error> {
    let before = db.stat(key)?;
    if before.is_some() && !replace {
        return Ok(busy_key());
    }
    if store(db, key, value.clone(), lifetime, before)? {
        db.notify(Classes::GENERIC, "restore", key);
    }
    Ok(Reply::ok())
}

/// Stores the reply of [`run_dump`] under a key that does not exist.
pub(super) fn store_payload<K: KeyspaceMut>(
    db: &mut K,
    key: &Bytes,
    dumped: &Reply,
) -> Result<Reply, K::Error> {
    let Reply::Bulk(payload) = dumped else {
        return Ok(dumped.clone());
    };
    if let Ok(value) = dump::read(payload, MAX_STRING) {
        return db.set(key, value.into(), None).map(|()| Reply::ok());
    }
    writing(db, |db| {
        let content = dump::read_collection(payload, usize::MAX).map_err(unreadable)?;
        content.store(db, key).map(|()| Reply::ok())
    })
}
