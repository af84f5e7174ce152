//! Queries and entries whose rows are not in the system's cache.

use super::*;
use crate::replica::apply::events::Asked;
use crate::replica::apply::typed::QuerySlot;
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
fn a_read_of_many_cold_rows_steps_aside_for_each_unless_it_prefetches_them() {
    block_on_test(async {
        for (first, rounds) in [("", 70), ("all ", 1)] {
            let (mut applier, _ends) = cold_and_warm(200).await;
            let keys = Vec::from_iter((10..80).rev().map(|n| n.to_string()));
            for key in &keys {
                (applier.store.rows_mut().put(key.as_bytes(), &[7; 5000])).unwrap();
            }
            applier.store.applied(2, 1, 1);
            applier.flush(true);
            applier.store.done().await.unwrap();
            let cold = ask(&mut applier, &format!("{first}{}", keys.join(" ")));
            assert_eq!(until(&mut applier, cold).await.1, rounds);
            assert!(!applier.store.has_waited());
        }
    });
}

#[test]
fn entries_do_not_wait_for_the_disk_on_their_task() {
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
            cached_reads: Some(1000),
            ..disk.options()
        });
        world::clock::sleep(Duration::from_millis(5)).await;
        let entries = Vec::from_iter((2..100).map(|n| committed(n, &key(n))));
        applier.entries(entries).await.unwrap();
        assert_eq!(applier.store.applied_index(), 99);
        applier.store.has_waited();
        let measures = applier.store.measures();
        assert_eq!(measures.blocking_reads.get(), 0);
        assert_eq!(measures.loads.get(), 98);
    });
}

#[test]
fn reads_pass_an_entry_that_waits_for_the_disk_unless_it_may_change_their_keys() {
    block_on_test(async {
        let (mut applier, _ends) = cold_and_warm(8).await;
        let commands = [&b"cold"[..], b"other", b"anything"];
        let entries = (2..).zip(commands).map(|(n, key)| committed(n, key));
        applier.committed.extend(entries);
        applier.prefetch.credit.earn_for_blocks(1);
        let asked = [
            (1, &b"other"[..], true),
            (2, b"other", true),
            (3, b"warm", true),
            (3, b"other", false),
            (2, b"cold", false),
            (4, b"warm", false),
            (5, b"warm", false),
        ];
        let ask = |(index, key, _): (u64, &'static [u8], bool)| {
            let slot = Arc::new(QuerySlot::<NoopMachine>::new(key));
            let ((reply, answer), typed) = (oneshot::channel(), Arc::downgrade(&slot));
            let queries = vec![Query::new(Asked::Typed(typed), reply)];
            applier.shared.apply.send(Apply::Reads { index, queries });
            (slot, answer)
        };
        let mut answers = asked.map(ask);
        applier.shared.apply.send(Apply::TakeSnapshot);
        applier.prefetch_from(2, false, &mut Turn::begin()).await;
        applier.serve_while_loading(2).await.unwrap();
        assert_eq!(applier.store.applied_index(), 1);
        let answered = answers.each_mut().map(|(_, of)| of.try_recv().is_ok());
        assert_eq!(answered, asked.map(|(.., is_early)| is_early));
        assert_eq!(answers[2].0.take().unwrap().0, "memory");
        assert_eq!((applier.waiting, applier.deferred.len()), (4, 1));

        applier.entries(Vec::new()).await.unwrap();
        assert_eq!(applier.waiting, 1, "only entry 5 is missing");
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
