//! Stores keys from a backup. They get new versions, above all that their old cluster gave.
//!
//! The pages of a collection gather under a hidden key, which gets its name with the head. So no
//! client sees a part of it, and what a restore leaves behind expires.

use crate::features::feeds::Feeds;
use crate::features::feeds::report::Report;
use crate::features::keys::Keys;
use crate::features::keys::budget::Failure;
use crate::features::keys::changes::Changes;
use crate::features::sessions::Sessions;
use crate::features::shards::Shards;
use crate::formats::backup::{BackupStepReply, Load, Loaded};
use crate::formats::record::{BATCH_RECORDS, Record, Value};
use crate::formats::state::Counters;
use crate::formats::target::Target;
use crate::formats::value::PIECE_BYTES;
use bytes::Bytes;
use ctrler_client::config::ShardId;
use kv_redis::collection::{MAX_PAGE, paged};
use kv_redis::{Deadline, Keyspace, KeyspaceMut, Kind, Patch, database};
use kv_wire::api::{MAX_STRING, MAX_VALUE, Response, check_key};
use kv_wire::slot;
use raft::LogPosition;
use raft::store::{Rows, StoreError};
use world::codec::{decode, encode};

/// Highest floor of versions. Versions must still be able to rise, and shards to move.
pub const MAX_FLOOR: u64 = 1 << 62;
/// A load ends with the key that brings the values that it has replaced to this many bytes.
const REPLACED_BYTES: usize = MAX_VALUE;
/// Pages wait so long for the next record of their key, milliseconds.
const STAGED_MS: u64 = 600_000;

/// Why a shard takes no keys here, or `None` if it does.
pub(crate) fn not_here(shards: &Shards, shard: ShardId) -> Option<BackupStepReply> {
    shards.refusal(shard).map(|refusal| match refusal {
        Response::WrongGroup { .. } => BackupStepReply::Elsewhere,
        _ => BackupStepReply::Busy,
    })
}

pub(crate) fn prepare(
    shards: &mut Shards,
    sessions: &mut Sessions,
    rows: &mut Rows,
    at: LogPosition,
    shard: ShardId,
    floor: u64,
    renumber: bool,
) -> Result<BackupStepReply, StoreError> {
    if floor > MAX_FLOOR {
        let reason = format!("versions from {floor} on: the limit is {MAX_FLOOR}");
        return Ok(BackupStepReply::Invalid(reason));
    }
    if let Some(refusal) = not_here(shards, shard) {
        return Ok(refusal);
    }
    let here = shards.row_mut(shard);
    here.changes = here.changes.max(floor);
    shards.put_again(rows, shard)?;
    if renumber {
        sessions.table(shards, shard).renumber(rows, floor)?;
    }
    Ok(match sessions.open(shards, rows, at, shard)? {
        Response::Session(session) => BackupStepReply::Session(session),
        _ => BackupStepReply::Busy,
    })
}

/// Stores the first records of a load that has passed [`check_load`], and whose keys are free.
pub(crate) fn store_records(
    keys: &mut Keys,
    feeds: &mut Feeds,
    rows: &mut Rows,
    target: Target,
    load: &Load,
) -> Result<BackupStepReply, StoreError> {
    keys.changing(feeds, rows, target, |rows, counters, report| {
        let (mut loaded, mut replaced) = (Loaded::default(), 0);
        for record in &load.records {
            match load_one(rows, target, counters, report, load, record, &mut loaded) {
                Ok(bytes) => replaced += bytes,
                Err(failure) => return Ok((BackupStepReply::Invalid(failure.limit()?), true)),
            }
            if replaced >= REPLACED_BYTES {
                break;
            }
        }
        Ok((BackupStepReply::Loaded(loaded), true))
    })
}

/// The limits of a load. One key that is within them exceeds none when it is stored.
pub(crate) fn check_load(load: &Load, shards: u32) -> Result<(), String> {
    if load.records.len() > BATCH_RECORDS {
        return Err(format!("more than {BATCH_RECORDS} keys at once"));
    }
    for Record { key, value, .. } in &load.records {
        check_key(key)?;
        match value {
            Value::String(value) if value.len() > MAX_VALUE => {
                return Err(format!("a value of more than {MAX_VALUE} bytes"));
            }
            Value::String(_) => {}
            Value::Long(head)
                if !(PIECE_BYTES + 1..=MAX_STRING).contains(&(paged(head) as usize)) =>
            {
                return Err("a long string that cannot be".to_owned());
            }
            Value::Head(Kind::String, _) => return Err("a string with a head".to_owned()),
            _ if (1..=MAX_PAGE).contains(&value.bytes().len()) => {}
            _ => return Err("a head or a page that cannot be".to_owned()),
        }
        if slot::shard(key, shards) != load.shard {
            return Err(format!("a key that is not of shard {}", load.shard));
        }
    }
    Ok(())
}

/// Stores a key of a load, and counts it. Returns the bytes of the value that it has replaced.
fn load_one(
    rows: &mut Rows,
    target: Target,
    counters: &mut Counters,
    report: &mut Report<'_>,
    load: &Load,
    record: &Record,
    loaded: &mut Loaded,
) -> Result<usize, Failure> {
    let deadline = record.expiry.map(|expiry| {
        let left = expiry.unix_ms.saturating_sub(load.unix_ms);
        Deadline {
            log_ms: target.now.log_ms.saturating_add(left),
            unix_ms: expiry.dated.then_some(expiry.unix_ms),
        }
    });
    let (mut changes, key, mut replaced) = (Changes::new(rows, target), &record.key, 0);
    let (before, staged) = (changes.stat(key)?, || database::key(database::STAGED, key));
    match &record.value {
        Value::Page(number, page) => {
            stage(&mut changes, &staged(), *number, page)?;
            loaded.pages += 1;
        }
        _ if deadline.is_some_and(|at| at.remaining(target.now) == 0) => loaded.expired += 1,
        _ if before.is_some() && load.keep_existing => loaded.kept += 1,
        value => {
            match value {
                Value::Head(kind, head) => unstage(&mut changes, [&staged(), key], *kind, head)?,
                Value::Long(head) => {
                    // Any kind that has pages.
                    unstage(&mut changes, [&staged(), key], Kind::List, head)?;
                    changes.end_pages(key, paged(head) as usize)?;
                }
                _ => changes.set(key, value.bytes().clone(), None)?,
            }
            changes.set_deadline(key, deadline)?;
            loaded.stored += 1;
            replaced = before.map_or(0, |stat| stat.len);
        }
    }
    if let Value::Head(..) | Value::Long(_) = record.value {
        changes.delete(&staged())?;
    }
    changes.store(counters, report)?;
    Ok(replaced)
}

/// The head of a hidden key: the bytes of its pages, and the number of the last.
fn gathered(changes: &mut Changes<'_>, staged: &Bytes) -> Result<Option<(u64, u64)>, Failure> {
    Ok(changes.get(staged)?.and_then(|head| decode(&head)))
}

/// Adds a page to a hidden key. Numbers rise, so one that does not is of a restore that begins
/// anew.
fn stage(
    changes: &mut Changes<'_>,
    staged: &Bytes,
    number: u64,
    page: &Bytes,
) -> Result<(), Failure> {
    let before = gathered(changes, staged)?.filter(|(_, last)| *last < number);
    let bytes = before
        .map_or(0, |(bytes, _)| bytes)
        .saturating_add(page.len() as u64);
    let patch = Patch {
        kind: Kind::List,
        fresh: before.is_none(),
        grows: true,
        head: encode(&(bytes, number)),
        pages: [(number, Some(page.clone()))].into(),
    };
    changes.patch(staged, patch)?;
    changes.set_deadline(staged, Some(Deadline::at(changes.now().log_ms + STAGED_MS)))
}

/// Gives a key a head, and the pages that have gathered for it.
fn unstage(
    changes: &mut Changes<'_>,
    [staged, key]: [&Bytes; 2],
    kind: Kind,
    head: &Bytes,
) -> Result<(), Failure> {
    let fresh = paged(head) == 0;
    if !fresh {
        if gathered(changes, staged)?.is_none_or(|(bytes, _)| bytes != paged(head)) {
            let reason =
                "pages of a collection are missing, after a flush or another restore: run it again";
            return Err(Failure::TooLarge(reason.to_owned()));
        }
        changes.relink(staged, key)?;
    }
    changes.patch(
        key,
        Patch {
            kind,
            fresh,
            head: head.clone(),
            ..Patch::default()
        },
    )
}
