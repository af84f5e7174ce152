//! A restore finishes whenever its data exist, and a list offers nothing else.

use super::*;
use kv_admin::archive::{self, Archive, moment};
use kv_admin::backup::Selection;
use sim_tests::sim::archives::key;
use sim_tests::sim::backups::Shelf;
use sim_tests::sim::bucket::Bucket;
use world::clock::timeout;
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
    let extract = archive::extract((&archive, &aside), (&cut, &all), &disk, &drop);
    let (extracted, ()) = tokio::join!(extract, slow_down);
    assert_eq!(records(&disk, &extracted.expect("its cuts stay")).len(), 2);

    let verify = archive::verify((&archive, &aside), &drop);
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
