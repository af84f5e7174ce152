//! What the sender of a snapshot does when it cannot read a chunk.

use super::*;
use crate::replica::error::Fatal;
use crate::replica::test_fixtures::{disk, options, shared};
use crate::store::{Done, Opened, Store, StoreOptions};
use std::collections::BTreeMap;
use std::io::ErrorKind;
use world::clock::timeout;
use world::disk::{DiskOp, SimDisk};
use world::testing::block_on_test;

/// A store, and a snapshot of it.
async fn snapshot(disk: &SimDisk) -> (Box<Store>, Arc<Snapshot>) {
    let options = StoreOptions::default();
    let Ok(Opened::Ready(mut store)) = Store::open(&disk.disk(), options).await else {
        panic!("fresh")
    };
    for key in 0..200 {
        store.rows_mut().put(&[key], &[key; 1000]).unwrap();
    }
    store.applied(1, 1, 1);
    store.start_snapshot();
    loop {
        if let Done::SnapshotTaken(snapshot) = store.done().await.unwrap() {
            return (store, Arc::new(snapshot));
        }
    }
}

/// What ends the replica, if anything, when chunk `number` is asked for and the next read fails.
async fn end_after_a_failed_read(number: u64) -> Option<Fatal> {
    let disk = disk("a");
    let (store, snapshot) = snapshot(&disk).await;
    let (shared, _ends) = shared(&disk, options(BTreeMap::new()), &store.stamp());
    disk.fail_nth(DiskOp::Read, 1, ErrorKind::Other);
    let read = chunk(&shared, &snapshot, number, Cursor::default()).await;
    assert!(read.is_none());
    timeout(Duration::from_millis(1), shared.lifecycle.failed())
        .await
        .ok()
}

#[test]
fn a_state_file_that_cannot_be_read_ends_the_replica() {
    block_on_test(async {
        let end = end_after_a_failed_read(0).await;
        assert!(matches!(end, Some(Fatal::Store(_))), "{end:?}");
    });
}

#[test]
fn a_receiver_that_wants_a_chunk_too_many_ends_only_the_transfer() {
    block_on_test(async { assert!(end_after_a_failed_read(1).await.is_none()) });
}
