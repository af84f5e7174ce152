//! The caches that leaders keep of their indexes. `kv-search` compares their results with those of
//! scans, and the campaign's searchers meet them among faults.

use super::counts::on;
use super::search::{CREATE, count, fill};
use super::*;
use kv_thresholds::Threshold;
use world::observe::sink::hits;

const LOADED: &str = "search: a leader has loaded an index into its cache";
const SELECTED: &str = "search: the cache of the index selects the candidates";

/// The total and the key of the document with the greatest number.
async fn newest(redis: &mut Connection) -> (i64, Reply) {
    match ask(redis, "ft.search i * sortby n desc limit 0 1 nocontent").await {
        Reply::Array(all) => (number(&all[0]), all[1].clone()),
        other => panic!("{other:?}"),
    }
}

#[simulated::test]
async fn a_cache_follows_writes_expiry_moves_and_failovers() {
    Threshold::CachedDocuments.lower(50);
    Threshold::SegmentDocuments.lower(64);
    on(2, |cluster| async move {
        let mut redis = proxy(2).await;
        ask(&mut redis, CREATE).await;
        fill(&mut redis, 400).await;
        let mut left = 400;
        for stage in 0..3 {
            let loads = hits(LOADED);
            match stage {
                0 => {}
                1 => gather_in(&cluster, 1).await,
                _ => another_leader(&cluster, 1).await,
            }
            sleep(Duration::from_secs(3)).await;
            assert!(stage == 0 || hits(LOADED) > loads, "{stage}");
            let selections = hits(SELECTED);
            // More than the spare hits go, some before the indexer has seen that and some after.
            for round in 0..30 {
                left -= 1;
                match round % 10 {
                    0 => ask(&mut redis, &format!("pexpire d:{left} 200")).await,
                    _ => ask(&mut redis, &format!("del d:{left}")).await,
                };
                sleep(Duration::from_millis(if round % 5 == 0 { 300 } else { 0 })).await;
                let last = Reply::bulk(format!("d:{}", left - 1));
                assert_eq!(newest(&mut redis).await, (left, last));
            }
            assert_eq!(count(&mut redis, "-@t:{t1}").await, left - left / 10);
            assert!(hits(SELECTED) >= selections + 30, "{stage}");
        }
    })
    .await;
}

#[simulated::test]
async fn a_document_whose_field_expires_begins_to_match_in_a_cache() {
    Threshold::CachedDocuments.lower(1);
    on(1, |_| async move {
        let mut redis = proxy(1).await;
        ask(
            &mut redis,
            &format!("{CREATE};hset d:1 t a n 1;hpexpire d:1 3000 fields 1 t"),
        )
        .await;
        sleep(Duration::from_secs(2)).await;
        assert_eq!(count(&mut redis, "-@t:{a}").await, 0);
        while ask(&mut redis, "hexists d:1 t").await != Reply::Integer(0) {}
        assert_eq!(count(&mut redis, "-@t:{a}").await, 1);
        assert!(hits(SELECTED) >= 2);
    })
    .await;
}

/// The account has 1 MiB, so the caches have half of that.
#[simulated::test]
async fn an_index_that_outgrows_the_memory_is_scanned_and_not_loaded_again() {
    Threshold::CachedDocuments.lower(50);
    Threshold::AccountBytes.lower(1 << 20);
    on(1, |_| async move {
        let mut redis = proxy(1).await;
        ask(&mut redis, CREATE).await;
        for (documents, is_cached) in [(0..100, true), (100..800, false)] {
            for n in documents.clone() {
                ask(&mut redis, &format!("hset d:{n} t {n:0>1000} n {n}")).await;
            }
            // A search brings the cache up to date, and the next review weighs it.
            sleep(Duration::from_secs(2)).await;
            newest(&mut redis).await;
            sleep(Duration::from_secs(5)).await;
            let selections = hits(SELECTED);
            assert_eq!(count(&mut redis, "*").await, documents.end);
            assert_eq!(hits(SELECTED) > selections, is_cached);
        }
        assert_eq!(hits(LOADED), 1);
    })
    .await;
}
