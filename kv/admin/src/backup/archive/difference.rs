//! Writes the edits between two cuts, shard by shard.
//!
//! | the two cuts have taken | the edits are |
//! |---|---|
//! | the same copy | what a member finds between its two states |
//! | different copies | what differs between two full reads |
//! | a copy that was flushed since, or one whose state is lost | the whole shard |
//!
//! A group's own difference would not do for a shard that it has received: it misses a key that was
//! deleted before it was copied.

use super::shard::{Kept, ShardReader, Source, Unrelated};
use super::stream::Writer;
use crate::backup::BackupError;
use crate::backup::manifest::Part;
use ctrler_client::config::{GroupId, ShardId};
use futures_util::future::join_all;
use futures_util::{StreamExt, TryStreamExt, stream};
use kv_machine::archive::{Edit, Spot, Within};
use kv_machine::record::Record;
use std::cmp::Ordering;
use std::collections::BTreeSet;
use world::Boxed;

/// Shards that are read ahead.
const AHEAD_SHARDS: usize = 8;
/// Bytes that are read ahead of each shard.
const AHEAD_BYTES: usize = 4 << 20;

/// What a cut says besides its edits.
#[derive(Default)]
pub(super) struct Written {
    pub(super) emptied: Vec<ShardId>,
    pub(super) has_flush: bool,
}

enum Way<'a> {
    Changes(ShardReader<'a>),
    /// The old copy, and the new one.
    Compared(Box<[ShardReader<'a>; 2]>),
    /// `None`: no group has the shard. The flag says that it was flushed.
    Whole(Option<ShardReader<'a>>, bool),
}

/// Writes what leads from `old`, or from an empty cluster, to `new`.
pub(super) async fn write<'a>(
    source: &'a Source<'a>,
    old: Option<&'a Kept>,
    new: &'a Kept,
    mut writer: Writer,
) -> Result<Written, BackupError> {
    let mut keepers = BTreeSet::new();
    if let Some(Kept { manifest, .. }) = old {
        let keeps = |part| source.groups.keeps(manifest.id, part);
        let answers = join_all(Vec::from_iter(manifest.parts.iter().map(keeps))).await;
        let parts = manifest.parts.iter().zip(answers);
        keepers.extend(
            parts
                .filter(|(_, keeps)| *keeps)
                .map(|(part, _)| part.group),
        );
    }
    let (keepers, mut written) = (&keepers, Written::default());
    let begin = |shard| -> Boxed<'_, _> {
        Box::pin(async move {
            Ok::<_, BackupError>((shard, way(source, old, keepers, new, shard).await?))
        })
    };
    let shards = stream::iter(0..new.manifest.settings.shards);
    let mut ways = shards.map(begin).buffered(AHEAD_SHARDS);
    while let Some((shard, way)) = ways.try_next().await? {
        let reader = match way {
            Way::Changes(reader) => Some(reader),
            Way::Whole(reader, is_flushed) => {
                written.emptied.push(shard);
                written.has_flush |= is_flushed;
                reader
            }
            Way::Compared(readers) => {
                world::mark!("archive: two copies of a shard are compared");
                compare(*readers, &mut writer).await?;
                None
            }
        };
        let Some(mut reader) = reader else { continue };
        while let Some(edit) = reader.next().await? {
            writer.add(edit).await;
        }
    }
    writer.finish().await;
    Ok(written)
}

/// `keepers` are the groups that still have the state of `old`.
async fn way<'a>(
    source: &'a Source<'a>,
    old: Option<&'a Kept>,
    keepers: &BTreeSet<GroupId>,
    new: &'a Kept,
    shard: ShardId,
) -> Result<Way<'a>, BackupError> {
    let Some(part) = new.part(shard) else {
        return Ok(Way::Whole(None, false));
    };
    let whole = |cut: &'a Kept, part: &'a Part| ShardReader::new(source, cut, part, None, shard);
    let old = old.and_then(|old| Some((old, old.part(shard)?)));
    let mut is_flushed = false;
    if let Some(old) = old.filter(|(_, part)| keepers.contains(&part.group)) {
        let mut reader = ShardReader::new(source, new, part, Some(old), shard);
        let unrelated = match old.1.group == part.group {
            true => reader.read_ahead(AHEAD_BYTES).await?,
            false => Some(Unrelated::Moved),
        };
        match unrelated {
            None => return Ok(Way::Changes(reader)),
            Some(Unrelated::Moved) => {
                return Ok(Way::Compared(
                    [whole(old.0, old.1), whole(new, part)].into(),
                ));
            }
            Some(Unrelated::Flushed) => is_flushed = true,
        }
    }
    let mut reader = whole(new, part);
    reader.read_ahead(0).await?;
    Ok(Way::Whole(Some(reader), is_flushed))
}

/// Whether two records are the same, apart from the drift of a time to live: each cut turns it into
/// a time of day by the clocks of that moment.
pub(super) fn is_same(one: &Record, other: &Record) -> bool {
    let date = |record: &Record| record.expiry.map(|at| at.dated.then_some(at.unix_ms));
    (&one.key, one.version, &one.value, date(one))
        == (&other.key, other.version, &other.value, date(other))
}

async fn compare(
    [mut old_copy, mut new_copy]: [ShardReader<'_>; 2],
    writer: &mut Writer,
) -> Result<(), BackupError> {
    let (mut old, mut new) = (old_copy.next_record().await?, new_copy.next_record().await?);
    loop {
        let key = |record: &Record| Spot(record.key.clone(), Within::Start);
        let (order, is_same_key) = match (&old, &new) {
            (None, None) => return Ok(()),
            (Some(old), Some(new)) if old.key == new.key => (old.mark().1.cmp(&new.mark().1), true),
            (Some(old), Some(new)) => (key(old).cmp(&key(new)), false),
            (Some(_), None) => (Ordering::Less, false),
            (None, Some(_)) => (Ordering::Greater, false),
        };
        let (mut was, mut is) = (None, None);
        if order.is_le() {
            was = std::mem::replace(&mut old, old_copy.next_record().await?);
        }
        if order.is_ge() {
            is = std::mem::replace(&mut new, new_copy.next_record().await?);
        }
        let edit = match (was, is) {
            (Some(was), Some(is)) if is_same(&was, &is) => continue,
            (_, Some(is)) => Edit::Put(is),
            (Some(was), None) if is_same_key => Edit::Unset(was.key.clone(), was.mark().1),
            (Some(was), None) if !was.is_page() => Edit::Drop(was.key),
            _ => continue,
        };
        writer.add(edit).await;
    }
}
