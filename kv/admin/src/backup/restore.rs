//! Restores a backup: all of it into an empty cluster, or some keys into any.

use super::code::{Code, Merged, Saved};
use super::groups::Groups;
use super::load::Loader;
use super::manifest::{Manifest, Part};
use super::throttle::Throttle;
use super::users::add_missing;
use super::verify::{Blocks, check_all, finished_manifest};
use super::{BackupError, Progress, Report, Selection};
use ctrler_client::config::{GroupId, ShardId};
use futures_util::future::join_all;
use futures_util::{StreamExt, TryStreamExt, stream};
use kv_client::{Client, slot};
use kv_machine::backup::{History, Loaded, Step};
use kv_machine::record::{BATCH_BYTES, Record, Value};
use kv_redis::{Read, Reply};
use std::collections::BTreeSet;
use std::num::NonZeroU64;
use std::time::Duration;
use world::Boxed;
use world::disk::Disk;

/// Most files that are read at a time. Each has one block in memory.
const STREAMS: usize = 4;
/// Most keys that a dry run looks up in one request.
const LOOKUPS: usize = 64;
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
    /// Some keys, into a cluster that may be in use. By default everything, into an empty one.
    pub selection: Selection,
    /// Nothing is changed, and each key that would be stored is [reported](Progress::Planned).
    pub is_dry: bool,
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
    /// What became of its functions, scripts and indexes.
    pub code: Vec<Merged>,
    /// The number of its users that were added, or that a dry run would add.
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

/// Makes those checks of [`restore`] that need no keys, for a backup that is yet to be fetched.
pub fn check_target<'a>(
    client: &'a Client,
    manifest: &'a Manifest,
    options: &'a RestoreOptions,
) -> Boxed<'a, Result<(), BackupError>> {
    Box::pin(async move {
        let groups = Groups::find(client.ctrlers(), options.deadline).await?;
        let target = Target::check(client, &groups, manifest, &options.selection).await;
        target.map(drop)
    })
}

/// A cluster that may take a backup.
struct Target {
    /// The group of each shard.
    owners: Vec<GroupId>,
    /// An earlier restore has stored all keys.
    has_keys: bool,
    /// It gets everything, and is not the cluster of the backup.
    is_new: bool,
    /// The number of the backup's users that it then lacks.
    missing_users: usize,
}

impl Target {
    async fn check(
        client: &Client,
        groups: &Groups<'_>,
        manifest: &Manifest,
        selection: &Selection,
    ) -> Result<Target, BackupError> {
        // Whoever may not restore is refused here, before anything has changed.
        let mut users = groups.ctrlers.users(groups.deadline).await?;
        let config = groups.ctrlers.query(None, groups.deadline).await?;
        let owners: Option<Vec<GroupId>> = config.shards.iter().copied().collect();
        let owners = owners.ok_or_else(|| {
            BackupError::Refused("the cluster has no groups: add some with `kvctl join`".to_owned())
        })?;
        let receipt = History::receipt(manifest.id, users.change);
        let has_keys =
            selection.is_full() && has_all_keys(client, groups, manifest, receipt).await?;
        // The sessions of the backup's own cluster go on, and know which writes they have executed.
        let is_new = selection.is_full() && groups.cluster != manifest.cluster;
        let missing_users = match is_new {
            true => add_missing(&manifest.users, &mut users).map_err(BackupError::Refused)?,
            false => 0,
        };
        // Only named keys may do without some group.
        if !selection.is_full() && (selection.keys.is_empty() || selection.prefix.is_some()) {
            histories(groups).await?;
        }
        Ok(Target {
            owners,
            has_keys,
            is_new,
            missing_users,
        })
    }
}

async fn verify_and_load(
    client: &Client,
    disk: &Disk,
    options: &RestoreOptions,
    report: Report<'_>,
) -> Result<Restored, BackupError> {
    let groups = Groups::find(client.ctrlers(), options.deadline).await?;
    let (selection, is_dry) = (&options.selection, options.is_dry);
    let check = async |manifest| Target::check(client, &groups, manifest, selection).await;
    let directory = disk.clone();
    let manifest = disk.job(move || finished_manifest(&directory)).await?;
    check(&manifest).await?;
    let (mut saved, mut found) = (Saved::default(), BTreeSet::new());
    let mut gather = |record: &Record| {
        if !selection.contains(&record.key) {
            return Ok(());
        }
        found.extend(
            selection
                .keys
                .get(kv_redis::database::name(&record.key))
                .cloned(),
        );
        saved.take_in(record)
    };
    check_all(disk, &mut gather, report).await?;
    if let Some(key) = selection.keys.difference(&found).next() {
        return Err(BackupError::Refused(format!(
            "nothing is restored: {} of the named keys did not exist at that moment, such as {}",
            selection.keys.len() - found.len(),
            crate::table::shown_bytes(key)
        )));
    }
    // Again, since that may have taken long.
    let target = check(&manifest).await?;
    let floor = version_floor(&manifest, world::clock::unix_ms().max(0) as u64);
    let restoring = Restoring {
        client,
        groups: &groups,
        loader: Loader::new(
            &groups,
            target.owners,
            floor,
            target.is_new,
            options.keep_existing,
        ),
        disk,
        manifest: &manifest,
        options,
        throttle: Throttle::new(options.rate),
        report,
    };
    let restore = async {
        if target.has_keys && !is_dry {
            let note = "an earlier restore has stored all keys; adding the users";
            report(Progress::Note(note.to_owned()));
            return Ok((
                (Loaded::default(), restoring.add_users().await?),
                Vec::new(),
            ));
        }
        // First: a full restore ends the sessions of this client too.
        let code = saved.merge_into(client, groups.shards, is_dry).await?;
        match selection.is_full() && !is_dry {
            true => Ok((restoring.everything(target.is_new).await?, code)),
            false => Ok(((restoring.load_keys().await?, target.missing_users), code)),
        }
    };
    let ((keys, users), code) = restore.await.map_err(|error| match is_dry {
        true => error,
        false => BackupError::Incomplete(Box::new(error)),
    })?;
    Ok(Restored {
        manifest,
        keys,
        code,
        users,
    })
}

/// What the leader of each group knows of restores. Fails if a group has none.
async fn histories(groups: &Groups<'_>) -> Result<Vec<History>, BackupError> {
    let ask = |group: GroupId| {
        groups.patiently(move |_| async move {
            let found = groups.find_leader(group).await;
            found.map_err(BackupError::Unavailable)
        })
    };
    let all = join_all(groups.all().into_iter().map(ask)).await;
    all.into_iter().map(|found| Ok(found?.1)).collect()
}

/// Whether a restore of this backup lacks only its users, and so has left `receipt`. Fails if the
/// cluster has keys, unless they are from an unfinished restore of this backup.
async fn has_all_keys(
    client: &Client,
    groups: &Groups<'_>,
    manifest: &Manifest,
    receipt: u128,
) -> Result<bool, BackupError> {
    let (mut is_unfinished, mut has_receipt) = (false, false);
    for history in histories(groups).await? {
        has_receipt |= history.restoring == Some(receipt);
        match history.unfinished() {
            Some(id) if id == manifest.id => return Ok(false),
            Some(_) => is_unfinished = true,
            None => {}
        }
    }
    let shards: Vec<ShardId> = (0..groups.shards).collect();
    let sizes = client.cluster().sizes(&shards).await;
    let sizes = sizes.map_err(|error| BackupError::Unavailable(error.to_string()))?;
    match sizes.iter().map(|size| size.keys).sum::<u64>() {
        0 => Ok(false),
        keys if is_unfinished => Err(BackupError::Refused(format!(
            "the cluster has keys ({keys}) from an unfinished restore of another backup: expected \
             an empty one. Repeat that restore; from an archive, with the --at that it printed. Or \
             run FLUSHALL, and then this one"
        ))),
        _ if has_receipt => Ok(true),
        keys => Err(BackupError::Refused(format!(
            "the cluster has keys ({keys}): expected an empty one. To bring keys back into \
             a cluster that is in use, give --key, --prefix or --db; --prefix '' is all keys"
        ))),
    }
}

/// A restore that has passed its checks.
struct Restoring<'a> {
    client: &'a Client,
    groups: &'a Groups<'a>,
    loader: Loader<'a>,
    disk: &'a Disk,
    manifest: &'a Manifest,
    options: &'a RestoreOptions,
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
            records.retain(|record| self.options.selection.contains(&record.key));
            records.retain(|record| Code::of(&record.key).is_none());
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
                if self.options.is_dry {
                    all += self.plan(run).await?;
                    continue;
                }
                self.throttle.pace(size(run)).await;
                all += self.loader.store_all(shard(&run[0]), run).await?;
            }
            (self.report)(Progress::Bytes(bytes));
        }
        Ok(all)
    }

    /// Reports the keys of one shard that a restore would store.
    async fn plan(&self, records: &[Record]) -> Result<Loaded, BackupError> {
        let (mut all, now_ms) = (Loaded::default(), world::clock::unix_ms().max(0) as u64);
        let is_key = |record: &&Record| {
            !record.is_page() && kv_redis::database::of(&record.key) < kv_redis::database::COUNT
        };
        let lives = |record: &&Record| record.expiry.is_none_or(|at| at.unix_ms > now_ms);
        let (living, expired): (Vec<_>, Vec<_>) = records.iter().filter(is_key).partition(lives);
        all.expired = expired.len() as u64;
        for some in living.chunks(LOOKUPS) {
            let lookups = some
                .iter()
                .map(|record| Read::Exists(vec![record.key.clone()]));
            let replies = self.client.cluster().read(lookups.collect(), u64::MAX);
            for (record, reply) in some.iter().zip(replies.await?) {
                let (key, exists) = (record.key.clone(), reply != Reply::Integer(0));
                if exists && self.options.keep_existing {
                    all.kept += 1;
                } else {
                    all.stored += 1;
                    (self.report)(Progress::Planned { key, exists });
                }
            }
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
