//! The chain of an archive, while archivers compete and its store fails, forgets or is damaged.

use super::*;
use kv_admin::archive::{self, Archive};
use sim_tests::sim::archives::key;
use sim_tests::sim::bucket::flipped;
use world::sync::lock;

#[simulated::test]
async fn an_archiver_that_wakes_up_forks_nothing_and_ends() {
    let mut archived = Archived::with(OPTIONS).await;
    let Archived { cluster, vault, .. } = &archived;
    lock(&vault.bucket.faults).stalls = Some("cuts/");
    sleep(2 * OPTIONS.every).await;
    let second = start(cluster, &vault.apart(), OPTIONS);
    // Members still have the state of the last stored cut.
    assert_eq!(vault.next_cut().await.emptied, [0; 0]);
    archived.after("set k v").await;
    lock(&vault.bucket.faults).stalls = None;
    let first = std::mem::replace(&mut archived.archiver, second).await;
    assert!(matches!(first, Ok(BackupError::Superseded(_))), "{first:?}");
    archived.after("set k w").await;
    assert_eq!(archived.vault.bucket.names("bases/").len(), 1);

    let ctrlers = archived.cluster.controller();
    let stop = async move { archive::stop(&ctrlers, Duration::from_secs(9)).await };
    archived
        .cluster
        .nodes
        .run(stop)
        .await
        .expect("it is stopped");
    assert!(matches!(
        archived.archiver.await,
        Ok(BackupError::Superseded(_))
    ));
    archived.cluster.nodes.finish().await;
}

#[simulated::test]
async fn a_second_archiver_that_cannot_store_a_cut_ends_nobody() {
    let archived = Archived::with(OPTIONS).await;
    let Archived { cluster, vault, .. } = &archived;
    let mut hasty = OPTIONS;
    hasty.backup.max_hold = Duration::from_millis(1);
    let (read_only, elsewhere) = (vault.apart(), Vault::default());
    let without_indexes = vault.apart();
    lock(&without_indexes.bucket.faults).refuses = Some("cuts/");
    lock(&read_only.bucket.faults).adds_nothing = true;
    lock(&elsewhere.bucket.faults).stalls = Some("cuts/");
    // Only a change ends a hold that is over.
    let mut redis = cluster.redis(RedisPort::Proxy);
    let writer = cluster.nodes.client_node().launch(async move {
        loop {
            redis
                .pipeline(b"k", &commands("mset a 1 b 1 c 1 d 1"))
                .await;
        }
    });
    for (way, options) in [
        (read_only, OPTIONS),
        (without_indexes, OPTIONS),
        (elsewhere, OPTIONS),
        (vault.apart(), hasty),
    ] {
        let second = start(cluster, &way, options);
        sleep(2 * OPTIONS.every).await;
        vault.next_cut().await;
        assert!(!archived.archiver.is_finished() && !second.is_finished());
        second.abort();
    }
    writer.abort();
    archived.finish().await;
}

#[simulated::test]
async fn a_store_that_is_down_stops_no_write_and_the_chain_goes_on() {
    let archived = Archived::with(OPTIONS).await;
    let Archived { cluster, vault, .. } = &archived;
    let (_, before) = archived.after("set k v").await;
    lock(&vault.bucket.faults).percent = 100;
    sleep(2 * OPTIONS.every).await;
    let holds = vault.holds();
    // Longer than a backup's state is kept.
    for n in 0..8 {
        assert_eq!(
            say(cluster, RedisPort::Proxy, &format!("set k {n}")).await,
            Reply::ok()
        );
        sleep(Duration::from_secs(45)).await;
    }
    assert_eq!(vault.holds(), holds);
    lock(&vault.bucket.faults).percent = 20;
    let after = vault.next_cut().await;
    assert!(
        after.emptied.is_empty() && after.gaps.len() == 1,
        "{after:?}"
    );
    assert_eq!(vault.bucket.names("bases/").len(), 1);
    let within = vault.extract(Some(before.time_ms() + 330_000)).await;
    assert!(is_refused(within, "no cut between"));
    archived.finish().await;
}

#[simulated::test]
async fn retention_keeps_every_moment_of_its_time_and_little_more() {
    let keep = Duration::from_secs(10);
    let archived = Archived::with(keeping(keep.as_secs())).await;
    let (vault, mut times) = (&archived.vault, Vec::new());
    for n in 0..12 {
        times.push(archived.after(&format!("set k {n}")).await.1.time_ms());
        let oldest = (times[n] - keep.as_millis() as u64).max(times[0]);
        vault.extract(Some(oldest)).await.expect("it is kept");
    }
    assert!(is_refused(
        vault.extract(Some(times[1])).await,
        "its oldest moment is"
    ));
    assert!(is_refused(
        vault.extract(Some(times[11] + 9000)).await,
        "its newest moment is"
    ));
    let left = ["bases/", "cuts/", "data/"].map(|folder| vault.bucket.names(folder).len());
    assert!(left[0] <= 3 && left[1] <= 16 && left[2] <= 12, "{left:?}");
    assert!(trace::marks().contains_key("archive: a base is made beside further cuts"));
    archived.finish().await;
}

#[simulated::test]
async fn an_object_that_is_missing_damaged_swapped_or_foreign_is_named() {
    let archived = Archived::with(OPTIONS).await;
    let Archived { cluster, vault, .. } = &archived;
    archived.after("set a 1").await;
    archived.after("set b 1").await;
    archived.archiver.abort();
    // Another archive of this cluster, with the same key.
    let other = Vault::default();
    let archiver = start(cluster, &other, OPTIONS);
    while other.next_cut().await.number < 3 {}
    archiver.abort();
    let intact = lock(&vault.bucket.objects).clone();
    let [data, cuts] = ["data/", "cuts/"].map(|folder| vault.bucket.names(folder));
    let mut flipped = intact[&data[1]].to_vec();
    flipped[70] ^= 1;
    let foreign = lock(&other.bucket.objects)[&cuts[2]].clone();
    for (name, object, why) in [
        (&data[0], None, "it is missing"),
        (&cuts[1], None, "it is missing"),
        (&data[1], Some(flipped.into()), "it was changed"),
        (&data[1], Some(intact[&data[0]].clone()), "it was changed"),
        (&cuts[2], Some(intact[&cuts[1]].clone()), "it was changed"),
        (&cuts[2], Some(foreign), "it does not follow"),
    ] {
        let mut changed = intact.clone();
        changed.remove(name);
        changed.extend(object.map(|object: Bytes| (name.clone(), object)));
        *lock(&vault.bucket.objects) = changed;
        let words = format!("{name} is damaged: {why}");
        assert!(is_refused(vault.extract(None).await, &words), "{words}");
        assert!(is_refused(vault.verify().await, &words), "{words}");
    }
    let wrong = archive::Key::new(&[b'w'; 32]).ok();
    for (key, words) in [(wrong, "another key"), (None, "is encrypted")] {
        assert!(is_refused(
            Archive::open(&vault.bucket, key, Duration::ZERO).await,
            words
        ));
    }
    assert!(
        Archive::open(&vault.bucket, key(), Duration::ZERO)
            .await
            .is_ok()
    );
    cluster.nodes.finish().await;
}

#[simulated::test]
async fn cuts_that_do_not_lead_to_the_next_base_fail_verification() {
    let archived = Archived::with(OPTIONS).await;
    let Archived { cluster, vault, .. } = &archived;
    archived.after("set forgotten 1").await;
    archived.after("set b 1").await;
    archived.after("set b 2").await;
    archived.archiver.abort();
    // A later base of the same cluster is as if a cut had missed a deletion.
    say(cluster, RedisPort::Proxy, "del forgotten").await;
    let other = Vault::default();
    let archiver = start(cluster, &other, keeping(5));
    while other.bucket.names("bases/").len() < 2 {
        other.next_cut().await;
    }
    archiver.abort();
    let mut based = lock(&other.bucket.objects).clone();
    let base = &other.bucket.names("bases/")[1];
    based.retain(|name, _| name.starts_with("data/") || name == base);
    lock(&vault.bucket.objects).extend(based);
    let last = base.replace("bases/", "cuts/");
    lock(&vault.bucket.objects).retain(|name, _| !name.starts_with("cuts/") || *name <= last);
    let verified = vault.verify().await;
    assert!(is_refused(verified, "something else under the key"));
    cluster.nodes.finish().await;
}

#[simulated::test]
async fn a_slow_group_pauses_the_others_once_in_each_interval() {
    let every = Duration::from_secs(8);
    let archived = Archived::with(ArchiveOptions { every, ..OPTIONS }).await;
    let (cluster, at) = (&archived.cluster, archived.cluster.clone());
    let first = cluster.config().await.shards[0].expect("an owner");
    let slow = Vec::from_iter(
        cluster
            .group(3 - first)
            .into_iter()
            .map(|key| cluster.nodes.disk(key)),
    );
    let usual = slow[0].options();
    let mut options = usual.clone();
    options.latency = (Duration::from_millis(500), Duration::from_millis(550));
    slow.iter()
        .for_each(|disk| disk.set_options(options.clone()));
    let waits = cluster.nodes.run(async move {
        let (mut redis, [key, _]) = (proxy(first).await, two_keys(&at).await);
        let (start, mut waits) = (trace::now_us(), 0);
        while trace::now_us() < start + 3 * every.as_micros() as u64 {
            let since = trace::now_us();
            assert_eq!(ask(&mut redis, &format!("set {key} v")).await, Reply::ok());
            waits += u32::from(trace::now_us() > since + 150_000);
        }
        waits
    });
    let cuts = || archived.vault.bucket.names("cuts/");
    let (before, waits) = (cuts(), waits.await);
    assert_eq!(cuts(), before);
    assert!((2..=4).contains(&waits), "{waits}");
    slow.iter().for_each(|disk| disk.set_options(usual.clone()));
    archived.after("set k v").await;
    archived.finish().await;
}

#[simulated::test]
async fn an_archiver_notices_that_cuts_are_gone_and_begins_a_new_chain() {
    let archived = Archived::with(OPTIONS).await;
    let Archived { cluster, vault, .. } = &archived;
    let (_, last) = archived.after("set a 1").await;
    archived.archiver.abort();
    lock(&vault.bucket.objects).remove("cuts/000000000002");
    let archiver = start(cluster, vault, OPTIONS);
    vault.next_cut().await;
    let base = vault.bucket.names("bases/").pop().expect("a base");
    assert!(base > format!("bases/{:012}", last.number), "{base}");
    archiver.abort();
    cluster.nodes.finish().await;
}

#[simulated::test]
async fn a_running_archiver_notices_lost_edits_and_a_full_copy_passes_changed_ones() {
    let archived = Archived::with(OPTIONS).await;
    let Archived { cluster, vault, .. } = &archived;
    archived.after("set a 1").await;
    let newest = || vault.bucket.names("data/").pop().expect("edits");
    let (lost, bases) = (newest(), || vault.bucket.names("bases/").len());
    // The check of each cut would fail meanwhile.
    archived.archiver.abort();
    let (ctrlers, bucket) = (cluster.controller(), vault.bucket.clone());
    let unchecked = async move { archive::run(&ctrlers, &bucket, key(), OPTIONS, &drop).await };
    let unchecked = cluster.nodes.client_node().launch(unchecked);
    sleep(3 * OPTIONS.every).await;
    lock(&vault.bucket.objects).remove(&lost);
    assert!(is_refused(vault.extract(None).await, "it is missing") && bases() == 1);
    sleep(30 * OPTIONS.every).await;
    assert!(vault.extract(None).await.is_ok() && bases() == 2);
    unchecked.abort();

    let changed = newest();
    lock(&vault.bucket.objects).insert(changed, "other bytes".into());
    assert!(vault.extract(None).await.is_err());
    let archiver = start(
        cluster,
        vault,
        ArchiveOptions {
            begins_whole: true,
            ..OPTIONS
        },
    );
    vault.next_cut().await;
    assert!(!vault.next_cut().await.is_whole() && bases() == 3);
    archiver.abort();
    cluster.nodes.finish().await;
}

#[simulated::test]
async fn a_store_that_overwrites_is_refused() {
    let (cluster, vault) = (groups(1).await, Vault::default());
    lock(&vault.bucket.faults).overwrites = true;
    let ended = start(&cluster, &vault, OPTIONS).await.expect("no panic");
    assert!(ended.to_string().contains("overwrites"), "{ended}");
    assert_eq!((vault.holds(), vault.bucket.names("").len()), (0, 0));
    cluster.nodes.finish().await;
}

#[simulated::test]
async fn a_second_archiver_that_is_too_slow_for_a_free_number_takes_over() {
    let mut archived = Archived::with(OPTIONS).await;
    let slow = archived.vault.apart();
    lock(&slow.bucket.faults).delay = OPTIONS.every;
    let second = start(&archived.cluster, &slow, OPTIONS);
    let first = std::mem::replace(&mut archived.archiver, second);
    let first = world::clock::timeout(40 * OPTIONS.every, first).await;
    assert!(matches!(first, Ok(Ok(BackupError::Superseded(_)))));
    lock(&slow.bucket.faults).delay = Duration::ZERO;
    archived.after("set k v").await;
    archived.finish().await;
}

#[simulated::test]
async fn a_running_archiver_notices_damage_of_what_it_has_read_before() {
    let archived = Archived::with(OPTIONS).await;
    let Archived { cluster, vault, .. } = &archived;
    // The check of each cut would fail meanwhile.
    archived.archiver.abort();
    let (ctrlers, bucket) = (cluster.controller(), vault.bucket.clone());
    let unchecked = async move { archive::run(&ctrlers, &bucket, key(), OPTIONS, &drop).await };
    let unchecked = cluster.nodes.client_node().launch(unchecked);
    for folder in ["cuts/", "data/"] {
        say(cluster, RedisPort::Proxy, &format!("set k {folder}")).await;
        sleep(3 * OPTIONS.every).await;
        let name = vault.bucket.names(folder).pop().expect("an object");
        sleep(31 * OPTIONS.every).await;
        let object = lock(&vault.bucket.objects)[&name].clone();
        let damaged = match folder {
            "cuts/" => flipped(&object),
            _ => object.slice(1..),
        };
        lock(&vault.bucket.objects).insert(name, damaged);
        assert!(vault.extract(None).await.is_err(), "{folder}");
        sleep(31 * OPTIONS.every).await;
        assert!(vault.extract(None).await.is_ok(), "{folder}");
    }
    unchecked.abort();
    cluster.nodes.finish().await;
}

#[simulated::test]
async fn credentials_that_stay_refused_end_the_archiver_for_a_restart() {
    let archived = Archived::with(OPTIONS).await;
    let (cluster, vault) = (archived.cluster.clone(), archived.vault.clone());
    let limit = 30 * OPTIONS.backup.deadline;
    for _ in 0..2 {
        lock(&vault.bucket.faults).denies = true;
        sleep(limit * 2 / 3).await;
        lock(&vault.bucket.faults).denies = false;
        vault.next_cut().await;
    }
    lock(&vault.bucket.faults).denies = true;
    let restarted = start(&cluster, &vault, OPTIONS);
    for (archiver, limit) in [(restarted, limit / 3), (archived.archiver, 2 * limit)] {
        let ended = world::clock::timeout(limit, archiver).await;
        assert!(matches!(ended, Ok(Ok(BackupError::Unavailable(_)))));
    }
    cluster.nodes.finish().await;
}
