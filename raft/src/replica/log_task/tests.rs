//! The log task without the rest of a replica: what reaches the disk, and in which order.

use super::*;
use crate::log::{LogOptions, LogOwner};
use crate::replica::shared::Receivers;
use crate::replica::test_fixtures::{disk, options, shared};
use crate::store::Stamp;
use raft_protocol::{Abstain, Body, Entry, HardState, Index, Payload, Term};
use std::collections::BTreeMap;
use tokio::task::JoinHandle;
use world::clock::sleep;
use world::disk::{Open, SimDisk, SimDiskOptions};
use world::testing::block_on_test;

fn write(number: u64, term: Term, indices: std::ops::RangeInclusive<Index>) -> Write {
    let entry = |index| Entry {
        term,
        index,
        body: Body::Noop,
    };
    Write {
        commit: 0,
        number,
        hard_state: HardState {
            term,
            ..HardState::default()
        },
        reset: None,
        entries: indices.map(entry).collect(),
    }
}

fn open(disk: &SimDisk) -> (Log, crate::log::Recovered) {
    open_on((&disk.disk()).into())
}

fn open_on(ledger: crate::space::Ledger) -> (Log, crate::log::Recovered) {
    let owner = LogOwner {
        group: 1,
        node: 1,
        disk: 1,
    };
    let options = LogOptions::default();
    Log::open(ledger, owner, options, &SnapshotMeta::default()).expect("the log opens")
}

type Task = JoinHandle<Result<(), Fatal>>;
type Ops = mpsc::UnboundedSender<LogOp>;

/// A running log task that has synced five entries, and the ends of its queues.
async fn begun(disk: &SimDisk) -> (Task, Ops, Arc<Shared>, Receivers) {
    let (shared, mut ends) = shared(disk, options(BTreeMap::new()), &Stamp::default());
    let (log, _) = open_on(shared.space.ledger.clone());
    let (ops, rx) = mpsc::unbounded_channel();
    let task = tokio::spawn(run(shared.clone(), log, rx));
    let _ = ops.send(LogOp::Write(write(1, 1, 1..=5)));
    let synced = ends.internal.recv().await;
    assert!(matches!(synced, Some(Internal::Persisted(1))));
    (task, ops, shared, ends)
}

async fn end(task: Task) {
    task.abort();
    let _ = task.await;
}

/// A suffix replaces another one that still waits for its sync. Both are in one batch, and the
/// newer one comes last. In the other order, a restart would read the replaced entries.
#[test]
fn what_replaces_a_suffix_is_written_behind_it() {
    let mut batch = Batch {
        commit: 0,
        hard_state: HardState::default(),
        runs: Vec::new(),
    };
    push(&mut batch, write(1, 1, 1..=2));
    push(&mut batch, write(2, 1, 3..=3));
    push(&mut batch, write(3, 2, 2..=3));
    let runs = batch.runs.iter().map(|run| {
        let last = run.last().expect("not empty");
        (run[0].index, last.index, last.term)
    });
    assert_eq!(runs.collect::<Vec<_>>(), [(1, 3, 1), (2, 3, 2)]);
}

/// Several writes share a sync. When that is reported, the hard state of the last write is on disk,
/// whether or not that write has entries. (A vote may be the second write of a sync, and it is sent
/// right after it.)
#[test]
fn a_shared_sync_holds_the_newest_hard_state() {
    let voted = |vote| HardState {
        term: 7,
        vote: Some(vote),
        abstain: None,
    };
    let abstains = HardState {
        abstain: Some(Abstain { term: 7, index: 9 }),
        ..voted(2)
    };
    let without = |number, hard_state| Write {
        commit: 0,
        number,
        hard_state,
        reset: None,
        entries: Vec::new(),
    };
    let with = |number, hard_state, index| Write {
        commit: 0,
        hard_state,
        ..write(number, 1, index..=index)
    };
    let batches = [
        vec![with(2, voted(2), 6), without(3, voted(3))],
        vec![without(2, voted(2)), with(3, voted(3), 6)],
        vec![
            without(2, voted(2)),
            without(3, voted(3)),
            with(4, voted(1), 6),
        ],
        vec![
            with(2, voted(2), 6),
            with(3, voted(2), 7),
            without(4, abstains),
        ],
        vec![without(2, abstains), without(3, voted(2))],
    ];
    for writes in batches {
        block_on_test(async move {
            let disk = disk("a");
            let (task, ops, _shared, mut ends) = begun(&disk).await;

            // All writes are in the queue before the task runs again, so they share one sync.
            let last = writes.last().expect("some").clone();
            for write in &writes {
                let _ = ops.send(LogOp::Write(write.clone()));
            }
            let synced = ends.internal.recv().await;
            assert!(
                matches!(synced, Some(Internal::Persisted(n)) if n == last.number),
                "not one sync: {writes:?}"
            );

            disk.power_fail();
            end(task).await;
            let (_, recovered) = open(&disk);
            assert_eq!(recovered.hard_state, last.hard_state, "{writes:?}");
        });
    }
}

/// The power fails when the apply task is asked to switch to a snapshot. `CURRENT` still names the
/// old state, so the old log must still be complete.
#[test]
fn the_log_is_reset_after_the_switch() {
    block_on_test(async {
        let disk = disk("a");
        let (task, ops, _shared, mut ends) = begun(&disk).await;
        let snapshot = SnapshotMeta {
            index: 100,
            term: 2,
            ..SnapshotMeta::default()
        };
        let _ = ops.send(LogOp::Write(Write {
            commit: 0,
            reset: Some(snapshot.clone()),
            ..write(2, 2, 101..=101)
        }));
        let Some(Apply::Switch { meta, reply }) = ends.apply.recv().await else {
            panic!("the apply task is asked to switch");
        };
        assert_eq!(meta, snapshot);

        disk.power_fail();
        end(task).await;
        drop(reply);
        let (_, recovered) = open(&disk);
        assert_eq!(recovered.base.index, 0);
        assert_eq!(recovered.entries.last().map(|e| e.index), Some(5));
    });
}

/// The process is killed before it has sealed its last batch. The next run seals it. Otherwise
/// damage to that batch would be taken for a torn tail until something else is written.
#[test]
fn the_last_batch_of_an_earlier_life_is_sealed() {
    block_on_test(async {
        let disk = disk("a");
        let (task, _, shared, _ends) = begun(&disk).await;
        end(task).await;

        // The next run is idle.
        let (log, recovered) = open(&disk);
        assert_eq!(recovered.entries.len(), 5);
        let (_ops, rx) = mpsc::unbounded_channel();
        let task = tokio::spawn(run(shared, log, rx));
        sleep(IDLE + IDLE / 2).await;
        end(task).await;

        // Damage the first record, after the two copies of the header.
        let (name, _) = disk
            .files()
            .into_iter()
            .find(|(n, _)| n.ends_with(".seg"))
            .expect("one");
        assert!(disk.flip_bit(&name, 2 * 4096 + 100, 0));
        let (_, recovered) = open(&disk);
        assert!(recovered.damage.is_some(), "{:?}", recovered.torn);
    });
}

/// A merge or an install fills the disk for a while. A batch for which too little is left waits
/// until the copy is gone, and does not stop the server.
#[test]
fn a_batch_waits_for_the_space_of_a_copy_of_the_state() {
    block_on_test(async {
        let sim = disk("a");
        let (mut task, ops, shared, mut ends) = filled_since_the_last_write(&sim, 100 << 10).await;
        shared.space.note(sim.disk().free().expect("known"));

        let mut large = write(2, 1, 6..=6);
        large.entries[0].body = Body::Command(Payload(vec![7; 300 << 10].into()));
        let _ = ops.send(LogOp::Write(large));
        let reply = tokio::select! {
            biased;
            Some(Apply::MakeRoom(reply)) = ends.apply.recv() => reply,
            ended = &mut task => panic!("no room was asked for: {ended:?}"),
        };
        sim.disk().remove("copy").expect("removed");
        let _ = reply.send(());
        let synced = ends.internal.recv().await;
        assert!(matches!(synced, Some(Internal::Persisted(2))));
        end(task).await;
    });
}

/// A log task whose last write was on an empty disk of 8 MiB, which a file has filled since, but
/// for `left` bytes.
async fn filled_since_the_last_write(
    sim: &SimDisk,
    left: u64,
) -> (Task, Ops, Arc<Shared>, Receivers) {
    sim.set_options(SimDiskOptions {
        sparse: true,
        capacity: 8 << 20,
        ..sim.options()
    });
    let begun = begun(sim).await;
    let copy = sim.disk().open("copy", Open::Create).expect("created");
    let most = sim.disk().free().expect("known") - left;
    copy.write_all_at(&vec![1; most as usize], 0)
        .expect("written");
    begun
}

/// Compaction within a segment writes nothing. The free space at the last write, which may be long
/// ago, must not replace a later measurement.
#[test]
fn an_old_measurement_of_the_disk_is_not_published_again() {
    block_on_test(async {
        let sim = disk("a");
        let (task, ops, shared, _ends) = filled_since_the_last_write(&sim, 1 << 20).await;
        shared.space.note(sim.disk().free().expect("known"));
        let _ = ops.send(LogOp::Purge(SnapshotMeta {
            index: 3,
            term: 1,
            ..SnapshotMeta::default()
        }));
        drop(ops);
        assert!(matches!(task.await, Ok(Ok(()))));
        assert!(shared.space.free() <= 1 << 20, "{}", shared.space.free());
    });
}

/// An install changes the free space by the size of a state. Found by campaign seed 1412279.
#[test]
fn the_disk_is_measured_after_an_install() {
    block_on_test(async {
        let sim = disk("a");
        let (task, ops, shared, mut ends) = filled_since_the_last_write(&sim, 1 << 20).await;
        let _ = ops.send(LogOp::Write(Write {
            reset: Some(SnapshotMeta {
                index: 9,
                term: 1,
                ..SnapshotMeta::default()
            }),
            ..write(2, 1, 10..=10)
        }));
        let Some(Apply::Switch { reply, .. }) = ends.apply.recv().await else {
            panic!("the state is switched first")
        };
        let _ = reply.send(());
        let synced = ends.internal.recv().await;
        assert!(matches!(synced, Some(Internal::Persisted(2))));
        assert!(shared.space.free() < 2 << 20, "{}", shared.space.free());
        end(task).await;
    });
}
