//! Log compaction: how much of the log may be deleted, and how much must be.

use super::common::*;
use sim_tests::sim::RaftOptions;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// Under load, with a log that keeps no more than it must: it never begins behind what the state
/// has on disk, although more than that is applied while a flush runs.
#[simulated::test]
async fn the_log_begins_where_the_durable_state_ends() {
    let mut options = RaftOptions::small_log(3);
    let small = options.adjust.clone();
    options.adjust = Arc::new(move |o| {
        small(o);
        o.keep_log_bytes = 0;
    });
    scenario(options, |c| async move {
        let leader = c.wait_leader(&c.ids()).await;
        let mut fired = Vec::new();
        let mut furthest = 0;
        for i in 0..400 {
            let mut command = command("load", i);
            command.resize(command.len() + 200, b'.');
            fired.push(fire(&c, leader, command, LONG));
            millis(2).await;
            for node in c.ids() {
                let status = c.status(node).expect("up");
                furthest = furthest.max(status.base);
                assert!(
                    status.base <= status.durable,
                    "node {node}: the log begins behind {}, the state is durable through {}",
                    status.base,
                    status.durable
                );
            }
        }
        assert!(furthest > 50, "the log was cut only through {furthest}");
        for task in fired {
            task.await.expect("not cancelled");
        }
        heal_and_settle(&c).await;
    })
    .await;
}

/// After a restart the log is full of entries that the state holds durably, because the previous
/// run ended between the flush and the compaction. Compaction must not wait for the next flush,
/// which may need the space. (Campaign seed 404140: a group stood still forever after a restart of
/// all members.)
#[simulated::test]
async fn a_log_that_starts_full_is_cut() {
    let mut options = RaftOptions::small_log(3);
    let (small, grown) = (options.adjust.clone(), Arc::new(AtomicBool::new(false)));
    let narrow = grown.clone();
    options.adjust = Arc::new(move |o| {
        small(o);

        // The first run keeps more than the second has space for.
        let limit = if narrow.load(Ordering::Relaxed) {
            4 << 10
        } else {
            1 << 20
        };
        (o.keep_log_bytes, o.max_unapplied_bytes) = (limit / 4, limit);
    });
    scenario(options, |c| async move {
        for i in 0..40 {
            let mut command = command("before", i);
            command.resize(1000, b'.');
            c.agree(&command, LONG).await;
        }
        c.settle(&c.ids(), 0).await;

        // An idle member flushes everything.
        millis(15_000).await;
        let mut flushed = Vec::new();
        for node in c.ids() {
            let status = c.status(node).expect("up");
            assert!(status.base == 0 && status.durable > 40, "{status:?}");
            flushed.push((node, status.durable));
            c.kill(node);
        }

        // The second run has a smaller limit.
        grown.store(true, Ordering::Relaxed);
        for node in c.ids() {
            c.start(node);
        }
        c.agree(b"after", LONG).await;
        c.settle(&c.ids(), 0).await;
        for (node, durable) in flushed {
            let status = c.status(node).expect("up");
            assert_eq!(status.durable, durable, "no flush since the start");
            assert!(status.base + 5 > durable, "not compacted: {status:?}");
        }
        heal_and_settle(&c).await;
    })
    .await;
}

/// Entries arrive faster than the state is flushed. What is applied but not durable stays bounded,
/// and with it the log in memory.
#[simulated::test]
async fn no_more_is_applied_than_half_a_log_before_its_flush() {
    const SIZE: usize = 1000;
    const WRITERS: usize = 16;
    const ROOM: usize = 32 << 10;
    let mut options = RaftOptions::small_log(3);
    let small = options.adjust.clone();
    options.adjust = Arc::new(move |o| {
        small(o);
        (o.max_unflushed_bytes, o.store.chunk_bytes) = (ROOM / 2, 64 << 10);
    });
    // Some flushes stall, while the log does not.
    options.disk.stall = 0.02;
    scenario(options, |c| async move {
        let leader = c.wait_leader(&c.ids()).await;
        let (mut writers, mut most) = (Vec::new(), 0);
        for writer in 0..WRITERS {
            let c = c.clone();
            writers.push(world::sync::spawn(async move {
                for i in 0..150 {
                    let mut command = command("load", 1000 * writer + i);
                    command.resize(SIZE, b'.');
                    let _ = c.propose(leader, command, LONG).await;
                }
            }));
        }
        while writers.iter().any(|writer| !writer.is_finished()) {
            millis(1).await;
            let status = c.status(leader).expect("up");
            most = most.max((status.applied - status.durable) as usize * SIZE);
        }

        // The last batch may exceed the limit: it holds at most one command of each writer.
        assert!(
            most <= ROOM / 2 + WRITERS * SIZE,
            "{most} bytes were applied and not durable"
        );
        heal_and_settle(&c).await;
    })
    .await;
}
