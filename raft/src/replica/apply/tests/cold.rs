//! Queries and entries whose rows are not in the system's cache.

use super::*;
use crate::replica::apply::events::Asked;
use crate::replica::apply::prefetch::ROWS_PER_BLOCK;
use world::disk::SimDiskOptions;

type Answer = oneshot::Receiver<Result<Bytes, ReadError>>;

/// An applier with "cold" on a disk that caches this number of reads, and "warm" in memory.
async fn cold_and_warm(cached_reads: usize) -> (Applier<NoopMachine>, Receivers) {
    let disk = disk("a");
    let (_, mut applier, ends) = applier(&disk).await;
    applier.store.rows_mut().put(b"cold", b"disk").unwrap();
    applier.store.applied(1, 1, 1);
    applier.flush(true);
    applier.store.done().await.unwrap();
    applier.store.rows_mut().put(b"warm", b"memory").unwrap();
    disk.set_options(SimDiskOptions {
        cached_reads: Some(cached_reads),
        ..disk.options()
    });
    (applier, ends)
}

fn ask(applier: &mut Applier<NoopMachine>, keys: &str) -> Answer {
    let (reply, answer) = oneshot::channel();
    let query = Query::new(Asked::Bytes(keys.to_owned().into()), reply);
    applier.read(query).unwrap();
    answer
}

/// Handles events until there is an answer. Returns it with their number.
async fn until(applier: &mut Applier<NoopMachine>, mut answer: Answer) -> (Bytes, u32) {
    for events in 0..100 {
        if let Ok(answer) = answer.try_recv() {
            return (answer.unwrap(), events);
        }
        let event = applier.events.recv().await.unwrap();
        applier.event(event).await.unwrap();
    }
    panic!("it is never answered");
}

#[test]
fn a_read_that_waits_for_the_disk_holds_up_nothing() {
    block_on_test(async {
        let (mut applier, _ends) = cold_and_warm(8).await;
        let mut cold = ask(&mut applier, "cold");
        let warm = ask(&mut applier, "warm").try_recv();
        assert_eq!(warm.unwrap().unwrap(), "memory");
        applier.entries(vec![committed(2, b"")]).await.unwrap();
        assert_eq!(applier.store.applied_index(), 2);
        assert!(cold.try_recv().is_err(), "it has stepped aside");
        assert_eq!(until(&mut applier, cold).await, ("disk".into(), 1));
    });
}

#[test]
fn a_read_ends_also_when_the_cache_keeps_nothing() {
    block_on_test(async {
        let (mut applier, _ends) = cold_and_warm(0).await;
        let cold = ask(&mut applier, "cold");
        assert_eq!(until(&mut applier, cold).await, ("disk".into(), 33));
    });
}

#[test]
fn a_read_of_many_cold_rows_steps_aside_for_each() {
    block_on_test(async {
        let (mut applier, _ends) = cold_and_warm(200).await;
        let keys = Vec::from_iter((10..80).rev().map(|n| n.to_string()));
        for key in &keys {
            (applier.store.rows_mut().put(key.as_bytes(), &[7; 5000])).unwrap();
        }
        applier.store.applied(2, 1, 1);
        applier.flush(true);
        applier.store.done().await.unwrap();
        let cold = ask(&mut applier, &keys.join(" "));
        assert_eq!(until(&mut applier, cold).await.1, 70);
        assert!(!applier.store.has_waited());
    });
}

#[test]
fn after_one_cold_row_entries_wait_for_the_disk_no_more() {
    block_on_test(async {
        let disk = disk("a");
        let (_, mut applier, _ends) = applier(&disk).await;
        let key = |n: u64| n.to_be_bytes();
        for n in 0..100 {
            applier.store.rows_mut().put(&key(n), &[7; 5000]).unwrap();
        }
        applier.store.applied(1, 1, 1);
        applier.flush(true);
        applier.store.done().await.unwrap();
        disk.set_options(SimDiskOptions {
            cached_reads: Some(200),
            ..disk.options()
        });
        let entries = |from, to| Vec::from_iter((from..to).map(|n| committed(n, &key(n))));
        applier.entries(entries(2, 3)).await.unwrap();
        applier.entries(entries(3, 100)).await.unwrap();
        assert_eq!(applier.store.applied_index(), 99);
        assert!(!applier.store.has_waited());
        assert_eq!(applier.store.measures().blocking_reads.get(), 1);

        applier.prefetch_rows = 0;
        let unexpected = vec![committed(100, &key(0))];
        applier.entries(unexpected).await.unwrap();
        assert!(applier.store.has_waited());
    });
}

#[test]
fn a_single_cold_row_has_only_a_few_warm_ones_looked_up_twice() {
    block_on_test(async {
        let (mut applier, _ends) = cold_and_warm(8).await;
        applier.entries(vec![committed(2, b"cold")]).await.unwrap();
        let mut left = Vec::new();
        for index in 3..3 + 2 * ROWS_PER_BLOCK as u64 {
            let warm = vec![committed(index, b"warm")];
            applier.entries(warm).await.unwrap();
            left.push(applier.prefetch_rows);
        }
        let last = left.iter().position(|rows| *rows == 0);
        assert_eq!(last, Some(ROWS_PER_BLOCK - 1));
        assert_eq!(left.last(), Some(&0));
    });
}

#[test]
fn a_chore_waits_for_no_row_although_none_was_cold_before() {
    block_on_test(async {
        let (mut applier, _ends) = cold_and_warm(8).await;
        applier.store.rows_mut().put(b"chore", b"disk").unwrap();
        applier.store.applied(2, 1, 1);
        applier.flush(true);
        applier.store.done().await.unwrap();
        applier.entries(vec![committed(3, b"chore")]).await.unwrap();
        assert!(!applier.store.has_waited());
        assert_eq!(applier.store.measures().loads.get(), 1);
    });
}
