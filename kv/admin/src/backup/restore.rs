//! Restores a backup: all of it into an empty cluster, or some keys into any.

use super::groups::Groups;
use super::load::Loader;
use super::manifest::{Manifest, Part};
use super::throttle::Throttle;
use super::users::add_missing;
use super::verify::{Blocks, verify};
use super::{BackupError, Progress, Report};
use bytes::Bytes;
use ctrler_client::config::{GroupId, ShardId};
use futures_util::future::join_all;
use futures_util::{StreamExt, TryStreamExt, stream};
use kv_client::{Client, slot};
use kv_machine::backup::{History, Loaded, Step};
use kv_machine::record::{BATCH_BYTES, Record, Value};
use std::num::NonZeroU64;
use std::time::Duration;
use world::Boxed;
use world::disk::Disk;

/// Most files that are read at a time. Each has one block in memory.
const STREAMS: usize = 4;
/// Most shards that are prepared at a time.
const PREPARATIONS: usize = 64;
/// The old cluster has given fewer versions than this to a shard since the backup.
const VERSIONS_SINCE: u64 = 1 << 40;
/// No shard gets more versions than this in a millisecond.
const VERSIONS_PER_MS: u64 = 1 << 16;

/// How a backup is restored.
#[derive(Clone, Debug)]
pub struct RestoreOptions {
    /// Time limit of one step with its retries.
    pub deadline: Duration,
    /// Only the keys that begin with this, into a cluster that may be in use. `None`: everything,
    /// into an empty one.
    pub prefix: Option<Bytes>,
    /// Keys that exist stay as they are.
    pub keep_existing: bool,
    /// Most bytes of keys and values per second.
    pub rate: Option<NonZeroU64>,
}

/// A finished restore.
#[derive(Clone, Debug)]
pub struct Restored {
    /// The manifest of the backup.
    pub manifest: Manifest,
    /// What became of its keys.
    pub keys: Loaded,
    /// The number of its users that were added.
    pub users: usize,
}

/// A number above every version and session id that a client can have: from the cluster of the
/// backup, also after it was taken, and from clusters that were restored before `unix_ms`.
fn version_floor(manifest: &Manifest, unix_ms: u64) -> u64 {
    let after_backup = manifest.version.saturating_add(VERSIONS_SINCE);
    after_backup.max(unix_ms.saturating_mul(VERSIONS_PER_MS))
}

/// Verifies the backup in the directory `disk`, and restores it into the cluster of `client`. Only
/// after [`BackupError::Incomplete`] has anything changed. To repeat it is safe.
pub fn restore<'a>(
    client: &'a Client,
    disk: &'a Disk,
    options: &'a RestoreOptions,
    report: Report<'a>,
) -> Boxed<'a, Result<Restored, BackupError>> {
    Box::pin(verify_and_load(client, disk, options, report))
}

async fn verify_and_load(
    client: &Client,
    disk: &Disk,
    options: &RestoreOptions,
    report: Report<'_>,
) -> Result<Restored, BackupError> {
    let groups = Groups::find(client.ctrlers(), options.deadline).await?;
    groups.check_level().await?;
    // Whoever may not restore is refused here, before anything has changed.
    let mut users = groups.ctrlers.users(options.deadline).await?;
    let manifest = verify(disk, report).await?;
    let config = groups.ctrlers.query(None, options.deadline).await?;
    let owners: Option<Vec<GroupId>> = config.shards.iter().copied().collect();
    let owners = owners.ok_or_else(|| {
        BackupError::Refused("the cluster has no groups: add some with `kvctl join`".to_owned())
    })?;
    let is_whole = options.prefix.is_none();
    let receipt = History::receipt(manifest.id, users.change);
    let has_keys = is_whole && has_all_keys(client, &groups, &manifest, receipt).await?;
    // The sessions of the backup's own cluster go on, and know which writes they have executed.
    let is_new = is_whole && groups.cluster != manifest.cluster;
    if is_new {
        add_missing(&manifest.users, &mut users).map_err(BackupError::Refused)?;
    }
    let floor = version_floor(&manifest, world::clock::unix_ms().max(0) as u64);
    let restoring = Restoring {
        groups: &groups,
        loader: Loader::new(&groups, owners, (floor, is_new), options.keep_existing),
        disk,
        manifest: &manifest,
        prefix: options.prefix.clone().unwrap_or_default(),
        throttle: Throttle::new(options.rate),
        report,
    };
    let restored = match is_whole {
        true if has_keys => {
            let note = "an earlier restore has stored all keys; adding the users";
            report(Progress::Note(note.to_owned()));
            restoring.add_users().await.map(|n| (Loaded::default(), n))
        }
        true => restoring.everything(is_new).await,
        false => restoring.load_keys().await.map(|keys| (keys, 0)),
    };
    let (keys, users) = restored.map_err(|error| BackupError::Incomplete(Box::new(error)))?;
    Ok(Restored {
        manifest,
        keys,
        users,
    })
}

/// Whether a restore of this backup lacks only its users, and so has left `receipt`. Fails if the
/// cluster has keys, unless they are from an unfinished restore of this backup.
async fn has_all_keys(
    client: &Client,
    groups: &Groups<'_>,
    manifest: &Manifest,
    receipt: u128,
) -> Result<bool, BackupError> {
    let ask = |group: GroupId| {
        groups.patiently(move |_| async move {
            let found = groups.find_leader(group).await;
            found.map_err(BackupError::Unavailable)
        })
    };
    let (mut other, mut has_receipt) = ("", false);
    for found in join_all(groups.all().into_iter().map(ask)).await {
        let (_, history) = found?;
        has_receipt |= history.restoring == Some(receipt);
        match history.unfinished() {
            Some(id) if id == manifest.id => return Ok(false),
            Some(_) => other = ", from an unfinished restore of another backup",
            None => {}
        }
    }
    let shards: Vec<ShardId> = (0..groups.shards).collect();
    let sizes = client.cluster().sizes(&shards).await;
    let sizes = sizes.map_err(|error| BackupError::Unavailable(error.to_string()))?;
    match sizes.iter().map(|size| size.keys).sum::<u64>() {
        0 => Ok(false),
        _ if has_receipt && other.is_empty() => Ok(true),
        keys => Err(BackupError::Refused(format!(
            "the cluster has keys ({keys}{other}): expected an empty one. To bring keys back into \
             a cluster that is in use, give --prefix; '' is all keys"
        ))),
    }
}

/// A restore that has passed its checks.
struct Restoring<'a> {
    groups: &'a Groups<'a>,
    loader: Loader<'a>,
    disk: &'a Disk,
    manifest: &'a Manifest,
    prefix: Bytes,
    throttle: Throttle,
    report: Report<'a>,
}

impl Restoring<'_> {
    /// `is_new`: the cluster is not that of the backup, and so gets its settings and users.
    async fn everything(&self, is_new: bool) -> Result<(Loaded, usize), BackupError> {
        let groups = self.groups;
        let begun = Step::Restoring(Some(self.manifest.id));
        groups.step_everywhere(&begun).await?;
        if is_new {
            self.restore_pins().await?;
        }
        let shards = (0..groups.shards).map(|shard| self.loader.prepare_shard(shard));
        let shards = stream::iter(shards.collect::<Vec<_>>());
        let prepared = shards.buffer_unordered(PREPARATIONS);
        prepared.try_collect::<()>().await?;
        let keys = self.load_keys().await?;
        if is_new {
            super::settings::restore(groups, &self.manifest.settings).await?;
        }
        let receipt = match is_new {
            true => self.receipt().await?,
            false => None,
        };
        groups.step_everywhere(&Step::Restoring(receipt)).await?;
        if receipt.is_none() {
            return Ok((keys, 0));
        }
        // Last: a cluster that had no users then wants a login, which this program may not have.
        let added = self.add_users().await;
        if added.is_err() {
            // So that `doctor` names it, if the groups still listen.
            let _ = groups.step_everywhere(&begun).await;
        }
        Ok((keys, added?))
    }

    /// What lets a repeat add the users. `None`: the cluster lacks none of them.
    async fn receipt(&self) -> Result<Option<u128>, BackupError> {
        let mut users = self.groups.ctrlers.users(self.groups.deadline).await?;
        let missing =
            add_missing(&self.manifest.users, &mut users).map_err(BackupError::Refused)?;
        Ok((missing > 0).then(|| History::receipt(self.manifest.id, users.change)))
    }

    /// Returns the number of users that were added.
    async fn add_users(&self) -> Result<usize, BackupError> {
        (self.report)(Progress::Stage("users", 0));
        let (groups, mut added) = (self.groups, 0);
        let add = |users: &mut _| add_missing(&self.manifest.users, users).map(|n| added = n);
        groups.ctrlers.change_users(add, groups.deadline).await?;
        Ok(added)
    }

    /// Pins shards as in the old cluster, where their numbers and those of the groups allow it.
    async fn restore_pins(&self) -> Result<(), BackupError> {
        let (groups, settings) = (self.groups, &self.manifest.settings);
        let config = groups.ctrlers.query(None, groups.deadline).await?;
        let mut left_out = 0;
        for (shard, group) in &settings.pins {
            if settings.shards == groups.shards && config.groups.contains_key(group) {
                let pin = groups.ctrlers.move_shard(*shard, *group, groups.deadline);
                pin.await?;
            } else {
                left_out += 1;
            }
        }
        if left_out > 0 {
            (self.report)(Progress::Note(format!(
                "{left_out} of the pins are not restored, because this cluster has other shards or \
                 groups"
            )));
        }
        Ok(())
    }

    async fn load_keys(&self) -> Result<Loaded, BackupError> {
        (self.report)(Progress::Stage("restoring", self.manifest.totals().bytes));
        let parts = self.manifest.parts.iter().map(|part| self.load_part(part));
        let mut parts = stream::iter(parts.collect::<Vec<_>>()).buffer_unordered(STREAMS);
        let mut all = Loaded::default();
        while let Some(loaded) = parts.try_next().await? {
            all += loaded;
        }
        Ok(all)
    }

    async fn load_part(&self, part: &Part) -> Result<Loaded, BackupError> {
        let size = |records: &[Record]| records.iter().map(Record::bytes).sum::<usize>() as u64;
        let shard = |record: &Record| slot::shard(&record.key, self.groups.shards);
        let mut blocks = Blocks::open(self.disk, self.manifest.id, part).await?;
        let (mut all, mut gathered) = (Loaded::default(), Gathered::default());
        while let Some(mut records) = blocks.next_records().await? {
            let bytes = size(&records);
            records
                .retain(|record| kv_redis::database::name(&record.key).starts_with(&self.prefix));
            // A follower that found its old plan would replace the restored keys.
            records.retain(|record| !crate::follow::is_record(&record.key));
            for Record { key, .. } in records.extract_if(.., |record| !gathered.admits(record)) {
                let name = kv_redis::database::name(&key).escape_ascii();
                (self.report)(Progress::Note(format!(
                    "the key '{name}' is not restored: its collection is malformed"
                )));
            }
            // Keys are in the order of their slots, and a shard is a range of slots. A long value
            // goes alone: with others it might not fit into an entry of the log.
            let together = |a: &Record, b: &Record| shard(a) == shard(b) && b.bytes() < BATCH_BYTES;
            for run in records.chunk_by(together).collect::<Vec<_>>() {
                self.throttle.pace(size(run)).await;
                all += self.loader.store_all(shard(&run[0]), run).await?;
            }
            (self.report)(Progress::Bytes(bytes));
        }
        Ok(all)
    }
}

/// The key of the last pages, and their bytes.
#[derive(Default)]
struct Gathered(bytes::Bytes, u64);

impl Gathered {
    /// False for a head that does not fit its pages. Whoever may write a key can commit one, and
    /// that must not stop the restore of all others.
    fn admits(&mut self, record: &Record) -> bool {
        if self.0 != record.key {
            *self = Gathered(record.key.clone(), 0);
        }
        match &record.value {
            Value::Page(_, page) => self.1 += page.len() as u64,
            Value::Head(_, head) | Value::Long(head) => {
                return kv_redis::collection::paged(head) == self.1;
            }
            Value::String(_) => {}
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_head_needs_the_pages_of_its_own_key() {
        let (page, head) = (
            Value::Page(0, "x".into()),
            Value::Head(kv_redis::Kind::List, "\x01".into()),
        );
        let mut gathered = Gathered::default();
        let admitted = [("a", page), ("a", head.clone()), ("b", head)].map(|(key, value)| {
            gathered.admits(&Record {
                key: key.into(),
                version: 1,
                expiry: None,
                value,
            })
        });
        assert_eq!(admitted, [true, true, false]);
    }
}
