//! I33 for restores, on the healed cluster: a backup from the time of the faults replaces all keys,
//! and the next backup has the same.

use crate::sim::archives::Vault;
use crate::sim::backups::Shelf;
use crate::sim::crowd::ASIDE;
use crate::sim::cuts::Cut;
use crate::sim::{KvCluster, Recorder};
use bytes::Bytes;
use kv_admin::archive::ArchiveOptions;
use kv_admin::backup::{BackupOptions, RestoreOptions, restore};
use kv_machine::record::{Record, Value};
use kv_redis::{Protocol, Reply, database};
use std::collections::BTreeMap;
use std::time::Duration;
use world::random::random_u64;

const BACKUP: BackupOptions = BackupOptions {
    deadline: Duration::from_secs(60),
    max_hold: Duration::from_millis(600),
    rate: None,
};

/// # Panics
/// When the restore fails, or a key differs afterwards.
pub(super) async fn is_exact(cluster: &KvCluster, recorder: &Recorder) {
    let Some((disk, kept)) = recorder.largest_backup(|cut| (cut.disk.clone(), contents(cut)))
    else {
        return;
    };
    let (client, shards) = (cluster.client(), cluster.config().await.shards.len());
    for shard in 0..shards as u32 {
        let flushed = client.cluster().flush_database(shard, None).await;
        flushed.expect("I17: a flush fails in the healed cluster");
    }
    let options = RestoreOptions {
        deadline: BACKUP.deadline,
        prefix: random_u64().is_multiple_of(2).then(Bytes::new),
        keep_existing: false,
        rate: None,
    };
    let restored = restore(&client, &disk, &options, &drop).await;
    restored.unwrap_or_else(|error| panic!("I33: a restore has failed: {error}"));
    let (shelf, again) = (Shelf::default(), Recorder::default());
    let taken = cluster.back_up(&shelf, BACKUP, &again, &drop).await;
    taken.unwrap_or_else(|error| panic!("I33: a backup of the healed cluster has failed: {error}"));
    let differing = again.largest_backup(|cut| difference(&kept, &contents(cut)));
    if let Some(difference) = differing.flatten() {
        panic!("I33: a restore has made {difference:.900}");
    }
    world::mark!("campaign: a backup is restored");
}

/// I61 on the healed cluster: an archive that was begun goes on, and is intact.
pub(super) async fn archive_goes_on(cluster: &KvCluster, vault: &Vault) {
    if vault.holds() == 0 {
        return;
    }
    let options = ArchiveOptions {
        backup: BACKUP,
        // A cut is checked only if that ends before the next one.
        every: Duration::from_secs(20),
        keep: Duration::from_secs(86_400),
        begins_whole: false,
    };
    let unjudged = Recorder::default();
    tokio::select! {
        biased;
        error = cluster.archive(vault, options, &unjudged) => panic!("I61: an archiver has ended: {error}"),
        _ = vault.next_cut() => {}
    }
    let verified = vault.verify().await;
    verified.unwrap_or_else(|error| panic!("I61: the archive is not intact: {error}"));
}

/// The keys of a backup, with what `DUMP` makes of a collection in place of its head. A head has
/// few elements, and also counts pages that are cut off and yet to be freed.
fn contents(cut: &Cut) -> BTreeMap<Bytes, Record> {
    let (mut keys, mut collections) = (cut.keys.clone(), cut.collections.clone());
    for (key, record) in &mut keys {
        if let Value::Head(_, head) = &mut record.value
            && database::of(key) != ASIDE[3]
        {
            match collections.run(&["dump".into(), key.clone()], Protocol::V2) {
                Reply::Bulk(payload) => *head = payload,
                other => panic!("I33: a backup has {other:?} for {key:?}"),
            }
        }
    }
    keys
}

/// The first key that is not as it was. What has a deadline may be gone, and so may the fields in
/// the database that the crowd has for them.
fn difference(kept: &BTreeMap<Bytes, Record>, found: &BTreeMap<Bytes, Record>) -> Option<String> {
    let mut keys = kept.keys().chain(found.keys());
    let key = keys.find(|key| {
        let is_judged = database::of(key) < database::COUNT && database::of(key) != ASIDE[3];
        is_judged
            && match (kept.get(*key), found.get(*key)) {
                (Some(old), Some(new)) => {
                    old.value != new.value || old.expiry.is_some() != new.expiry.is_some()
                }
                (Some(old), None) => old.expiry.is_none(),
                (None, _) => true,
            }
    })?;
    Some(format!("{:.400?} of {:?}", found.get(key), kept.get(key)))
}

#[test]
fn a_key_that_is_lost_changed_or_new_is_noticed() {
    let keys = |all: &[(&'static str, &'static str)]| {
        let record = |(key, value): &(&'static str, &'static str)| Record {
            key: (*key).into(),
            version: 1,
            expiry: None,
            value: Value::String((*value).into()),
        };
        BTreeMap::from_iter(all.iter().map(record).map(|one| (one.key.clone(), one)))
    };
    let kept = keys(&[("a", "1")]);
    assert_eq!(difference(&kept, &kept), None);
    for wrong in [&[][..], &[("a", "2")], &[("a", "1"), ("b", "1")]] {
        assert!(difference(&kept, &keys(wrong)).is_some(), "{wrong:?}");
    }
}
