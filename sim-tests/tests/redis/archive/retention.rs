//! History is removed only by its retention, whatever clocks and operators do.

use super::*;
use kv_admin::archive::{self, Archive};
use sim_tests::sim::archives::key;
use sim_tests::sim::bucket::Faults;
use world::sync::lock;

const DAY_MS: i64 = 86_400_000;

#[simulated::test]
async fn a_jump_of_all_clocks_removes_no_cut_and_spoils_no_later_time() {
    let archived = Archived::with(keeping(600)).await;
    let Archived { cluster, vault, .. } = &archived;
    let set_clocks = |ms| {
        let members = [1, 2].into_iter().flat_map(|group| cluster.group(group));
        members.for_each(|key| cluster.nodes.time_of_day(key, ms));
    };
    let mut cuts = vec![archived.after("set k 0").await.1];
    for direction in [1, -1] {
        set_clocks(direction * DAY_MS * (1 + random_u64() % 60) as i64);
        let wrong = archived.after("set k wrong").await.1;
        assert!(wrong.time_ms().abs_diff(cuts[0].time_ms()) > DAY_MS as u64 / 2);
        set_clocks(0);
        cuts.push(archived.after("set k right").await.1);
    }
    // Until retention has had its turn.
    sleep(31 * OPTIONS.every).await;
    for cut in &cuts {
        assert!(cut.time_ms().abs_diff(cuts[0].time_ms()) < 600_000);
        let (_, found) = vault
            .extract(Some(cut.time_ms() + 1))
            .await
            .expect("it is kept");
        assert_eq!(found.id, cut.manifest.id);
    }
    archived.finish().await;
}

#[simulated::test]
async fn a_time_that_occurs_twice_gives_the_cut_whose_clocks_were_right() {
    let archived = Archived::with(OPTIONS).await;
    let Archived { cluster, vault, .. } = &archived;
    let set_clocks = |ms| {
        let members = [1, 2].into_iter().flat_map(|group| cluster.group(group));
        members.for_each(|key| cluster.nodes.time_of_day(key, ms));
    };
    for jump_ms in [40_000, -20_000] {
        let mut right = Vec::new();
        for _ in 0..12 {
            right.push(vault.next_cut().await);
        }
        set_clocks(jump_ms);
        let wrong = archived.after("set k wrong").await.1;
        vault.next_cut().await;
        set_clocks(0);
        for _ in 0..24 {
            right.push(vault.next_cut().await);
        }
        let at_ms = wrong.time_ms() + 1;
        let expected = right.iter().rfind(|cut| cut.time_ms() <= at_ms);
        // The jump is a multiple of the cuts' period, so a right cut can have the very same time.
        let twin = right.iter().find(|cut| cut.time_ms() == wrong.time_ms());
        let exact = twin.unwrap_or(&wrong);
        for (at_ms, cut) in [(at_ms, expected.expect("a cut")), (at_ms - 1, exact)] {
            let (_, found) = vault.extract(Some(at_ms)).await.expect("it is kept");
            assert_eq!(found.id, cut.manifest.id, "{jump_ms}");
        }
    }
    archived.finish().await;
}

#[simulated::test]
async fn the_retention_stays_until_an_archiver_is_given_another() {
    let mut archived = Archived::with(keeping(40 * 86_400)).await;
    for (options, days) in [(OPTIONS, 40), (keeping(86_400), 1), (OPTIONS, 1)] {
        archived.archiver.abort();
        archived.archiver = start(&archived.cluster, &archived.vault, options);
        let stored = archived.vault.next_cut().await.keep_ms;
        assert_eq!(stored, Some(days * DAY_MS as u64));
    }
    archived.finish().await;
}

#[simulated::test]
async fn old_cuts_leave_a_full_store_by_a_shorter_retention_or_by_pruning() {
    Threshold::ChainBytes.lower(1);
    let archived = Archived::with(OPTIONS).await;
    let Archived { cluster, vault, .. } = &archived;
    let bases = || vault.bucket.names("bases/").len();
    while bases() < 4 {
        archived.after(&format!("set k {}", noise(1, 1000))).await;
    }
    archived.archiver.abort();
    let (before, store) = (bases(), vault.bucket.sound());
    lock(&store.faults).adds_nothing = true;
    let archive = Archive::open(&store, key(), Duration::ZERO).await;
    let archive = archive.expect("an archive");
    let by_itself = archive::prune(&archive, None, &drop).await;
    assert_eq!(by_itself.expect("it is pruned").objects, 0);

    let (copy, short) = (Vault::default(), keeping(1));
    *lock(&copy.bucket.objects) = lock(&store.objects).clone();
    lock(&copy.bucket.objects).remove("archive");
    lock(&copy.bucket.faults).adds_nothing = true;
    let archiver = start(cluster, &copy, short);
    sleep(2 * OPTIONS.every).await;
    archiver.abort();
    archive::prune(&archive, short.keep, &drop)
        .await
        .expect("it is pruned");
    for vault in [&copy, vault] {
        assert!(vault.bucket.names("bases/").len() < before - 1);
        vault.extract(None).await.expect("the newest cut stays");
    }
    cluster.nodes.finish().await;
}

#[simulated::test]
async fn the_cluster_hears_that_retention_fails_and_that_it_works_again() {
    let archived = Archived::with(keeping(4)).await;
    let vault = &archived.vault;
    let hears = async |fails: bool| {
        for _ in 0..60 {
            let stamp = vault.next_cut().await.stamp.expect("a stamp");
            if archive::retention_fails(stamp.step) == fails {
                return true;
            }
        }
        false
    };
    let faults: [fn(&mut Faults); 3] = [
        |faults| faults.deletes_nothing = true,
        |faults| faults.refuses = Some("bases/"),
        |faults| faults.spoils = Some("bases/"),
    ];
    for (number, begin) in faults.into_iter().enumerate() {
        begin(&mut lock(&vault.bucket.faults));
        assert!(hears(true).await, "fault {number}");
        *lock(&vault.bucket.faults) = Faults::default();
        assert!(hears(false).await, "fault {number}");
    }
    sleep(10 * OPTIONS.every).await;
    archived.finish().await;
}

#[simulated::test]
async fn a_store_that_fills_under_a_running_archiver_loses_its_old_cuts() {
    let archived = Archived::with(keeping(20)).await;
    let store = &archived.vault.bucket;
    while store.names("bases/").len() < 2 {
        archived.vault.next_cut().await;
    }
    let oldest = store.names("bases/").remove(0);
    lock(&store.faults).adds_nothing = true;
    sleep(35 * OPTIONS.every).await;
    assert!(!store.names("bases/").contains(&oldest));
    lock(&store.faults).adds_nothing = false;
    archived.after("set k v").await;
    archived.finish().await;
}

#[simulated::test]
async fn a_damaged_base_keeps_the_older_ones_and_a_first_cut_stands_in_for_its_lost_base() {
    Threshold::ChainBytes.lower(1);
    let archived = Archived::with(OPTIONS).await;
    let Archived { cluster, vault, .. } = &archived;
    let (store, first) = (&vault.bucket, archived.after("set k 0").await.1);
    while store.names("bases/").len() < 2 {
        archived.after(&format!("set k {}", noise(1, 1000))).await;
    }
    vault.next_cut().await;
    archived.archiver.abort();
    let archive = Archive::open(store, key(), Duration::ZERO).await;
    let archive = archive.expect("an archive");
    let prune = async |keep| archive::prune(&archive, keep, &drop).await.expect("an end");

    let bases = store.names("bases/");
    let intact = lock(&store.objects).clone();
    for base in &bases[1..] {
        for name in store.names(&base.replace("bases", "data")) {
            lock(&store.objects).insert(name, "damaged".into());
        }
    }
    let pruned = prune(Some(Duration::from_millis(1))).await;
    assert!(pruned.objects == 0 && pruned.is_blocked);

    *lock(&store.objects) = intact;
    lock(&store.objects).remove(&bases[0]);
    assert_eq!(prune(None).await.objects, 0);
    let found = vault.extract(Some(first.time_ms())).await;
    assert_eq!(found.expect("its edits exist").1.id, first.manifest.id);
    assert!(prune(Some(Duration::from_millis(1))).await.objects > 0);
    cluster.nodes.finish().await;
}
