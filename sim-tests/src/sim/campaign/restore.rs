//! I33 for restores, on the healed cluster: a backup from the time of the faults replaces all keys,
//! and the next backup has the same.

use crate::sim::archives::Vault;
use crate::sim::backups::Shelf;
use crate::sim::cuts::Cut;
use crate::sim::{KvCluster, Recorder};
use bytes::Bytes;
use kv_admin::archive::ArchiveOptions;
use kv_admin::backup::{BackupOptions, RestoreOptions, Selection, restore};
use kv_machine::record::{Record, Value};
use kv_redis::{Kind, Protocol, Reply, database};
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
        selection: Selection {
            prefix: random_u64().is_multiple_of(2).then(Bytes::new),
            ..Selection::default()
        },
        is_dry: false,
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
        panic!("I33: a restore has made {difference}");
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
        keep: None,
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

/// A key, or a key with one of its fields. Each field of a hash may expire by itself.
type Name = (Bytes, Option<Bytes>);

/// What a backup has under a [`Name`].
#[derive(Clone, Debug, PartialEq)]
struct Content {
    value: Value,
    key_expires: bool,
    field_expires: bool,
}

/// The keys of a backup, with the fields of a hash and what `DUMP` makes of any other collection. A
/// head has few elements, and also counts pages that are cut off and yet to be freed.
fn contents(cut: &Cut) -> BTreeMap<Name, Content> {
    let (mut all, mut collections) = (BTreeMap::new(), cut.collections.clone());
    let of_clients = |(key, _): &(&Bytes, &Record)| database::of(key) < database::COUNT;
    for (key, record) in cut.keys.iter().filter(of_clients) {
        let mut add = |field, value, field_expires| {
            let content = Content {
                value,
                key_expires: record.expiry.is_some(),
                field_expires,
            };
            all.insert((key.clone(), field), content);
        };
        let mut run = |command: &'static str, rest: &[Bytes]| {
            let words = [&[command.into(), key.clone()], rest].concat();
            collections.run(&words, Protocol::V2)
        };
        match record.value {
            Value::Head(Kind::Hash, _) => {
                for pair in strings(&run("hgetall", &[])).chunks(2) {
                    let left = run("hpttl", &["fields".into(), "1".into(), pair[0].clone()]);
                    let expires = left != Reply::Array(vec![Reply::Integer(-1)]);
                    add(
                        Some(pair[0].clone()),
                        Value::String(pair[1].clone()),
                        expires,
                    );
                }
            }
            Value::Head(kind, _) => match run("dump", &[]) {
                Reply::Bulk(payload) => add(None, Value::Head(kind, payload), false),
                other => panic!("I33: a backup has {other:?} for {key:?}"),
            },
            _ => add(None, record.value.clone(), false),
        }
    }
    all
}

/// The fields and values in the reply to `HGETALL`.
fn strings(reply: &Reply) -> Vec<Bytes> {
    match reply {
        Reply::Bulk(text) => vec![text.clone()],
        Reply::Array(all) => all.iter().flat_map(strings).collect(),
        Reply::Map(all) => all
            .iter()
            .flat_map(|(a, b)| [a, b])
            .flat_map(strings)
            .collect(),
        other => panic!("I33: a backup has {other:?} in a hash"),
    }
}

/// The first key or field that is not as it was. What has a deadline may be gone.
fn difference(kept: &BTreeMap<Name, Content>, found: &BTreeMap<Name, Content>) -> Option<String> {
    let mut names = kept.keys().chain(found.keys());
    let name = names.find(|name| match (kept.get(*name), found.get(*name)) {
        (Some(old), None) => !old.key_expires && !old.field_expires,
        (old, new) => old != new,
    })?;
    let [old, new] = [kept, found].map(|all| format!("{:?}", all.get(name)));
    Some(format!("{new:.400} of {name:?}, which was {old:.400}"))
}

#[test]
fn a_key_or_a_field_that_is_lost_changed_or_new_is_noticed() {
    let fields = |all: &[(&'static str, &'static str, bool)]| {
        let one = |(field, value, field_expires): &(&'static str, &'static str, bool)| {
            let content = Content {
                value: Value::String((*value).into()),
                key_expires: false,
                field_expires: *field_expires,
            };
            (("key".into(), Some((*field).into())), content)
        };
        BTreeMap::from_iter(all.iter().map(one))
    };
    let (lasting, expiring) = (("a", "1", false), ("b", "2", true));
    let kept = fields(&[lasting, expiring]);
    assert_eq!(difference(&kept, &kept), None);
    assert_eq!(difference(&kept, &fields(&[lasting])), None);
    for wrong in [
        &[expiring][..],
        &[("a", "2", false)],
        &[("a", "1", true)],
        &[lasting, ("b", "2", false)],
        &[lasting, ("c", "1", true)],
    ] {
        assert!(difference(&kept, &fields(wrong)).is_some(), "{wrong:?}");
    }
}
