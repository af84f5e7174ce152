//! The apply task without the rest of a replica: snapshots that arrive at the same time, flushes,
//! reads that wait, and limits.

mod cold;
mod resting;
mod typed;

use super::events::Asked;
use super::reads::MAX_WAITING_READS;
use super::*;
use crate::measure::Limit;
use crate::replica::options::Options;
use crate::replica::shared::Receivers;
use crate::replica::test_fixtures::{NoopMachine, disk, options, shared};
use crate::store::{Cursor, Install, Opened, Rows, Snapshot, Stamp, StoreError, StoreOptions};
use raft_protocol::Membership;
use world::disk::SimDisk;
use world::testing::block_on_test;

async fn open(disk: &SimDisk) -> Store {
    match Store::open(&disk.disk(), StoreOptions::default()).await {
        Ok(Opened::Ready(store)) => *store,
        _ => panic!("fresh"),
    }
}

/// A snapshot of another store. Its only row contains the index at which it was made.
async fn snapshot(index: u64) -> Snapshot {
    let mut store = open(&disk("donor")).await;
    let value = index.to_string();
    store.rows_mut().put(b"key", value.as_bytes()).unwrap();
    store.applied(index, 1, index);
    store.start_snapshot();
    loop {
        if let Done::SnapshotTaken(snapshot) = store.done().await.unwrap() {
            // A snapshot is closed with its store.
            std::mem::forget(store);
            return snapshot;
        }
    }
}

async fn applier(disk: &SimDisk) -> (Arc<Shared>, Applier<NoopMachine>, Receivers) {
    applier_with(disk, options(BTreeMap::new())).await
}

async fn applier_with(
    disk: &SimDisk,
    options: Options,
) -> (Arc<Shared>, Applier<NoopMachine>, Receivers) {
    let store = open(disk).await;
    let (shared, mut ends) = shared(disk, options, &store.stamp());
    let (_, unused) = mpsc::unbounded_channel();
    let events = std::mem::replace(&mut ends.apply, unused);
    let applier = Applier::new(shared.clone(), store, NoopMachine, events);
    (shared, applier, ends)
}

async fn install(shared: &Shared, stamp: &Stamp) -> Install {
    let (reply, install) = oneshot::channel();
    let (stamp, bytes) = (stamp.clone(), 0);
    shared.apply.send(Apply::Install {
        stamp,
        bytes,
        reply,
    });
    install.await.unwrap().unwrap()
}

fn fill(mut install: Install, snapshot: &Snapshot) -> Installed {
    let mut cursor = Cursor::default();
    for number in 0..snapshot.chunks {
        let chunk = snapshot.chunk(number, &mut cursor).unwrap();
        install.add(number, &chunk).unwrap();
    }
    install.finish().unwrap()
}

/// A committed command of term 1 without a client.
fn committed(index: u64, command: &[u8]) -> Committed {
    let mut command = crate::replica::net::wire::wrap(command);
    crate::replica::net::wire::stamp(&mut command, 1);
    let body = Body::Command(command);
    let entry = Entry {
        term: 1,
        index,
        body,
    };
    let waiter = None;
    Committed { entry, waiter }
}

/// The next event for the Raft task that does not merely report progress.
async fn news(ends: &mut Receivers) -> Option<Internal> {
    loop {
        match ends.internal.recv().await {
            Some(Internal::Durable(_) | Internal::Applied { .. }) => {}
            other => return other,
        }
    }
}

/// A row of a few bytes may change pages of its own. On a short disk it counts with them, so that
/// two flushes never take the last bytes.
#[test]
fn on_a_short_disk_rows_are_flushed_early() {
    block_on_test(async {
        let disk = disk("a");
        let (shared, mut applier, _ends) = applier(&disk).await;
        let row = |applier: &mut Applier<NoopMachine>, n: u64| {
            let rows = applier.store.rows_mut();
            rows.put(&n.to_be_bytes(), &[0; 8000]).unwrap();
        };
        (0..100).for_each(|n| row(&mut applier, n));
        applier.store.applied(1, 1, 1);
        let short = |free: u64| shared.space.note(free);
        short(8 << 20);
        assert!(!applier.flush_due(), "100 rows take less than a MiB");

        (100..200).for_each(|n| row(&mut applier, n));
        assert!(applier.flush_due() && !applier.must_wait());
        (200..300).for_each(|n| row(&mut applier, n));
        assert!(applier.must_wait());

        short(1 << 30);
        assert!(!applier.flush_due() && !applier.must_wait());
    });
}

/// A snapshot is complete, and the core has accepted it. The switch still waits for a running write
/// to the log. Meanwhile another leader sends a snapshot, which is complete as well.
#[test]
fn a_second_install_does_not_take_away_the_first() {
    block_on_test(async {
        let (disk, old, new) = (disk("a"), snapshot(10).await, snapshot(20).await);
        let (shared, applier, mut ends) = applier(&disk).await;
        let task = tokio::spawn(applier.run());

        let first = fill(install(&shared, &old.stamp).await, &old);
        shared.apply.send(Apply::Filled(first));
        let second = fill(install(&shared, &new.stamp).await, &new);
        shared.apply.send(Apply::Filled(second));

        for snapshot in [&old, &new] {
            match news(&mut ends).await {
                Some(Internal::Ready(meta)) => assert_eq!(meta, snapshot.stamp.meta()),
                _ => panic!("the core decides about each"),
            }
            let (reply, switched) = oneshot::channel();
            let meta = snapshot.stamp.meta();
            shared.apply.send(Apply::Switch { meta, reply });
            switched.await.expect("the snapshot is there");
            assert_eq!(shared.apply.applied(), snapshot.stamp.index);
        }
        assert_eq!(shared.measures.snapshots_installed.get(), 2);
        shared.apply.send(Apply::Stop);
        task.await.unwrap().unwrap();
    });
}

/// The core never asks for a snapshot that the state has already passed. Its file must be removed
/// anyway.
#[test]
fn a_snapshot_that_the_state_has_passed_is_removed() {
    block_on_test(async {
        let (disk, old, new) = (disk("a"), snapshot(10).await, snapshot(20).await);
        let (shared, applier, mut ends) = applier(&disk).await;
        let task = tokio::spawn(applier.run());
        for snapshot in [&old, &new] {
            let installed = fill(install(&shared, &snapshot.stamp).await, snapshot);
            shared.apply.send(Apply::Filled(installed));
            assert!(matches!(news(&mut ends).await, Some(Internal::Ready(_))));
        }

        // The state is replaced by the newer one.
        let (reply, switched) = oneshot::channel();
        let meta = new.stamp.meta();
        shared.apply.send(Apply::Switch { meta, reply });
        switched.await.unwrap();
        let (reply, answer) = oneshot::channel();
        let query = Asked::Bytes(Bytes::new());
        shared.apply.send(Apply::Inspect(Query::new(query, reply)));
        assert_eq!(answer.await.unwrap().unwrap(), "20");

        let names = disk.disk().list("").unwrap();
        let states = names.iter().filter(|n| n.starts_with("state-"));
        assert_eq!(states.count(), 1, "{names:?}");
        shared.apply.send(Apply::Stop);
        task.await.unwrap().unwrap();
    });
}

#[test]
fn a_snapshot_of_an_empty_state_is_refused_each_time() {
    block_on_test(async {
        let (shared, applier, mut ends) = applier(&disk("a")).await;
        let task = tokio::spawn(applier.run());
        for _ in 0..2 {
            shared.apply.send(Apply::TakeSnapshot);
            assert!(matches!(
                news(&mut ends).await,
                Some(Internal::SnapshotTaken(Err(_)))
            ));
        }
        shared.apply.send(Apply::Stop);
        task.await.unwrap().unwrap();
    });
}

/// The members may change while a snapshot is written. It names those at its index, whose entry no
/// leader cuts off any more.
#[test]
fn a_snapshot_names_the_members_at_its_index() {
    block_on_test(async {
        let (shared, mut applier, mut ends) = applier(&disk("a")).await;
        let members = |nodes: [u64; 3]| Membership {
            voters: nodes.map(|node| (node, node.into())).into(),
            next: 5,
            ..Membership::default()
        };
        let change = |index, membership: &Membership| Committed {
            entry: Entry {
                term: 1,
                index,
                body: Body::Members(Box::new(membership.clone())),
            },
            waiter: None,
        };
        let (old, new) = (members([1, 2, 3]), members([1, 2, 4]));
        applier.entries(vec![change(1, &old)]).await.unwrap();
        let request = Apply::TakeSnapshot;
        applier.event(request).await.unwrap();
        let mut known = shared.members.known().clone();
        known.membership = new.clone();
        shared.members.publish(known);
        applier.entries(vec![change(2, &new)]).await.unwrap();

        let written = loop {
            let done = applier.store.done().await.expect("the disk works");
            let last = matches!(done, Done::SnapshotTaken(_));
            applier.done(done);
            if last {
                break news(&mut ends).await;
            }
        };
        let snapshot = match written {
            Some(Internal::SnapshotTaken(written)) => written.expect("it is taken"),
            _ => panic!("no snapshot"),
        };
        assert_eq!(snapshot.stamp.index, 1);
        assert_eq!(snapshot.stamp.membership, old);
    });
}

#[test]
fn reads_without_a_client_make_space_for_others() {
    block_on_test(async {
        let (_, mut applier, _ends) = applier(&disk("a")).await;
        let queries = |n: usize| {
            let pairs = (0..n).map(|_| oneshot::channel());
            let (replies, answers): (Vec<_>, Vec<_>) = pairs.unzip();
            let query = |reply| Query::new(Asked::Bytes(Bytes::new()), reply);
            (replies.into_iter().map(query).collect::<Vec<_>>(), answers)
        };
        for _ in 0..3 {
            let (gone, answers) = queries(MAX_WAITING_READS);
            drop(answers);
            applier.wait(7, gone);
            assert_eq!(applier.waiting, MAX_WAITING_READS);
        }

        let (kept, mut answers) = queries(MAX_WAITING_READS);
        applier.wait(7, kept);
        let (refused, mut late) = queries(1);
        applier.wait(8, refused);
        assert_eq!(applier.waiting, MAX_WAITING_READS);
        assert_eq!(late[0].try_recv(), Ok(Err(ReadError::NoLeader)));
        assert!(answers[0].try_recv().is_err(), "it still waits");
        assert_eq!(applier.shared.measures.hits(Limit::WaitingReads), 1);
    });
}

/// The entries applied during a flush may fill the log. Then no further entry arrives that would
/// lead to their flush, so the end of the first flush has to begin the next one. Otherwise the
/// member is stuck until it counts as idle.
#[test]
fn entries_applied_during_a_flush_are_flushed_next() {
    block_on_test(async {
        let mut options = options(BTreeMap::new());
        options.flush_log_bytes = 100;
        let (shared, applier, mut ends) = applier_with(&disk("a"), options).await;
        let task = tokio::spawn(applier.run());
        let batch = |index| Apply::Entries(vec![committed(index, &[b'.'; 200])]);
        for index in 1..=2 {
            shared.apply.send(batch(index));
        }
        let durable = async {
            loop {
                match ends.internal.recv().await {
                    Some(Internal::Durable(meta)) if meta.index == 2 => return,
                    Some(_) => {}
                    None => panic!("the apply task ended"),
                }
            }
        };
        let limit = IDLE / 2;
        let flushed = world::clock::timeout(limit, durable).await;
        assert!(flushed.is_ok(), "not flushed within {limit:?}");
        assert!(shared.measures.flushes.read().count() >= 1);
        shared.apply.send(Apply::Stop);
        task.await.unwrap().unwrap();
    });
}

/// Clients that do not read their replies cannot fill the server's memory. At the limit it refuses
/// reads, long ones first. The server's own tasks have a higher limit.
#[test]
fn replies_that_wait_to_be_sent_are_bounded() {
    block_on_test(async {
        let mut options = options(BTreeMap::new());
        options.max_reply_bytes = 200;
        let (shared, mut applier, _ends) = applier_with(&disk("a"), options).await;
        let rows = applier.store.rows_mut();
        rows.put(b"key", &[7; 60]).unwrap();
        rows.put(b"short", &[8; 20]).unwrap();
        let ask_for = |applier: &mut Applier<NoopMachine>, query: &'static [u8], inspect: bool| {
            let (reply, mut answer) = oneshot::channel();
            let query = Asked::Bytes(Bytes::from_static(query));
            let query = Query::new(query, reply);
            match inspect {
                true => applier.inspect(query).unwrap(),
                false => applier.read(query).unwrap(),
            }
            answer.try_recv().unwrap()
        };
        let ask = |applier: &mut _, inspect| ask_for(applier, b"", inspect);

        let first = ask(&mut applier, false).unwrap();
        assert_eq!(&first[..], [7; 60]);
        // A reply that was dropped does not count.
        drop(ask(&mut applier, false).unwrap());
        let second = ask(&mut applier, false).unwrap();
        assert_eq!(shared.flow.replies().bytes(), 120);
        assert_eq!(ask(&mut applier, false), Err(ReadError::Busy));

        // The second half is for short replies, of at most a quarter of what is left.
        let short = ask_for(&mut applier, b"short", false);
        assert!(short.is_ok(), "{short:?}");
        assert_eq!(shared.flow.replies().bytes(), 140);
        assert_eq!(ask_for(&mut applier, b"short", false), Err(ReadError::Busy));
        drop(short);

        // Inspections have twice the limit.
        let seen = [ask(&mut applier, true), ask(&mut applier, true)];
        assert!(seen.iter().all(Result::is_ok), "{seen:?}");
        assert_eq!(ask(&mut applier, true), Err(ReadError::Busy));
        drop(seen);

        // A reply counts until its last slice is dropped.
        let rest = first.slice(59..);
        drop(first);
        assert_eq!(ask(&mut applier, false), Err(ReadError::Busy));
        drop(rest);
        let third = ask(&mut applier, false);
        assert!(third.is_ok(), "{third:?}");
        drop((second, third));
        assert_eq!(shared.measures.hits(Limit::UnsentReplies), 4);
        assert_eq!(shared.flow.replies().bytes(), 0);
    });
}

/// For a snapshot, the store itself begins a flush. Its entries must not count as unflushed any
/// more, or each batch would wait for a flush.
#[test]
fn a_flush_that_the_store_began_itself_counts() {
    block_on_test(async {
        let (_, mut applier, _ends) = applier(&disk("a")).await;
        applier.store.rows_mut().put(b"key", b"1").unwrap();
        applier.store.applied(1, 1, 1);
        applier.store.start_snapshot();
        applier.unflushed = 1000;
        let done = applier.store.done().await.unwrap();
        assert!(matches!(done, Done::Flushed));
        applier.done(done);
        assert_eq!(applier.unflushed, 0);
    });
}

/// A state machine that writes a row of 100 000 bytes for each command.
struct Long;

impl Machine for Long {
    fn load(&mut self, _: &Rows) -> Result<(), StoreError> {
        Ok(())
    }
    fn apply(&mut self, rows: &mut Rows, at: LogPosition, _: &[u8]) -> Result<Bytes, StoreError> {
        rows.put(&at.index.to_be_bytes(), &[7; 100_000])?;
        Ok(Bytes::new())
    }
    fn read(&self, _: &Rows, _: u64, _: &[u8]) -> Result<Bytes, StoreError> {
        Ok(Bytes::new())
    }
}

/// A batch of short commands writes long rows. The limit for rows in memory holds within the batch,
/// not only between batches.
#[test]
fn short_commands_with_long_rows_wait_for_the_flush_within_a_batch() {
    block_on_test(async {
        let disk = disk("a");
        let limit = 1 << 20;
        let store_options = StoreOptions {
            overlay_limit: limit,
            ..StoreOptions::default()
        };
        let Ok(Opened::Ready(store)) = Store::open(&disk.disk(), store_options).await else {
            panic!("fresh")
        };
        let (shared, _ends) = shared(&disk, options(BTreeMap::new()), &store.stamp());
        let (_, events) = mpsc::unbounded_channel();
        let mut applier = Applier::new(shared.clone(), *store, Long, events);
        let batch = (1..=100).map(|index| committed(index, b"a"));
        applier.entries(batch.collect()).await.unwrap();
        assert_eq!(applier.store.applied_index(), 100);
        let memory = applier.store.memory();
        assert!(memory <= limit + 110_000, "{memory} bytes in memory");
        let stalls = shared.measures.stalls.read().count();
        assert!(stalls > 0 && stalls == shared.measures.hits(Limit::Unflushed));

        // When nothing more may be applied, the Raft task can see it, and a flush has begun.
        let budget = || shared.apply.budget();
        let mut index = 100;
        while budget() > 0 {
            index += 1;
            applier.entries(vec![committed(index, b"a")]).await.unwrap();
            assert!(index < 120, "the limit is never reached");
        }
        let done = applier.store.done().await.unwrap();
        applier.done(done);
        assert!(budget() > limit / 2);
    });
}
