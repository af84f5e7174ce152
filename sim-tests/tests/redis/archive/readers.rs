//! A restore finishes whenever its data exist, and a list offers nothing else.

use super::*;
use kv_admin::archive::{self, Archive, moment};
use kv_admin::backup::Selection;
use sim_tests::sim::archives::key;
use sim_tests::sim::backups::Shelf;
use sim_tests::sim::bucket::{Bucket, flipped};
use world::clock::timeout;
use world::disk::{SimDisk, SimDiskOptions};
use world::sync::lock;

async fn open(store: &Bucket) -> Archive<'_> {
    let archive = Archive::open(store, key(), Duration::from_secs(1)).await;
    archive.expect("an archive")
}

/// The name of the first object with the edits of an index.
fn first_object(index: &Index) -> String {
    format!("data/{:012}-{:032x}-0", index.data.number, index.data.id)
}

#[simulated::test]
async fn retention_waits_for_a_slow_reader_and_not_for_a_dead_one() {
    let archived = Archived::with(keeping(4)).await;
    let (_, cut) = archived.after("mset a 1 b 1").await;
    let (store, aside, Shelf { disk, .. }) = (
        archived.vault.bucket.sound(),
        Bucket::default(),
        Shelf::default(),
    );
    let (archive, all) = (open(&store).await, Selection::default());
    let slow_down = async {
        while store.names("readers/").is_empty() {
            sleep(Duration::from_millis(1)).await;
        }
        (lock(&store.faults).delay, lock(&store.faults).percent) = (Duration::from_secs(9), 5);
    };
    let extract = archive::extract(&archive, &aside, &cut, &all, &disk, &drop);
    let (extracted, ()) = tokio::join!(extract, slow_down);
    assert_eq!(records(&disk, &extracted.expect("its cuts stay")).len(), 2);

    let verify = archive::verify(&archive, &aside, &drop);
    assert!(timeout(Duration::from_secs(30), verify).await.is_err());
    let bases = || store.names("bases/").len();
    assert!(bases() > 4, "{}", bases());
    sleep(Duration::from_secs(320)).await;
    assert!(bases() <= 3 && store.names("readers/").is_empty());
    archived.finish().await;
}

#[simulated::test]
async fn a_restore_goes_around_a_damaged_base_or_label_and_names_the_nearest_moments() {
    Threshold::ChainBytes.lower(1);
    let archived = Archived::with(OPTIONS).await;
    let Archived { cluster, vault, .. } = &archived;
    let store = &vault.bucket;
    while store.names("bases/").len() < 3 {
        archived.after(&format!("set k {}", noise(1, 1000))).await;
    }
    let newest = vault.next_cut().await;
    archived.archiver.abort();
    let intact = lock(&store.objects).clone();
    let damage = |is_victim: &dyn Fn(&str) -> bool| {
        let mut objects = intact.clone();
        for (_, object) in objects.iter_mut().filter(|(name, _)| is_victim(name)) {
            let mut changed = object.to_vec();
            changed[random_u64() as usize % object.len()] ^= 1;
            *object = changed.into();
        }
        *lock(&store.objects) = objects;
    };
    let base = store.names("bases/").pop().expect("a base");
    let number: u64 = base["bases/".len()..].parse().expect("a number");
    let (archive, mut of_cut) = (open(store).await, String::new());
    let mut note = |cut: &Index| of_cut += &first_object(cut);
    let listed = archive::list_cuts(&archive, (0, u64::MAX), &mut note, &drop).await;
    listed.expect("a list");
    let is_of_base =
        |name: &str| name.starts_with(&format!("data/{number:012}")) && !of_cut.contains(name);
    let victims: [&dyn Fn(&str) -> bool; 3] =
        [&is_of_base, &|name| name == base, &|name| name == "archive"];
    for is_victim in victims {
        damage(is_victim);
        assert_eq!(
            vault.extract(None).await.expect("a way").1.id,
            newest.manifest.id
        );
        assert!(is_refused(vault.verify().await, "is damaged"));
    }

    let has_own_edits = |cut: &&Index| {
        cut.data.objects > 0 && !intact.contains_key(&format!("bases/{:012}", cut.number))
    };
    damage(&|_| false);
    let mut all = Vec::new();
    let mut note = |cut: &Index| all.push(cut.clone());
    let listed = archive::list_cuts(&archive, (0, u64::MAX), &mut note, &drop).await;
    listed.expect("a list");
    let lost = all.iter().find(has_own_edits).expect("a cut between bases");
    lock(&store.objects).remove(&first_object(lost));
    let spans = archive::list(&archive, &drop).await.expect("a list").spans;
    assert_eq!((spans.len(), spans[0].1.number), (2, lost.number - 1));
    for good in [spans[0].1, spans[1].0] {
        let refused = vault.extract(Some(lost.time_ms())).await;
        assert!(is_refused(refused, &moment::format(good.time_ms)));
        vault
            .extract(Some(good.time_ms))
            .await
            .expect("a good moment");
    }
    cluster.nodes.finish().await;
}

/// An archive with three bases whose archiver has ended, its newest cut, and its newest base.
async fn with_three_bases() -> (Archived, Index, String) {
    Threshold::ChainBytes.lower(1);
    let archived = Archived::with(OPTIONS).await;
    let store = &archived.vault.bucket;
    while store.names("bases/").len() < 3 {
        archived.after(&format!("set k {}", noise(1, 1000))).await;
    }
    let newest = archived.vault.next_cut().await;
    archived.archiver.abort();
    let base = store.names("bases/").pop().expect("a base");
    (archived, newest, base)
}

async fn all_cuts(store: &Bucket) -> Vec<Index> {
    let (archive, mut all) = (open(store).await, Vec::new());
    let mut note = |cut: &Index| all.push(cut.clone());
    let listed = archive::list_cuts(&archive, (0, u64::MAX), &mut note, &drop).await;
    listed.expect("a list");
    all
}

/// The first object with the edits of a base that was made beside its cut.
fn edits_of(store: &Bucket, base: &str, cuts: &[Index]) -> String {
    let mut names = store.names(&base.replace("bases", "data")).into_iter();
    let is_of_base = |name: &String| cuts.iter().all(|cut| first_object(cut) != *name);
    names.find(is_of_base).expect("its edits")
}

#[simulated::test]
async fn a_restore_goes_around_an_unreadable_base_or_label_and_not_around_an_outage() {
    let (archived, newest, base) = with_three_bases().await;
    let (store, all) = (&archived.vault.bucket, Selection::default());
    let extract = async |archive: &Archive<'_>| {
        let (aside, Shelf { disk, .. }) = (Bucket::default(), Shelf::default());
        archive::extract(archive, &aside, &newest, &all, &disk, &drop).await
    };
    let edits = edits_of(store, &base, &all_cuts(store).await);
    for name in [edits, base, "archive".to_owned()] {
        lock(&store.faults).unreadable = Some(name.clone());
        let extracted = extract(&open(store).await).await;
        assert_eq!(extracted.expect(&name).id, newest.manifest.id);
    }
    lock(&store.faults).unreadable = None;
    let archive = open(store).await;
    lock(&store.faults).unreadable = Some(String::new());
    let failed = extract(&archive).await;
    assert!(matches!(failed, Err(BackupError::Unavailable(_))));
    archived.cluster.nodes.finish().await;
}

#[simulated::test]
async fn a_list_and_an_error_offer_no_moment_that_is_known_to_be_damaged() {
    let (archived, newest, base) = with_three_bases().await;
    let (vault, store) = (&archived.vault, &archived.vault.bucket);
    let (cuts, intact) = (all_cuts(store).await, lock(&store.objects).clone());
    let edits = edits_of(store, &base, &cuts);
    let has_base = |cut: &Index| intact.contains_key(&format!("bases/{:012}", cut.number));
    let based = cuts.iter().rfind(|cut| has_base(cut)).expect("a base");
    let is_between = |cut: &&Index| cut.number < based.number && !has_base(cut);
    let mut between = cuts.iter().filter(is_between);
    let lost = between.rfind(|cut| cut.data.objects > 0).expect("a cut");
    let name = first_object(lost);
    for length in [0, intact[&name].len() - 1] {
        lock(&store.objects).insert(name.clone(), intact[&name].slice(..length));
        let offered = all_cuts(store).await;
        assert!(!offered.contains(lost) && offered.contains(based));
    }

    // The restore reads the edits of the newest base, and then those of that cut.
    *lock(&store.objects) = intact.clone();
    let between =
        |name: &String| name.starts_with("bases/") && name.as_str() > "bases/000000000001";
    lock(&store.objects).retain(|name, _| *name == base || !between(name));
    for name in [name, edits] {
        lock(&store.objects).insert(name.clone(), flipped(&intact[&name]));
    }
    let error = vault.extract(Some(newest.time_ms())).await.map(drop);
    let error = error.expect_err("no route is intact").to_string();
    assert!(error.contains("last moment before") && !error.contains("moment after"));
    archived.cluster.nodes.finish().await;
}

#[simulated::test]
async fn a_list_notices_a_damaged_index_among_hundreds() {
    let archived = Archived::with(OPTIONS).await;
    let Archived { cluster, vault, .. } = &archived;
    archived.archiver.abort();
    let (ctrlers, store) = (cluster.controller(), vault.bucket.clone());
    let every = Duration::from_millis(1);
    let options = ArchiveOptions { every, ..OPTIONS };
    let unchecked = async move { archive::run(&ctrlers, &store, key(), options, &drop).await };
    let (unchecked, store) = (cluster.nodes.client_node().launch(unchecked), &vault.bucket);
    while store.names("cuts/").len() < 260 {
        sleep(OPTIONS.every).await;
    }
    unchecked.abort();
    let name = store.names("cuts/").remove(257);
    let damaged = flipped(&lock(&store.objects)[&name]);
    lock(&store.objects).insert(name, damaged);
    let listing = archive::list(&open(store).await, &drop).await;
    assert_eq!(listing.expect("a list").spans[0].1.number, 257);
    cluster.nodes.finish().await;
}

#[simulated::test]
async fn room_is_checked_for_the_selected_keys_and_for_temporary_runs() {
    Threshold::ObjectBytes.lower(40_000);
    let archived = Archived::with(OPTIONS).await;
    let Archived { cluster, vault, .. } = &archived;
    let fill = || {
        let pairs = (0..100).map(|n| format!("k{n} {}", noise(1, 4000)));
        format!("mset {}", Vec::from_iter(pairs).join(" "))
    };
    archived.after(&fill()).await;
    archived.archiver.abort();
    let (other, aside) = (Vault::default(), Bucket::default());
    let archiver = start(cluster, &other, OPTIONS);
    let base = other.next_cut().await;
    for _ in 0..2 {
        say(cluster, RedisPort::Proxy, &fill()).await;
        other.next_cut().await;
    }
    let later = other.next_cut().await;
    archiver.abort();
    let bytes = vault.extract(None).await.expect("a backup").1.totals();
    let (archive, all) = (open(&other.bucket).await, Selection::default());
    let (mut database, mut prefix, mut one) = (all.clone(), all.clone(), all.clone());
    (database.database, prefix.prefix) = (Some(0), Some("k".into()));
    one.keys.insert("k7".into());
    for (cut, selection, percent, fits) in [
        (&base, &database, 50, false),
        (&base, &prefix, 50, false),
        (&base, &one, 50, true),
        (&base, &all, 93, false),
        (&later, &all, 107, false),
        (&later, &all, 140, true),
    ] {
        let options = SimDiskOptions {
            capacity: bytes.file_bytes * percent / 100,
            ..SimDiskOptions::default()
        };
        let disk = SimDisk::new("small", random_u64(), options).disk();
        let done = archive::extract(&archive, &aside, cut, selection, &disk, &drop).await;
        let case = format!("{selection:?} in {percent} %: {:?}", done.as_ref().err());
        assert_eq!(done.is_ok(), fits, "{case}");
        assert!(fits || is_refused(done, "needs about"), "{case}");
    }
    cluster.nodes.finish().await;
}
